//! Four deciders return the same results in the host's engine and through the `decide`
//! component. `components/decide` tests the native builds against the same table.

use std::fs;
use std::sync::{Arc, LazyLock, Mutex};

use kgents_decide_wire::{from_json, to_json};
use kgents_engine::deciders::{health, pheromone, policy, router};
use kgents_engine::{AllFiles, Deciders, Engine, EngineConfig, LoadError, Remote, RemoteError};
use kgents_tests::{App, Client, Runtime, components, root, suite};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const NAMES: [&str; 4] = ["router", "policy", "pheromone", "health"];

static ENGINE: LazyLock<Engine> = LazyLock::new(|| Engine::new(EngineConfig::default()).unwrap());

static FILES: LazyLock<AllFiles> = LazyLock::new(|| {
    AllFiles::read(&components())
        .unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"))
});

static IN_PROCESS: LazyLock<Deciders> =
    LazyLock::new(|| Deciders::load(&ENGINE, &FILES.artifacts()).unwrap());

/// Reads the request table of a decider, or the `bad` one.
fn table(name: &str) -> Vec<Value> {
    let folder = root().join("components/decide/tests/requests");
    let text = fs::read(folder.join(name).with_extension("json")).unwrap();
    serde_json::from_slice(&text).unwrap()
}

/// The name, body and expected response of each valid request to a decider.
fn valid_cases(decider: &str) -> impl Iterator<Item = (String, Vec<u8>, Value)> {
    table(decider).into_iter().map(|case| {
        let body = serde_json::to_vec(&case["request"]).unwrap();
        (case["name"].to_string(), body, case["answer"].clone())
    })
}

/// Starts `decide`, and the four components with one decider each, under our runtime, and under
/// Spin if it is installed. The flag is set for `decide`.
fn deployed() -> Vec<(&'static str, bool, App)> {
    let mut runtimes = vec![Runtime::Ours];
    match Runtime::spin() {
        Some(spin) => runtimes.push(spin),
        None => println!("skipped: spin: no `spin` on the path (cargo xtask test --spin PATH)"),
    }
    suite::compile();
    let mut apps = Vec::new();
    for runtime in &runtimes {
        for ids in [&["decide"][..], &NAMES] {
            let args: Vec<&str> = ids.iter().flat_map(|id| ["--component-id", id]).collect();
            let app = App::with(runtime, &suite::manifest(), &suite::UNUSED_VARIABLES, &args);
            apps.push((runtime.name(), ids.len() == 1, app));
        }
    }
    apps
}

#[derive(Deserialize)]
enum RouterRequest {
    Decide {
        question: router::Question,
        evidence: router::Evidence,
    },
    DecideInContext {
        question: router::Question,
        evidence: router::Evidence,
        context: router::Context,
    },
}

#[derive(Serialize)]
enum RouterResponse {
    Decide(router::Step),
    DecideInContext(router::Outcome),
}

#[derive(Deserialize)]
enum HealthRequest {
    Judge {
        probes: Vec<health::Probe>,
        limits: health::Limits,
        now_ms: u64,
    },
    Assess {
        probed: health::Verdict,
        probes: Vec<health::Probe>,
        callers: Vec<Vec<health::Call>>,
        now_ms: u64,
    },
}

#[derive(Serialize)]
enum HealthResponse {
    Assess(health::Assessment),
    Judge(health::Verdict),
}

#[derive(Deserialize)]
enum PheromoneRequest {
    Accept {
        draft: pheromone::Draft,
        own_kinds: Vec<String>,
        now_ms: u64,
    },
    Intensity {
        pheromone: pheromone::Pheromone,
        now_ms: u64,
    },
    Sense {
        pheromones: Vec<pheromone::Pheromone>,
        filter: pheromone::Filter,
        now_ms: u64,
    },
}

#[derive(Serialize)]
enum PheromoneResponse {
    Accept(Result<pheromone::Pheromone, Vec<pheromone::Problem>>),
    Intensity(f64),
    Sense(Vec<pheromone::Sensed>),
}

#[derive(Deserialize)]
enum PolicyRequest {
    Evaluate {
        sources: Vec<policy::Source>,
        subject: policy::Subject,
        queries: Vec<policy::Query>,
    },
    Load {
        sources: Vec<policy::Source>,
    },
    Schema {},
}

#[derive(Serialize)]
enum PolicyResponse {
    Evaluate(Result<Judged, Vec<policy::Problem>>),
    Load(Result<Loaded, Vec<policy::Problem>>),
    Schema(String),
}

#[derive(Serialize)]
struct Judged {
    ids: Vec<String>,
    verdicts: Vec<policy::Verdict>,
}

#[derive(Serialize)]
struct Loaded {
    ids: Vec<String>,
}

/// Calls the deciders through the engine, as the nucleus does.
fn ask(deciders: &Deciders, decider: &str, body: &[u8]) -> Vec<u8> {
    let response = match decider {
        "router" => to_json(&ask_router(deciders, from_json(body).unwrap())),
        "health" => to_json(&ask_health(deciders, from_json(body).unwrap())),
        "pheromone" => to_json(&ask_pheromone(deciders, from_json(body).unwrap())),
        _ => to_json(&ask_policy(deciders, from_json(body).unwrap())),
    };
    response.unwrap()
}

fn ask_health(deciders: &Deciders, ask: HealthRequest) -> HealthResponse {
    let handle = &deciders.health;
    match ask {
        HealthRequest::Judge {
            probes,
            limits,
            now_ms,
        } => HealthResponse::Judge(handle.judge(&probes, limits, now_ms).unwrap()),
        HealthRequest::Assess {
            probed,
            probes,
            callers,
            now_ms,
        } => {
            let assessment = handle.assess(&probed, &probes, &callers, now_ms);
            HealthResponse::Assess(assessment.unwrap().unwrap())
        }
    }
}

fn ask_router(deciders: &Deciders, ask: RouterRequest) -> RouterResponse {
    let handle = &deciders.router;
    match ask {
        RouterRequest::Decide { question, evidence } => {
            RouterResponse::Decide(handle.decide(&question, &evidence).unwrap())
        }
        RouterRequest::DecideInContext {
            question,
            evidence,
            context,
        } => {
            let outcome = handle.decide_in_context(&question, &evidence, &context);
            RouterResponse::DecideInContext(outcome.unwrap())
        }
    }
}

fn ask_pheromone(deciders: &Deciders, ask: PheromoneRequest) -> PheromoneResponse {
    let handle = &deciders.pheromone;
    match ask {
        PheromoneRequest::Accept {
            draft,
            own_kinds,
            now_ms,
        } => PheromoneResponse::Accept(handle.accept(&draft, &own_kinds, now_ms).unwrap()),
        PheromoneRequest::Intensity { pheromone, now_ms } => {
            PheromoneResponse::Intensity(handle.intensity(&pheromone, now_ms).unwrap())
        }
        PheromoneRequest::Sense {
            pheromones,
            filter,
            now_ms,
        } => PheromoneResponse::Sense(handle.sense(&pheromones, &filter, now_ms).unwrap()),
    }
}

fn ask_policy(deciders: &Deciders, ask: PolicyRequest) -> PolicyResponse {
    let load = |sources: &[policy::Source]| match deciders.policy.load(sources) {
        Ok(set) => Ok(set),
        Err(LoadError::Problems(problems)) => Err(problems),
        Err(error) => panic!("{error}"),
    };
    match ask {
        PolicyRequest::Evaluate {
            sources,
            subject,
            queries,
        } => PolicyResponse::Evaluate(load(&sources).map(|set| Judged {
            ids: set.ids().to_vec(),
            verdicts: set.evaluate(&subject, &queries).unwrap(),
        })),
        PolicyRequest::Load { sources } => PolicyResponse::Load(load(&sources).map(|set| Loaded {
            ids: set.ids().to_vec(),
        })),
        PolicyRequest::Schema {} => PolicyResponse::Schema(deciders.policy.schema().unwrap()),
    }
}

#[test]
fn in_process_deciders_match_the_table() {
    for decider in NAMES {
        for (name, body, answer) in valid_cases(decider) {
            let response: Value =
                serde_json::from_slice(&ask(&IN_PROCESS, decider, &body)).unwrap();
            assert_eq!(response, answer, "{decider}: {name}");
        }
    }
}

/// One test, since starting an application means compiling its components.
#[test]
fn deployed_deciders_match_in_process_ones_on_every_runtime() {
    for (runtime, has_all, app) in deployed() {
        check_valid_requests(runtime, &app);
        if has_all {
            check_invalid_requests(runtime, &app);
            the_list_and_the_schemas_are_served(&app);
        }
        check_remote_deciders(runtime, &app);
        app.stop();
    }
}

fn check_valid_requests(runtime: &str, app: &App) {
    let client = app.client(None);
    for decider in NAMES {
        for (name, body, answer) in valid_cases(decider) {
            let label = format!("{runtime}: {decider}: {name}");
            let path = kgents_decide_wire::path(decider);
            let request = client.request("POST", &path).body(body.clone());
            let response = request.send();
            assert_eq!(response.status, 200, "{label}: {}", response.text());
            assert_eq!(response.json(), answer, "{label}");
            assert_eq!(response.body, ask(&IN_PROCESS, decider, &body), "{label}");
            assert_eq!(response.header("content-type"), Some("application/json"));
        }
    }
}

fn check_invalid_requests(runtime: &str, app: &App) {
    let client = app.client(None);
    for case in table("bad") {
        let method = case["method"].as_str();
        let target = case["path"].as_str();
        let method = method.unwrap();
        let target = target.unwrap();
        let below = target.strip_prefix(kgents_decide_wire::PATH).unwrap();
        // Other paths are not routed to the component.
        if !below.is_empty() && !below.starts_with('/') {
            continue;
        }
        let body = match (&case["request"], &case["raw"]) {
            (Value::Null, Value::String(raw)) => {
                let times = case["times"].as_u64().unwrap_or(1) as usize;
                raw.repeat(times).into_bytes()
            }
            (Value::Null, _) => Vec::new(),
            (request, _) => serde_json::to_vec(request).unwrap(),
        };
        let response = client.request(method, target).body(body).send();
        let json = response.json();
        let label = format!("{runtime}: {}: {json}", case["name"]);
        let error = &json["error"];
        assert_eq!(Value::from(response.status), case["status"], "{label}");
        assert_eq!(error["details"][0]["reason"], case["reason"], "{label}");
        assert_eq!(error["message"], case["message"], "{label}");
        let allow = response.header("allow").is_some();
        assert_eq!(allow, response.status == 405, "{label}");
    }
}

fn the_list_and_the_schemas_are_served(app: &App) {
    let client = app.client(None);
    let list = client.get("/v1/decide").json();
    let listed = list["deciders"].as_array().unwrap();
    assert_eq!(listed.len(), NAMES.len());
    for decider in listed {
        let schema = client.get(decider["schema"].as_str().unwrap());
        assert_eq!(schema.status, 200);
        assert!(!schema.json()["examples"].as_array().unwrap().is_empty());
    }
}

/// A transport to remote deciders over the test client.
struct TestTransport(Client, String);

impl Remote for TestTransport {
    fn url(&self) -> &str {
        &self.1
    }

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError> {
        let body = body.unwrap_or_default();
        let answer = self.0.request("POST", path).body(body).send();
        match answer.status {
            200 => Ok(answer.body),
            code => Err(RemoteError::Status {
                code,
                reason: "error",
                message: answer.text().to_string(),
            }),
        }
    }
}

fn check_remote_deciders(runtime: &str, app: &App) {
    let transport = TestTransport(app.client(None), app.url().to_owned());
    let transport: Arc<dyn Remote> = Arc::new(transport);
    let remote = IN_PROCESS
        .clone()
        .with_remotes(|_| Some(Arc::clone(&transport)));
    for decider in NAMES {
        for (name, body, _) in valid_cases(decider) {
            let here = ask(&IN_PROCESS, decider, &body);
            let there = ask(&remote, decider, &body);
            assert_eq!(here, there, "{runtime}: {decider}: {name}");
        }
    }
}

/// A transport that records its requests, and gives each the same response.
struct Recorder(&'static str, Mutex<Vec<Value>>);

impl Remote for Recorder {
    fn url(&self) -> &str {
        "http://decide.example"
    }

    fn ask(&self, _: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError> {
        let request = serde_json::from_slice(&body.unwrap()).unwrap();
        self.1.lock().unwrap().push(request);
        Ok(self.0.into())
    }
}

/// Evaluates a query about the agent `a7` with 1,000 policies, one for each agent.
fn evaluate_remotely(response: &'static str) -> (Result<Vec<String>, String>, Vec<Value>) {
    let permit =
        |number| format!("permit (principal, action, resource == Agent::\"a{number}\");\n");
    let source = policy::Source {
        name: "many.cedar".into(),
        text: (0..1000).map(permit).collect(),
    };
    let remote = Arc::new(Recorder(response, Mutex::default()));
    let decider = IN_PROCESS.policy.clone().with_remote(remote.clone());
    let set = decider.load(&[source]).unwrap();
    let subject = policy::Subject {
        kind: policy::Kind::User,
        id: "ada".into(),
        groups: Vec::new(),
        attributes: Vec::new(),
    };
    let query = policy::Query {
        action: "invoke".into(),
        resource_kind: policy::Kind::Agent,
        resource_id: "a7".into(),
        resource_groups: Vec::new(),
        resource_attributes: Vec::new(),
        context: Vec::new(),
    };
    let id = |index: &u32| set.ids()[*index as usize].clone();
    let checked = set
        .evaluate(&subject, &[query])
        .map(|all| all[0].checked.iter().map(id).collect());
    let requests = remote.1.lock().unwrap().clone();
    (checked.map_err(|error| error.to_string()), requests)
}

#[test]
fn a_remote_policy_decider_gets_only_the_policies_in_scope() {
    let (checked, requests) = evaluate_remotely(
        r#"{"evaluate":{"ok":{"ids":["many#8"],"verdicts":[{"allowed":true,"policy":"many#8","checked":[0],"errors":[]}]}}}"#,
    );
    assert_eq!(checked.unwrap(), ["many#8"]);
    let [request] = requests.try_into().unwrap();
    let sources = request["evaluate"]["sources"].as_array().unwrap();
    let texts: Vec<&Value> = sources.iter().map(|source| &source["text"]).collect();
    assert_eq!(
        texts,
        [r#"@id("many#8") permit (principal, action, resource == Agent::"a7");"#]
    );
}

#[test]
fn remote_verdicts_that_do_not_match_the_request_are_an_error() {
    for (response, expected) in [
        (
            r#"{"evaluate":{"ok":{"ids":["q"],"verdicts":[{"allowed":true,"policy":"q","checked":[0],"errors":[]}]}}}"#,
            "an unknown policy",
        ),
        (
            r#"{"evaluate":{"ok":{"ids":[],"verdicts":[]}}}"#,
            "one verdict per query",
        ),
        (r#"{"evaluate":{"err":[]}}"#, "rejects valid policies"),
    ] {
        let error = evaluate_remotely(response).0.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
