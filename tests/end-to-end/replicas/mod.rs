//! Agents with several replicas, behind sidecars and as the endpoints of one card.

mod replica;

use std::sync::Arc;
use std::thread;

use kgents_tests::http::message;
use kgents_tests::{Answer, Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use crate::sidecars::setup;
use replica::{Mode, Replica};

const AGENT: &str = "/agents/planner";
const SERVER: &str = "/agents/planner/mcp";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    /// The nucleus calls the endpoints in the card.
    Card,
    /// A sidecar calls the replicas' sidecars.
    Sidecars,
}

struct Fleet {
    caller: Option<Sidecar>,
    sidecars: Vec<Sidecar>,
    replicas: Vec<Replica>,
    mesh: Mesh,
    operator: Client,
}

impl Fleet {
    fn agents(path: Path, count: usize) -> Self {
        let fleet = Self::start(path, count, "JSONRPC", "/");
        fleet.until_all_are_called(|| drop(fleet.say()));
        fleet
    }

    fn start(path: Path, count: usize, binding: &str, url_path: &str) -> Self {
        let replicas: Vec<_> = (0..count).map(|_| Replica::start()).collect();
        let urls = replicas
            .iter()
            .map(|replica| format!("{}{url_path}", replica.url));
        let mut setup = setup("");
        let everyone = r#"permit (principal, action in Action::"use", resource);"#;
        setup
            .files
            .push(("policies/everyone.cedar".into(), everyone.into()));
        if path == Path::Card {
            let interfaces: Vec<_> = urls
                .clone()
                .map(|url| json!({"url": url, "binding": binding}))
                .collect();
            let card = json!({
                "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "planner"},
                "spec": {"description": "Plans trips.", "interfaces": interfaces},
            });
            setup
                .files
                .push(("agents/planner.yaml".into(), card.to_string()));
        }
        let mesh = Mesh::with(setup);
        let urls = urls.filter(|_| path == Path::Sidecars);
        Self {
            sidecars: urls
                .map(|url| Sidecar::join(&mesh, "planner", Some(&url)))
                .collect(),
            caller: (path == Path::Sidecars).then(|| Sidecar::join(&mesh, "writer", None)),
            replicas,
            operator: mesh.client(),
            mesh,
        }
    }

    fn client(&self) -> Client {
        self.caller
            .as_ref()
            .map_or_else(|| self.operator.clone(), Sidecar::client)
    }

    fn say(&self) -> Answer {
        self.client().say(AGENT, "plan")
    }

    fn calls(&self) -> Vec<usize> {
        self.replicas.iter().map(Replica::calls).collect()
    }

    fn until_all_are_called(&self, call: impl Fn()) {
        let before = self.calls();
        until("every replica to get a call", || {
            call();
            self.calls()
                .iter()
                .zip(&before)
                .all(|(now, before)| now > before)
                .then_some(())
        });
    }

    /// Kills and restarts the process that balances the calls.
    fn restart_balancer(&mut self) {
        let last = self.say();
        self.mesh.event(last.header("kgents-event").unwrap());
        if let Some(caller) = &mut self.caller {
            caller.kill();
            caller.up();
        } else {
            self.mesh.kill();
            self.mesh.up();
        }
    }

    /// Creates tasks until one lands on this replica, and returns that task.
    fn task_at(&self, client: &Client, index: usize) -> Value {
        let is_on_replica = |task: &Value| task["metadata"]["replica"] == self.replicas[index].url;
        until("a task at the replica", || {
            Some(task_of(&client.say(AGENT, "plan"))).filter(is_on_replica)
        })
    }
}

#[track_caller]
fn task_of(answer: &Answer) -> Value {
    let result = &answer.json()["result"];
    assert!(result.is_object(), "{}", answer.text());
    result.get("task").unwrap_or(result).clone()
}

fn get(client: &Client, task: &Value) -> Answer {
    client.rpc(AGENT, "GetTask", &json!({"id": task["id"]}))
}

fn follow_up(client: &Client, field: &str, id: &Value) -> Value {
    let mut params = message("and then");
    params["message"][field] = id.clone();
    task_of(&client.rpc(AGENT, "SendMessage", &params))
}

#[test]
fn tasks_and_conversations_stay_with_their_replica_also_after_a_restart() {
    for path in [Path::Card, Path::Sidecars] {
        let mut fleet = Fleet::agents(path, 3);
        let before = fleet.calls();
        let client = fleet.client();
        let mut tasks: Vec<_> = (0..12).map(|_| task_of(&fleet.say())).collect();
        for (now, before) in fleet.calls().iter().zip(before) {
            assert!(
                (3..=5).contains(&(now - before)),
                "{path:?}: {now} {before}"
            );
        }
        tasks.push(follow_up(
            &client,
            "contextId",
            &json!("chosen-by-the-caller"),
        ));
        for turn in [2, 3] {
            let client = fleet.client();
            for task in &tasks {
                assert_eq!(task_of(&get(&client, task)), *task, "{path:?}");
                assert_eq!(follow_up(&client, "taskId", &task["id"]), *task);
                let next = follow_up(&client, "contextId", &task["contextId"]);
                assert_eq!(next["metadata"]["turn"], turn, "{path:?}");
            }
            let list = client.rpc(AGENT, "ListTasks", &json!({"pageSize": 100}));
            let listed = task_of(&list)["tasks"].as_array().unwrap().clone();
            assert!(
                tasks
                    .iter()
                    .all(|task| listed.iter().any(|one| one["id"] == task["id"]))
            );
            // The replicas ship their audit records asynchronously.
            let is_shipped = |sidecar: &Value| sidecar["unshipped"] == 0;
            until("all records to be shipped", || {
                fleet.mesh.json(&["sidecars", "list"])["sidecars"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .all(is_shipped)
                    .then_some(())
            });
            fleet.restart_balancer();
        }
    }
}

#[test]
fn an_mcp_session_stays_with_its_replica_and_ends_with_it() {
    for path in [Path::Card, Path::Sidecars] {
        let mut fleet = Fleet::start(path, 2, "MCP", "/mcp");
        let client = fleet
            .client()
            .with("accept", "application/json, text/event-stream");
        let add = json!({"name": "add", "arguments": {}});
        let open = || {
            let hello = json!({"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}});
            let session = until("a session", || {
                client
                    .rpc(SERVER, "initialize", &hello)
                    .header("mcp-session-id")
                    .map(str::to_owned)
            });
            client
                .clone()
                .with("mcp-session-id", &session)
                .with("mcp-protocol-version", "2025-06-18")
        };
        fleet.until_all_are_called(|| drop(open().rpc(SERVER, "tools/call", &add)));
        until("the list of tools", || {
            let list = fleet.client().mcp("/mcp", "tools/list", &json!({})).send();
            list.text().contains("planner__add").then_some(())
        });
        let sessions = [(); 4].map(|()| open());
        for count in 1..=6 {
            let mut answers: Vec<_> = sessions
                .iter()
                .map(|session| session.rpc(SERVER, "tools/call", &add))
                .collect();
            // A client without sessions shares the server's state between its requests.
            answers.push(fleet.client().mcp(SERVER, "tools/call", &add).send());
            for text in answers.iter().map(Answer::text) {
                assert!(
                    text.contains(&format!("count={count};")),
                    "{path:?}: {text}"
                );
            }
        }
        let before = fleet.calls();
        sessions[0].rpc(SERVER, "tools/call", &add);
        let home = usize::from(fleet.calls()[0] == before[0]);
        fleet.replicas[home].stop();
        let before = fleet.calls();
        until("the end of the session", || {
            let answer = sessions[0].rpc(SERVER, "tools/call", &add);
            (answer.status == 404).then_some(())
        });
        assert_eq!(fleet.calls(), before, "{path:?}");
    }
}

#[test]
fn a_dead_replica_fails_no_call_and_returns_when_it_is_back() {
    for path in [Path::Card, Path::Sidecars] {
        let mut fleet = Fleet::agents(path, 2);
        let client = fleet.client();
        let private = fleet.task_at(&client, 0);
        let shared = fleet.task_at(&client, 0);
        let other = Arc::clone(&fleet.replicas[1].state.lock().unwrap().tasks);
        other.lock().unwrap().push(shared.clone());
        fleet.replicas[0].stop();

        let before = fleet.replicas[1].calls();
        (0..10).for_each(|_| drop(task_of(&fleet.say())));
        assert_eq!(fleet.replicas[1].calls(), before + 10, "{path:?}");
        assert_eq!(task_of(&get(&client, &shared)), shared);
        assert_eq!(get(&client, &private).refusal().reason, "UNREACHABLE");
        let moved = follow_up(&client, "contextId", &shared["contextId"]);

        fleet.replicas[0].restart();
        fleet.until_all_are_called(|| drop(task_of(&fleet.say())));
        assert_eq!(task_of(&get(&client, &private)), private);
        let next = follow_up(&client, "contextId", &shared["contextId"]);
        assert_eq!(next["metadata"]["replica"], moved["metadata"]["replica"]);
    }
}

#[test]
fn a_failing_replica_is_ejected_and_no_delivered_message_is_sent_again() {
    for (path, mode) in [
        (Path::Card, Mode::Drop),
        (Path::Card, Mode::Fail),
        (Path::Sidecars, Mode::Drop),
    ] {
        let fleet = Fleet::agents(path, 2);
        fleet.replicas[0].set_mode(mode);
        let before = fleet.calls();
        let mut sent = 0;
        let mut failed = 0;
        let mut in_a_row = 0;
        until("the failures to end", || {
            let has_failed = fleet.say().json().get("error").is_some();
            sent += 1;
            failed += usize::from(has_failed);
            in_a_row = if has_failed { 0 } else { in_a_row + 1 };
            (in_a_row >= 6).then_some(())
        });
        assert!(failed >= 1);
        assert_eq!(
            fleet.calls(),
            [before[0] + failed, before[1] + sent - failed],
            "{path:?}"
        );
        fleet.replicas[0].set_mode(Mode::Answer);
        fleet.until_all_are_called(|| drop(task_of(&fleet.say())));
    }
}

#[test]
fn a_hanging_replica_holds_only_a_few_calls() {
    let fleet = Fleet::agents(Path::Card, 2);
    fleet.replicas[0].set_mode(Mode::Hang);
    let before = fleet.calls();
    let client = fleet.client();
    thread::scope(|scope| {
        for _ in 0..30 {
            let held = fleet.replicas[0].calls();
            let call = scope.spawn(|| task_of(&client.say(AGENT, "plan")));
            until("an answer, or a call that hangs", || {
                (call.is_finished() || fleet.replicas[0].calls() > held).then_some(())
            });
        }
        fleet.replicas[0].set_mode(Mode::Answer);
    });
    assert_eq!(fleet.calls(), [before[0] + 3, before[1] + 27]);
}

#[test]
fn a_frozen_sidecar_holds_only_the_calls_on_its_open_connections() {
    let fleet = Fleet::agents(Path::Sidecars, 2);
    fleet.sidecars[0].freeze(true);
    let client = fleet.client();
    thread::scope(|scope| {
        let calls = [(); 8].map(|()| scope.spawn(|| task_of(&client.say(AGENT, "plan"))));
        until("all calls but one to be answered", || {
            (calls.iter().filter(|call| call.is_finished()).count() >= 7).then_some(())
        });
        fleet.sidecars[0].freeze(false);
    });
    fleet.until_all_are_called(|| drop(task_of(&fleet.say())));
}

#[test]
fn a_task_id_that_two_replicas_use_never_reaches_the_other_callers_task() {
    let mut fleet = Fleet::agents(Path::Card, 2);
    for replica in &fleet.replicas {
        let mut state = replica.state.lock().unwrap();
        state.counts_ids = true;
        state.tasks.lock().unwrap().clear();
    }
    let ada = fleet.mesh.client_of("ada");
    let eve = fleet.mesh.client_of("eve");
    let of_ada = task_of(&ada.say(AGENT, "plan"));
    let of_eve = task_of(&eve.say(AGENT, "plan"));
    assert_eq!(of_ada["id"], of_eve["id"]);
    // A clean shutdown writes the task owners to the store.
    fleet.mesh.terminate();
    fleet.mesh.ended();
    fleet.mesh.up();
    assert_eq!(task_of(&get(&eve, &of_eve)), of_eve);
    let holds_task = |replica: &&mut Replica| of_eve["metadata"]["replica"] == replica.url;
    fleet.replicas.iter_mut().find(holds_task).unwrap().stop();
    assert_eq!(get(&eve, &of_eve).refusal().reason, "UNREACHABLE");
}
