//! Agents that do the same work, in one cluster and in several, and ambiguous questions.

use kgents_tests::process::has;
use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::Value;

use super::{Agents, Card, FLIGHTS, HOTELS, OFFICE, office, route, send, turn, with_encoder};
use crate::federation::{join, setup};
use crate::terminal::Terminal;

const AIRLINE: Card = (
    "airline",
    "Sells plane tickets.",
    &[
        "get me a plane ticket to Nice",
        "which flights go to Riga tomorrow?",
        "rebook my flight",
        "the cheapest way to fly to Malta",
    ],
);
const FLIGHT_QUESTIONS: [&str; 4] = [
    "book a flight to Paris",
    "I need a plane ticket to Berlin",
    "find me a flight to London on Monday",
    "change my flight",
];
const AMBIGUOUS: &str = "cancel my booking";

/// The setup of a cluster with these agents, whose probes mark nothing as failed.
fn cluster(agents: &Agents, name: &str, cards: &[Card]) -> Setup {
    let mut setup = setup(name, "");
    setup.yaml = setup.yaml.replace("200ms", "1h").replace("2s", "1h");
    agents.with(setup, cards)
}

/// Waits until the mesh has the agent, and its classifier is trained on all cards.
fn until_learnt(mesh: &Mesh, agent: &str) {
    until(agent, || {
        (mesh.cli(&["agents", "show", agent]).code == 0).then_some(())
    });
    mesh.until_trained(|_| true);
}

#[test]
#[ignore = "slow"]
fn one_of_two_agents_for_the_same_work_answers_and_keeps_its_conversation() {
    let agents = Agents::start();
    let Some(mesh) = office(&agents, &[AIRLINE]) else {
        return;
    };
    for question in FLIGHT_QUESTIONS {
        let [ada, bob] = ["ada", "bob"].map(|user| route(&mesh.client_of(user), question));
        assert!(
            ada["agent"] == "flights" || ada["agent"] == "airline",
            "{ada}"
        );
        assert_eq!(ada["agent"], bob["agent"]);
    }
    let client = mesh.client();
    assert_eq!(turn(&client, "c1", "book me a flight to Dublin"), "flights");
    assert_eq!(
        turn(
            &client,
            "c1",
            "no, get me a plane ticket to Nice for Friday"
        ),
        "flights"
    );
}

#[test]
#[ignore = "slow"]
fn an_ambiguous_question_names_its_agents_and_a_terminal_offers_them() {
    let agents = Agents::start();
    let Some(mesh) = office(&agents, &[]) else {
        return;
    };
    let client = mesh.client();
    let decision = route(&client, AMBIGUOUS);
    let names = decision["ambiguous"].as_array().expect("ambiguous").iter();
    let names: Vec<&str> = names.filter_map(Value::as_str).collect();
    assert!(
        names == ["flights", "hotels"] || names == ["hotels", "flights"],
        "{decision}"
    );
    let refused = send(&client, "c1", AMBIGUOUS);
    assert_eq!(refused.refusal().reason, "NOBODY_FOUND");
    assert_eq!(
        refused.json()["error"]["data"][0]["metadata"]["ambiguous"],
        names.join(", ")
    );
    assert!(
        route(&client, "bake me a lemon cake")
            .get("ambiguous")
            .is_none()
    );
    if has("tmux") {
        let terminal = Terminal::asking(&mesh, AMBIGUOUS);
        for (lines, exit) in [(&[""][..], "exit 3"), (&["7", "2"], "exit 0")] {
            lines
                .iter()
                .for_each(|line| terminal.answer("which one?", line));
            terminal.answer(exit, "again");
        }
        let is_called = |event: &Value| event["spec"]["action"]["target"] == names[1];
        assert!(mesh.trail().iter().any(is_called));
    }
}

#[test]
#[ignore = "slow"]
fn agents_of_all_clusters_are_scored_together_and_local_ones_come_first() {
    let agents = Agents::start();
    let Some(us) = with_encoder(cluster(&agents, "us", &[FLIGHTS, AIRLINE])) else {
        return;
    };
    let charter = (
        "charter",
        "Books flights.",
        &["book a flight to Paris", "I need a plane ticket to Berlin"][..],
    );
    let eu = Mesh::with(cluster(&agents, "eu", &[HOTELS, charter]));
    join(&eu, &us);
    us.until_trained(|model| {
        ["hotels--eu", "charter--eu"]
            .iter()
            .all(|name| model.to_string().contains(name))
    });
    let client = us.client();
    for question in FLIGHT_QUESTIONS {
        let decision = route(&client, question);
        assert!(
            decision["agent"] == "flights" || decision["agent"] == "airline",
            "{decision}"
        );
    }
    let decision = route(&client, "book a hotel room in Paris");
    assert_eq!(
        (&decision["agent"], &decision["method"]),
        (&"hotels--eu".into(), &"federated".into())
    );
}

/// SplitMix64: a number below `bound`.
fn below(seed: &mut u64, bound: usize) -> usize {
    *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*seed ^ (*seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((mixed ^ (mixed >> 31)) % bound as u64) as usize
}

/// A card's text with a third of its words replaced by others', so that many are near the threshold.
fn question(seed: &mut u64, cards: &[Card]) -> String {
    let texts = cards
        .iter()
        .flat_map(|(_, description, examples)| examples.iter().chain([description]));
    let texts: Vec<&str> = texts.copied().collect();
    let all: Vec<&str> = texts.iter().flat_map(|text| text.split(' ')).collect();
    let words = texts[below(seed, texts.len())].split(' ');
    let words = words.map(|word| {
        if below(seed, 3) == 0 {
            all[below(seed, all.len())]
        } else {
            word
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "slow"]
fn a_copy_of_an_agent_here_or_abroad_never_refuses_or_moves_an_answer() {
    let mut cards = OFFICE.to_vec();
    cards.push(("printers", "Fixes printers and refills their toner.", &[]));
    for (first_seed, model) in [(1, true), (2, false)] {
        let agents = Agents::start();
        let seed = &mut { first_seed };
        let us = Mesh::with(Setup {
            model,
            ..cluster(&agents, "us", &cards)
        });
        let eu = Mesh::with(cluster(&agents, "eu", &[]));
        join(&eu, &us);
        let has_encoder = us.cli(&["encoder", "status"]).code == 0;
        us.until_trained(|model| model["encoder"].is_string() == has_encoder);
        let mut questions: Vec<String> = (0..40).map(|_| question(seed, &cards)).collect();
        questions.push("hotels-skill".to_owned());
        // An explanation is not cached, so every round decides afresh.
        let decide = |client: &Client| -> Vec<Value> {
            let explained = |text| {
                client.post(
                    "/v1/route",
                    &serde_json::json!({ "text": text, "explain": true }),
                )
            };
            questions
                .iter()
                .map(|text| explained(text).json())
                .collect()
        };
        let client = us.client();
        let before = decide(&client);
        let answered = before
            .iter()
            .filter(|decision| decision["agent"].is_string())
            .count();
        assert!(
            (10..40).contains(&answered),
            "seed {first_seed}: {answered} answers"
        );
        for (round, is_abroad) in [false, true, true, false].into_iter().enumerate() {
            let card = cards[below(seed, cards.len())];
            // Names sort before and after the original's, and a twin has the same.
            let name = match round {
                1 => card.0.to_owned(),
                _ => format!("{}-{round}", ["a", "zz"][below(seed, 2)]),
            };
            let (home, local_name) = if is_abroad {
                (&eu, format!("{name}--eu"))
            } else {
                (&us, name.clone())
            };
            let file = home.scratch().join("copy.json");
            std::fs::write(&file, agents.card(&name, card)).unwrap();
            home.json(&["agents", "add", file.to_str().unwrap()]);
            let at_once = decide(&client);
            until_learnt(&us, &local_name);
            for after in [at_once, decide(&client)] {
                for ((text, before), after) in questions.iter().zip(&before).zip(after) {
                    assert_eq!(
                        after["agent"], before["agent"],
                        "seed {first_seed}, {local_name}: {text}"
                    );
                }
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_copy_answers_for_an_agent_that_is_hidden_from_the_caller() {
    let agents = Agents::start();
    let mut setup = agents.with(Setup::default(), &OFFICE);
    let policy = r#"forbid (principal == User::"eve", action, resource == Agent::"flights");"#;
    setup
        .files
        .push(("policies/eve.cedar".to_owned(), policy.to_owned()));
    setup.files.push((
        "agents/planes.json".to_owned(),
        agents.card("planes", FLIGHTS),
    ));
    let mesh = Mesh::with(setup);
    mesh.until_trained(|_| true);
    let [ada, eve] =
        ["ada", "eve"].map(|user| route(&mesh.client_of(user), "book me a flight to Porto"));
    assert_eq!(
        (&ada["agent"], &ada["alternatives"][0]["agent"]),
        (&"flights".into(), &"planes".into())
    );
    assert_eq!(
        (&eve["agent"], &eve["confidence"]),
        (&"planes".into(), &ada["confidence"])
    );
    assert!(
        !eve.to_string().contains(r#""flights""#) && !eve.to_string().contains("`flights` matches"),
        "{eve}"
    );
}

#[test]
#[ignore = "slow"]
fn who_handles_a_task_names_only_agents_that_fit() {
    let agents = Agents::start();
    let expenses = ("expenses", "Handles expense reports.", &[][..]);
    let Some(mesh) = office(&agents, &[expenses]) else {
        return;
    };
    let client = mesh.client();
    let nobody = client.say("/", "Who handles patent applications?").words();
    assert!(nobody.starts_with("Nobody"), "{nobody}");
    let one = client.say("/", "Who handles hotel bookings?").words();
    assert!(
        one.starts_with("hotels (") && !one.contains("translator"),
        "{one}"
    );
}
