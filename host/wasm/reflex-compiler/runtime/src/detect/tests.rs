use std::format;
use std::string::String;
use std::vec::Vec;

use super::Detector::{self, Card, Email, Iban, Phone, Secret};
use super::{detects, named_secret};
use crate::{Arena, Finder, scan};

mod keys;

/// Checks that `detector` finds exactly what `«` and `»` enclose.
fn check(detector: Detector, marked: &str) {
    let text = marked.replace(['«', '»'], "");
    let mut found = String::new();
    let mut from = 0;
    while let Some((start, end)) = detector.find(&text, from, false).and_then(|hit| hit.span) {
        found += &format!("{}«{}»", &text[from..start], &text[start..end]);
        from = end;
    }
    assert_eq!(found + &text[from..], marked);
    assert_eq!(detects(&text, detector), marked.contains('«'));
}

#[test]
fn tokens_are_found_by_prefix_without_entropy() {
    for (prefix, length) in [
        ("sk-", 20),
        ("sk-ant-api03-", 95),
        ("ghp_", 36),
        ("github_pat_", 82),
        ("glpat-", 20),
        ("xoxb-1-2-", 24),
        ("hooks.slack.com/services/T0/B0/", 24),
        ("AIza", 35),
        ("sk_live_", 24),
        ("hf_", 34),
        ("SG.a.", 43),
        ("dapi", 32),
        ("kgk_3f9c01d2b7e4_", 43),
        ("eyJhbGciOiJub25lIn0.e30.", 43),
    ] {
        let token = format!("«{prefix}{}»", "a".repeat(length));
        for (before, after) in [("", ""), ("é", "."), ("a\\n", "\\n"), ("x%3D", "\"")] {
            check(Secret, &format!("{before}{token}{after}"));
        }
    }
    check(Secret, &format!("id «AKIA{}».", "IOSFODNN7EXAMPLE"));
}

#[test]
fn private_keys_are_found_whole_or_cut_off() {
    let [begin, end] = ["BEGIN", "END"].map(|edge| format!("-----{edge} RSA PRIVATE KEY-----"));
    let line = "Ab+/".repeat(16);
    for gap in ["\n", "\r\n  ", "\\n", "\\\\n", " ", "\\n\" +\n\""] {
        check(
            Secret,
            &format!("a «{begin}{gap}{line}{gap}Ab=={gap}{end}» b"),
        );
        check(
            Secret,
            &format!("«{begin}{gap}{line}{gap}{line}»{gap}and so on"),
        );
    }
    for gap in ["\n12: ", "\n    12→", "\n    12\t", "\n12 | ", "\n-", "\n+"] {
        let text = format!("a «{begin}{gap}{line}{gap}Ab=={gap}{end}» b");
        check(Secret, &text);
    }
    check(Secret, &format!("«{begin}\n{line}\nAb»"));
    check(
        Secret,
        &format!("«{begin}\nProc-Type: 4,ENCRYPTED\n\n{line}\n{end}»"),
    );
    check(Secret, &format!("-----BEGIN PUBLIC KEY-----\n{line}"));
}

#[test]
fn values_are_found_by_their_surroundings() {
    let random = "a1b2".repeat(5);
    let plain = "a".repeat(40);
    for marked in [
        "postgres://sam:«p@ss»@db:5432/x".into(),
        "redis://:«hunter2»@db".into(),
        format!("https://«{plain}:x»@example.com"),
        format!("Authorization: Bearer «{random}»."),
        "Authorization: Basic «c2FtOnNhbQ==»".into(),
        format!("aws_secret_access_key = «{plain}»"),
        format!("{{\\\"clientSecret\\\": \\\"«{random}»\\\"}}"),
        "PGPASSWORD=«s3cr3t!x» psql".into(),
    ] {
        check(Secret, &marked);
    }
}

/// Checks each line of `cases` for secrets. `RANDOM` stands for a token, and `⏎` for a line break.
fn check_lines(cases: &str) {
    for case in cases.lines().map(str::trim) {
        let case = case.replace("RANDOM", &random()).replace('⏎', "\n");
        check(Secret, &case.replace('␛', "\x1b"));
    }
}

fn random() -> String {
    ["w3Kp", "9dTz", "6mQb", "2Xfh", "8Lrc", "5Vn7"].concat()
}

#[test]
fn every_prefix_in_the_table_is_found() {
    use crate::detect_vendors::{Body, PREFIXES};
    for (prefix, body) in PREFIXES {
        let length = match *body {
            Body::Plain(length) | Body::Hex(length) | Body::Url(length) => length,
            Body::Random(length) | Body::Dotted(length) | Body::Base64(length) => length,
            Body::Path | Body::Crypt => 60,
            _ => continue,
        };
        let body = &"a1".repeat(128)[..length.into()];
        check(Secret, &format!("use «{prefix}{body}»."));
    }
    check_lines("bot123456789:«AARANDOMabcdefghi»/getMe");
}

#[test]
fn secret_names_are_known_in_every_style() {
    let names = "DB_PASS MYSQL_PWD dbPw AZURE_OPENAI_KEY encryptionKey x-api-key credentials \
        _auth API_KEY_PROD TOKEN_2 SECRET_KEY_BASE client-key-data GITHUB_PAT page_access_token \
        CLIENT_TOKEN STATUSPAGE_TOKEN Ocp-Apim-Subscription-Key spring.datasource.password";
    for name in names.split(' ') {
        check_lines(&format!("{name}=«RANDOM»\n{{\"{name}\": \"«RANDOM»\"}}"));
        assert_eq!(named_secret(name, &random()), Some((0, 24)), "{name}");
    }
}

#[test]
fn cursors_and_the_keys_of_records_are_no_secrets() {
    let names = "nextPageToken next_page_token NextToken NextContinuationToken nextSyncToken \
        $skiptoken $deltatoken PaginationToken nextForwardToken ClientToken ClientRequestToken \
        IdempotencyToken Idempotency-Key public_key PUBLIC_KEY cacheKey primary_key PartitionKey \
        key monkey bypass author signature";
    for name in names.split(' ') {
        check_lines(&format!("?{name}=RANDOM\n{{\"{name}\": \"RANDOM\"}}"));
        assert_eq!(named_secret(name, &random()), None, "{name}");
    }
}

#[test]
fn data_has_the_secrets_that_its_text_has() {
    for (name, value, is_secret) in [
        ("password", "Summer2024!", true),
        ("password", "swordfish", true),
        ("password", "correct horse battery staple", true),
        ("password", "48151623", true),
        ("--password", "a&b c;d1", true),
        ("Authorization", "Basic c2FtOnNhbQ==", true),
        ("password", "Enter your password", false),
        ("password", "string", false),
        ("password", "${DB_PASSWORD}", false),
        ("password", "********", false),
        ("password", "", false),
        ("token", "the", false),
        ("PWD", "/home/sam/app2", false),
        ("", "Summer2024!", false),
    ] {
        let text = format!("{{\"{name}\": \"{value}\"}}");
        assert_eq!(detects(&text, Secret), is_secret, "{text}");
        let expected = is_secret.then_some((0, value.len()));
        assert_eq!(named_secret(name, value), expected, "{text}");
    }
}

#[test]
fn pairs_and_elements_name_their_values() {
    check_lines(
        r#"- name: DB_PASSWORD⏎  value: «RANDOM»⏎- name: PORT⏎  value: RANDOM
        - name: DB_PASSWORD⏎  valueFrom:⏎    secretKeyRef: {name: db1, key: password}
        - name: DB_PASSWORD⏎- value: RANDOM
        "- name: API_KEY\n  value: «RANDOM»\n"
        {"name":"API_KEY","value":"«RANDOM»"},{"name":"API_KEY"},{"value":"RANDOM"}
        "Name": "/prod/db/password",⏎                                                "Type": "SecureString", "Value": "«hunter2»"
        {\"ParameterKey\": \"DbPassword\", \"ParameterValue\": \"«hunter2»\"}
        <add key="ApiKey" value="«RANDOM»"/>
        <name>db.password</name>⏎  <value>«hunter2»</value>
        <password>«a&amp;b 12»</password> <wsse:Password><![CDATA[«hunter2»]]></wsse:Password>
        use <password>hunter2⏎</password>hunter2</a>"#,
    );
}

#[test]
fn command_lines_and_connection_strings_name_their_values() {
    check_lines(
        r#"tool --password «RANDOM» --token=«RANDOM» --api-key '«RANDOM»' -v
        ["--password", "«hunter2»"]
        args:⏎  - --token⏎  - «RANDOM»
        curl -u sam:«swordfish» x; curl --user "sam@example.com:«my b&12»"
        mysql -uroot -p«hunter2» app; docker login -u sam -p «hunter2»
        docker run -u 1000:1000 -p 8080:80 --password-stdin x1y2z3 --password --verbose2
        the --password option, --password PASSWORD, --password string, --key RANDOM
        Server=db;Uid=app;Pwd=«swordfish»;Encrypt=yes
        Password=«a1&b2c3»;User Id=sa
        AccountName=a;AccountKey=«RANDOM+/==»;SharedAccessKey=«RANDOM=»
        jdbc:mysql://db/app?user=app&password=«hunter2»&ssl
        https://a.example/b?sv=2024&sig=«RANDOM%3D»&se=1
        machine example.com login sam password «swordfish»
        machine example.com⏎  login sam⏎  password «hunter2»
        CREATE USER sam PASSWORD '«hunter2»'; ENV DB_PASSWORD «hunter2»
        login with a password manager, or a password v2beta"#,
    );
}

#[test]
fn passwords_are_found_whole() {
    check_lines(
        r#"password: "«a1&b2 ;c\"3»", next
        {\"password\": \"«a1&b2 'c»\"}
        DB_PASSWORD=«k#9(L).$2",v]X!»⏎PORT=1
        export DB_PASS=«Summer2024!» && run
        db:⏎  password: «Summer2024! and more» # old
        password = «Summer2024»
        password: «48151623»
        POSTGRES_PASSWORD: «swordfish»
        (use password=«pässw0rd!»).
        Authorization: Token «RANDOM»"#,
    );
}

/// Checks each line of `cases` behind each margin, whole and as a stream. `§` is a password.
fn check_margins(cases: &str) {
    let long = format!("{}app-1-db.yaml:#:", "deploy/overlays/".repeat(5));
    let margins = "~#: ~#:~#-~    #\t~    #→~# | ~path/file.yaml:#:~path/file.yaml-#-~\
        01-db.yaml:#:~key.yaml:~file:~+~-~ ~web-1  | ~db     | ";
    for margin in margins.split('~').chain([&*long]) {
        for case in cases.lines().map(str::trim) {
            let lines = case.split('⏎').zip(9..);
            let lines =
                lines.map(|(line, number)| margin.replace('#', &format!("{number}")) + line);
            let lines: Vec<String> = lines.collect();
            for line_break in ["\n", "\r\n"] {
                let marked = lines.join(line_break).replace('§', "Qw8rty7Zz91x");
                check(Secret, &marked);
                let text = marked.replace(['«', '»'], "");
                let every: Vec<usize> = (0..=text.len()).collect();
                let finders = [Finder::Detector(Secret)];
                let whole = streamed(&finders, &text, &[]);
                for cuts in every.chunks(1).chain([&every[..]]) {
                    assert_eq!(streamed(&finders, &text, cuts), whole, "{text:?} {cuts:?}");
                }
            }
        }
    }
}

#[test]
fn margins_hide_nothing() {
    check_margins(
        r#"- name: DB_PASSWORD⏎  value: «§»⏎- name: PORT⏎  value: §
        - name: DB_PASSWORD⏎- value: §
        {⏎  "name": "DB_PASSWORD",⏎  "value": "«§»"⏎}
        <name>db.password</name>⏎<value>«§»</value>
        machine example.com⏎  login sam⏎  password «§»⏎
        machine example.com⏎login sam⏎password «§»
        args:⏎  - --password⏎  - «§»
        [⏎  "--password",⏎  "«§»"⏎]
        tool⏎--password «§»
        «eyJhbGciOiJub25lIn0.e30.abc»
        password: «Blue4x9 Horse 42x»⏎  - password: «Blue4x9 Horse 42x»
        error: password: «§» is wrong"#,
    );
    check_lines("reset-password v2beta");
    let [begin, end] = ["BEGIN", "END"].map(|edge| format!("-----{edge} PRIVATE KEY-----"));
    let line = "Ab+/".repeat(16);
    check_margins(&format!(
        "«{begin}⏎Proc-Type: 4,ENCRYPTED⏎⏎{line}⏎Ab==⏎{end}»⏎next
        password: |⏎  «{begin}⏎  {line}⏎  {line}⏎  Ab»"
    ));
}

#[test]
fn yaml_values_are_found_in_every_style() {
    check_margins(
        r#"password: |⏎  «§»⏎port: 1
        db:⏎  password: >-⏎    «Blue4x9 Horse»
        - name: DB_PASSWORD⏎  value: |⏎    «§»
        password:⏎  «§»⏎oauth2-password:⏎  "«§»" # old
        password: &pw «§»⏎password: !!str «§»⏎password: &pw !!str "«§»"
        password: '«it''s-Zz91xq»'⏎password: '«Qw8rty7Z''Zz91xq»'⏎password: ''
        password:⏎  k8s1:⏎    name: §
        password:⏎  k8s1ref: §⏎password:⏎  - §
        password:⏎§⏎password: |⏎db.host:  §
        password:⏎  The key for X509x⏎password:⏎  Utf8x9String,⏎password: &mut Utf8x9y"#,
    );
}

#[test]
fn settings_hold_phrases_and_words_that_look_like_names() {
    check_margins(
        r#"SMTP_PASS="«Blue Horse 42!x»"⏎DB_PASSWORD=«Inv3nted9Pw»
        pass: "runs on x86"⏎DB_PASSWORD=S3_PASSWORD⏎f(DB_PASSWORD=s3Password, x)"#,
    );
}

#[test]
fn partly_masked_values_are_found() {
    let cases = r#"Y_PASSWORD=«Zx-@-q9Tt»⏎API_KEY=«@x»⏎password: "«a.@»"⏎TOKEN=«ab.@»
        Y_PASSWORD=@.⏎Y_PASSWORD="@\n"⏎(Y_PASSWORD=`@`)⏎Y_PASSWORD=@”⏎password = Secret("@")
        Authorization: "BEARER @"⏎Y_PASSWORD=\"@\"}⏎password: "@ @ @"⏎Y_PASSWORD=${X:-@}"#;
    let placeholder = "MASKED_PATTERN_bcdfghjklmnpqrst";
    check_margins(&cases.replace('@', placeholder));
    assert!(named_secret("password", &format!("Zx-{placeholder}")).is_some());
    assert!(named_secret("auth", &format!("Bearer {placeholder}\n")).is_none());
}

#[test]
fn colour_codes_separate_words() {
    check_lines(&format!(
        r#"␛[1;32m«gh{0}_RANDOM»␛[0m \u001b[32m«gh{0}_RANDOM»\u001b[0m
        ␛[34;1m"password"␛[0m␛[1m:␛[0m ␛[0;32m"«hunter2»"␛[0m
        ␛[01;31m␛[KDB_PASSWORD␛[m␛[K=«hunter2»"#,
        'p'
    ));
    check(Email, "\x1b[1;32m«sam@example.com»\x1b[0m");
    check(Card, "\x1b[1m«4111111111111111»\x1b[0m");
}

#[test]
fn templates_and_code_are_no_secrets() {
    let templates = "%s|%(password)s|$pass|$DB_PASS1|$(MQ_PASSWORD)|${S3_KEY_V2}|{{ db_pass1 }}|\
        {password1}|%DB_PASS1%|<password1>|<your password>|********|YOUR_PASSWORD_1";
    for template in templates.split('|') {
        check_lines(&format!(
            "db://sam:{template}@db\nDB_PASSWORD={template}\npassword: '{template}'\n--password {template}"
        ));
    }
    check_lines(
        r#"const accessToken = oauth2Reply.auth0Token;
        password = base64.b64decode(row[1]); password = form["p1"]; password: Option<Utf8>
        password=user_input2)
        NAME_PAT = r"(?:[^%:/?#]|%[a-fA-F0-9]{2})*"
        f(password=password1, pwd=new_value2); password: Utf8String, password: String!
        key.PrivateKey = testRSAPSS2048PrivateKey; password := []byte("x1")
        print("password: " + p1 + "&x"); url = "?password="+p1+"&x"
        API_SECRET: &'static str; proxy_pass: http://app1:80; DB_PASSWORD=/run/secrets/db1
        SIGNING_KEY=projects/p1a2b3/keys/k1 Bearer ACCESS_TOKEN_OF_THE_USER_1
        sk-toggleable__label-arrow sk-412-fix-login-redirect sk-ecdsa-sha2-nistp256-cert-v01
        re_compile_the_pattern_for_utf8_text_again"#,
    );
}

#[test]
fn the_meshs_placeholders_never_match() {
    let places = "db://sam:X@db.example.com|https://X:X@example.com|Authorization: Bearer X|\
        Authorization: Basic X|DB_PASSWORD=X|password: \"X\"|token=X;|--password X|curl -u sam:X|\
        <password>X</password>|sk-X|X@example.com|X: a1b2c3d4e5f6g7h8i9|name: API_KEY, value: X";
    for placeholder in ["[REDACTED:secret]", "MASKED_SECRET_bcdfghjklmnpqrst"] {
        for place in places.split('|') {
            for detector in Detector::ALL {
                check(detector, &place.replace('X', placeholder));
            }
        }
        assert_eq!(named_secret("password", placeholder), None);
    }
}

#[test]
fn nothing_matches_in_encoded_media() {
    let line = random().repeat(3) + "ab+/";
    let key = format!("AKIA{}", "IOSFODNN7EXAMPLE");
    let values = [
        &key,
        "4111111111111111",
        "GB82WEST12345698765432",
        "+4520000000",
    ];
    for (value, detector) in values.into_iter().zip([Secret, Card, Iban, Phone]) {
        check(
            detector,
            &format!("data:image/png;base64,ab/{value}/{line}"),
        );
        for gap in ["", "\n", "\r\n", "\\n", "\n    "] {
            check(detector, &format!("{line}{gap}a/{value}+{line}"));
            let rest = &line[value.len() + 1..];
            check(detector, &format!("{line}{gap}{value}/{rest}{gap}{line}"));
        }
        check(detector, &format!("{line}\n«{value}»\n«{value}»"));
        let path = "example.com/customers/accounts/payments/methods/verification/requests";
        check(detector, &format!("{path}/«{value}»/"));
    }
    check_lines(&format!(
        "{line}/Pwd=\"hunter2\"\n{line}⏎password=«hunter2»"
    ));
}

#[test]
fn ordinary_text_has_no_secret() {
    for text in [
        "task-management-and-other-words",
        "sk-short ASIAN hf_hub_download npm_config_registry",
        "Bearer authentication, Basic understanding",
        "http://example.com:8080/a@b postgres://sam:$PASSWORD@db x://sam:***@db",
        "let token = next_token_of_the_input; secret = sha256_of_x25519(key)",
        "password: required",
    ] {
        check(Secret, text);
    }
}

#[test]
fn cards_need_an_issuer_and_a_checksum() {
    for marked in [
        "«4111 1111 1111 1111» 12/30, «5555-5555-5555-4444».",
        "«4111\u{a0}1111\u{a0}1111\u{a0}1111»",
        "«4111111111111111» «3782 822463 10005»,«6011111111111117»",
        "4111 1111 1111 1112, 1111111111111117, 4111 1111-1111 1111",
        "94111111111111111 41111111111111110000 0.4111111111111111 4111111111111111.5",
        "00000000-4111-1111-1111-111100000000 x4111111111111111",
    ] {
        check(Card, marked);
    }
}

#[test]
fn ibans_need_their_length_and_checksum() {
    check(
        Iban,
        "«DE89 3704 0044 0532 0130 00» OR «GB82WEST12345698765432».",
    );
    check(
        Iban,
        "DE88370400440532013000 DE893704004405320130001 XX89370400440532013000",
    );
}

#[test]
fn emails_need_a_domain() {
    check(
        Email,
        "'«sam.o'neil+x@mail.example.co.uk»'. to=«a@b.io»\\n«c@d.io».",
    );
    check(
        Email,
        "«josé.garcía@example.com» «émile@example.com» 请写«sam@example.com»",
    );
    check(Email, "@sam sam@host react@18.2.0 icon@2x.png");
}

#[test]
fn remotes_and_versions_are_no_emails() {
    for marked in [
        "git@github.com:org/repo.git ssh://git@example.com/repo git@example.com:repo",
        "sam@example.com:org/repo.git sam@example.com:/srv https://sam@example.com/repo",
        "db://sam:hunter2@db.example.com image@sha256:ab12 logo@2x.jpeg getty@tty1.service",
        "pkg@1.2.3-beta.rc pkg@v1.2.3.tgz «sam@163.com» mailto:«sam@example.com»: hello",
    ] {
        check(Email, marked);
    }
}

#[test]
fn phone_numbers_need_a_clear_format() {
    for marked in [
        "«+44 (0)20 7946 0958», «+1 (212) 555-0100», «+12125550100», «+1-555-0100».",
        "«(212) 555-0100», «212-555-0100», «1-800-555-0100», «212.555.0100»x12",
        "«020 7946 0958», «(02) 5550 1234», «01 99 00 12 34»",
        "«+4520000000», «+29812345», «+49 30/1234567», «+4420 7946 0958», «+33\u{a0}1\u{a0}99\u{a0}00\u{a0}12\u{a0}34»",
        "«01510 0000000», «080000 00000», «070-000 00 00», «030 / 1234567», «02 123 45 67»",
        "«0049 30 1234567», «212 555 0100», «(212)-555-0100», «1.800.555.0100»",
        "f(x)+86400000 +10000000 +1130 2010, 02134-1234, 012-34-5678, 01/02/2024 10, 0069 0307 0300",
        "2024-01-15 01.02.2024 01-02-2024 10:00 +0100 1.22.333 192.168.100.200 2125550100",
        "+2147483647 +1.23456789 +2024-01-15 978-212-555-0100 01 02 03 04 05 06",
    ] {
        check(Phone, marked);
    }
}

#[test]
fn an_open_text_holds_only_a_possible_start() {
    for (detector, text, expected) in [
        (Secret, "these words", "words"),
        (Secret, "these words ", ""),
        (Secret, "use sk-abc", "sk-abc"),
        (Secret, "use gh", "gh"),
        (Secret, "the answer is: ", ""),
        (Card, "pay 4111 11", "4111 11"),
        (Card, "in 999", ""),
        (Iban, "to DE89 37", "DE89 37"),
        (Email, "ask sam", "sam"),
        (Email, "ask sam ", ""),
        (Phone, "call +", "+"),
    ] {
        let hold = detector.find(text, 0, true).map(|hit| hit.anchor);
        assert_eq!(&text[hold.unwrap_or(text.len())..], expected);
    }
}

/// A quadratic detector would take hours, and so exceed the test's timeout.
#[test]
fn repeated_near_matches_take_linear_time() {
    let units = "a|1 |a@|a.|-----BEGIN |eyJ-|eyJa|a://b:|token=|Bearer |+1 |DE89 |AKIA|4111 |\
        name:|name:pwd |:pwd>|pwd=(|pwd='|-u | -p|re_|<pwd>|pwd:\n|1-pwd:\n |name:pwd\n|\x1b[";
    let texts: Vec<String> = units.split('|').map(|unit| unit.repeat(100_000)).collect();
    for text in &texts {
        for detector in [Secret, Iban, Email] {
            assert!(!detects(text, detector), "{}", &text[..20]);
        }
    }
}

/// Returns the matches in a stream that is cut at `cuts`.
fn streamed(finders: &[Finder], text: &str, cuts: &[usize]) -> Vec<(usize, usize)> {
    let arena = Arena::new(&mut []);
    let mut found = Vec::new();
    let mut sent = 0_usize;
    let cuts = cuts.iter().filter(|cut| text.is_char_boundary(**cut));
    for (end, is_open) in cuts.map(|cut| (*cut, true)).chain([(text.len(), false)]) {
        let base = text.ceil_char_boundary(sent.saturating_sub(64));
        let part = &text[base..end];
        let mut add = |start, end, _| {
            assert!(!part[start..end].is_empty());
            found.push((base + start, base + end));
            Ok(())
        };
        let hold = scan(&arena, part, sent - base, is_open, finders, &mut add).unwrap();
        sent = hold.map_or(end, |hold| base + hold);
    }
    found
}

#[test]
fn every_form_is_found_however_a_stream_is_split() {
    let pieces = "password|DB_PASS|API_KEY|nextToken|Pwd|sig|name: |value: |key=\"|\" value=\"|\
        - name: DB_PASSWORD\n  value: |<password>|</password>|<![CDATA[|]]>| --password | -u |\
        curl |mysql -p|machine a login b |password |export |sam|hunter2|Summer2024!|swordfish|\
        RANDOM|RANDOM|RANDOMRANDOMRANDOMab+/|base64,|AKIAIOSFO|DNN7EXAMPLE|sk-|$2b$|12345678:AA|\
        MASKED_SECRET_bcdfghjklmnpqrst|[REDACTED:secret]|${|}|\x1b[32m|\\u001b[0m|Bearer |db://|\
        \n12: |\n    12→|\na/b.yaml-12-|\n+|\n-|password:\n  |: >-\n  |&pw |!!str |''|\
        git@|example.com|sam@example.com|.git|+4520000000|070-000 00 00|4111111111111111|0|12|\
        =|=|: |:| = |\"|\"|'|\\\"|\\|;|&|,|(|)|.|/|-|@|#| | |\n|\n|\\n|é|日本語|                    ";
    let pieces = pieces.replace("RANDOM", &random());
    let pieces: Vec<&str> = pieces.split('|').collect();
    let mut state = 7_u64;
    let mut piece = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        pieces[(state >> 33) as usize % pieces.len()]
    };
    for _ in 0..1_000 {
        let text: String = (0..16).map(|_| piece()).collect();
        let every: Vec<usize> = (0..=text.len()).collect();
        let finders = Detector::ALL.map(Finder::Detector);
        for finders in finders.chunks(1).chain([&finders[..]]) {
            let whole = streamed(finders, &text, &[]);
            for cuts in every.chunks(1).step_by(11).chain([&every[..]]) {
                assert_eq!(streamed(finders, &text, cuts), whole, "{text:?} {cuts:?}");
            }
        }
    }
}
