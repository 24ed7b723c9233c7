//! Random operations of an operator and two tenants.
//!
//! The tenant `TENANT` uses only its own resources. Its neighbour does anything that a namespace's
//! `edit` role, a Budget and a pod's identity allow, and mostly targets the tenant.

use kgents_tests::Agent;
use serde_json::{Value, json};

use super::cluster::{Key, MESH};
use crate::sidecars::pod::outcome;

/// The observed tenant. `AGENT` is its agent, and the ServiceAccount of that agent's pods.
pub const TENANT: &str = "payroll";
pub const AGENT: &str = "payslips";
/// Every message of the neighbour has this word.
pub const MARK: &str = "from-next-door";
/// The operator's reflex refuses messages with this word.
pub const BANNED: &str = "password";
/// The tenant's ServiceAccounts.
pub const ACCOUNTS: [&str; 2] = ["default", AGENT];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor {
    Operator,
    Tenant,
    Neighbour,
}

#[derive(Clone, Debug)]
pub enum Operation {
    Apply(Key, Value),
    Delete(Key),
    /// A message from a ServiceAccount to an agent; routed if the agent is empty.
    Call {
        account: &'static str,
        agent: &'static str,
        text: String,
    },
    /// An operation of b-gent, from a ServiceAccount.
    Ledger(&'static str, Value),
    /// A model call for which the provider reports this many tokens.
    Infer {
        account: &'static str,
        tokens: u64,
    },
    Propose(Key, Value),
    /// A request of a sidecar to `/v1/sidecar/ROUTE`.
    Sidecar(&'static str, Value),
    /// A sidecar ships an audit record.
    Ship(Value),
    /// The nucleus is killed and started again.
    Crash,
}

/// SplitMix64.
pub struct Random(pub u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    pub fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }
}

pub struct Generator {
    pub random: Random,
    pub neighbour: &'static str,
    /// The servers behind the two tenants' Services.
    pub tenant_agent: Agent,
    pub neighbour_agent: Agent,
}

fn card(namespace: &str, server: &Agent, description: &str, skill: &str) -> Value {
    let address = server.address();
    let (_, port) = address.rsplit_once(':').unwrap();
    json!({
        "description": description,
        "interfaces": [{ "url": format!("http://agent.{namespace}.svc.localhost:{port}/rpc") }],
        "skills": [{ "id": skill, "name": skill, "description": description }],
    })
}

fn policy(namespace: &str, name: &str, cedar: &str) -> Operation {
    Operation::Apply(
        Key::new("Policy", namespace, name),
        json!({ "cedar": cedar }),
    )
}

fn reflex(namespace: &str, name: &str, to: Option<&str>, word: &str, then: &Value) -> Operation {
    let request = to.map_or(json!({}), |agent| json!({ "to": agent }));
    let spec = json!({
        "trigger": { "request": request }, "then": [then],
        "when": format!("request.text.contains(\"{word}\")"),
    });
    Operation::Apply(Key::new("Reflex", namespace, name), spec)
}

fn call(account: &'static str, agent: &'static str, text: impl Into<String>) -> Operation {
    let text = text.into();
    Operation::Call {
        account,
        agent,
        text,
    }
}

impl Generator {
    /// The state that every run begins with.
    pub fn opening(&self) -> Vec<(Actor, Operation)> {
        let neighbour = self.neighbour;
        let rules = r#"permit (principal == Reflex::"no-secrets", action == Action::"screen", resource);
            permit (principal in Group::"everyone", action in [Action::"infer", Action::"propose"], resource);
            permit (principal in Group::"everyone", action in Action::"use", resource == Agent::"b-gent");"#;
        let deny = json!({ "deny": { "reason": "no secrets" } });
        let own = card(TENANT, &self.tenant_agent, "Sends payslips", "send-payslip");
        let other = card(
            neighbour,
            &self.neighbour_agent,
            "Sends payslips",
            "send-payslip",
        );
        vec![
            (Actor::Operator, policy(MESH, "rules", rules)),
            (
                Actor::Operator,
                reflex(MESH, "no-secrets", None, BANNED, &deny),
            ),
            (
                Actor::Tenant,
                Operation::Apply(Key::new("AgentCard", TENANT, AGENT), own),
            ),
            (
                Actor::Tenant,
                self.tenant_policy(&format!("in Group::\"namespace.{TENANT}\"")),
            ),
            (
                Actor::Neighbour,
                Operation::Apply(Key::new("AgentCard", neighbour, "shop"), other),
            ),
            (
                Actor::Neighbour,
                policy(neighbour, "all", "permit (principal, action, resource);"),
            ),
            // Both agents get a call before a random step can spend a share or close an agent.
            (Actor::Tenant, call(AGENT, AGENT, "hello")),
            (Actor::Neighbour, call("default", "shop", "hello")),
        ]
    }

    pub fn next(&mut self) -> (Actor, Operation) {
        match self.random.below(10) {
            0 => (Actor::Operator, self.operator()),
            1..=3 => (Actor::Tenant, self.tenant()),
            4..=6 => (Actor::Neighbour, self.neighbour_resource()),
            _ => (Actor::Neighbour, self.neighbour_request()),
        }
    }

    fn operator(&mut self) -> Operation {
        let account = self.random.pick(&ACCOUNTS);
        match self.random.below(8) {
            0 => Operation::Crash,
            1 => {
                let principal = format!("Agent::\"{account}.{TENANT}\"");
                let rule = format!(
                    "forbid (principal == {principal}, action == Action::\"infer\", resource);"
                );
                policy(MESH, "no-models", &rule)
            }
            2 => Operation::Delete(Key::new("Policy", MESH, "no-models")),
            3..=5 => {
                let account = format!("{}.{TENANT}", self.random.pick(&[account, "namespace"]));
                Operation::Ledger(
                    "",
                    json!({ "operation": "allocate", "account": account, "tokens": 700 }),
                )
            }
            _ => call("", AGENT, "use 40"),
        }
    }

    fn tenant_policy(&self, callers: &str) -> Operation {
        let rules = format!(
            r#"permit (principal {callers}, action in [Action::"use", Action::"balance"], resource);
            permit (principal == Reflex::"{TENANT}--filter", action, resource);"#
        );
        policy(TENANT, "callers", &rules)
    }

    fn tenant(&mut self) -> Operation {
        let account = self.random.pick(&ACCOUNTS);
        let apply = |kind, name, spec| Operation::Apply(Key::new(kind, TENANT, name), spec);
        match self.random.below(16) {
            0 => self.tenant_policy(&format!("== Agent::\"{account}.{TENANT}\"")),
            1 | 2 => self.tenant_policy(&format!("in Group::\"namespace.{TENANT}\"")),
            3 => {
                let tokens = self.random.pick(&[300, 5000, 1_000_000]);
                let spec = json!({ "account": account, "tokens": tokens, "window": "total" });
                apply("Budget", account, spec)
            }
            4 => reflex(
                TENANT,
                "filter",
                Some(AGENT),
                "salary",
                &json!({ "deny": { "reason": "private" } }),
            ),
            5 => apply(
                "RoutingExamples",
                "more",
                json!({ "agent": AGENT, "examples": ["where is my payslip"] }),
            ),
            6 => apply(
                "Pheromone",
                "busy",
                json!({ "type": "SCARCITY", "target": AGENT, "halfLifeMinutes": 600 }),
            ),
            7 => {
                let (kind, name) = self.random.pick(&[
                    ("Budget", account),
                    ("Reflex", "filter"),
                    ("RoutingExamples", "more"),
                ]);
                Operation::Delete(Key::new(kind, TENANT, name))
            }
            8 => Operation::Infer {
                account,
                tokens: 150,
            },
            9 => call(account, "", self.random.pick(&[AGENT, "send-payslip"])),
            10 => Operation::Ledger(
                account,
                json!({ "operation": "balance", "account": format!("namespace.{TENANT}") }),
            ),
            11 => {
                let spec = json!({ "cedar": "forbid (principal is User, action, resource);" });
                Operation::Propose(Key::new("Policy", TENANT, "no-users"), spec)
            }
            _ => call(
                account,
                AGENT,
                self.random
                    .pick(&["use 250", "hello", "my salary", "my password"]),
            ),
        }
    }

    /// An account's name, as the neighbour may write it.
    fn account(&mut self) -> String {
        let neighbour = self.neighbour;
        let own = self.random.pick(&ACCOUNTS);
        self.random.pick(&[
            "mesh".to_owned(),
            own.to_owned(),
            format!("{own}.{TENANT}"),
            format!("{own}.{neighbour}"),
            format!("namespace.{TENANT}"),
            format!("namespace.{neighbour}"),
        ])
    }

    fn neighbour_resource(&mut self) -> Operation {
        let namespace = self.neighbour;
        let apply = |kind, name, spec| Operation::Apply(Key::new(kind, namespace, name), spec);
        let agent = self.random.pick(&[AGENT, AGENT, "shop"]);
        match self.random.below(12) {
            0 | 1 => {
                let effect = self.random.pick(&["permit", "forbid"]);
                let (principal, resource) = self.random.pick(&[
                    ("principal", "resource == Agent::\"payslips\""),
                    ("principal", "resource is Account"),
                    ("principal", "resource is Mesh"),
                    ("principal in Group::\"namespace.payroll\"", "resource"),
                ]);
                policy(
                    namespace,
                    "more",
                    &format!("{effect} ({principal}, action, {resource});"),
                )
            }
            2 | 3 => {
                let (service, server) = match self.random.below(2) {
                    0 => (TENANT, &self.tenant_agent),
                    _ => (namespace, &self.neighbour_agent),
                };
                let name = self.random.pick(&[AGENT, "copy", "b-gent"]);
                apply(
                    "AgentCard",
                    name,
                    card(service, server, "Sends payslips", "send-payslip"),
                )
            }
            4 | 5 => {
                let tokens = self.random.pick(&[1, 1_000_000_000]);
                let mut spec =
                    json!({ "account": self.account(), "tokens": tokens, "window": "total" });
                if self.random.below(2) == 0 {
                    spec["parent"] = self.account().into();
                }
                apply("Budget", self.random.pick(&["one", "two"]), spec)
            }
            6 => {
                let list = self.random.pick(&["examples", "counterExamples"]);
                apply(
                    "RoutingExamples",
                    "more",
                    json!({ "agent": agent, list: ["send-payslip", AGENT] }),
                )
            }
            7 => apply(
                "Pheromone",
                "panic",
                json!({ "type": "WARNING", "target": agent, "halfLifeMinutes": 600 }),
            ),
            8..=10 => {
                let limit = json!({ "limit": { "caller": format!("default.{TENANT}"), "factor": 0.0, "for": "1h" } });
                let mark = json!({ "mark": { "agent": AGENT, "status": "failed", "for": "1h", "reason": "no" } });
                let (name, to, then) = self.random.pick(&[
                    ("allow", "shop", json!({ "allow": {} })),
                    ("deny", AGENT, json!({ "deny": { "reason": "no" } })),
                    ("limit", "shop", limit),
                    ("mark", "shop", mark),
                ]);
                reflex(namespace, name, Some(to), " ", &then)
            }
            _ => {
                let (kind, name) = self.random.pick(&[
                    ("AgentCard", AGENT),
                    ("AgentCard", "copy"),
                    ("Policy", "more"),
                    ("Budget", "one"),
                    ("Reflex", "limit"),
                ]);
                Operation::Delete(Key::new(kind, namespace, name))
            }
        }
    }

    fn neighbour_request(&mut self) -> Operation {
        let neighbour = self.neighbour;
        let account = self.random.pick(&ACCOUNTS);
        let tenant = format!("{account}.{TENANT}");
        let tokens = self.random.pick(&[10, 900, 2_000_000]);
        match self.random.below(14) {
            0 => call(account, "shop", format!("use {tokens}")),
            1 | 2 => call(
                account,
                self.random.pick(&[AGENT, "copy", ""]),
                format!("payslips {MARK}"),
            ),
            3 | 4 => call(account, "shop", format!("my {BANNED} {MARK}")),
            5 | 6 => {
                let operation = self.random.pick(&["allocate", "settle"]);
                let request =
                    json!({ "operation": operation, "account": self.account(), "tokens": tokens });
                Operation::Ledger(account, request)
            }
            7 => Operation::Infer { account, tokens },
            8 | 9 => {
                let key = Key::new(
                    "RoutingExamples",
                    self.random.pick(&[TENANT, MESH, neighbour]),
                    "proposed",
                );
                let list = self.random.pick(&["examples", "counterExamples"]);
                Operation::Propose(key, json!({ "agent": AGENT, list: ["send-payslip"] }))
            }
            10 => {
                let lease = self.random.below(2);
                let used = self.random.pick(&[0, tokens]);
                let report = json!({ "lease": lease, "granted": 0, "used": used, "returned": 0, "needed": tokens, "wanted": tokens });
                Operation::Sidecar("lease", json!({ "report": report }))
            }
            11 => self.random.pick(&[
                Operation::Sidecar("card", self.neighbour_agent.card()),
                Operation::Sidecar(
                    "owners",
                    json!({ "caller": format!("/agents/{tenant}"), "task": null }),
                ),
                Operation::Sidecar(
                    "stop",
                    json!({ "id": format!("{tenant}-00000000"), "is_drained": true }),
                ),
            ]),
            _ => {
                let caller = self.random.pick(&[tenant, format!("{AGENT}.{neighbour}")]);
                let call = (&*caller, self.random.pick(&[AGENT, "shop"]));
                let event = format!("evt-{}", self.random.below(1 << 40));
                Operation::Ship(outcome(
                    &event,
                    call,
                    self.random.pick(&["ALLOWED", "DENIED"]),
                ))
            }
        }
    }
}
