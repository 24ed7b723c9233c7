//! The mesh's own tools. Their input schemas are generated from the argument types.

use kgents_types::{
    AdminCall, AdminOperation, FailureKind, Operation, Payload, PheromoneDraft, RouteCall, Target,
};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::a2a_content::{self, AgentMessage};
use super::input_schema::schema;
use super::rights::Rights;
use super::{Answered, Mesh, call, skills, tasks};
use crate::ask::Ask;
use crate::fault::Fault;
use crate::object::{Object, Raw};

/// Read how many tokens an account has left.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CheckBalance {
    /// Name of the account, for example `translation`; the whole mesh where it is left out.
    account: Option<String>,
}

/// Move tokens.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Allocate {
    /// Name of the account that gets them.
    account: String,
    /// How many, above 0.
    #[schemars(range(min = 1))]
    tokens: u64,
}

/// Tell other agents something that fades.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct EmitPheromone {
    /// METAPHOR, WARNING, MEMORY, NARRATIVE, OPPORTUNITY, SCARCITY, CAPABILITY, STATE, TEST,
    /// INTENT, DREAM, CHAOS, or a type that this mesh knows beside them.
    #[serde(rename = "type")]
    kind: String,
    /// How strong it is at first, 0 to 1; 1 where it is left out.
    #[schemars(range(min = 0.0, max = 1.0))]
    intensity: Option<f64>,
    /// After how many minutes it is half as strong; 10 where it is left out.
    half_life_minutes: Option<f64>,
    /// The one agent it is for; everybody where it is left out.
    target: Option<String>,
    /// After how many seconds it is gone in any case.
    ttl_seconds: Option<f64>,
    /// What it tells: any JSON, at most 64 KiB.
    #[schemars(with = "Option<Value>", extend("anyOf" = any_json()))]
    payload: Option<Raw>,
}

/// Ask an agent, or whoever fits.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CallAgent {
    /// What you want, in plain words.
    pub message: String,
    /// Name of the agent; the mesh finds the one that fits where it is left out.
    pub agent: Option<String>,
    /// Structured data to go with the words, for agents that want it.
    #[schemars(with = "Option<Map<String, Value>>")]
    pub data: Option<Raw>,
    /// To go on with a task that waits for an answer.
    pub task_id: Option<String>,
    /// To go on with a conversation.
    pub context_id: Option<String>,
}

impl From<CallAgent> for AgentMessage {
    fn from(args: CallAgent) -> Self {
        Self {
            text: args.message,
            data: args.data,
            task_id: args.task_id,
            context_id: args.context_id,
            skill: None,
        }
    }
}

/// Who would answer?
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Route {
    /// The question, in plain words.
    question: String,
    /// Whether to tell all that was weighed.
    #[serde(default)]
    explain: bool,
}

/// Read the audit trail.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Audit {
    /// "what happened to task ID?" or "what did agent NAME do today?"
    question: String,
}

/// Propose a change.
#[derive(Deserialize, serde::Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Propose {
    /// KIND/NAME. The kinds are AgentCard, Policy, Budget, Reflex, RoutingExamples, Scale and Image.
    target: String,
    /// The whole new resource in YAML, Cedar text for a Policy, the number of pods, or the image.
    content: String,
    /// Why, for reviewers.
    reason: String,
}

/// A built-in tool.
struct Tool {
    name: &'static str,
    title: &'static str,
    description: &'static str,
    schema: fn() -> Value,
    /// Whether it only reads.
    is_read_only: bool,
    /// Whether the caller may use the tool on at least one resource.
    is_allowed: fn(&Rights) -> bool,
}

const TOOLS: [Tool; 7] = [
    Tool {
        name: "kgents_call",
        title: "Ask the mesh or an agent",
        description: "Sends a request in plain words to the agent that fits best, or to the one you name, \
                      and gives back what it answers.",
        schema: schema::<CallAgent>,
        is_read_only: false,
        is_allowed: |rights| rights.may("ask") || rights.agents.iter().any(|agent| agent.invoke),
    },
    Tool {
        name: "kgents_route",
        title: "Who would answer?",
        description: "Tells which agent would take a request, how likely that is right, and which others \
                      come near, without calling anybody.",
        schema: schema::<Route>,
        is_read_only: true,
        is_allowed: |rights| rights.may("ask"),
    },
    Tool {
        name: "kgents_check_balance",
        title: "Read a token budget",
        description: "Tells how many tokens an account, or the whole mesh, has left, has spent and has \
                      reserved.",
        schema: schema::<CheckBalance>,
        is_read_only: true,
        is_allowed: |rights| rights.may("balance") && rights.may_invoke(BUDGET),
    },
    Tool {
        name: "kgents_allocate",
        title: "Allocate tokens",
        description: "Moves tokens from the mesh's free pool to an account.",
        schema: schema::<Allocate>,
        is_read_only: false,
        is_allowed: |rights| rights.may("allocate") && rights.may_invoke(BUDGET),
    },
    Tool {
        name: "kgents_emit_pheromone",
        title: "Emit a pheromone",
        description: "Leaves a signal for other agents that fades with time: a warning, an opportunity, a \
                      state.",
        schema: schema::<EmitPheromone>,
        is_read_only: false,
        is_allowed: |rights| rights.may("emit"),
    },
    Tool {
        name: "kgents_audit",
        title: "Read the audit trail",
        description: "Lists the audit events of a task, or of a caller today.",
        schema: schema::<Audit>,
        is_read_only: true,
        is_allowed: |rights| rights.may_invoke("n-gent"),
    },
    Tool {
        name: "kgents_propose",
        title: "Propose a change",
        description: "Proposes a change to the mesh. A low risk merges by itself; others wait for approval.",
        schema: schema::<Propose>,
        is_read_only: false,
        is_allowed: |rights| rights.may("propose"),
    },
];

/// The built-in agent that manages budgets.
const BUDGET: &str = "b-gent";

/// The types of a free-form value. Some providers reject a schema that names no type, and an array
/// without `items`.
fn any_json() -> Value {
    let mut kinds =
        vec![json!({ "type": "object", "properties": {}, "additionalProperties": true })];
    kinds.extend(["string", "number", "boolean"].map(|kind| json!({ "type": kind })));
    kinds.push(json!({ "type": "array", "items": { "anyOf": kinds } }));
    kinds.into()
}

pub(super) fn is_builtin(name: &str) -> bool {
    TOOLS.iter().any(|tool| tool.name == name)
}

/// Lists the built-in tools that the caller may use.
pub(super) fn list(rights: &Rights) -> impl Iterator<Item = Object> {
    let usable = TOOLS.iter().filter(|tool| (tool.is_allowed)(rights));
    usable.map(|tool| {
        Object::of(&json!({
            "name": tool.name,
            "title": tool.title,
            "description": tool.description,
            "inputSchema": (tool.schema)(),
            "annotations": {
                "readOnlyHint": tool.is_read_only,
                "destructiveHint": false,
                "openWorldHint": tool.name == "kgents_call",
            },
        }))
    })
}

impl Mesh {
    /// Calls a tool. Execution errors and invalid arguments are returned as results, so that a
    /// model can react to them.
    pub(super) async fn call_tool(&self, ask: &Ask) -> Result<Object, Fault> {
        let name = ask
            .name()
            .ok_or_else(|| Fault::params("`name` is missing"))?;
        let unknown_tool = || match self.exchange.unknown_tool_hint() {
            Some(hint) => Fault::params(format!("unknown tool `{name}` ({hint})")),
            None => Fault::params(format!("unknown tool `{name}`")),
        };
        let is_builtin = is_builtin(&name);
        let parsed = if is_builtin {
            builtin_call(&name, ask)
        } else {
            let called = skills::called(&name, self.exchange.as_ref());
            let (agent, skill) = called.ok_or_else(unknown_tool)?;
            let parsed = arguments(ask)
                .map(|parsed| a2a_content::send_message(skills::agent_message(parsed, skill)));
            if parsed.is_err() && !self.rights().await?.may_invoke(&agent) {
                return Err(unknown_tool());
            }
            parsed.map(|operation| (Target::Agent(agent), operation))
        };
        let (target, operation) = match parsed {
            Ok(parsed) => parsed,
            Err(fault) => return Ok(a2a_content::tool_error(&fault.message)),
        };
        let takes_tasks = tasks::client_supports_tasks(&ask.client);
        let replied = if takes_tasks {
            let operation = tasks::return_immediately(operation);
            self.exchange.run(call(target, operation)).await
        } else {
            self.call_blocking(target, operation).await
        };
        // A hidden agent must look the same as a missing one.
        let is_hidden = matches!(
            &replied.body,
            Answered::Once(Err(failure)) if failure.kind == FailureKind::UnknownAgent
        );
        if is_hidden && !is_builtin {
            return Err(unknown_tool());
        }
        if takes_tasks {
            self.result_or_task(replied).await
        } else {
            a2a_content::result(replied).await
        }
    }
}

/// Maps a built-in tool call to its target and operation.
fn builtin_call(name: &str, ask: &Ask) -> Result<(Target, Operation), Fault> {
    Ok(match name {
        "kgents_call" => {
            let parsed: CallAgent = arguments(ask)?;
            let target = parsed.agent.clone().map_or(Target::Mesh, Target::Agent);
            (target, a2a_content::send_message(parsed.into()))
        }
        "kgents_route" => {
            let Route {
                question: text,
                explain,
            } = arguments(ask)?;
            let route = RouteCall {
                text,
                explain,
                context_id: None,
            };
            (Target::Mesh, Operation::Route(route))
        }
        "kgents_check_balance" => {
            let CheckBalance { account } = arguments(ask)?;
            budget(match account {
                Some(account) => json!({ "operation": "balance", "account": account }),
                None => json!({ "operation": "balance" }),
            })
        }
        "kgents_allocate" => {
            let Allocate { account, tokens } = arguments(ask)?;
            budget(json!({ "operation": "allocate", "account": account, "tokens": tokens }))
        }
        "kgents_audit" => {
            let Audit { question: message } = arguments(ask)?;
            let parsed = CallAgent {
                message,
                agent: None,
                data: None,
                task_id: None,
                context_id: None,
            };
            (
                Target::Agent("n-gent".to_owned()),
                a2a_content::send_message(parsed.into()),
            )
        }
        "kgents_propose" => {
            let body = Payload::of(&arguments::<Propose>(ask)?);
            (
                Target::Mesh,
                Operation::Admin(AdminCall::new(AdminOperation::CreateProposal, Some(body))),
            )
        }
        "kgents_emit_pheromone" => {
            let draft = draft(arguments(ask)?)?;
            (Target::Mesh, Operation::Emit(draft))
        }
        _ => return Err(Fault::params(format!("unknown tool `{name}`"))),
    })
}

fn budget(operation: Value) -> (Target, Operation) {
    let input = AgentMessage {
        data: serde_json::value::to_raw_value(&operation).ok(),
        ..AgentMessage::default()
    };
    (
        Target::Agent(BUDGET.to_owned()),
        a2a_content::send_message(input),
    )
}

fn draft(parsed: EmitPheromone) -> Result<PheromoneDraft, Fault> {
    let payload = parsed.payload.map(|raw| {
        let text = Box::<str>::from(raw).into_string();
        Payload::parse(text.into()).map_err(|_| Fault::params("`payload` is not valid JSON"))
    });
    Ok(PheromoneDraft {
        kind: parsed.kind,
        intensity: parsed.intensity,
        half_life_minutes: parsed.half_life_minutes,
        target: parsed.target,
        ttl_seconds: parsed.ttl_seconds,
        payload: payload.transpose()?,
    })
}

/// Parses a tool call's arguments. Absent arguments count as `{}`.
pub(super) fn arguments<T: DeserializeOwned>(ask: &Ask) -> Result<T, Fault> {
    let text = ask.params.get("arguments").map_or("{}", |raw| raw.get());
    serde_json::from_str(text).map_err(|error| {
        // Drop the position, which refers to text that the caller never sees.
        let error = error.to_string();
        let what = error.split(" at line ").next().unwrap_or_default();
        Fault::params(format!("`arguments`: {what}"))
    })
}
