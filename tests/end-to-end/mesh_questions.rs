//! The built-in agents' answers to ordinary questions about the mesh.

use kgents_tests::{Agent, Client, Mesh, Setup, until};
use serde_json::Value;

use crate::servers::Server;

/// Model-labelled questions, none of which is an example on a card.
const HELD_OUT: &str = include_str!("mesh_questions.jsonl");
const POLICIES: &str = r#"
permit (principal, action in Action::"use", resource);
@id("eve-calls-no-parrot")
forbid (principal == User::"eve", action == Action::"invoke", resource == Agent::"parrot");
forbid (principal == User::"bob", action, resource == Agent::"parrot");
forbid (principal == User::"bob", action, resource == Agent::"paper")
when { context has tool && context.tool == "origami_crane" };
"#;

/// Starts a mesh with the agent `parrot` and the MCP server `paper`, and waits for its classifier.
fn start(model: bool) -> (Mesh, Agent, Server) {
    let agent = Agent::start();
    let server = Server::of("origami_crane");
    let mesh = Mesh::with(Setup {
        files: vec![("policies/questions.cedar".to_owned(), POLICIES.to_owned())],
        model,
        ..Setup::default()
    });
    mesh.add(&agent);
    let url = format!("http://{}/mcp", server.address);
    mesh.json(&["agents", "add", "--mcp", &url, "--name", "paper"]);
    until("the tool", || {
        let card = mesh.json(&["agents", "show", "paper"]).to_string();
        card.contains("origami_crane").then_some(())
    });
    mesh.until_trained(|_| true);
    (mesh, agent, server)
}

/// Asks an agent by name, and expects `part` in the answer.
#[track_caller]
fn check(client: &Client, agent: &str, question: &str, part: &str) -> String {
    let answer = client.say(&format!("/agents/{agent}"), question).words();
    assert!(answer.contains(part), "{question}: {answer}");
    answer
}

#[test]
fn the_built_in_agents_answer_without_the_encoder() {
    let (mesh, _agent, _server) = start(false);
    let operator = mesh.client();
    operator.say("/agents/b-gent", "charge 300 tokens to mesh");
    mesh.client_of("eve").say("/agents/parrot", "hello");
    for (agent, question, part) in [
        (
            "b-gent",
            "how much have I spent?",
            "You have spent 300 tokens",
        ),
        ("b-gent", "how do I set a budget for a team?", "budgets/"),
        ("b-gent", "balance of atlantis", "atlantis"),
        ("l-gent", "is everything working?", "Healthy agents:"),
        ("l-gent", "list the tools of paper", "- origami_crane"),
        ("l-gent", "how do I register an agent?", "kgents agents add"),
        (
            "n-gent",
            "who called the agent parrot?",
            "Denied, and not counted: 1.",
        ),
        ("n-gent", "show recent activity", "tester called b-gent"),
        ("t-gent", "explain the last denial", "eve-calls-no-parrot"),
        ("t-gent", "what needs approval?", "kgents approvals list"),
        (
            "t-gent",
            "how do I create an API key?",
            "kgents keys create",
        ),
    ] {
        check(&operator, agent, question, part);
    }
    let asked = mesh.cli(&["ask", "why was I denied?"]).ended(0);
    assert!(asked.stdout.contains("More: kgents"), "{}", asked.stdout);
    mesh.cli(&["ask", "how much did I spend on shoes?"])
        .ended(3);
}

#[test]
fn an_answer_about_the_mesh_shows_only_what_the_caller_may_see() {
    let (mesh, _agent, _server) = start(false);
    let bob = mesh.client_of("bob");
    let eve = mesh.client_of("eve");
    mesh.client()
        .say("/agents/b-gent", "charge 300 tokens to mesh");
    for client in [&bob, &eve, &mesh.client()] {
        client.say("/agents/parrot", "hello");
    }
    check(&eve, "t-gent", "why was I denied?", "eve-calls-no-parrot");
    for (agent, question, part) in [
        ("t-gent", "why was I denied?", "No request was denied"),
        (
            "b-gent",
            "how much have I spent?",
            "You have spent 0 tokens",
        ),
        ("l-gent", "list the tools of paper", "`paper` has"),
        ("l-gent", "are all agents healthy?", "of 6."),
        ("n-gent", "who called the agent parrot?", "named no agent"),
        ("n-gent", "show recent activity", "among your own"),
        ("n-gent", "which calls were denied?", "no denied calls"),
        ("b-gent", "show all budgets", "no budget"),
    ] {
        let answer = check(&bob, agent, question, part);
        for hidden in ["parrot", "origami", "eve called", "tester", "left", "lert"] {
            assert!(!answer.contains(hidden), "{question}: {answer}");
        }
    }
}

#[test]
fn a_question_about_an_agent_is_answered_by_the_mesh_and_not_by_that_agent() {
    let (mesh, _agent, _server) = start(false);
    let operator = mesh.client();
    operator.say("/agents/parrot", "hello");
    mesh.client_of("eve").say("/agents/parrot", "hello");
    for (question, part) in [
        ("Who called parrot?", "Denied, and not counted: 1."),
        ("What tools does paper have?", "- origami_crane"),
        ("Is eve allowed to call parrot?", "eve-calls-no-parrot"),
        ("Which calls were denied today?", "eve called parrot"),
        ("How many calls did the mesh handle?", "1 denied"),
        ("Which agent is slowest?", "- parrot: "),
        ("What did the model calls cost?", "cost of model calls"),
        ("Has the audit log been tampered with?", "audit verify"),
        ("What policies are in force?", "questions.cedar"),
    ] {
        let answer = operator.say("/", question).words();
        assert!(answer.contains(part), "{question}: {answer}");
    }
}

#[test]
fn monthly_budgets_are_in_the_status_and_a_separate_one_in_the_answers() {
    let budgets = [("alice", "true"), ("bob", "false")].map(|(name, is_separate)| {
        let spec = format!("tokens: 500, window: month, separate: {is_separate}");
        (
            format!("budgets/{name}.yaml"),
            crate::governance::budget(name, &spec),
        )
    });
    let mesh = Mesh::with(Setup {
        files: budgets.into(),
        ..Setup::default()
    });
    let line = "alice (month): 0 of 500 tokens";
    for question in ["Show me all budgets", "How much have we spent today?"] {
        check(&mesh.client(), "b-gent", question, line);
    }
    let status = mesh.json(&["status"]);
    let listed = [0, 1].map(|index| &status["other_budgets"][index]["account"]);
    assert_eq!(listed, ["alice", "bob"], "{status}");
}

#[test]
fn the_first_question_starts_the_training_and_waits_for_it() {
    let mesh = Mesh::start();
    mesh.cli(&["call", "b-gent", "allocate 2000 tokens to translation"])
        .ended(0);
    // The search alone refuses this question.
    let question = "how much of translation's token budget is still available?";
    let answer = mesh.cli(&["ask", question]).ended(0).stdout;
    assert!(answer.contains("2,000 tokens left"), "{answer}");
}

#[test]
fn a_question_that_is_matched_by_meaning_moves_no_tokens() {
    let mesh = Mesh::start();
    mesh.until_trained(|_| true);
    let client = mesh.client();
    let before = check(&client, "b-gent", "balance of mesh", "mesh");
    for text in [
        "should I allocate 5000 tokens to research?",
        "do not give the support team 2k tokens",
        "allocate some tokens to research",
    ] {
        check(&client, "b-gent", text, "For example");
    }
    assert_eq!(check(&client, "b-gent", "balance of mesh", "mesh"), before);
}

#[test]
#[ignore = "slow"]
fn held_out_questions_about_the_mesh_are_answered_and_others_are_not() {
    let (mesh, _agent, _server) = start(true);
    if mesh.cli(&["encoder", "status", "--output", "json"]).code != 0 {
        println!("skipped: model: not installed; `kgents encoder install` does it");
        return;
    }
    mesh.until_trained(|model| model["encoder"].is_string());
    let client = mesh.client();
    let mut in_scope = 0;
    let mut missed = Vec::new();
    let mut taken = Vec::new();
    for line in HELD_OUT.lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let query = case["query"].as_str().unwrap();
        let answer = client.say("/", query).json();
        let data = &answer["result"]["message"]["parts"][1]["data"];
        let outcome = format!("{query} -> {}", data["operation"]);
        if case["route"].is_null() {
            taken.extend(data["operation"].is_string().then_some(outcome));
        } else {
            in_scope += 1;
            missed.extend((data["operation"] != case["skill"]).then_some(outcome));
        }
    }
    println!("missed of {in_scope}: {missed:#?}\ntaken: {taken:#?}");
    assert!(missed.len() * 5 <= in_scope, "{missed:#?}");
    assert!(taken.len() <= 3, "{taken:#?}");
}
