//! Agents that work together: references to tasks at other agents, and shared conversations.

use kgents_tests::http::message;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Client, Mesh, until};
use serde_json::{Value, json};

use super::sidecars::pods;
use super::{say, setup};
use crate::federation::{self, until_health};

pub const NAMES: [&str; 4] = ["planner", "flights", "hotels", "helper"];
const ASK: &str = r#"@id("ask") permit (principal is User, action == Action::"ask", resource);"#;
const NO_TASK: &str = "TASK_NOT_FOUND";
pub const NO_CONVERSATION: &str = "INVALID_PARAMS";

/// The users, the agents that act for them, and the name of the agent that all of them call.
pub struct Team<'a> {
    pub users: [Client; 3],
    pub planner: &'a Relay,
    pub helper: &'a Relay,
    pub hotels: &'a str,
}

fn send(client: &Client, path: &str, text: &str, field: &str, value: Value) -> String {
    let mut params = message(text);
    params["message"][field] = value;
    outcome(&client.rpc(path, "SendMessage", &params))
}

pub fn talk(client: &Client, agent: &str, text: &str, context: &str) -> String {
    let path = format!("/agents/{agent}");
    send(client, &path, text, "contextId", json!(context))
}

/// A client of `agent` with the chain of its last message.
pub fn acting(agent: &Relay) -> Client {
    agent.client(&agent.baggage(agent.messages().len() - 1))
}

impl<'a> Team<'a> {
    fn new(mesh: &Mesh, planner: &'a Relay, helper: &'a Relay, hotels: &'a str) -> Self {
        Self {
            users: ["ada", "bob", "eve"].map(|user| mesh.client_of(user)),
            planner,
            helper,
            hotels,
        }
    }

    fn refer(&self, client: &Client, task: &str) -> String {
        let path = format!("/agents/{}", self.hotels);
        send(client, &path, "on", "referenceTaskIds", json!([task]))
    }

    fn talk(&self, client: &Client, context: &str) -> String {
        talk(client, self.hotels, "on", context)
    }

    /// Starts a task at the planner in this conversation, and returns the planner's client.
    fn delegate(&self, user: &Client, context: &str) -> Client {
        assert!(talk(user, "planner", "task", context).starts_with("task-"));
        acting(self.planner)
    }

    /// Every agent numbers its tasks from `task-0`.
    pub fn check_references(&self) {
        let [ada, bob, eve] = &self.users;
        let [for_ada, for_bob] = [ada, bob].map(|user| {
            say(user, "planner", "task");
            acting(self.planner)
        });
        let [of_eve, _, flight] = [eve, eve, ada].map(|user| say(user, "flights", "task"));
        let planned = say(&for_ada, "flights", "task");
        assert_eq!(self.refer(&for_ada, &planned), "on");
        say(&for_ada, "helper", "task");
        let below = acting(self.helper);
        let alone = self.planner.client("");
        for allowed in [ada, &for_ada, &below] {
            assert_eq!(self.refer(allowed, &flight), "on");
        }
        until("the planner's task at the nucleus", || {
            (self.refer(&below, &planned) == "on").then_some(())
        });
        for refused in [bob, &for_bob, &alone] {
            assert_eq!(self.refer(refused, &flight), NO_TASK);
        }
        for refused in [bob, &for_bob] {
            assert_eq!(self.refer(refused, &planned), NO_TASK);
        }
        assert_eq!(self.refer(ada, "unknown"), NO_TASK);

        assert_eq!(self.refer(eve, &of_eve), "on");
        assert_eq!(say(bob, self.hotels, "task"), of_eve);
        assert_eq!(self.refer(eve, &of_eve), NO_TASK, "it is bob's there");
        for _ in 0..3 {
            say(bob, self.hotels, "task");
        }
        assert_eq!(self.refer(&for_ada, &planned), NO_TASK, "it is bob's there");
        assert_eq!(self.refer(&for_bob, &of_eve), "on");
    }

    pub fn check_conversations(&self) {
        let [ada, bob, eve] = &self.users;
        assert_eq!([self.talk(ada, "other"), self.talk(bob, "his")], ["on"; 2]);
        let [for_ada, for_bob] = [self.delegate(ada, "hers"), self.delegate(bob, "his")];
        talk(&for_ada, "helper", "task", "between-agents");
        let below = acting(self.helper);
        for allowed in [&for_ada, ada, &below] {
            assert_eq!(self.talk(allowed, "hers"), "on");
        }
        assert_eq!([&for_bob, bob].map(|it| self.talk(it, "his")), ["on"; 2]);
        assert_eq!(self.talk(&for_ada, "other"), NO_CONVERSATION);
        assert_eq!(talk(eve, "helper", "task", "his"), NO_CONVERSATION);
        say(eve, "helper", "task");
        assert_eq!(self.talk(&acting(self.helper), "his"), NO_CONVERSATION);
        for refused in [eve, bob, &for_bob, &self.planner.client("")] {
            assert_eq!(self.talk(refused, "hers"), NO_CONVERSATION);
        }

        // The planner generates the id, and uses it before the user has it.
        assert_eq!(say(ada, "planner", &self.lead("new")), "on");
        assert_eq!(self.talk(ada, "new"), "on");
        assert_eq!(self.talk(bob, "new"), NO_CONVERSATION);
        assert_eq!(talk(ada, "planner", &self.lead("new"), "new"), "on");

        self.planner.finish();
        until("the chain's end", || {
            (self.talk(&for_ada, "hers") == NO_CONVERSATION).then_some(())
        });
        assert_eq!(self.talk(ada, "hers"), "on");
    }

    fn lead(&self, context: &str) -> String {
        format!("lead {context} {}", self.hotels)
    }
}

#[test]
fn a_caller_refers_to_her_tasks_at_any_agent_and_to_no_others() {
    let mut mesh = Mesh::with(setup("", ASK));
    let [planner, _flights, _hotels, helper] = NAMES.map(|name| Relay::join(&mesh, name));
    Team::new(&mesh, &planner, &helper, "hotels").check_references();
    say(&mesh.client_of("ada"), "flights", "task");
    mesh.kill();
    mesh.up();
    let [ada, eve] = ["ada", "eve"].map(|user| mesh.client_of(user));
    let routed = |user, task| send(user, "/", "hotels", "referenceTaskIds", json!([task]));
    assert_eq!(routed(&ada, "task-4"), "hotels");
    assert_eq!(routed(&eve, "task-4"), NO_TASK);
}

#[test]
fn another_callers_conversation_is_a_refusal_that_names_no_owner() {
    let mesh = Mesh::with(setup("", ""));
    let _planner = Relay::join(&mesh, "planner");
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    talk(&ada, "planner", "task", "c1");
    assert_eq!(talk(&bob, "planner", "task", "c1"), NO_CONVERSATION);
    for asker in [bob, mesh.client()] {
        let why = until("the explanation", || {
            Some(asker.get("/v1/why").json()).filter(|why| why["event"].is_string())
        });
        assert_eq!(why["calls"][0]["outcome"], "denied", "{why}");
        let text = why["text"].as_str().unwrap();
        assert!(text.contains("belongs to another caller"), "{text}");
        assert!(text.contains("a new `contextId`"), "{text}");
        assert!(!text.contains(" ada") && !text.contains("`ada"), "{text}");
    }
}

#[test]
fn an_agent_shares_the_conversation_of_its_request_and_no_other() {
    let mesh = Mesh::with(setup("", ""));
    let [planner, _flights, _hotels, helper] = NAMES.map(|name| Relay::join(&mesh, name));
    let team = Team::new(&mesh, &planner, &helper, "hotels");
    team.check_conversations();
    assert_eq!(team.talk(&planner.client(""), "new"), NO_CONVERSATION);
}

#[test]
fn a_generated_context_id_is_shared_only_if_it_is_new_to_the_user() {
    let mesh = Mesh::with(setup("", ""));
    let [planner, _flights, _hotels, helper] = NAMES.map(|name| Relay::join(&mesh, name));
    let team = Team::new(&mesh, &planner, &helper, "hotels");
    let ada = &team.users[0];
    // The planner answers in `of-task-N`.
    say(ada, "planner", "task");
    let for_ada = acting(&planner);
    assert_eq!(
        [ada, &for_ada].map(|it| team.talk(it, "of-task-0")),
        ["on"; 2]
    );
    assert_eq!(team.talk(ada, "of-task-1"), "on");
    say(ada, "planner", "task");
    assert_eq!(team.talk(&acting(&planner), "of-task-1"), NO_CONVERSATION);

    // Another user cannot take it over first, even after an answer with the same id.
    assert_eq!(say(ada, "planner", &team.lead("new")), "on");
    let bob = &team.users[1];
    assert_eq!(say(bob, "helper", "lead new flights"), NO_CONVERSATION);
    assert_eq!(team.talk(bob, "new"), NO_CONVERSATION);

    // A conversation that the planner has begun under another id stays its own.
    assert_eq!(team.talk(&for_ada, "private"), "on");
    let later = team.delegate(ada, "private");
    assert_eq!(team.talk(&later, "private"), "on");
    assert_eq!(team.talk(ada, "private"), NO_CONVERSATION);
}

#[test]
fn a_shared_conversation_outlasts_a_crash_and_is_routed_to_the_users_agent() {
    let mut mesh = Mesh::with(setup("", ASK));
    let [planner, hotels] = ["planner", "hotels"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    assert_eq!(talk(&ada, "hotels", "on", "hers"), "on");
    let task = talk(&ada, "planner", "task", "hers");
    mesh.kill();
    mesh.up();
    planner.connect(mesh.url(), Some(&mesh.token(&["--agent", "planner"])));
    assert_eq!(talk(&acting(&planner), "hotels", "on", "hers"), "on");
    let ada = mesh.client_of("ada");
    let text = "lead hers hotels";
    assert_eq!(
        send(&ada, "/agents/planner", text, "taskId", json!(task)),
        "on"
    );

    assert_eq!(talk(&ada, "planner", "on", "hers"), "on");
    assert_eq!(
        talk(&planner.client(&planner.baggage(0)), "hotels", "on", "hers"),
        "on"
    );
    let before = [planner.messages().len(), hotels.messages().len()];
    assert_eq!(send(&ada, "/", "yes", "contextId", json!("hers")), "yes");
    let after = [planner.messages().len(), hotels.messages().len()];
    assert_eq!(after, [before[0] + 1, before[1]]);
}

#[test]
fn references_and_conversations_are_shared_between_sidecars() {
    let mut mesh = Mesh::with(setup("", ""));
    let agents = pods(&mesh, NAMES);
    let planner = &agents[0].0;
    let helper = &agents[3].0;
    let team = Team::new(&mesh, planner, helper, "hotels");
    team.check_references();
    team.check_conversations();

    // The nucleus learns of an owner that a sidecar has recorded.
    let for_ada = team.delegate(&team.users[0], "shipped");
    let task = json!({ "id": talk(&for_ada, "hotels", "task", "shipped") });
    let direct = Client::new(mesh.url(), Some(&mesh.token(&["--agent", "planner"])));
    until("the shipped record", || {
        let read = direct.rpc("/agents/hotels", "GetTask", &task);
        read.json().get("result").map(drop)
    });
    assert_eq!(team.talk(&team.users[2], "shipped"), NO_CONVERSATION);
    assert_eq!(team.talk(&team.users[0], "shipped"), "on");

    // An agent is the original caller, and its sidecar's statement has the conversation.
    let origin = helper.client("");
    assert_eq!(team.talk(&origin, "of-an-agent"), "on");
    let for_agent = team.delegate(&origin, "of-an-agent");
    mesh.kill();
    assert_eq!(team.talk(&for_agent, "of-an-agent"), "on");
    assert_eq!(team.talk(&for_ada, "shipped"), "on");
}

#[test]
#[ignore = "slow"]
fn references_and_conversations_are_shared_from_a_sidecar_through_the_nucleus() {
    let mesh = Mesh::with(setup("", ""));
    let _hotels = Relay::join(&mesh, "hotels");
    let agents = pods(&mesh, ["planner", "flights", "helper"]);
    let team = Team::new(&mesh, &agents[0].0, &agents[2].0, "hotels");
    team.check_references();
    team.check_conversations();
}

#[test]
#[ignore = "slow"]
fn references_and_conversations_are_shared_with_another_cluster() {
    let [us, eu] = ["us", "eu"].map(|name| {
        let mut cluster = federation::setup(name, "");
        cluster.files.extend(setup("", "").files);
        Mesh::with(cluster)
    });
    federation::join(&eu, &us);
    let [planner, _flights, helper] =
        ["planner", "flights", "helper"].map(|name| Relay::join(&us, name));
    let _hotels = Relay::join(&eu, "hotels");
    until_health(&us, "hotels--eu", "healthy");
    let team = Team::new(&us, &planner, &helper, "hotels--eu");
    team.check_references();
    team.check_conversations();

    // Only `eu` knows the tasks and conversations of its own users.
    let ada = &team.users[0];
    let local = eu.client_of("ada");
    let flight = say(ada, "flights", "task");
    assert_eq!(team.refer(ada, &flight), "on");
    assert_eq!(talk(&local, "hotels", "task", "local"), flight);
    assert_eq!(team.refer(ada, &flight), NO_TASK);
    assert_eq!(
        team.talk(&team.delegate(ada, "local"), "local"),
        NO_CONVERSATION
    );
}

#[test]
fn under_enforcement_an_agent_cannot_refer_to_its_task_for_another_user() {
    let mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let agents = pods(&mesh, NAMES);
    let team = Team::new(&mesh, &agents[0].0, &agents[3].0, "hotels");
    let [for_ada, for_bob] = [0, 1].map(|user| team.delegate(&team.users[user], &user.to_string()));
    let [_, _, task] = [(); 3].map(|()| say(&for_ada, "flights", "task"));
    assert_eq!(team.refer(&for_ada, &task), "on");
    assert_eq!(team.refer(&for_bob, &task), NO_TASK);
}
