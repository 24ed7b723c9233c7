//! The table of the admission steps that a call skips. A step applies unless a row exempts it.

use super::step::Step;
use crate::request_path::Refusal;
use kgents_directory::Agent;
use kgents_ports::delegation::Role;
use kgents_types::Operation;
use std::array::from_fn;
use std::sync::LazyLock;

/// The number of steps.
const STEPS: usize = Step::Intent as usize + 1;

/// The kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// An A2A message.
    Message,
    /// An A2A message whose target has turned out to be a built-in agent.
    BuiltinMessage,
    /// An MCP `tools/call`.
    Tool,
    /// Any other MCP request.
    McpRead,
    /// A model call.
    Model,
    /// A read or deletion of a response that a model provider has stored.
    StoredResponse,
}

/// Where an exemption holds.
#[derive(Clone, Copy, Debug)]
enum Scope {
    Everywhere,
    /// On both sides of a sidecar.
    Sidecar,
    /// In the caller's sidecar.
    Outbound,
    /// In the caller's sidecar, for a call on behalf of another caller.
    OutboundDelegated,
    /// For a caller that another cluster has authenticated.
    FromOtherCluster,
    /// For a further attempt of a routed message, at a twin of its agent.
    Failover,
}

/// The facts that decide which steps a call skips.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub kind: Kind,
    /// A standby, and a nucleus behind a gateway, have the role of the nucleus.
    pub role: Role,
    pub is_delegated: bool,
    pub is_from_other_cluster: bool,
    pub is_failover: bool,
}

/// Exempts some kinds of call from some admission steps.
#[derive(Debug)]
pub struct Exemption {
    /// Its name in logs.
    pub name: &'static str,
    steps: &'static [Step],
    kinds: &'static [Kind],
    scope: Scope,
    reason: &'static str,
}

const ALL: &[Kind] = &[
    Kind::Message,
    Kind::BuiltinMessage,
    Kind::Tool,
    Kind::McpRead,
    Kind::Model,
    Kind::StoredResponse,
];
const MESSAGES: &[Kind] = &[Kind::Message, Kind::BuiltinMessage];
const MCP: &[Kind] = &[Kind::Tool, Kind::McpRead];
const MODELS: &[Kind] = &[Kind::Model, Kind::StoredResponse];

/// Every exemption from an admission step.
pub const EXEMPTIONS: &[Exemption] = &[
    Exemption {
        name: "named-model",
        steps: &[Step::TargetReflexes],
        kinds: MODELS,
        scope: Scope::Everywhere,
        reason: "the request names its model, so all its reflexes ran in the first step",
    },
    Exemption {
        name: "model-approval",
        steps: &[Step::Approval],
        kinds: MODELS,
        scope: Scope::Everywhere,
        reason: "a policy with `@approval` loads only if it is about calls of agents",
    },
    Exemption {
        name: "model-ids",
        steps: &[Step::TaskOwner, Step::Conversation],
        kinds: MODELS,
        scope: Scope::Everywhere,
        reason: "an id belongs to a provider, so its owner is checked as providers are selected",
    },
    Exemption {
        name: "model-provider",
        steps: &[Step::Items, Step::RequestState, Step::ChainToken],
        kinds: MODELS,
        scope: Scope::Everywhere,
        reason: "a provider offers no MCP items, and makes no calls through the mesh",
    },
    Exemption {
        name: "stored-response",
        steps: &[
            Step::Chain,
            Step::OriginUser,
            Step::OriginKey,
            Step::ActAlone,
            Step::Loop,
            Step::RateLimit,
        ],
        kinds: &[Kind::StoredResponse],
        scope: Scope::Everywhere,
        reason: "it starts no work, so an agent can clean up without a user",
    },
    Exemption {
        name: "message-state",
        steps: &[Step::RequestState],
        kinds: MESSAGES,
        scope: Scope::Everywhere,
        reason: "only an MCP request has a `requestState`",
    },
    Exemption {
        name: "builtin-agent",
        steps: &[
            Step::Conversation,
            Step::ChainToken,
            Step::Budget,
            Step::Intent,
        ],
        kinds: &[Kind::BuiltinMessage],
        scope: Scope::Everywhere,
        reason: "the mesh answers by itself, uses no tokens and shares no conversation",
    },
    Exemption {
        name: "mcp-named-server",
        steps: &[Step::TargetReflexes],
        kinds: MCP,
        scope: Scope::Everywhere,
        reason: "the request names its server, so that server's reflexes ran in the first step",
    },
    Exemption {
        name: "mcp-session",
        steps: &[Step::Conversation],
        kinds: MCP,
        scope: Scope::Everywhere,
        reason: "the key of an MCP session includes its caller",
    },
    Exemption {
        name: "mcp-read",
        steps: &[
            Step::Chain,
            Step::OriginUser,
            Step::OriginKey,
            Step::ActAlone,
            Step::Loop,
            Step::RateLimit,
            Step::ChainToken,
            Step::Budget,
        ],
        kinds: &[Kind::McpRead],
        scope: Scope::Everywhere,
        reason: "it calls no tool, so an agent can start up without a user or a budget",
    },
    Exemption {
        name: "sidecar-api-keys",
        steps: &[Step::OriginKey],
        kinds: ALL,
        scope: Scope::Sidecar,
        reason: "only the nucleus has the API keys",
    },
    Exemption {
        name: "outbound-token",
        steps: &[Step::ChainToken],
        kinds: ALL,
        scope: Scope::Outbound,
        reason: "the process that hands the call to the agent issues the token",
    },
    Exemption {
        name: "outbound-origin",
        steps: &[Step::ActAlone],
        kinds: ALL,
        scope: Scope::OutboundDelegated,
        reason: "a sidecar has only its own agent's policies for outbound calls",
    },
    Exemption {
        name: "other-cluster-pays",
        steps: &[Step::Budget],
        kinds: &[Kind::Message, Kind::Tool],
        scope: Scope::FromOtherCluster,
        reason: "the caller's own cluster pays, and counts the call under its cap",
    },
    Exemption {
        name: "failover",
        steps: &[Step::RequestReflexes],
        kinds: MESSAGES,
        scope: Scope::Failover,
        reason: "they ran for the first attempt, and must see a request once",
    },
];

/// The rows of [`EXEMPTIONS`] by kind and step, since every call looks up a dozen steps.
static ROWS: LazyLock<[[Vec<&Exemption>; STEPS]; ALL.len()]> = LazyLock::new(|| {
    from_fn(|kind| {
        from_fn(|step| {
            let covers = |row: &&Exemption| {
                row.steps.iter().any(|known| *known as usize == step)
                    && row.kinds.iter().any(|known| *known as usize == kind)
            };
            EXEMPTIONS.iter().filter(covers).collect()
        })
    })
});

impl Kind {
    /// The kind of an operation. `agent` is its target, once that is known.
    pub fn of(operation: &Operation, agent: Option<&Agent>) -> Self {
        match operation {
            Operation::Mcp(request) if request.acts() => Self::Tool,
            Operation::Mcp(_) => Self::McpRead,
            Operation::Infer(request) if request.api.is_stored_response() => Self::StoredResponse,
            Operation::Infer(_) => Self::Model,
            _ if agent.is_some_and(Agent::is_builtin) => Self::BuiltinMessage,
            _ => Self::Message,
        }
    }
}

impl Case {
    /// Whether `step` applies to the call. Logs the exemption if it does not.
    #[inline]
    pub fn needs(self, step: Step) -> bool {
        let of_kind = ROWS.get(self.kind as usize);
        let rows = of_kind.and_then(|by_step| by_step.get(step as usize));
        let row = rows.and_then(|rows| rows.iter().find(|row| self.is_in(row.scope)));
        let Some(Exemption { name, reason, .. }) = row else {
            return true;
        };
        step.log_exempt(name, reason);
        false
    }

    /// Runs `step` unless the call is exempt from it, and logs its verdict.
    #[inline]
    pub fn run<T, E: Into<Refusal>>(
        self,
        step: Step,
        check: impl FnOnce() -> Result<T, E>,
    ) -> Result<Option<T>, Refusal> {
        if self.needs(step) {
            step.report(check()).map(Some)
        } else {
            Ok(None)
        }
    }

    fn is_in(self, scope: Scope) -> bool {
        match scope {
            Scope::Everywhere => true,
            Scope::Sidecar => self.role != Role::Nucleus,
            Scope::Outbound => self.role == Role::Outbound,
            Scope::OutboundDelegated => self.role == Role::Outbound && self.is_delegated,
            Scope::FromOtherCluster => self.is_from_other_cluster,
            Scope::Failover => self.is_failover,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_has_each_row_under_exactly_its_kinds_and_steps() {
        let mut pairs = 0;
        for row in EXEMPTIONS {
            for kind in row.kinds {
                for step in row.steps {
                    let rows = &ROWS[*kind as usize][*step as usize];
                    assert!(rows.iter().any(|found| found.name == row.name));
                    pairs += 1;
                }
            }
        }
        assert_eq!(ROWS.iter().flatten().flatten().count(), pairs);
    }
}
