//! Reflexes built with `kgents reflex build --spin` return the same results as in the
//! host's engine, under `kgents up -f` and, if installed, `spin up`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use kgents_engine::reflexes::{
    Cause, Entry, Moment, Pheromone, Reflex, ReflexConfig, ReflexEngine, RemoteReflex, Request,
    Stimulus, Value, call,
};
use kgents_engine::{Remote, RemoteError};
use kgents_tests::http::Client;
use kgents_tests::{Agent, App, Mesh, Runtime, Setup, binary, root, until};

/// A sensing reflex with memory, and a request reflex.
const RULES: [&str; 2] = ["back-off-on-warnings", "deny-by-header"];

#[test]
fn two_reflexes_of_one_application_react_as_in_the_host_engine() {
    let folder = tempfile::tempdir().unwrap();
    let app = folder.path().join("rules");
    build(&app, folder.path());
    let in_host = RULES.map(|rule| load(&app, rule));
    for runtime in [Some(Runtime::Ours), Runtime::spin()].into_iter().flatten() {
        let name = runtime.name();
        let app = App::start(&runtime, &app.join("spin.toml"), &[]);
        let remote = Arc::new(TestTransport(app.client(None), app.url().to_owned()));
        let in_app = RemoteReflex::all(remote).unwrap();
        assert_eq!(in_app.len(), in_host.len(), "{name}");
        for (in_host, in_app) in in_host.iter().zip(&in_app) {
            assert_eq!(in_host.manifest(), in_app.manifest(), "{name}");
            for (stimulus, memory) in stimuli() {
                let expected = in_host.react(&stimulus, &memory);
                assert!(expected.is_ok(), "{expected:?}");
                assert_eq!(in_app.react(&stimulus, &memory), expected, "{name}");
            }
        }
    }
}

#[test]
fn a_mesh_applies_remote_reflexes_while_their_application_runs() {
    let folder = tempfile::tempdir().unwrap();
    let rules = folder.path().join("rules");
    build(&rules, folder.path());
    let app = App::start(&Runtime::Ours, &rules.join("spin.toml"), &[]);
    let permits = "permit (principal is Reflex, action, resource);";
    let mesh = Mesh::with(Setup {
        yaml: format!(
            "reflexes: {{ shipped: [], elsewhere: ['{}'] }}\n",
            app.url()
        ),
        files: vec![("policies/rules.cedar".into(), permits.into())],
        ..Setup::default()
    });
    let shipping = Agent::named("shipping");
    mesh.add(&shipping);
    let ship = |environment: &str| {
        let client = mesh.client().with("x-environment", environment);
        client.say("/agents/shipping", "ship it")
    };
    let refused = until("the remote rule to deny the request", || {
        let response = ship("staging");
        (response.status == 403).then(|| response.text())
    });
    assert!(refused.contains("not for staging"), "{refused}");
    assert_eq!(ship("production").status, 200);
    let reflex = mesh.client().get("/v1/reflexes/deny-by-header").json();
    assert_eq!(reflex["fired"], 1, "{reflex}");
    app.stop();
    assert_eq!(ship("production").status, 403);
}

#[test]
fn a_call_rule_beside_another_rule_redacts_four_mebibytes_as_in_the_host_engine() {
    let folder = tempfile::tempdir().unwrap();
    let kgents = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command
            .current_dir(&folder)
            .args(["--data", "data", "reflex"]);
        let ran = command.args(arguments).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");
    };
    kgents(&["new", "beat", "--on", "schedule"]);
    kgents(&["new", "mask", "--on", "response"]);
    kgents(&["build", "--spin", "rules", "mask.yaml", "beat.yaml"]);
    let app = folder.path().join("rules");
    let now = Moment {
        seconds: 7,
        nanoseconds: 0,
    };
    let mut call = call::Call::empty(call::Kind::Model, now);
    call.text = "a\n".repeat(2 << 20) + "4111 1111 1111 1111";
    call.parts = vec![call::Part {
        role: call::Role::Assistant,
        start: 0,
        scan_from: 0,
        end: call.text.len().try_into().unwrap(),
        is_open: false,
    }];
    call.response = Some(call::Response {
        is_last: true,
        outcome: call::Outcome::Ok,
        latency: 1,
    });
    let redacted = load(&app, "mask").inspect(&call, &[]).unwrap().unwrap();
    assert_eq!(redacted.changes.len(), 1);
    let tick = Stimulus {
        now,
        group: None,
        cause: Cause::Schedule,
    };
    for runtime in [Some(Runtime::Ours), Runtime::spin()].into_iter().flatten() {
        let served = App::start(&runtime, &app.join("spin.toml"), &[]);
        let remote = Arc::new(TestTransport(served.client(None), served.url().to_owned()));
        let in_app = RemoteReflex::all(remote).unwrap();
        assert_eq!(in_app[0].inspect(&call, &[]), Ok(Ok(redacted.clone())));
        assert_eq!(
            in_app[1].react(&tick, &[]),
            load(&app, "beat").react(&tick, &[])
        );
    }
}

/// Builds the application, with the build cache below `data`.
fn build(app: &Path, data: &Path) {
    let mut command = Command::new(binary());
    command.args(["reflex", "build", "--spin"]).arg(app);
    command.arg("--data").arg(data.join("data"));
    command.args(RULES.map(|rule| root().join("reflexes").join(rule).with_extension("yaml")));
    let ran = command.output().unwrap();
    let stdout = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success(), "{ran:?}");
    assert!(stdout.contains("2 of at most 100 reflexes"), "{stdout}");
}

fn load(app: &Path, rule: &str) -> Reflex {
    let component = fs::read(app.join(format!("reflex-{rule}.wasm"))).unwrap();
    let engine = ReflexEngine::new(ReflexConfig::default()).unwrap();
    engine.load(&component, None).unwrap()
}

/// Stimuli for both reflexes. Each also gets the other's, which it must handle.
fn stimuli() -> Vec<(Stimulus, Vec<Entry>)> {
    let now = Moment {
        seconds: 1_795_500_000,
        nanoseconds: 5,
    };
    let warning = |intensity| Pheromone {
        kind: "WARNING".into(),
        source: "b-gent".into(),
        target: Some("l-gent".into()),
        intensity,
        emitted_at: now,
    };
    let request = |environment: &str| Request {
        method: "SendMessage".into(),
        caller: "tester \"ä\"".into(),
        target: Some("shipping".into()),
        skill: None,
        text: "ship it".into(),
        headers: vec![("x-environment".into(), environment.into())],
    };
    let minute_ago = Entry {
        name: "last".into(),
        value: Value::Moment(Moment {
            seconds: now.seconds - 59,
            ..now
        }),
    };
    let strong = || Cause::Sense([0.9, 0.8, 0.1 + 0.5].map(warning).to_vec());
    let situation = |cause, memory| {
        let group = Some("l-gent".to_owned());
        (Stimulus { now, group, cause }, memory)
    };
    vec![
        situation(strong(), Vec::new()),
        situation(strong(), vec![minute_ago]),
        situation(Cause::Sense(Vec::new()), Vec::new()),
        situation(Cause::Request(request("Staging")), Vec::new()),
        situation(Cause::Request(request("production")), Vec::new()),
    ]
}

/// A transport to remote reflexes over the test client.
struct TestTransport(Client, String);

impl Remote for TestTransport {
    fn url(&self) -> &str {
        &self.1
    }

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError> {
        let answer = match body {
            Some(body) => self.0.request("POST", path).body(body).send(),
            None => self.0.get(path),
        };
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
