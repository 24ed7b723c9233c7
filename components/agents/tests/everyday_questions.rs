//! Whichever skill the classifier chooses, a question gets its own answer or none.

use kgents_agents::answers::{compare_window, interpret, narrow};
use kgents_agents::bindings::answering::{Evidence, Lookup, Need, Source, Step};
use kgents_agents::inquiry::Inquiry;
use kgents_agents::{Message, Operation};
use proptest::prelude::*;

/// Model-labelled, as `AGENT | QUESTION | ANSWERS`. The first answer is the best one.
const QUESTIONS: &str = include_str!("everyday_questions.txt");
const AGENTS: &str = "hotels flights weather notes expense-agent";
const ACCOUNTS: &str = "mesh research";

fn skills(agent: &str) -> &'static str {
    match agent {
        "b-gent" => "balance allocate settle top-consumers my-spending set-budget",
        "l-gent" => "find list-agents describe list-tools mesh-health add-agent",
        "n-gent" => "trail agent-callers recent-activity",
        _ => "explain last-denial pending-approvals create-key write-policy",
    }
}

fn among(known: &str, mut names: Vec<String>) -> Option<Vec<String>> {
    names.retain(|name| known.split(' ').any(|one| one == name));
    Some(names)
}

/// Returns the operation with its names and its time range.
fn answer(agent: &str, text: &str, skill: &str) -> String {
    let message = Message {
        agent: agent.into(),
        text: text.into(),
        data: None,
    };
    let mut evidence = Evidence {
        agents: None,
        accounts: None,
        is_action: None,
        skill: Some(Some(skill.into())),
        is_routable: Some(false),
    };
    let parts = loop {
        match interpret(&message, &evidence) {
            Step::Need(Need::Agents(names)) => evidence.agents = among(AGENTS, names),
            Step::Need(Need::Accounts(names)) => evidence.accounts = among(ACCOUNTS, names),
            Step::Need(need) => {
                evidence.is_action = Some(need == Need::IsAction("invoke".into()));
            }
            Step::Unclear(_) => return "cannot".into(),
            Step::Run(Operation::Balance(name)) => break vec![Some("balance".into()), name],
            Step::Run(Operation::Describe(name)) => {
                break vec![Some("describe".into()), Some(name)];
            }
            Step::Run(Operation::Find(_)) => return "find".into(),
            Step::Run(operation) => return format!("{operation:?}").replace("Operation::", ""),
            Step::Inquire(Inquiry::Permission(asked)) => {
                break vec![
                    Some("explain".into()),
                    asked.principal,
                    Some(asked.resource),
                ];
            }
            Step::Inquire(Inquiry::Activity(name) | Inquiry::Task(name)) => {
                break vec![Some("trail".into()), Some(name)];
            }
            Step::LookUp(lookup)
                if !matches!(lookup.source, Source::Events(_)) && lookup.topic != "list-access" =>
            {
                break vec![Some(lookup.topic), lookup.subject];
            }
            Step::LookUp(lookup) => {
                let search = narrow(text, &lookup, &evidence.agents.unwrap_or_default(), 0);
                let own = search.is_own.then(|| "me".to_owned());
                let caller = search.callers.into_iter().next().or(own);
                break vec![
                    Some(lookup.topic),
                    caller.map(|name| format!("by {name}")),
                    lookup.subject,
                    search.tool,
                    Some(search.period).filter(|period| period != "since yesterday"),
                ];
            }
        }
    };
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

#[test]
fn no_name_time_range_or_negation_is_dropped() {
    let mut wrong = Vec::new();
    for line in QUESTIONS.lines() {
        let fields: Vec<&str> = line.split(" | ").collect();
        let [agent, text, expected @ ..] = fields.as_slice() else {
            panic!("{line}");
        };
        let skills = skills(agent).split(' ');
        let mut answers: Vec<String> = skills.map(|skill| answer(agent, text, skill)).collect();
        answers.dedup();
        let is_right = |one: &String| one == "cannot" || expected.contains(&one.as_str());
        if !answers.iter().all(is_right) || !answers.iter().any(|one| one == expected[0]) {
            wrong.push(format!("{text} -> {answers:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Mixes the words of the questions with dates, large numbers and arbitrary text.
fn any_question() -> impl Strategy<Value = String> {
    let words: Vec<&str> = QUESTIONS.split_whitespace().collect();
    let word = prop_oneof![
        6 => prop::sample::select(words).prop_map(str::to_owned),
        1 => "(since |last |this )?([0-9]{1,21} )?(minutes|day|weeks|month|monday|yesterday)",
        1 => "[0-9]{4}-[01]?[0-9]-[0-3]?[0-9]",
        1 => "\\PC{0,8}",
    ];
    prop::collection::vec(word, 0..12).prop_map(|words| words.join(" "))
}

proptest! {
    #[test]
    fn any_question_is_answered_or_refused(
        agent in prop::sample::select(vec!["b-gent", "l-gent", "n-gent", "t-gent"]),
        text in any_question(),
    ) {
        for skill in skills(agent).split(' ') {
            prop_assert!(!answer(agent, &text, skill).is_empty());
        }
        let _ = compare_window(&text, "day");
    }

    #[test]
    fn a_time_range_ends_at_a_midnight_after_its_start(
        text in any_question(),
        now_ms in 0..4_000_000_000_000_u64,
    ) {
        let lookup = Lookup {
            topic: "agent-callers".into(),
            subject: None,
            source: Source::Nothing,
        };
        let search = narrow(&text, &lookup, &["hotels".into()], now_ms);
        if let Some(end) = search.until_ms {
            prop_assert!(end % 86_400_000 == 0 && search.since_ms <= end);
        }
    }
}
