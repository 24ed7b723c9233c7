//! Pasted text, and other languages.

use kgents_tests::{Mesh, Setup};

use super::{Agents, Card, FLIGHTS, HOTELS, office, route};

const MAIL: &str = "Dear colleagues, our hotel in Lyon had lost the booking for the second night. The new room \
    was small and faced the street, and reception charged us twice for breakfast. We will not stay at this hotel again. ";

const FOREIGN: [Card; 3] = [
    (
        "conges",
        "Répond aux questions sur les congés.",
        &[
            "Combien de jours de congé me reste-t-il ?",
            "Je veux prendre une semaine de vacances",
            "Je suis malade aujourd'hui",
        ],
    ),
    (
        "drucker",
        "Behebt Probleme mit Druckern.",
        &[
            "Der Drucker druckt nicht mehr",
            "Ich brauche neuen Toner",
            "Wie richte ich den Drucker ein?",
        ],
    ),
    (
        "baoxiao",
        "回答关于费用报销和发票的问题。",
        &["我想报销差旅费", "我的发票丢了", "请告诉我怎么申请报销"],
    ),
];

#[test]
#[ignore = "slow"]
fn the_request_decides_and_not_the_text_that_is_pasted_with_it() {
    let agents = Agents::start();
    let Some(mesh) = office(&agents, &[]) else {
        return;
    };
    let client = mesh.client();
    let long = MAIL.repeat(120);
    for (agent, request) in [
        ("translator", "Translate this into Italian"),
        ("summarizer", "Please summarize this mail"),
    ] {
        for text in [
            format!("{request}:\n\n{MAIL}"),
            format!("{request}: {MAIL}"),
            format!("Hello,\n\n{request}\n{long}"),
            format!("{request} \"{MAIL}\""),
            format!("{MAIL}\n\n{request}.\n\nThanks,\nAda"),
            format!("{long}\n\n{request}."),
        ] {
            // The second decision may come from the cache.
            for _ in 0..2 {
                assert_eq!(route(&client, &text)["agent"], agent, "{:.300}", text);
            }
        }
    }
    let own = "Good morning,\n\nI need a hotel in Lyon for three nights, with a quiet double room and breakfast, \
        if possible near the station. We arrive late in the evening.\n\nMany thanks in advance";
    assert_eq!(route(&client, own)["agent"], "hotels");
}

#[test]
#[ignore = "slow"]
fn a_card_in_another_language_does_not_get_every_question_in_that_language() {
    let agents = Agents::start();
    let without_encoder = Mesh::with(agents.with(
        Setup::default(),
        &[&[FLIGHTS, HOTELS], &FOREIGN[..]].concat(),
    ));
    without_encoder.until_trained(|_| true);
    for mesh in office(&agents, &FOREIGN)
        .into_iter()
        .chain([without_encoder])
    {
        let client = mesh.client();
        for text in [
            "Je veux commander une pizza",
            "Quelle heure est-il à Tokyo ?",
            "Ich brauche ein neues Passwort",
            "Wie spät ist es?",
            "请告诉我明天的天气",
            "我想订一个会议室",
        ] {
            let decision = route(&client, text);
            assert!(decision["agent"].is_null(), "{text}: {decision}");
        }
        let reason = route(&client, "我想订一个会议室")["reason"].to_string();
        assert!(
            reason.contains("encoder install --multilingual"),
            "{reason}"
        );
        for (agent, _, examples) in FOREIGN {
            assert_eq!(route(&client, examples[0])["agent"], agent);
        }
        let lint = mesh.cli(&["router", "lint", "--output", "json"]).json();
        let findings = lint["findings"].as_array().unwrap().iter();
        let unreadable = findings.filter(|finding| finding["kind"] == "unreadable");
        let names: Vec<_> = unreadable
            .map(|finding| finding["agent"].as_str().unwrap())
            .collect();
        assert_eq!(names, ["baoxiao", "conges", "drucker"]);
    }
}

mod third_party {
    use super::*;

    #[test]
    #[ignore = "downloads 480 MB: cargo xtask test third-party"]
    fn the_multilingual_encoder_routes_across_languages() {
        let agents = Agents::start();
        let mut mesh = Mesh::folders(agents.with(
            Setup::default(),
            &[&[FLIGHTS, HOTELS], &FOREIGN[..]].concat(),
        ));
        let installed = mesh.json(&["encoder", "install", "--multilingual"]);
        let name = "paraphrase-multilingual-minilm-l12-v2/int8";
        assert_eq!(installed["name"], name);
        mesh.up();
        mesh.until_trained(|model| model["encoder"] == name);
        let client = mesh.client();
        for (text, agent) in [
            ("Ich möchte einen Flug nach Rom buchen", Some("flights")),
            ("パリのホテルを予約したい", Some("hotels")),
            (
                "Necesito una habitación de hotel para dos noches",
                Some("hotels"),
            ),
            ("the printer does not print", Some("drucker")),
            ("how many vacation days do I have left?", Some("conges")),
            ("Je veux commander une pizza", None),
            ("Wie spät ist es?", None),
            ("请告诉我明天的天气", None),
        ] {
            let decision = route(&client, text);
            assert_eq!(decision["agent"].as_str(), agent, "{text}: {decision}");
        }
        let lint = mesh.cli(&["router", "lint", "--output", "json"]).stdout;
        assert!(!lint.contains("unreadable"), "{lint}");
        // The encoder that was installed last is used.
        assert_eq!(
            mesh.json(&["encoder", "install"])["name"],
            "all-minilm-l6-v2/int8"
        );
        assert_eq!(
            mesh.json(&["encoder", "install", "--multilingual"]),
            installed
        );
    }
}
