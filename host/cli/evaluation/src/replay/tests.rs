//! Tests that replay scripted history through the built router.

use super::*;
use crate::lines::Labelled;
use crate::{AllowAll, Plan, TrainingInput, Trial};
use kgents_engine::deciders::router::{
    Candidate, Classed, Classified, Evidence, Features, Found, Tier,
};
use kgents_engine::{ArtifactFiles, Engine, EngineConfig, Router};
use kgents_history::{History, Id, Limits};
use kgents_learning::FeedbackEntry;
use kgents_ports::principal::Principal;
use kgents_ports::{Policy, PolicyDecision, PolicyRequest, Resource};
use kgents_routing::pipeline::history_record::{
    EvidenceWithoutAgent, IneligibleReason, Revisions, RouteOutcome,
};
use kgents_types::{Failure, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = std::env::var_os("CARGO_TARGET_DIR");
    let target = target.map_or_else(|| workspace.join("target"), PathBuf::from);
    let files = ArtifactFiles::read(&target.join("components"), "router");
    let files =
        files.unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"));
    let engine = Engine::new(EngineConfig::default()).unwrap();
    Router::load(&engine, &files.artifact()).unwrap()
});

/// A classifier result with these agents, best first.
fn classified(agents: &[(&str, f32)]) -> Classified {
    let classed = |(agent, confidence): &(&str, f32)| Classed {
        agent: (*agent).to_owned(),
        cluster: "local".to_owned(),
        skill: "s".to_owned(),
        confidence: *confidence,
        is_taught: true,
    };
    Classified {
        tier: Tier::Words,
        in_scope: 0.9,
        features: Features {
            energy: 1.0,
            words_mean: 0.5,
            words_best: 0.5,
            plain_mean: 0.5,
            plain_best: 0.5,
            sentence_mean: 0.0,
            share: 1.0,
        },
        agents: agents.iter().map(classed).collect(),
    }
}

/// Agents that share no more than a word with the question.
fn found(agents: &[&str]) -> Found {
    let candidate = |agent: &&str| Candidate {
        agent: (*agent).to_owned(),
        cluster: "local".to_owned(),
        skill: "s".to_owned(),
        lexical: 0.1,
        coverage: 0.1,
        vector: None,
        is_taught: true,
    };
    Found {
        candidates: agents.iter().map(candidate).collect(),
        encoder: None,
    }
}

/// A question that went to `a` at .84, with `b` next; without `a` it is `b` at .82.
fn question() -> RouteRecord {
    RouteRecord {
        event: "evt-1".to_owned(),
        who: "spiffe://mesh.local/users/ada".to_owned(),
        has_words: true,
        text_bytes: None,
        context: None,
        turn: None,
        accept: 0.8,
        led: RouteOutcome {
            agent: Some("a".to_owned()),
            method: "classifier".to_owned(),
            confidence: 0.84,
        },
        evidence: Evidence {
            exact: Some(Vec::new()),
            rule: Some(None),
            conversation: Some(None),
            cache: Some(None),
            similar: Some(None),
            classifier: Some(Some(classified(&[("a", 0.84), ("b", 0.1), ("c", 0.05)]))),
            search: Some(found(&["a", "b", "c"])),
            fallback: Some(None),
        },
        without: Some(EvidenceWithoutAgent {
            agent: "a".to_owned(),
            classifier: Some(classified(&[("b", 0.82), ("c", 0.07)])),
            search: None,
        }),
        left_out: BTreeMap::from([("secret".to_owned(), IneligibleReason::Policy)]),
        successors: BTreeMap::new(),
        revisions: Revisions {
            policies: "07".repeat(32),
            ..Revisions::default()
        },
        text: None,
    }
}

/// A policy that allows only these agents, for every caller.
struct Only(&'static [&'static str]);

impl Policy for Only {
    fn judge(
        &self,
        _principal: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let judge = |request: &PolicyRequest<'_>| PolicyDecision {
            allowed: matches!(request.resource, Resource::Agent(agent) if self.0.contains(&&*agent.name)),
            ..PolicyDecision::none()
        };
        Ok(requests.iter().map(judge).collect())
    }

    fn generation(&self) -> u64 {
        1
    }

    fn digest(&self) -> [u8; 32] {
        [7; 32]
    }
}

fn only(allowed: &'static [&'static str]) -> Option<Rights> {
    let described = |name: &str| crate::lines::Described {
        name: name.to_owned(),
        description: "d".to_owned(),
        skills: Vec::new(),
        line: 1,
    };
    let all = ["a", "b", "c", "desk", "secret"].map(described);
    let cards = crate::fleet::of_descriptions(&all).unwrap();
    Some(Rights {
        policy: Arc::new(Only(allowed)),
        agents: rights::agents(cards, "local").unwrap(),
        home: "mesh.local".to_owned(),
    })
}

fn no_changes() -> ReplayOverrides {
    ReplayOverrides {
        router: ROUTER.clone(),
        accept: None,
        fallback: None,
        without: BTreeSet::new(),
        policies: None,
        today: None,
        needs_text: false,
    }
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[track_caller]
fn check(
    tried: ReplayOverrides,
    record: &RouteRecord,
    expected: Result<Option<&str>, Undetermined>,
) {
    let outcome = from_evidence::decide(&tried, record).unwrap();
    let agent = outcome.as_ref().map(|outcome| outcome.agent.as_deref());
    assert_eq!(agent.map_err(|reason| *reason), expected);
}

#[test]
fn a_new_threshold_is_applied_exactly() {
    for (accept, expected) in [
        (None, Some("a")),
        (Some(0.84), Some("a")),
        (Some(0.85), None),
    ] {
        let tried = ReplayOverrides {
            accept,
            ..no_changes()
        };
        check(tried, &question(), Ok(expected));
    }
}

#[test]
fn an_agents_questions_go_where_they_would_have_gone_without_it() {
    for (gone, expected) in [
        (&["a"][..], Ok(Some("b"))),
        (&["b", "c"], Ok(Some("a"))),
        (&["a", "c"], Ok(Some("b"))),
        // The history has no scores for the remaining agents alone.
        (&["a", "b"], Err(Undetermined::Words)),
    ] {
        let tried = ReplayOverrides {
            without: names(gone),
            ..no_changes()
        };
        check(tried, &question(), expected);
    }
}

#[test]
fn denied_agents_are_removed_and_newly_allowed_ones_need_the_text() {
    for (allowed, expected) in [
        (&["a", "b", "c"][..], Ok(Some("a"))),
        (&["b", "c"], Ok(Some("b"))),
        (&["a", "b", "c", "secret"], Err(Undetermined::Words)),
    ] {
        let tried = ReplayOverrides {
            policies: only(allowed),
            ..no_changes()
        };
        check(tried, &question(), expected);
    }
    let mut other = question();
    other
        .left_out
        .insert("gone since".to_owned(), IneligibleReason::Failing);
    other.evidence.search = Some(found(&["a", "gone since"]));
    let tried = ReplayOverrides {
        policies: only(&["a", "b", "c"]),
        ..no_changes()
    };
    check(tried, &other, Err(Undetermined::Unknown));
}

#[test]
fn a_new_fallback_applies_if_the_caller_may_use_it() {
    let tried = |fallback: Option<&str>, today| ReplayOverrides {
        accept: Some(0.9),
        fallback: Some(fallback.map(str::to_owned)),
        today,
        ..no_changes()
    };
    let record = question();
    check(tried(None, None), &record, Ok(None));
    check(tried(Some("c"), None), &record, Ok(Some("c")));
    check(tried(Some("secret"), None), &record, Ok(None));
    check(
        tried(Some("desk"), None),
        &record,
        Err(Undetermined::Fallback),
    );
    check(
        tried(Some("desk"), only(&["desk"])),
        &record,
        Ok(Some("desk")),
    );
    check(tried(Some("desk"), only(&["a"])), &record, Ok(None));
    let mut refuted = question();
    refuted
        .left_out
        .insert("desk".to_owned(), IneligibleReason::Refuted);
    check(
        tried(Some("desk"), only(&["desk"])),
        &refuted,
        Ok(Some("desk")),
    );
    let mut before = record;
    before.revisions.policies.clear();
    check(
        tried(Some("desk"), only(&["desk"])),
        &before,
        Err(Undetermined::Fallback),
    );
}

#[test]
fn an_agent_that_the_text_only_names_is_not_taken_for_an_allowed_one() {
    let mut search = found(&["a", "desk"]);
    search.candidates[1].lexical = 0.0;
    let mut record = question();
    record.evidence.search = Some(search);
    let tried = ReplayOverrides {
        accept: Some(0.9),
        fallback: Some(Some("desk".to_owned())),
        today: only(&["a"]),
        ..no_changes()
    };
    check(tried, &record, Ok(None));
}

#[test]
fn a_successor_answers_unless_it_is_removed() {
    let mut record = question();
    record.successors.insert("a".to_owned(), "heir".to_owned());
    check(no_changes(), &record, Ok(Some("heir")));
    let tried = ReplayOverrides {
        without: names(&["heir"]),
        ..no_changes()
    };
    check(tried, &record, Ok(Some("a")));
}

#[test]
fn new_cards_need_the_text() {
    let tried = ReplayOverrides {
        needs_text: true,
        ..no_changes()
    };
    check(tried, &question(), Err(Undetermined::Words));
}

/// Example requests with their agents.
const EXAMPLES: [(&str, &str); 16] = [
    ("will it rain tomorrow?", "weather"),
    ("how warm is it outside", "weather"),
    ("weather forecast for the weekend", "weather"),
    ("do I need an umbrella today", "weather"),
    ("transfer money to my savings account", "bank"),
    ("what is my account balance", "bank"),
    ("pay the electricity bill", "bank"),
    ("how much money did I spend", "bank"),
    ("play some jazz", "music"),
    ("turn the volume of the song up", "music"),
    ("skip to the next song", "music"),
    ("who sings this song", "music"),
    ("book a flight to Rome", "travel"),
    ("find me a hotel by the sea", "travel"),
    ("I need a train to Berlin", "travel"),
    ("rent a car at the airport", "travel"),
];

#[test]
fn recent_feedback_is_trained_incrementally() {
    let line = |(query, agent): (&str, &str)| Labelled {
        query: query.to_owned(),
        route: Some(agent.to_owned()),
        line: 1,
        ..Labelled::default()
    };
    let agents = crate::fleet::of_examples(&EXAMPLES.map(line)).unwrap();
    let given = FeedbackEntry {
        id: "f1".to_owned(),
        decision: "d1".to_owned(),
        who: "spiffe://mesh.local/users/ada".to_owned(),
        when_ms: 1,
        verdict: Verdict::Wrong,
        agent: None,
        should_be: Some("travel".to_owned()),
        skill: None,
        text: "I want to see the Alps".to_owned(),
    };
    for (is_recent, changes) in [(false, 0), (true, 1)] {
        let plan = Plan {
            agents: agents.clone(),
            training_input: TrainingInput {
                feedback: vec![given.clone()],
                is_recent,
                ..TrainingInput::default()
            },
            tier: crate::Tier::Static,
            encoder: None,
            router: ROUTER.clone(),
            policy: Arc::new(AllowAll::default()),
            calibrate: &[],
        };
        let trial = Trial::open(plan, &()).unwrap();
        assert_eq!(trial.model().unwrap().report().changes, changes);
    }
}

#[test]
fn repeats_within_the_period_are_counted() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(std::sync::atomic::AtomicU64::new(1_000));
    let now = Arc::clone(&clock);
    let tick = move || now.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let history = History::open(dir.path(), Limits::default(), tick).unwrap();
    let old = Id::of(&[b"old"]);
    let unsure = Id::of(&[b"unsure"]);
    let lost = Id::of(&[b"lost"]);
    // Recorded before the replayed period, and repeated within it.
    history.note(move |writer| writer.write(Some(old), &question()));
    let from_ms = clock.load(std::sync::atomic::Ordering::Relaxed);
    history.note(move |writer| writer.again::<RouteRecord>(old, "evt-2"));
    let sure = RouteRecord {
        evidence: Evidence {
            classifier: Some(Some(classified(&[("a", 0.99)]))),
            ..question().evidence
        },
        ..question()
    };
    history.note(move |writer| writer.write(Some(unsure), &sure));
    history.note(move |writer| writer.again::<RouteRecord>(unsure, "evt-4"));
    history.note(move |writer| writer.again::<RouteRecord>(lost, "evt-5"));
    history.close();
    let tried = ReplayOverrides {
        accept: Some(0.9),
        ..no_changes()
    };
    let span = Span {
        from_ms,
        to_ms: u64::MAX,
    };
    let never = || -> Result<Option<Rerouter>, Error> { panic!("no words are needed") };
    let report = replay(dir.path(), span, &tried, never, &()).unwrap();
    assert_eq!(
        (report.questions, report.replayed, report.differ),
        (4, 3, 1)
    );
    let [difference] = &report.differences[..] else {
        panic!("{report:?}");
    };
    let ways = (difference.was.as_deref(), difference.would_be.as_deref());
    assert_eq!((ways, &*difference.event), ((Some("a"), None), "evt-2"));
    let [open] = &report.untold[..] else {
        panic!("{report:?}");
    };
    assert_eq!((open.why, open.count), (Undetermined::Absent, 1));
}

#[test]
fn a_folder_without_history_has_no_questions() {
    let dir = tempfile::tempdir().unwrap();
    let span = Span {
        from_ms: 0,
        to_ms: u64::MAX,
    };
    let none = || Ok(None);
    let report = replay(&dir.path().join("history"), span, &no_changes(), none, &()).unwrap();
    assert_eq!((report.questions, report.begins), (0, None));
}
