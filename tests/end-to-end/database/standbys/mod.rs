//! A leader and two standbys: the calls that a standby serves, forwards, and carries through faults.

mod batches;
mod forwarded;
mod in_flight;
mod masking;
mod served;
mod stopping;
mod unloaded_rules;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use kgents_tests::http::Request;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Client, Mesh, Postgres, until};
use serde_json::{Value, json};

use super::{call, leads, replica, start};
use crate::governance::budget;

const SHOP: &str = "/agents/shop/mcp";
const REFUNDED: &str = "refunded by the server";
const CREDENTIAL: &str = "credential-of-the-agent";
const BODY_BYTES_MAX: usize = 65_536;
/// What each model call uses. It reserves more.
const MODEL_TOKENS: u64 = 100;
/// The budget of the user `eve`.
const CEILING: u64 = 3_000;
const POLICIES: &str = r#"
@id("routing-and-models") permit (principal, action in [Action::"ask", Action::"infer"], resource);
@id("reflexes") permit (principal is Reflex, action, resource);
@id("no-huge-refunds") forbid (principal, action == Action::"invoke", resource)
when { context has tool && context.tool == "refund" && context.args.amount > 500 };
@id("supervised") @approval("the intern is supervised")
permit (principal == User::"intern", action == Action::"invoke", resource == Agent::"parrot");
"#;

/// The replicas of one mesh, with the agent `parrot`, the MCP server `shop` and a model provider.
/// The agents `by-env` and `by-svid` are `parrot` with credentials.
struct Replicas {
    leader: Mesh,
    standbys: [Mesh; 2],
    agent: Agent,
    provider: Provider,
    shop: Scripted,
    database: Postgres,
    /// The token of the user `ada`.
    ada: String,
}

/// A name, and a part of a test.
type Check = (&'static str, fn(&Replicas));

impl Replicas {
    /// Returns once both standbys serve calls, or `None` without PostgreSQL.
    fn start() -> Option<Self> {
        Self::with("drain_timeout: 60s\n", "")
    }

    /// Like [`Self::start`], with more lines of mesh.yaml and more policies.
    fn with(settings: &str, policies: &str) -> Option<Self> {
        let database = Postgres::start()?;
        let agent = Agent::start();
        let provider = Provider::start();
        let shop = Scripted::start(serve_tools);
        let yaml = format!(
            "notifications: {{ allow: [loopback] }}\n{settings}\
             limits: {{ body: {BODY_BYTES_MAX} }}\n\
             providers: {{ p: {{ url: '{}', models: ['*'] }} }}\n\
             mcp: {{ shop: {{ url: '{}/mcp' }} }}\n",
            provider.http.url, shop.url
        );
        let files = [
            (
                "policies/standbys.cedar".to_owned(),
                POLICIES.to_owned() + policies,
            ),
            (
                "budgets/eve.yaml".to_owned(),
                budget("eve", &format!("tokens: {CEILING}, window: total")),
            ),
            card(&agent, "by-env", "{ bearerEnv: AGENT_CREDENTIAL }"),
            card(&agent, "by-svid", "svid"),
        ];
        let [leader, first, second] = start(&agent, || {
            let mut setup = replica(&database, &database.url(), 100_000);
            setup.yaml += &yaml;
            setup.files.extend(files.clone());
            let variable = ("AGENT_CREDENTIAL".to_owned(), CREDENTIAL.to_owned());
            setup.env.push(variable);
            setup
        });
        let replicas = Self {
            ada: leader.token(&["--user", "ada"]),
            leader,
            standbys: [first, second],
            agent,
            provider,
            shop,
            database,
        };
        replicas.wait_until_settled();
        Some(replicas)
    }

    fn wait_until_settled(&self) {
        until("the server's skills", || {
            let shown = self.leader.cli(&["agents", "show", "shop", "-o", "json"]);
            shown.stdout.contains("refund").then_some(())
        });
        for standby in &self.standbys {
            until("a standby to serve a call", || {
                call(&self.ada(standby), "hello").unwrap();
                (interactions(standby) > 0).then_some(())
            });
        }
    }

    fn all(&self) -> [&Mesh; 3] {
        [&self.leader, &self.standbys[0], &self.standbys[1]]
    }

    fn ada(&self, replica: &Mesh) -> Client {
        Client::new(replica.url(), Some(&self.ada))
    }

    /// Runs the checks in order, also those after a failed one.
    fn check(&self, checks: &[Check]) {
        let fails = |check: &&Check| catch_unwind(AssertUnwindSafe(|| check.1(self))).is_err();
        let failed: Vec<_> = checks.iter().filter(fails).map(|check| check.0).collect();
        assert!(failed.is_empty(), "these checks failed: {failed:?}");
        assert!(leads(&self.leader), "the leader has changed");
        self.leader.verified();
    }
}

/// The path and the text of a card for `agent`.
fn card(agent: &Agent, name: &str, credentials: &str) -> (String, String) {
    let text = format!(
        "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nmetadata: {{ name: {name} }}\nspec:\n  \
         description: Keeps secrets.\n  \
         interfaces: [{{ url: 'http://{}/rpc', binding: JSONRPC, version: '1.0' }}]\n  \
         skills: [{{ id: keep, name: Keep, description: Keeps secrets, tags: [secret] }}]\n  \
         credentials: {credentials}\n",
        agent.address()
    );
    (format!("agents/{name}.yaml"), text)
}

/// The number of calls that a replica has served itself.
pub fn interactions(replica: &Mesh) -> u64 {
    let metrics = replica.metrics();
    let series = metrics
        .lines()
        .filter(|line| line.starts_with("kgents_interactions_total{"));
    series
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

/// An account's use, once it has no reservation.
pub(super) fn settled_use(replica: &Mesh, account: &str) -> u64 {
    until("all reservations to end", || {
        let shown = replica.json(&["budget", "show", account]);
        shown["used"].as_u64().filter(|_| shown["reserved"] == 0)
    })
}

/// An MCP server without sessions, with the tool `refund`.
fn serve_tools(request: &Received, reply: &mut Reply) {
    let mut result = match request.json()["method"].as_str().unwrap_or_default() {
        "server/discover" => {
            json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
        }
        "tools/list" => json!({ "tools": [{
            "name": "refund", "description": "Returns money to a customer",
            "inputSchema": { "type": "object", "required": ["amount"],
                "properties": { "amount": { "type": "integer" } } },
        }] }),
        "tools/call" => json!({ "content": [{ "type": "text", "text": REFUNDED }] }),
        _ => return reply.head(405, &[]),
    };
    result["resultType"] = json!("complete");
    reply.json(&request.result(&result));
}

/// A provider of the Responses API. A stream for the input `hold` stalls after its first event.
struct Provider {
    http: Scripted,
    is_released: Arc<AtomicBool>,
}

impl Provider {
    fn start() -> Self {
        let is_released = Arc::new(AtomicBool::new(false));
        let responses = AtomicUsize::new(0);
        let gate = Arc::clone(&is_released);
        let http = Scripted::start(move |request, reply| {
            let body = request.json();
            let id = responses.fetch_add(1, SeqCst);
            let usage = json!({ "input_tokens": 10, "output_tokens": MODEL_TOKENS - 10 });
            let response = json!({ "id": format!("resp_{id}"), "output": [], "usage": usage });
            if body["stream"] != true {
                return reply.json(&response);
            }
            reply.head(200, &[("content-type", "text/event-stream")]);
            let delta = json!({ "type": "response.output_text.delta", "delta": "fine" });
            reply.write(&format!("data: {delta}\n\n"));
            if body["input"] == "hold" {
                until("the release", || gate.load(SeqCst).then_some(()));
            }
            let last = json!({ "type": "response.completed", "response": response });
            reply.write(&format!("data: {last}\n\n"));
        });
        Self { http, is_released }
    }

    fn release(&self) {
        self.is_released.store(true, SeqCst);
    }
}

/// Builds a model call with the members of `body`.
fn infer(client: &Client, mut body: Value) -> Request {
    body["model"] = json!("m");
    body["max_output_tokens"] = json!(MODEL_TOKENS);
    client.request("POST", "/v1/responses").json(&body)
}
