//! The operations of the mesh's own REST: what each takes, what it answers, how it fails.

use crate::admin::{AgentList, RegisteredAgent, RemovedAgent, ShownAgent};
use kgents_a2a::ingress;
use kgents_a2a::rest::{Question, SENSE_LIMIT_MAX};
use kgents_learning::learning::Given;
use kgents_learning::learning::feedback::FeedbackList;
use kgents_pheromone_store::{PheromoneList, ShownPheromone};
use kgents_reflex_host::reflexes::{ForgottenReflex, ReflexDetail, ReflexList};
use kgents_routing::routing::ShownDecision;
use kgents_types::FailureKind::{
    self, Denied, Internal, InvalidParams, Malformed, MediaType, Refused, TimedOut, TooLarge,
    Unauthenticated, Unavailable, UnknownAgent, UnknownMethod, Unreachable,
};
use kgents_types::{FeedbackDraft, PheromoneDraft, Registration};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

/// An agent card, which A2A defines.
const CARD: &str = "An agent card of A2A 1.0, with the members of 0.3 beside its own";
/// What an agent is called in a path.
const AGENT: &str = "The agent's name in this mesh";

/// One operation: a method of a path.
pub(super) struct Operation {
    /// As OpenAPI has it, in lower case.
    pub method: &'static str,
    /// With its parameter in braces.
    pub path: &'static str,
    /// Its name, in the audit trail and in metrics too.
    pub id: &'static str,
    /// What it is for, in a line.
    pub summary: &'static str,
    /// What the path's parameter is, where it has one.
    pub named: &'static str,
    /// Parameters of the query, as OpenAPI has them.
    pub query: Vec<Value>,
    /// What it takes.
    pub takes: Option<Body>,
    /// What it answers.
    pub answers: Body,
    /// Whether callers may keep the answer and ask whether it changed.
    pub is_kept: bool,
    /// How it may fail.
    pub failures: Vec<FailureKind>,
    /// Who may ask.
    pub access: Access,
}

/// What a body is.
pub(super) enum Body {
    /// JSON of a type of ours.
    Ours(fn(&mut SchemaGenerator) -> Schema),
    /// A JSON object that others define: in words.
    Theirs(&'static str),
    /// Words.
    Text,
}

/// Who may ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Everybody.
    Public,
    /// Who shows a token, as far as policies permit.
    Token,
    /// Who knows the path.
    Secret,
}

/// All of them, in the order of docs/api.md.
pub(super) fn all() -> impl Iterator<Item = Operation> {
    let rooms = [cards(), agents(), signals(), reflexes(), processes()];
    rooms.into_iter().flatten()
}

fn cards() -> Vec<Operation> {
    vec![
        get("/.well-known/agent-card.json", "GetMeshCard")
            .is("The mesh's own card")
            .answers(Body::Theirs(CARD))
            .kept()
            .public(),
        get("/.well-known/jwks.json", "GetCardKeys")
            .is("The public keys with which the mesh signs cards")
            .answers(Body::Theirs("A JSON Web Key Set (RFC 7517)"))
            .kept()
            .public(),
        get(
            "/.well-known/notifications-jwks.json",
            "GetNotificationKeys",
        )
        .is("The public keys with which the mesh signs push notifications")
        .answers(Body::Theirs("A JSON Web Key Set (RFC 7517)"))
        .kept()
        .public(),
        get("/.well-known/svid-jwks.json", "GetSvidKeys")
            .is("The public key that verifies the tokens which the mesh issues")
            .answers(Body::Theirs("A JSON Web Key Set (RFC 7517)"))
            .kept()
            .public(),
        get("/agents/{name}/.well-known/agent-card.json", "GetAgentCard")
            .is("An agent's card, as it is reached through the mesh")
            .by(AGENT)
            .answers(Body::Theirs(CARD))
            .kept()
            .fails(&[UnknownAgent]),
        get("/v1/openapi.json", "GetOpenApi")
            .is("This description")
            .answers(Body::Theirs("An OpenAPI document"))
            .kept()
            .public(),
    ]
}

fn agents() -> Vec<Operation> {
    vec![
        post("/v1/route", "Route")
            .is("Decide who would answer a question, without calling anybody")
            .takes(ours::<Question>())
            .answers(ours::<ShownDecision<'static>>())
            .fails(&[Denied]),
        get("/v1/agents", "ListAgents")
            .is("The agents that the caller may see")
            .answers(ours::<AgentList<'static>>()),
        post("/v1/agents", "RegisterAgent")
            .is("Register an agent, or replace its card")
            .takes(ours::<Registration>())
            .answers(ours::<RegisteredAgent<'static>>())
            .fails(&[Denied, Refused, Unreachable]),
        get("/v1/agents/{name}", "DescribeAgent")
            .is("One agent")
            .by(AGENT)
            .answers(ours::<ShownAgent<'static>>())
            .fails(&[UnknownAgent]),
        delete("/v1/agents/{name}", "RemoveAgent")
            .is("Take an agent out of the mesh")
            .by(AGENT)
            .answers(ours::<RemovedAgent<'static>>())
            .fails(&[UnknownAgent, Denied, Refused]),
        get("/v1/agents/{name}/card", "GetOriginalCard")
            .is("An agent's card as the agent gave it, with its signatures")
            .by(AGENT)
            .answers(Body::Theirs("The card, whatever its version of A2A"))
            .fails(&[UnknownAgent, UnknownMethod]),
    ]
}

fn signals() -> Vec<Operation> {
    vec![
        get("/v1/pheromones", "SensePheromones")
            .is("The pheromones in the air that the caller may sense")
            .filtered(sense())
            .answers(ours::<PheromoneList<'static>>())
            .fails(&[InvalidParams, Denied]),
        post("/v1/pheromones", "EmitPheromone")
            .is("Emit a pheromone: a signal to other agents that fades")
            .takes(ours::<PheromoneDraft>())
            .answers(ours::<ShownPheromone<'static>>())
            .fails(&[Denied]),
        get("/v1/router/feedback", "ListFeedback")
            .is("What was said of decisions, about agents that the caller may see")
            .answers(ours::<FeedbackList>())
            .fails(&[Denied]),
        post("/v1/router/feedback", "GiveFeedback")
            .is("Say whether a decision was right, and whose the question is")
            .takes(ours::<FeedbackDraft>())
            .answers(ours::<Given>())
            .fails(&[Denied, UnknownAgent, Refused]),
        delete("/v1/router/feedback/{id}", "UndoFeedback")
            .is("Take back what was said of a decision")
            .by("The feedback's own `id`")
            .answers(ours::<Given>())
            .fails(&[InvalidParams, Denied]),
    ]
}

fn reflexes() -> Vec<Operation> {
    vec![
        get("/v1/reflexes", "ListReflexes")
            .is("The reflexes of the mesh, and how they are doing")
            .answers(ours::<ReflexList>())
            .fails(&[Denied]),
        get("/v1/reflexes/{name}", "DescribeReflex")
            .is("One reflex: what it did lately, and why it is quiet")
            .by("The reflex's name")
            .answers(ours::<ReflexDetail>())
            .fails(&[InvalidParams, Denied]),
        delete("/v1/reflexes/{name}/memory", "ForgetReflex")
            .is("Have a reflex forget what it remembers")
            .by("The reflex's name, also of one that is not there any more")
            .answers(ours::<ForgottenReflex>())
            .fails(&[InvalidParams, Denied]),
    ]
}

/// What programs ask, not people.
fn processes() -> Vec<Operation> {
    vec![
        post("/v1/notifications/{secret}", "Notify")
            .is("For agents: tell the mesh of a task that somebody is notified of")
            .by("What the mesh gave the agent for this task")
            .takes(Body::Theirs("A `StreamResponse` of A2A 1.0, or a `Task`"))
            .answers(Body::Theirs("Nothing: an object without members"))
            .fails(&[Denied, UnknownAgent])
            .secret(),
        get(ingress::HEALTH_PATH, "GetHealth")
            .is("Whether the process answers")
            .public(),
        get(ingress::READY_PATH, "GetReadiness")
            .is("Whether the mesh can serve")
            .public()
            .fails(&[Unavailable]),
    ]
}

/// The parameters of `GET /v1/pheromones`.
fn sense() -> Vec<Value> {
    let parameter = |name: &str, about: &str, schema: Value| json!({ "name": name, "in": "query", "description": about, "schema": schema });
    let text = || json!({ "type": "string" });
    let share = json!({ "type": "number", "minimum": 0, "maximum": 1, "default": 0 });
    let count = json!({
        "type": "integer", "minimum": 1, "maximum": SENSE_LIMIT_MAX, "default": 100,
    });
    let meant = "Only what is meant for this agent, and broadcasts";
    vec![
        parameter("type", "Only this type", text()),
        parameter("target", meant, text()),
        parameter("min_intensity", "Only what is at least so strong", share),
        parameter("limit", "At most so many, the strongest", count),
    ]
}

/// JSON of a type of ours.
fn ours<T: JsonSchema>() -> Body {
    Body::Ours(SchemaGenerator::subschema_for::<T>)
}

fn get(path: &'static str, id: &'static str) -> Operation {
    Operation {
        method: "get",
        path,
        id,
        summary: "",
        named: "",
        query: Vec::new(),
        takes: None,
        answers: Body::Text,
        is_kept: false,
        failures: vec![Unauthenticated, TimedOut, Unavailable, Internal],
        access: Access::Token,
    }
}

fn delete(path: &'static str, id: &'static str) -> Operation {
    Operation {
        method: "delete",
        ..get(path, id)
    }
}

fn post(path: &'static str, id: &'static str) -> Operation {
    Operation {
        method: "post",
        ..get(path, id)
    }
}

impl Operation {
    fn is(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    fn by(mut self, named: &'static str) -> Self {
        self.named = named;
        self
    }

    fn filtered(mut self, query: Vec<Value>) -> Self {
        self.query = query;
        self
    }

    fn takes(mut self, body: Body) -> Self {
        self.takes = Some(body);
        self.fails(&[Malformed, InvalidParams, MediaType, TooLarge])
    }

    fn answers(mut self, body: Body) -> Self {
        self.answers = body;
        self
    }

    fn kept(mut self) -> Self {
        self.is_kept = true;
        self
    }

    fn fails(mut self, failures: &[FailureKind]) -> Self {
        self.failures.extend(failures);
        self
    }

    fn secret(mut self) -> Self {
        self.access = Access::Secret;
        self
    }

    /// Everybody may read it, and nothing is done for it that could fail.
    fn public(mut self) -> Self {
        self.access = Access::Public;
        self.failures.clear();
        self
    }
}
