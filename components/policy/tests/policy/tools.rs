//! Policies about tools and their arguments.

use super::*;

const DOCUMENTATION: &str = concat!(
    include_str!("../../../../docs/reference/tools.md"),
    include_str!("../../../../docs/guides/approvals.md"),
);
const ALL: &str = r#"@id("all") permit(principal, action in Action::"use", resource);"#;

fn documented() -> String {
    let blocks = DOCUMENTATION.split("```cedar\n").skip(1);
    blocks
        .map(|part| part.split("```").next().unwrap())
        .collect()
}

/// An empty `tool` or `arguments` is unknown.
fn call(agent: &str, tool: &str, arguments: &str) -> Query {
    let mut context = vec![text("tool", tool), texts("annotations", &[])];
    match (tool, arguments) {
        ("", _) => context = vec![text("unknown", "item")],
        (_, "") => context.push(text("unknown", "arguments")),
        _ => context.push(text("args", arguments)),
    }
    Query {
        context,
        ..query("invoke", Kind::Agent, agent)
    }
}

/// The verdict and the deciding policy.
fn decide(set: &PolicySet, agent: &str, tool: &str, arguments: &str) -> String {
    let query = call(agent, tool, arguments);
    let verdict = set
        .evaluate(&subject(Kind::User, "eve", &["everyone"]), &[query])
        .remove(0);
    format!(
        "{} {}",
        if verdict.allowed { "allow" } else { "deny" },
        verdict.policy
    )
}

/// Checks a condition on the argument `x` as a `forbid`, and negated as a `permit`. Values are JSON,
/// separated by ` | `.
#[track_caller]
fn check_forbid(condition: &str, allowed: &str, refused: &str) {
    let scope = "(principal, action == Action::\"invoke\", resource)";
    for policies in [
        format!("{ALL} forbid{scope} when {{ context has args.x && ({condition}) }};"),
        format!("permit{scope} when {{ context has args.x }} unless {{ {condition} }};"),
    ] {
        let set = load(&[("p.cedar", &policies)]);
        for (values, expected) in [(allowed, "allow"), (refused, "deny")] {
            for value in values.split(" | ") {
                let arguments = format!(r#"{{"x":{value}}}"#);
                serde_json::from_str::<serde_json::Value>(&arguments).unwrap();
                let verdict = decide(&set, "a", "t", &arguments);
                assert!(
                    verdict.starts_with(expected),
                    "{policies}\n{value}: {verdict}"
                );
            }
        }
    }
}

#[test]
fn a_value_that_cannot_be_judged_is_refused() {
    check_forbid(
        r#"!(context.path_of.x like "/data/*")"#,
        r#""/data" | "/data/" | "/data/a/../b" | "//data/./100%" | ["/data/a","/data/b"] | []"#,
        r#""/data-private/a" | "/data/../etc" | "/data/%2e%2e/etc" | "/data/..\\etc" | "data/a" | "~/a" | "" | "/DATA/a" | "/data/a\u0000" | "file:///data/a" | 7 | ["/data/a","/a"]"#,
    );
    check_forbid(
        r#"context.path_of.x like "/data/secrét/*" || context.path_of.x like "*.env""#,
        r#""/data/a" | "/data/secrétary" | "/data/a.env.txt""#,
        r#""/data/secrét" | "/data/SECRÉT/a" | "/data/secre\u0301t/a" | "secrét/a" | "/data/.env/." | "/data/.ENV" | "/data/.env. " | {}"#,
    );
    check_forbid(
        r#"!(context.path_of.x like "C:\\data\\*")"#,
        r#""C:\\data\\a" | "C:/data/a""#,
        r#""C:\\data\\..\\a" | "data\\a""#,
    );
    check_forbid(
        r#"!(context.host_of.x == "acme.example" || context.host_of.x like "*.Acme.example")"#,
        r#""https://acme.example" | "HTTP://Wiki.ACME.example.:8443/a@b?c" | ["https://acme.example/","https://a.acme.example"]"#,
        r#""https://out.example/a.acme.example/" | "https://out.example?a.acme.example" | "https://acme.example@out.example" | "https://out.example\\.acme.example" | "https://evilacme.example" | "https://acme.example.out.example" | "file://acme.example/etc" | "acme.example" | "https://acme.example/ https://out.example""#,
    );
    check_forbid(
        r#"["127.0.0.1", "evil.example"].contains(context.host_of.x)"#,
        r#""https://good.example/evil.example" | "http://10.0.0.1" | "http://[::2]:80/""#,
        r#""http://127.1/" | "http://0x7f000001" | "http://2130706433" | "http://0177.0.0.1" | "http://[::ffff:127.0.0.1]" | "http://EVIL.example./" | "http://evil%2eexample" | "http://evil。example" | "http:///evil.example""#,
    );
    check_forbid(
        r#"!["acme.example", "partner.example"].contains(context.domain_of.x)"#,
        r#"["a@acme.example","b@PARTNER.example"] | "Ada L <a+b@acme.example>, b@partner.example" | """#,
        r#""root" | "a@acme.example, c@out.example" | "c@out.example a@acme.example" | "a@acme.example <c@out.example>" | "\"c@out.example\"@acme.example" | "c%out.example@acme.example" | "a@acme.example.out.example" | "a@acme.example\nBcc: c@out.example""#,
    );
    check_forbid(
        r#"context.lowercase.x like "*DROP *""#,
        r#""select 1""#,
        r#""drop t" | "Drop t" | "ｄｒｏｐ t" | ["a","DROP t"] | 1"#,
    );
    check_forbid(
        r#"context.lowercase.x != "dev""#,
        r#""DEV""#,
        r#""prod" | "ｄｅｖ""#,
    );
}

#[test]
fn a_forbid_on_the_written_value_covers_its_other_types_and_spellings() {
    check_forbid(
        r#"context.args.x == "prod""#,
        r#""dev" | ["dev"] | [] | 7 | true"#,
        r#""prod" | " prod\n" | ["dev","prod"] | {"name":"prod"}"#,
    );
    check_forbid(r#"context.args.x == "7""#, r#"8 | "8""#, r#"7 | 7.0 | "7""#);
    check_forbid(
        r#"context.args.x.contains(7)"#,
        r#"[8] | ["8"] | ["all"]"#,
        r#"[7] | ["7"] | ["07"] | ["7e0"] | [true]"#,
    );
    check_forbid(
        r#"context.args.x == true"#,
        "false",
        r#"true | "true" | "yes" | "false" | 1"#,
    );
    check_forbid(
        "context.args.x > 100",
        r#"100 | 99.5 | "50" | [1,2]"#,
        r#"100.01 | 1e30 | "1000" | "1e3" | "1_000" | [1,101] | true"#,
    );
    check_forbid(
        r#"context.args.x like "/data/secret/*" || context.args.x like "*.env""#,
        r#""/data/a.txt" | "/data/secretary""#,
        r#""secret/a" | "~/a" | "/data/secret" | "/data/a/../secret/b" | "/data/.env/" | "/data/.env/." | " /data/secret/a""#,
    );
    check_forbid(
        r#"context.args.x == "/etc/passwd""#,
        r#""/etc/hosts""#,
        r#""/etc/./passwd" | "passwd""#,
    );
    check_forbid(
        r#"context.args.x like "https://evil.example/*""#,
        r#""https://good.example/" | "hello""#,
        r#""https://evil.example" | "HTTPS://EVIL.example:443/a" | "https://a@evil.example/" | "https://evil.example?a""#,
    );
    check_forbid(
        r#"context.args.x like "/admin*""#,
        r#""hello""#,
        r#""/admin now""#,
    );
    check_forbid(r#"context.args.x like "*/*""#, r#""name""#, r#""a/b""#);
}

#[test]
fn a_test_of_a_set_keeps_its_meaning() {
    for view in ["args", "lowercase"] {
        check_forbid(
            &format!(r#"context.{view}.x.contains("drop")"#),
            r#"["a"]"#,
            r#""drop t" | "a" | ["drop"]"#,
        );
    }
    check_forbid(
        r#"["a"].containsAll(context.args.x)"#,
        r#"["a","b"]"#,
        r#"["a"] | []"#,
    );
}

#[test]
fn a_forbidden_resource_is_refused_in_the_spellings_that_sdks_accept() {
    let policy = r#"forbid(principal, action, resource) when { context has uri &&
        (context.uri like "doc://secret/*" || context.uri == "note:a" || context.uri == "file:///a/b") };"#;
    let set = load(&[("all.cedar", ALL), ("p.cedar", policy)]);
    let refused = [
        "DOC://secret/1",
        "doc://SECRET/1",
        " D\toc://secret/1",
        "Note:a?b",
        "note:a#b",
        "FILE:/a/b",
        "file:a/./b/",
    ];
    for uri in refused
        .into_iter()
        .chain(["doc://public/1", "note:A", "file:///a/B"])
    {
        let read = Query {
            context: vec![text("uri", uri)],
            ..query("invoke", Kind::Agent, "a")
        };
        let verdicts = set.evaluate(&subject(Kind::User, "eve", &[]), &[read]);
        assert_eq!(verdicts[0].allowed, !refused.contains(&uri), "{uri}");
    }
}

#[test]
fn a_comparison_that_no_value_can_pass_is_refused() {
    for (comparison, hint) in [
        (r#"domain_of.to like "*@evil.example""#, "without `@`"),
        (r#"host_of.url == "https://evil.example""#, "a scheme"),
        (r#"host_of.url != "evil.example:8080""#, "a port"),
        (r#"host_of.url == "*.evil.example""#, "only with `like`"),
        (r#"path_of.path like "secret/*""#, "absolute"),
        (r#"path_of.path like "/data/secret/""#, "end with `/*`"),
    ] {
        let policy = format!(
            "forbid(principal, action, resource) when {{ context has tool && context.{comparison} }};"
        );
        let problems = refused(&[("p.cedar", &policy)]);
        assert!(
            problems[0].hint.as_ref().unwrap().contains(hint),
            "{problems:?}"
        );
    }
}

#[test]
fn each_element_may_match_another_allowed_pattern_but_combinations_stay_forbidden() {
    let allowed =
        r#"["a@acme.example","b@partner.example"] | "a@acme.example, b@partner.example" | []"#;
    let refused = r#"["a@acme.example","c@out.example"] | "c@out.example, a@acme.example" | "root, a@acme.example""#;
    let [own, partner] =
        ["acme", "partner"].map(|it| format!(r#"context.args.x like "*@{it}.example""#));
    check_forbid(&format!("!({own} || {partner})"), allowed, refused);
    check_forbid(
        &format!("!({own}) && principal != resource && !({partner})"),
        allowed,
        refused,
    );
    check_forbid(
        r#"!((context.args.x like "/a/*" && !(context.args.x like "*.env")) || context.args.x like "/b/*")"#,
        r#"["/a/1","/b/.env"]"#,
        r#"["/a/.env","/b/1"] | ["/a/1","/b/../c"]"#,
    );
    check_forbid(
        &format!("{own} && {partner}"),
        r#"["a@acme.example"]"#,
        r#"["a@acme.example","b@partner.example"]"#,
    );
    check_forbid(
        r#"!["a", "b"].contains(context.args.x)"#,
        r#""a""#,
        r#"["a"] | "a ""#,
    );
}

#[test]
fn a_forbid_with_approval_holds_only_what_is_permitted() {
    let hold = r#"@id("hold") @approval("") forbid(principal, action == Action::"invoke", resource)
        when { context has tool && context.args.n > 100 };"#;
    let others = r#"@id("a") permit(principal, action, resource == Agent::"a");
        @id("never") forbid(principal, action, resource) when { context has tool && context.args.n > 500 };"#;
    let set = load(&[("hold.cedar", hold), ("others.cedar", others)]);
    for (agent, arguments, expected) in [
        ("a", r#"{"n":5}"#, "allow a"),
        ("a", r#"{"n":200}"#, "allow hold"),
        ("a", "", "allow hold"),
        ("a", r#"{"n":900}"#, "deny never"),
        ("b", r#"{"n":5}"#, "deny default-deny"),
        ("b", r#"{"n":200}"#, "deny hold"),
        ("b", "", "deny hold"),
    ] {
        assert_eq!(
            decide(&set, agent, "t", arguments),
            expected,
            "{agent} {arguments}"
        );
    }
}

#[test]
fn only_the_arguments_that_can_change_a_verdict_are_read() {
    let policies = r#"
        forbid(principal, action, resource) when { context has tool && context.args.order.amount > 100 && context.tool == "pay" };
        forbid(principal, action, resource) when { context has args && context has tool &&
            (if context.tool like "send*" then context.domain_of.to == "a.example" else context.tool == "erase") };
        forbid(principal, action, resource) when { context has tool && context.tool == "any" && context.args == {} };
        forbid(principal, action, resource == Agent::"other") when { context has args.other };"#;
    let set = load(&[("all.cedar", ALL), ("p.cedar", policies)]);
    for (tool, expected) in [
        ("pay", vec!["order.amount"]),
        ("send_mail", vec!["to"]),
        ("any", vec![""]),
        ("lookup", vec![]),
        ("erase", vec![]),
    ] {
        let read = set.arguments_read(&subject(Kind::User, "eve", &[]), &[call("a", tool, "")]);
        assert_eq!(
            Vec::from_iter(read[0].iter().map(|path| path.join("."))),
            expected,
            "{tool}"
        );
    }
    assert_eq!(
        decide(&set, "a", "send", r#"{"to":"a@b.example"}"#),
        "allow all"
    );
    assert_eq!(decide(&set, "a", "pay", "{}"), "deny policy-error");
}

#[test]
fn some_resource_can_be_read_unless_all_are_closed() {
    for (condition, expected) in [
        (r#"context has uri && context.uri like "a://*""#, true),
        ("context has tool", false),
    ] {
        let policy = format!("permit(principal, action, resource) when {{ {condition} }};");
        let context = vec![text("uri", ""), text("unknown", "arguments")];
        let any = Query {
            context,
            ..query("invoke", Kind::Agent, "a")
        };
        let verdicts =
            load(&[("p.cedar", &policy)]).evaluate(&subject(Kind::User, "eve", &[]), &[any]);
        assert_eq!(verdicts[0].allowed, expected, "{condition}");
    }
}

#[test]
fn whatever_some_arguments_allow_is_listed() {
    let calls = [
        r#"{"n":1,"s":"a"}"#,
        r#"{"n":9.5,"s":"b"}"#,
        r#"{"n":[1,9],"s":"c"}"#,
    ];
    for (condition, allowed) in [
        ("context.args.n <= 5", [true, false, false]),
        ("!(5 < context.args.n)", [true, false, false]),
        (
            "context.args.n > -1 && context.args.n.lessThan(decimal(\"9.25\"))",
            [true, false, true],
        ),
        (
            "[\"a\", \"c\"].contains(context.args.s)",
            [true, false, true],
        ),
        (
            "if context.args.n > 5 then context.args.s == \"b\" else true",
            [true, true, false],
        ),
        (
            "context[\"args\"] == {n: 1, s: \"a\"}",
            [true, false, false],
        ),
    ] {
        let condition = format!("context has tool && context.tool == \"t\" && ({condition})");
        let scope = "(principal, action == Action::\"invoke\", resource)";
        for policies in [
            format!("permit{scope} when {{ {condition} }};"),
            format!("{ALL} forbid{scope} unless {{ {condition} }};"),
        ] {
            let set = load(&[("p.cedar", &policies)]);
            let allows = |tool, arguments| decide(&set, "a", tool, arguments).starts_with("allow");
            assert_eq!(calls.map(|call| allows("t", call)), allowed, "{policies}");
            assert!(
                allows("", "") && allows("t", "") && !allows("other", ""),
                "{policies}"
            );
        }
    }
}

#[test]
fn a_policy_that_would_not_do_what_it_says_is_refused() {
    for (policy, cause) in [
        (
            "forbid(principal, action, resource) when { context.args.n > 1 };",
            "args",
        ),
        (
            "forbid(principal, action, resource) when { context has tool && context.args.n > 1 && resource.nme == \"a\" };",
            "nme",
        ),
        (
            "forbid(principal, action, resource) when { context has comparisons };",
            "impossible",
        ),
        (
            "forbid(principal, action, resource) when { context has tool && context.host_of.url == context.args.host };",
            "compared with strings",
        ),
        (
            "@approval(\"x\") permit(principal, action, resource);",
            "only to calls",
        ),
        (
            "@Approvals(\"x\") permit(principal, action in Action::\"use\", resource);",
            "annotation",
        ),
    ] {
        let problems = refused(&[("p.cedar", policy)]);
        assert!(
            problems
                .iter()
                .any(|problem| problem.message.contains(cause)),
            "{policy}: {problems:?}"
        );
    }
}

#[test]
fn a_rule_names_its_tools_and_arguments() {
    let rules = kgents_policy::tooling::tool_rules(&[source("documented.cedar", &documented())]);
    let rule = |id| rules.iter().find(|rule| rule.id == id).unwrap();
    let refunds = rule("large-refunds");
    assert_eq!(
        refunds.approval.as_deref(),
        Some("refunds above 100 need a person")
    );
    assert_eq!(refunds.agent.as_deref(), Some("payments"));
    assert!(refunds.tools.iter().eq(["refund"]) && refunds.arguments.iter().eq(["amount"]));
    assert!(
        rule("no-deletes").tools.iter().eq(["delete_*"]) && !rule("no-deletes").reads_arguments
    );
}
