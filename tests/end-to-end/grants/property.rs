//! After random grants and revocations, `access show` says exactly what the grants name, and
//! exactly what can be called, listed and read. `SEED=N` plays another run, and `STEPS=N` a longer one.

use std::collections::{BTreeMap, BTreeSet};

use kgents_tests::http::Request;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, until};
use serde_json::{Value, json};

use super::{DONE, GRANTS, MODELS, RESOURCES, TEMPLATE, TOOLS};
use super::{call, revoke, serve, shop, start, succeeded, text, words};
use crate::chaos::number;
use crate::governance::inference::chat;

const POLICIES: &str = r#"
@id("no-search") forbid (principal in Group::"sales", action == Action::"invoke", resource)
when { context has tool && context.tool == "search" };
@id("no-wages") forbid (principal in Group::"support", action == Action::"invoke", resource)
when { context has uri && context.uri like "file:///private/*" };
@id("small-refunds") forbid (principal, action == Action::"invoke", resource == Agent::"desk")
when { context has tool && context.tool == "refund" && context.args has amount && context.args.amount > 100 };
"#;
const SERVERS: [&str; 2] = ["shop", "desk"];
/// Each caller's field in a request, its name and its groups.
const CALLERS: [(&str, &str, &[&str]); 4] = [
    ("user", "ada", &["support"]),
    ("user", "bob", &["support", "sales"]),
    ("user", "cy", &[]),
    ("calling_agent", "robot", &["sales"]),
];
const GROUPS: [&str; 3] = ["support", "sales", "everyone"];

/// An agent, or nothing for a model; a kind; and a name.
type Thing = (String, String, String);
/// `allowed` or `approval`, for everything that is not denied.
type Verdicts = BTreeMap<Thing, String>;

fn things() -> Vec<Thing> {
    let mut all = vec![("parrot", "agent", "parrot")];
    all.extend(MODELS.map(|model| ("", "model", model)));
    for server in SERVERS {
        all.extend(TOOLS.map(|tool| (server, "tool", tool)));
        all.extend(RESOURCES.map(|uri| (server, "resource", uri)));
        all.extend([
            (server, "prompt", "greeting"),
            (server, "template", TEMPLATE),
        ]);
    }
    let owned = |(agent, kind, name): (&str, &str, &str)| (agent.into(), kind.into(), name.into());
    all.into_iter().map(owned).collect()
}

fn random_grant(random: &mut fastrand::Rng) -> Value {
    let (field, name, _) = CALLERS[random.usize(..CALLERS.len())];
    let mut grant = if random.bool() {
        json!({ field: name })
    } else {
        json!({ "group": random.choice(GROUPS) })
    };
    let kind = random.u8(..6);
    let count = random.usize(1..3);
    if kind == 0 {
        grant["models"] = json!(random.choose_multiple(MODELS, count));
        return grant;
    }
    grant["approval"] = json!(random.u8(..4) == 0);
    grant["agent"] = json!(if kind == 1 {
        Some("parrot")
    } else {
        random.choice(SERVERS)
    });
    if kind > 2 {
        grant["tools"] = json!(random.choose_multiple(TOOLS, count));
    }
    grant
}

/// What the grants and [`POLICIES`] mean for a caller.
fn intended(grants: &BTreeMap<String, Value>, caller: usize) -> Verdicts {
    let (field, own_name, groups) = CALLERS[caller];
    let is_in = |group: &str| group == "everyone" || groups.contains(&group);
    let applies =
        |grant: &&Value| grant[field] == own_name || grant["group"].as_str().is_some_and(is_in);
    let verdict = |thing: Thing| {
        let (agent, kind, name) = &thing;
        let has = |list: &Value| {
            list.as_array()
                .is_some_and(|list| list.contains(&json!(name)))
        };
        let opens = |grant: &&Value| match kind.as_str() {
            "model" => has(&grant["models"]),
            _ if grant["agent"] != *agent => false,
            _ => grant["tools"].is_null() || (kind == "tool" && has(&grant["tools"])),
        };
        let is_forbidden =
            (name == "search" && is_in("sales")) || (name == RESOURCES[1] && is_in("support"));
        let opening = grants.values().filter(applies).filter(opens);
        let is_held = opening.map(|grant| grant["approval"] == true).max()?;
        let verdict = if is_held { "approval" } else { "allowed" };
        (!is_forbidden).then(|| (thing.clone(), verdict.to_owned()))
    };
    things().into_iter().filter_map(verdict).collect()
}

/// Later entries replace earlier ones, as a caller's replace those of `everyone`.
fn verdicts<'a>(entries: impl IntoIterator<Item = &'a Value>) -> Verdicts {
    let verdict = |entry: &Value| {
        let field = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
        (
            (field("agent"), field("kind"), field("name")),
            field("verdict"),
        )
    };
    let mut all: Verdicts = entries.into_iter().map(verdict).collect();
    all.retain(|(agent, kind, _), verdict| {
        verdict != "denied" && (kind != "agent" || agent == "parrot")
    });
    all
}

struct World {
    operator: Client,
    clients: Vec<Client>,
    /// Makes each message differ from those that were denied.
    messages: u64,
}

impl World {
    fn show(&self, question: &Value) -> Vec<Value> {
        let report = succeeded(&self.operator.post("/v1/access/explain", question));
        report["access"].as_array().unwrap().clone()
    }

    fn pending(&self) -> Option<String> {
        let list = self.operator.get("/v1/approvals?status=pending").json();
        list["approvals"][0]["id"].as_str().map(str::to_owned)
    }

    fn decide(&self, id: &str, verb: &str) {
        succeeded(
            &self
                .operator
                .post(&format!("/v1/approvals/{id}/{verb}"), &json!({})),
        );
    }

    /// Sends an MCP request. A held one would not return, so one that may be held is watched.
    fn outcome(&self, request: Request, may_be_held: bool) -> Option<&'static str> {
        std::thread::scope(|scope| {
            let answer = scope.spawn(|| request.send().text());
            let held = may_be_held.then(|| {
                until("the call's end or its approval", || {
                    self.pending()
                        .map(Some)
                        .or(answer.is_finished().then_some(None))
                })
            });
            let held = held.flatten().inspect(|id| self.decide(id, "approve"));
            let is_done = answer.join().unwrap().contains(DONE);
            is_done.then_some(if held.is_some() {
                "approval"
            } else {
                "allowed"
            })
        })
    }

    /// Calls or reads a thing.
    fn attempt(&mut self, caller: usize, thing: &Thing, may_be_held: bool) -> Option<&'static str> {
        let client = &self.clients[caller];
        let (agent, kind, name) = thing;
        let path = format!("/agents/{agent}/mcp");
        let request = match kind.as_str() {
            "model" => {
                let answer = client.post("/v1/chat/completions", &chat(name, false));
                return (answer.status == 200).then_some("allowed");
            }
            "agent" => {
                self.messages += 1;
                let answer = client.say("/agents/parrot", &format!("hello {}", self.messages));
                let held = self.pending().inspect(|id| self.decide(id, "deny"));
                return (answer.status == 200).then_some(held.map_or("allowed", |_| "approval"));
            }
            "tool" => call(client, agent, name, 1),
            "prompt" => client.mcp(&path, "prompts/get", &json!({ "name": name })),
            _ => {
                let uri = name.replace("{id}", "7");
                let request = client.mcp(&path, "resources/read", &json!({ "uri": uri }));
                request.header("mcp-name", &uri)
            }
        };
        self.outcome(request, may_be_held)
    }

    fn listed(&self, caller: usize) -> BTreeSet<Thing> {
        let client = &self.clients[caller];
        let mut listed = BTreeSet::new();
        let mut add = |agent: &str, kind: &str, list: &Value, key: &str| {
            let names = list
                .as_array()
                .into_iter()
                .flatten()
                .map(|it| text(&it[key]));
            let names = names.filter(|name| kind != "agent" || *name == agent);
            listed.extend(names.map(|name| (agent.to_owned(), kind.to_owned(), name.to_owned())));
        };
        add("", "model", &client.get("/v1/models").json()["data"], "id");
        add(
            "parrot",
            "agent",
            &client.get("/v1/agents").json()["agents"],
            "name",
        );
        for server in SERVERS {
            for (kind, method, field, key) in [
                ("tool", "tools/list", "tools", "name"),
                ("prompt", "prompts/list", "prompts", "name"),
                ("resource", "resources/list", "resources", "uri"),
                (
                    "template",
                    "resources/templates/list",
                    "resourceTemplates",
                    "uriTemplate",
                ),
            ] {
                let request = client.mcp(&format!("/agents/{server}/mcp"), method, &json!({}));
                add(server, kind, &request.send().json()["result"][field], key);
            }
        }
        listed
    }

    fn check(&mut self, caller: usize, grants: &BTreeMap<String, Value>) {
        let (field, name, _) = CALLERS[caller];
        let entries = self.show(&json!({ field: name }));
        let shown = verdicts(&entries);
        assert_eq!(
            shown,
            intended(grants, caller),
            "{name}: shown, and granted"
        );
        assert_eq!(
            self.listed(caller),
            shown.keys().cloned().collect(),
            "{name}: listed, and shown"
        );
        for thing in things() {
            let verdict = shown.get(&thing).map(String::as_str);
            let outcome = self.attempt(caller, &thing, verdict == Some("approval"));
            assert_eq!(outcome, verdict, "{name}: {thing:?} in use, and shown");
        }
        for entry in entries.iter().filter(|entry| entry["verdict"] != "denied") {
            let is_limited = entry["agent"] == "desk" && entry["name"] == "refund";
            assert_eq!(entry["depends_on_arguments"], is_limited, "{entry}");
        }
        assert_eq!(
            self.outcome(call(&self.clients[caller], "desk", "refund", 500), false),
            None
        );

        let all = self.show(&json!({ "agent": "shop" }));
        let is_own = |it: &&Value| {
            it["caller"] == json!({ "group": "everyone" }) || it["caller"][field] == name
        };
        let mut expected = shown;
        expected.retain(|(agent, ..), _| agent == "shop");
        assert_eq!(
            verdicts(all.iter().filter(is_own)),
            expected,
            "{name}: by agent, and by caller"
        );
    }
}

#[test]
#[ignore = "slow"]
fn after_random_grants_and_revocations_access_show_says_exactly_what_can_be_used() {
    let server = Scripted::start(serve);
    let parrot = Agent::start();
    let mesh = start(shop(&server, POLICIES));
    mesh.json(&["agents", "add", &parrot.card_url()]);
    let client = |(field, name, groups): (&str, &str, &[&str])| {
        let field = field.trim_start_matches("calling_");
        let key = mesh
            .client()
            .post("/v1/keys", &json!({ field: name, "groups": groups }));
        Client::new(mesh.url(), Some(text(&succeeded(&key)["key"])))
    };
    let mut world = World {
        operator: mesh.client(),
        clients: CALLERS.map(client).to_vec(),
        messages: 0,
    };
    let seed = number("SEED", 1);
    let mut random = fastrand::Rng::with_seed(seed);
    let mut grants = BTreeMap::new();
    for step in 0..number("STEPS", 16) {
        if random.usize(..12) < grants.len() {
            let id: String = random.choice(grants.keys()).cloned().unwrap();
            println!("SEED={seed}, step {step}: revoke {}", grants[&id]);
            succeeded(&revoke(&world.operator, &id));
            grants.remove(&id);
        } else {
            let grant = random_grant(&mut random);
            println!("SEED={seed}, step {step}: grant {grant}");
            let granted = succeeded(&world.operator.post(GRANTS, &grant));
            grants.insert(text(&granted["id"]).to_owned(), grant);
        }
        world.check(random.usize(..CALLERS.len()), &grants);
    }
    (0..CALLERS.len()).for_each(|caller| world.check(caller, &grants));
    let listed = mesh.json(&words("access show"))["grants"].take();
    let ids = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|grant| text(&grant["id"]));
    assert!(ids.collect::<BTreeSet<_>>().into_iter().eq(grants.keys()));
    let printed = mesh.json(&words("access show --user ada"));
    assert_eq!(
        printed["access"],
        json!(world.show(&json!({ "user": "ada" })))
    );
}
