//! A conversation as evidence for routing.

use kgents_tests::{Mesh, Setup, Sidecar, until};
use serde_json::json;

use super::{Agents, Card, OFFICE, office, turn, with_encoder};
use crate::sidecars;

#[test]
#[ignore = "slow"]
fn a_conversation_keeps_its_agent_until_another_is_asked_for() {
    let agents = Agents::start();
    let Some(mesh) = office(&agents, &[]) else {
        return;
    };
    let client = mesh.client();
    for (text, agent) in [
        ("book a flight to Vienna", "flights"),
        ("We are leaving on the ninth of April", "flights"),
        ("Please put it on the company account", "flights"),
        ("yes", "flights"),
        ("and I need a hotel room there for two nights", "hotels"),
        ("My membership number is 4711 0815", "hotels"),
        ("I am ill today", "leave"),
        ("translate this into Dutch", "translator"),
    ] {
        assert_eq!(turn(&client, "c1", text), agent, "{text}");
    }
    assert_eq!(turn(&mesh.client_of("eve"), "c1", "yes"), "nobody");
}

/// Cards without examples, whose names say more than their descriptions.
const TOWN: [Card; 4] = [
    ("restaurant", "Good places for a night out.", &[]),
    ("hotel", "Stays and reservations.", &[]),
    ("taxi", "Cheap rides across the city.", &[]),
    ("train", "Rail journeys.", &[]),
];

#[test]
#[ignore = "slow"]
fn conversations_follow_their_subjects_apart_and_replay_exactly() {
    let agents = Agents::start();
    let Some(mesh) = with_encoder(agents.with(Setup::default(), &TOWN)) else {
        return;
    };
    let ada = mesh.client();
    let eve = mesh.client_of("eve");
    let turns = [
        (
            &ada,
            "I am looking for a cheap restaurant in the center of the city",
            "restaurant",
        ),
        (&eve, "I need a train to Ely", "train"),
        (&ada, "What is the phone number?", "restaurant"),
        (&eve, "It should leave after 10:15", "train"),
        (
            &ada,
            "I also need somewhere to stay, with free parking",
            "hotel",
        ),
        (&ada, "Yes, for 3 nights from Tuesday", "hotel"),
        (&eve, "How much does it cost?", "train"),
        (&ada, "Who won the world cup in 1974?", "hotel"),
        (
            &ada,
            "Finally, can you get me a cab to the station?",
            "taxi",
        ),
    ];
    for (client, text, agent) in turns {
        let context = if std::ptr::eq(client, &ada) {
            "hers"
        } else {
            "theirs"
        };
        let predicted = client.post(
            "/v1/route",
            &json!({ "text": text, "contextId": context, "explain": true }),
        );
        assert_eq!(
            predicted.json()["agent"],
            agent,
            "{text}: {}",
            predicted.json()["reason"]
        );
        assert_eq!(turn(client, context, text), agent, "{text}");
    }
    // The history has no text, and still decides each turn as the mesh did.
    let candidate = mesh.scratch().join("same.yaml");
    std::fs::write(&candidate, "thresholds: {accept: 0.8}\n").unwrap();
    let replay = until("the turns to be in the history", || {
        let with = candidate.to_str().unwrap();
        let ran = mesh.cli(&[
            "router", "replay", "--since", "1h", "--with", with, "--output", "json",
        ]);
        let replay: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
        (replay["questions"].as_u64()? == turns.len() as u64).then_some(replay)
    });
    assert!(
        replay["replayed"] == turns.len() && replay["differ"] == 0,
        "{replay}"
    );
}

#[test]
fn a_conversations_agent_survives_a_kill_of_the_mesh_and_of_a_sidecar() {
    let agents = Agents::start();
    let mut mesh = Mesh::with(agents.with(sidecars::setup(""), &OFFICE));
    mesh.until_trained(|_| true);
    let mut sidecar = Sidecar::join(&mesh, "planner", None);
    for (client, context) in [
        (mesh.client(), "of-tester"),
        (sidecar.client(), "of-planner"),
    ] {
        for agent in ["hotels", "flights"] {
            assert_eq!(turn(&client, context, agent), agent);
        }
    }
    let planner = kgents_tests::Client::new(mesh.url(), Some(&mesh.token(&["--agent", "planner"])));
    until("the nucleus to know the sidecar's conversation", || {
        let route = planner.post(
            "/v1/route",
            &json!({ "text": "yes", "contextId": "of-planner" }),
        );
        (route.json()["agent"] == "flights").then_some(())
    });
    sidecar.kill();
    sidecar.up();
    assert_eq!(turn(&sidecar.client(), "of-planner", "yes"), "flights");
    mesh.kill();
    mesh.up();
    assert_eq!(turn(&mesh.client(), "of-tester", "yes"), "flights");
}

#[test]
fn eval_plays_conversations_and_takes_several_right_agents() {
    let mesh = Mesh::folders(Setup::default());
    let write = |name: &str, lines: Vec<serde_json::Value>| {
        let lines: Vec<String> = lines.iter().map(ToString::to_string).collect();
        std::fs::write(mesh.scratch().join(name), lines.join("\n")).unwrap();
    };
    let card = |(name, description, examples): super::Card| {
        let skill = json!({ "id": "s", "name": name, "description": description, "tags": [], "examples": examples });
        json!({ "name": name, "description": description, "skills": [skill] })
    };
    write("cards.jsonl", OFFICE.map(card).into());
    write(
        "data.jsonl",
        vec![
            json!({ "conversation": 1, "query": "book me a flight to Dublin", "route": ["hotels", "flights"], "reply": "When?" }),
            json!({ "conversation": "b", "query": "zzz", "route": "hotels" }),
            json!({ "conversation": 1, "query": "on the ninth", "route": "flights" }),
            json!({ "query": "cancel my hotel booking", "route": "hotels" }),
            json!({ "conversation": 1, "query": "zzz", "route": "leave" }),
        ],
    );
    let files = ["--cards", "cards.jsonl", "--data", "data.jsonl"];
    let report = mesh.json(&[&["router", "eval"], &files[..]].concat());
    let turns = |turns, right, wrong, refused| json!({ "turns": turns, "right": right, "wrong": wrong, "refused": refused });
    let expected = json!({
        "count": 2, "all": turns(4, 2, 1, 1),
        "opening": turns(2, 1, 0, 1), "follow_up": turns(1, 1, 0, 0), "new_subject": turns(1, 0, 1, 0),
    });
    assert_eq!(report["conversations"], expected);
    let fit = mesh.cli(&[&["router", "fit", "--target-precision", "0.9"], &files[..]].concat());
    assert!(
        fit.code != 0 && fit.stderr.contains("line 1: `conversation`"),
        "{}",
        fit.stderr
    );
}
