//! Remote deciders: request encoding, response decoding and errors.

use std::sync::{Arc, LazyLock, Mutex};

use kgents_engine::deciders::{health, pheromone, router};
use kgents_engine::{
    Engine, EngineConfig, Health, Origin, Pheromones, Remote, RemoteError, Router,
};

use crate::hostile::wat_component::{artifact, component, trapping};

const URL: &str = "http://decide.example";

type Answer = dyn Fn(&str) -> Result<String, RemoteError> + Send + Sync;

/// A mock transport that returns scripted responses and records requests.
struct MockRemote {
    answer: Box<Answer>,
    requests: Mutex<Vec<(String, String)>>,
}

impl Remote for MockRemote {
    fn url(&self) -> &str {
        URL
    }

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError> {
        let body = String::from_utf8(body.unwrap_or_default()).unwrap();
        let answer = (self.answer)(&body);
        let mut requests = self.requests.lock().unwrap();
        requests.push((path.to_owned(), body));
        answer.map(String::into_bytes)
    }
}

fn mock_remote(
    answer: impl Fn(&str) -> Result<String, RemoteError> + Send + Sync + 'static,
) -> Arc<MockRemote> {
    Arc::new(MockRemote {
        answer: Box::new(answer),
        requests: Mutex::default(),
    })
}

fn always(answer: &str) -> Arc<MockRemote> {
    let answer = answer.to_owned();
    mock_remote(move |_| Ok(answer.clone()))
}

impl MockRemote {
    fn last(&self) -> (String, String) {
        self.requests.lock().unwrap().last().unwrap().clone()
    }
}

static ENGINE: LazyLock<Engine> = LazyLock::new(|| Engine::new(EngineConfig::default()).unwrap());

/// Builds a router that sends its decisions to `remote`.
fn router_at(remote: Arc<MockRemote>) -> Router {
    let wasm = component("router", include_str!("hostile/router.wat"));
    let local = Router::load(&ENGINE, &artifact("router", &wasm));
    local.unwrap().with_remote(remote)
}

/// Builds a pheromone decider that sends its decisions to `remote`.
fn pheromones_at(remote: Arc<MockRemote>) -> Pheromones {
    let wasm = trapping("pheromone");
    let local = Pheromones::load(&ENGINE, &artifact("pheromone", &wasm));
    local.unwrap().with_remote(remote)
}

fn question() -> router::Question {
    router::Question {
        text: "hello".into(),
        target: None,
        accept: 0.8,
    }
}

const NOTHING: router::Evidence = router::Evidence {
    exact: None,
    rule: None,
    conversation: None,
    cache: None,
    similar: None,
    classifier: None,
    search: None,
    fallback: None,
};

fn signal() -> pheromone::Pheromone {
    pheromone::Pheromone {
        kind: "WARNING".into(),
        source: "ada".into(),
        emitted_at_ms: 1,
        initial_intensity: 0.5,
        half_life_ms: 2,
        target: None,
        ttl_ms: Some(3),
    }
}

#[test]
fn a_router_request_carries_all_evidence() {
    let remote = always(r#"{"decide":{"need":"search"}}"#);
    let decider = router_at(remote.clone());
    let evidence = router::Evidence {
        exact: Some(Vec::new()),
        cache: Some(None),
        ..NOTHING
    };
    let step = decider.decide(&question(), &evidence).unwrap();
    assert_eq!(step, router::Step::Need(router::Rung::Search));
    assert_eq!(
        remote.last(),
        (
            "/v1/decide/router".to_owned(),
            r#"{"decide":{"question":{"text":"hello","accept":0.8},"evidence":{"exact":[],"cache":null}}}"#.to_owned()
        )
    );
    assert_eq!(decider.origin(), Origin::Remote);
    assert_eq!(decider.instantiate(), Ok(()));
}

#[test]
fn the_classifier_result_is_sent_as_evidence() {
    let remote = always(r#"{"decide":{"need":"search"}}"#);
    let classified = router::Classified {
        tier: router::Tier::Words,
        in_scope: 0.5,
        features: router::Features {
            energy: 1.0,
            words_mean: 0.0,
            words_best: 0.0,
            plain_mean: 0.0,
            plain_best: 0.0,
            sentence_mean: 0.0,
            share: 0.25,
        },
        agents: Vec::new(),
    };
    let evidence = router::Evidence {
        classifier: Some(Some(classified)),
        ..NOTHING
    };
    router_at(remote.clone())
        .decide(&question(), &evidence)
        .unwrap();
    let expected_text = r#""classifier":{"tier":"words","inScope":0.5,"features":{"energy":1.0,"#;
    assert!(
        remote.last().1.contains(expected_text),
        "{}",
        remote.last().1
    );
}

#[test]
fn models_are_evaluated_locally() {
    let remote = mock_remote(|_| Err(RemoteError::Transport("it is not there".into())));
    let table = || router::Examples {
        steps: Vec::new(),
        scales: Vec::new(),
    };
    let logistic = || router::Logistic {
        intercept: 0.0,
        weights: Vec::new(),
    };
    let tables = router::Tables {
        routes: Vec::new(),
        words: router::Head {
            dimensions: 0,
            weights: Vec::new(),
            biases: Vec::new(),
        },
        words_examples: table(),
        plain_examples: table(),
        words_calibration: router::Calibration {
            in_scope: logistic(),
            right: logistic(),
        },
        sentences: None,
    };
    let model = router_at(remote.clone()).model(&tables).unwrap();
    let vectors = router::Vectors {
        words: Vec::new(),
        plain: Vec::new(),
        sentence: None,
    };
    assert_eq!(model.rank(&vectors, 0), Ok(Vec::new()));
    assert_eq!(model.judge(&vectors, &[]), Ok(None));
    assert!(remote.requests.lock().unwrap().is_empty());
}

#[test]
fn floats_in_a_decision_keep_their_exact_value() {
    let decided = r#"{"decide":{"decided":{"agent":"a","cluster":"c","method":"search","confidence":0.91234565,"inScope":0.96,"fallback":false,"reason":"it fits","alternatives":[{"agent":"b","cluster":"c","confidence":1e-10}]}}}"#;
    let step = router_at(always(decided))
        .decide(&question(), &NOTHING)
        .unwrap();
    let router::Step::Decided(decision) = step else {
        panic!("{step:?}")
    };
    assert_eq!(decision.confidence, 0.912_345_65_f32);
    assert_eq!(decision.method, router::Method::Search);
    assert_eq!(decision.alternatives.first().unwrap().confidence, 1e-10);
}

#[test]
fn every_pheromone_function_is_called_remotely() {
    let expected_text = r#"{"kind":"WARNING","source":"ada","emittedAtMs":1,"initialIntensity":0.5,"halfLifeMs":2,"ttlMs":3}"#;
    let draft = pheromone::Draft {
        kind: "WARNING".into(),
        source: "ada".into(),
        initial_intensity: Some(0.5),
        half_life_minutes: None,
        target: None,
        ttl_seconds: None,
    };
    let remote = always(&format!(r#"{{"accept":{{"ok":{expected_text}}}}}"#));
    let accepted = pheromones_at(remote.clone()).accept(&draft, &["MINE".into()], 9);
    assert_eq!(accepted, Ok(Ok(signal())));
    assert_eq!(
        remote.last().1,
        r#"{"accept":{"draft":{"kind":"WARNING","source":"ada","initialIntensity":0.5},"ownKinds":["MINE"],"nowMs":9}}"#
    );

    let refused = r#"{"accept":{"err":[{"field":"intensity","message":"is wrong"}]}}"#;
    let refused = pheromones_at(always(refused)).accept(&draft, &[], 9);
    assert_eq!(refused.unwrap().unwrap_err().len(), 1);

    let remote = always(r#"{"intensity":0.30000000000000004}"#);
    let intensity = pheromones_at(remote.clone()).intensity(&signal(), 9);
    assert_eq!(intensity, Ok(0.1 + 0.2));
    let requests = format!(r#"{{"intensity":{{"pheromone":{expected_text},"nowMs":9}}}}"#);
    assert_eq!(remote.last(), ("/v1/decide/pheromone".to_owned(), requests));

    let filter = pheromone::Filter {
        kind: None,
        target: Some("b".into()),
        min_intensity: 0.0,
        limit: 2,
    };
    let remote = always(r#"{"sense":[{"index":0,"intensity":0.25}]}"#);
    let sensed = pheromones_at(remote.clone()).sense(&[signal()], &filter, 9);
    let expected = pheromone::Sensed {
        index: 0,
        intensity: 0.25,
    };
    assert_eq!(sensed, Ok(vec![expected]));
    let requests = format!(
        r#"{{"sense":{{"pheromones":[{expected_text}],"filter":{{"target":"b","minIntensity":0.0,"limit":2}},"nowMs":9}}}}"#
    );
    assert_eq!(remote.last().1, requests);
}

#[test]
fn only_the_pheromones_of_a_filter_are_sent_in_batches() {
    let remote = always(r#"{"sense":[{"index":1,"intensity":0.5}]}"#);
    let all: Vec<_> = (0..3000)
        .map(|number| pheromone::Pheromone {
            target: Some(["a", "b"][number % 2].to_owned()),
            ..signal()
        })
        .collect();
    let filter = pheromone::Filter {
        kind: None,
        target: Some("b".into()),
        min_intensity: 0.0,
        limit: 0,
    };
    let sensed = pheromones_at(remote.clone())
        .sense(&all, &filter, 9)
        .unwrap();
    assert_eq!(
        sensed.iter().map(|one| one.index).collect::<Vec<_>>(),
        [3, 2003]
    );
    let requests = remote.requests.lock().unwrap();
    assert!(
        requests
            .iter()
            .all(|(_, body)| !body.contains(r#""target":"a""#))
    );
}

#[test]
fn the_health_decider_receives_the_probes() {
    let remote = always(r#"{"judge":{"status":"degraded","reason":"slow"}}"#);
    let probe = |outcome| health::Probe { at_ms: 5, outcome };
    let probes = [
        probe(health::Outcome::TimedOut(6)),
        probe(health::Outcome::Unreachable),
    ];
    let limits = health::Limits {
        slow_ms: 1,
        failures: 2,
        stale_ms: 3,
    };
    let local = Health::load(&ENGINE, &artifact("health", &trapping("health")));
    let verdict = local
        .unwrap()
        .with_remote(remote.clone())
        .judge(&probes, limits, 7)
        .unwrap();
    assert_eq!(verdict.status, health::Status::Degraded);
    assert_eq!(
        remote.last().1,
        r#"{"judge":{"probes":[{"atMs":5,"outcome":{"timedOut":6}},{"atMs":5,"outcome":"unreachable"}],"limits":{"slowMs":1,"failures":2,"staleMs":3},"nowMs":7}}"#
    );
}

#[test]
fn an_invalid_response_names_the_decider_and_its_url() {
    let decide = |remote| {
        let answer = router_at(remote).decide(&question(), &NOTHING);
        answer.unwrap_err()
    };
    let error = decide(mock_remote(|_| {
        Err(RemoteError::Transport("connection refused".into()))
    }));
    assert_eq!(error.decider(), Some("router"));
    let expected_text = "request to decider `router` at http://decide.example failed: ";
    assert_eq!(
        error.to_string(),
        format!("{expected_text}connection refused")
    );
    for (answer, detail) in [
        (
            "<html>",
            "invalid response: the body is not JSON: expected value at line 1 column 1",
        ),
        (
            r#"{"judge":1}"#,
            "invalid response: the body has an unknown field `judge`; known fields: `decide`, `decideInContext`",
        ),
        (
            r#"{"decide":{"need":"luck"}}"#,
            "invalid response: `decide.need` has an unknown field `luck`; known fields: `exact`, `rule`, `conversation`, `cache`, `similar`, `classifier`, `search`, `fallback`",
        ),
    ] {
        assert_eq!(
            decide(always(answer)).to_string(),
            format!("{expected_text}{detail}")
        );
    }
}

mod reflexes {
    use std::time::Duration;

    use kgents_engine::reflexes::{
        Cause, Entry, Fault, Manifest, Moment, Reaction, RemoteReflex, Schedule, SenseThreshold,
        Stimulus, Trigger, Value,
    };

    use super::{RemoteError, always, mock_remote};

    fn manifest(name: &str) -> Manifest {
        Manifest {
            name: name.into(),
            description: "It's one.".into(),
            version: "0a".into(),
            trigger: Trigger::Schedule(Schedule::Every(Duration::from_secs(1))),
            memory: Vec::new(),
            may: Vec::new(),
            counts: Vec::new(),
            least: SenseThreshold::NOTHING,
            pause: None,
            reads_words: true,
            reads_skill: false,
            calls: None,
            mode: Default::default(),
            cost: 1,
        }
    }

    fn stimulus() -> Stimulus {
        Stimulus {
            now: Moment {
                seconds: 7,
                nanoseconds: 5,
            },
            group: None,
            cause: Cause::Schedule,
        }
    }

    #[test]
    fn remote_reflexes_are_listed_and_run() {
        let listed = serde_json::json!({ "reflexes": [manifest("a"), manifest("b")] });
        let answer = r#"{"ok":{"fired":true,"actions":[{"deny":"late"}],"memory":[]}}"#;
        let remote = mock_remote(move |body| {
            Ok(match body {
                "" => listed.to_string(),
                _ => answer.to_owned(),
            })
        });
        let all = RemoteReflex::all(remote.clone()).unwrap();
        let names: Vec<_> = all.iter().map(|one| one.manifest().name.as_str()).collect();
        assert_eq!(names, ["a", "b"]);
        assert_eq!(remote.last().0, "/reflexes");

        let memory = [Entry {
            name: "count".into(),
            value: Value::Whole(-1),
        }];
        let reaction = all[1].react(&stimulus(), &memory).unwrap().unwrap();
        let expected = Reaction {
            fired: true,
            actions: vec![kgents_engine::reflexes::Action::Deny("late".into())],
            memory: Some(Vec::new()),
        };
        assert_eq!(reaction, expected);
        let requests = r#"{"stimulus":{"now":{"seconds":7,"nanoseconds":5},"cause":"schedule"},"memory":[{"name":"count","value":{"whole":-1}}]}"#;
        assert_eq!(
            remote.last(),
            ("/reflexes/b".to_owned(), requests.to_owned())
        );
    }

    #[test]
    fn remote_faults_are_passed_on_and_failed_requests_are_errors() {
        let fault = always(r#"{"err":{"place":"when","reason":"division by zero"}}"#);
        let one = RemoteReflex::new(manifest("a"), fault);
        let fault = Fault {
            place: "when".into(),
            reason: "division by zero".into(),
        };
        assert_eq!(one.react(&stimulus(), &[]), Ok(Err(fault)));
        for remote in [
            always("<html>"),
            mock_remote(|_| Err(RemoteError::Transport("it is gone".into()))),
        ] {
            let error = RemoteReflex::new(manifest("a"), remote.clone())
                .react(&stimulus(), &[])
                .unwrap_err();
            assert_eq!(error.code(), "reflex-elsewhere", "{error}");
            assert!(error.to_string().contains(super::URL), "{error}");
            assert!(RemoteReflex::all(remote).is_err());
        }
    }
}

#[test]
fn a_router_that_refuses_the_context_decides_without_it_but_a_failing_one_fails() {
    let searched = router::Evidence {
        exact: None,
        rule: None,
        conversation: None,
        cache: None,
        similar: None,
        classifier: None,
        search: Some(router::Found {
            candidates: Vec::new(),
            encoder: None,
        }),
        fallback: None,
    };
    let context = router::Context {
        has_asked: true,
        is_unreadable: false,
        overlaps: Vec::new(),
    };
    for (code, reason, is_decided) in [
        (400, "Bad Request", true),
        (503, "Service Unavailable", false),
    ] {
        let remote = mock_remote(move |body| {
            if body.contains("decideInContext") {
                Err(RemoteError::Status {
                    code,
                    reason,
                    message: "no".to_owned(),
                })
            } else {
                Ok(r#"{"decide":{"need":"exact"}}"#.to_owned())
            }
        });
        let outcome = router_at(remote).decide_in_context(&question(), &searched, &context);
        let expected = is_decided.then_some(router::Step::Need(router::Rung::Exact));
        assert_eq!(outcome.ok().map(|outcome| outcome.step), expected);
    }
}
