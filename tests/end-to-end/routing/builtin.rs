//! The built-in agents beside users' agents whose questions have the same words.

use kgents_tests::{Mesh, Setup};

use super::{Agents, Card, route, turn, with_encoder};

const QUESTIONS: &str = include_str!("business_questions.txt");
const BUILTIN: [&str; 5] = ["b-gent", "l-gent", "n-gent", "t-gent", "echo"];
const CARDS: [Card; 4] = [
    (
        "expenses",
        "Files and tracks expense claims and reimbursements.",
        &[
            "I need to get reimbursed for a taxi",
            "submit this receipt",
            "has my expense claim been paid?",
        ],
    ),
    (
        "bank",
        "Shows the balance and transactions of bank accounts and cards, and makes transfers.",
        &[
            "how much money is in my account?",
            "send 50 euros to Ann",
            "freeze my card",
        ],
    ),
    (
        "travel",
        "A travel agent that books flights, hotels and trips.",
        &[
            "book a flight to Rome",
            "I need a hotel in Paris",
            "cancel my trip",
        ],
    ),
    (
        "helpdesk",
        "IT support for laptops, printers, wifi, VPN, passwords and software licenses.",
        &[
            "my laptop does not start",
            "reset my password",
            "install Office for me",
        ],
    ),
];

/// Expects that no built-in agent takes a business question, and that they keep their own. Returns
/// the questions that did not reach their agent.
fn misrouted(mesh: &Mesh) -> Vec<String> {
    let client = mesh.client();
    let agent_for = |text: &str| {
        let decision = route(&client, text);
        decision["agent"].as_str().unwrap_or("nobody").to_owned()
    };
    for (text, agent) in [
        ("why was my call denied?", "t-gent"),
        ("how many tokens have I used today?", "b-gent"),
        ("who called expenses?", "n-gent"),
        ("are any agents down?", "l-gent"),
    ] {
        assert_eq!(agent_for(text), agent, "{text}");
    }
    let lines = QUESTIONS.lines().filter(|line| !line.starts_with('#'));
    let mut missed = Vec::new();
    for (expected, text) in lines.map(|line| line.split_once(": ").unwrap()) {
        let agent = agent_for(text);
        assert!(!BUILTIN.contains(&&*agent), "{text} -> {agent}");
        if expected != "nobody" && agent != expected {
            missed.push(format!("{text} -> {agent}"));
        }
    }
    println!("{missed:#?}");
    missed
}

/// The setups of a mesh whose cards have examples, and of one whose cards have none.
fn setups(agents: &Agents) -> [Setup; 2] {
    let thin = CARDS.map(|(name, description, _)| (name, description, &[][..]));
    [CARDS, thin].map(|cards| agents.with(Setup::default(), &cards))
}

#[test]
fn no_built_in_agent_takes_a_business_question() {
    let agents = Agents::start();
    for setup in setups(&agents) {
        let mesh = Mesh::with(setup);
        mesh.until_trained(|_| true);
        misrouted(&mesh);
    }
}

#[test]
#[ignore = "slow"]
fn with_the_encoder_most_business_questions_reach_their_agent() {
    let agents = Agents::start();
    for mesh in setups(&agents).into_iter().filter_map(with_encoder) {
        let claim = route(&mesh.client(), "why was my claim denied?");
        assert_eq!(claim["agent"], "expenses");
        // A quarter of the 36 questions that have an agent.
        assert!(misrouted(&mesh).len() <= 9);
    }
}

#[test]
fn a_follow_up_leaves_for_a_built_in_agent_only_if_it_names_the_mesh() {
    let agents = Agents::start();
    let mesh = Mesh::with(agents.with(Setup::default(), &CARDS[2..3]));
    mesh.until_trained(|_| true);
    let client = mesh.client();
    // These two decisions are cached.
    assert_eq!(route(&client, "how much have I spent?")["agent"], "b-gent");
    assert_eq!(route(&client, "why was I denied?")["agent"], "t-gent");
    for text in [
        "book a flight to Rome",
        "how much does it cost?",
        "what's my balance?",
        "how much have I spent?",
        "why was I denied?",
        "what is waiting for approval?",
        "is everything ok?",
        "who can change it?",
        "can you repeat that?",
    ] {
        assert_eq!(turn(&client, "c1", text), "travel", "{text}");
    }
    for (text, agent) in [
        ("how many tokens have I used?", "b-gent"),
        ("who called travel?", "n-gent"),
        ("who handles hotels?", "l-gent"),
    ] {
        assert_eq!(turn(&client, agent, "book a flight to Rome"), "travel");
        assert_eq!(turn(&client, agent, text), agent, "{text}");
        assert_eq!(turn(&client, agent, "book a flight to Rome"), "travel");
    }
}
