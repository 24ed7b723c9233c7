//! Derives from an audit event the policy requests that its call needed.

use kgents_audit::event::Spec;
use kgents_ports::Action as A;
use kgents_types::audit::{ActionType, Method, Reason, RoutingMethod};
use kgents_types::{AdminOperation, FailureKind, NucleusOperation};

/// An action, and the name of its resource; the name is empty for the mesh.
pub(super) type Need = (A, String);

/// The actions that a caller needs on an agent for the router and l-gent to consider it.
const ELIGIBLE: [A; 3] = [A::List, A::Route, A::Invoke];

/// The policy requests behind one call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Needs {
    /// The call is denied unless all of these are permitted.
    pub required: Vec<Need>,
    /// Actions that only filter the response. They may be evaluated for any resource, and never
    /// deny the call.
    pub filters: Vec<A>,
    /// The agent that the call sets to work; empty for a model. It may need `act-alone`.
    pub acts_on: Option<String>,
    /// Whether the event shows every policy request of the call. False for an unknown event type.
    pub is_complete: bool,
}

impl Needs {
    pub fn of(spec: &Spec, is_visitor: bool) -> Self {
        let mut needs = Self::default();
        let is_known = needs.add(spec).is_some();
        let agent = needs.required.iter().find(|(action, _)| *action == A::List);
        if let Some((_, agent)) = agent.cloned() {
            match (is_visitor, &spec.processing.to_cluster) {
                (true, _) => needs.require(&[A::Export], &agent),
                (false, Some(_)) => needs.require(&[A::Import], &agent),
                (false, None) => {}
            }
        }
        // A reflex routed or rate-limited the call, under its own permissions.
        let by_reflex = spec
            .routing
            .as_ref()
            .is_some_and(|routing| routing.method == RoutingMethod::Rule)
            || spec.decision.reason == Some(Reason::Failure(FailureKind::RateLimited));
        // A remote caller's region is recorded only when its call is forwarded.
        needs.is_complete = is_known && !by_reflex && (!is_visitor || spec.processing.sent);
        needs
    }

    /// `None` if the event lacks a part; the known parts are added.
    fn add(&mut self, spec: &Spec) -> Option<()> {
        let target = spec.action.target.as_str();
        let agent = Some(target).filter(|target| *target != "mesh");
        match (&spec.action.kind, &spec.action.method) {
            (ActionType::Route, _) => self.routed(agent),
            (ActionType::Invoke | ActionType::HoldCall, _) => {
                let is_routed = spec.routing.as_ref().map_or(agent.is_none(), |routing| {
                    routing.latency_us.is_some() || routing.method != RoutingMethod::Exact
                });
                if is_routed {
                    self.routed(agent);
                } else {
                    self.require(&[A::Invoke, A::List], target);
                }
                self.acts_on = agent.map(str::to_owned);
                self.built_in(target, spec.action.operation.as_deref())?;
            }
            (ActionType::ListTasks, _) if agent.is_none() => {
                self.filters.extend([A::List, A::ReadTask])
            }
            (
                ActionType::GetTask
                | ActionType::Subscribe
                | ActionType::ListTasks
                | ActionType::PushConfig
                | ActionType::Notify,
                _,
            ) => {
                self.require(&[A::ReadTask, A::List], agent?);
            }
            (ActionType::CancelTask, _) => self.require(&[A::CancelTask, A::List], agent?),
            (ActionType::Card, _) | (_, Method::Nucleus(NucleusOperation::DescribeAgent)) => {
                self.require(&[A::List], agent?)
            }
            (ActionType::Describe, _) => self.require(&[A::Invoke, A::List], agent?),
            (_, Method::Nucleus(NucleusOperation::ListAgents) | Method::GetCatalog) => {
                self.filters.push(A::List);
            }
            (ActionType::Register, _) => {
                // A primary's policies see the name that the agent has at its replica.
                let suffix = match spec.action.operation.as_deref() {
                    Some(kgents_audit::Action::AT_REPLICA) => {
                        kgents_directory::remote_name("", &spec.agent.cluster)
                    }
                    _ => String::new(),
                };
                self.require(&[A::Register], agent?.strip_suffix(&suffix)?);
                self.filters.push(A::Register);
            }
            (_, Method::Nucleus(NucleusOperation::RemoveAgent)) => {
                self.require(&[A::Remove, A::List], agent?)
            }
            (_, Method::Nucleus(NucleusOperation::ForgetReflex)) => {
                self.require(&[A::Overrule], "")
            }
            (ActionType::Infer, _) => {
                self.require(&[A::Infer], target.strip_prefix("model:")?);
                self.acts_on = Some(String::new());
            }
            (ActionType::Teach, _) => {
                self.require(&[A::Teach], "");
                self.filters
                    .extend(ELIGIBLE.into_iter().chain([A::Overrule]));
            }
            (
                _,
                Method::Nucleus(NucleusOperation::ListReflexes)
                | Method::Nucleus(NucleusOperation::DescribeReflex),
            ) => self.require(&[A::Observe], ""),
            (_, Method::Admin(AdminOperation::GetStatus)) => {
                self.require(&[A::Observe], "");
                self.filters.extend([A::List, A::Audit, A::TopConsumers]);
            }
            (_, Method::Admin(AdminOperation::ListBudgets)) => {
                self.filters.extend([A::Balance, A::TopConsumers])
            }
            (ActionType::Audit, _) => self.require(&[A::Audit], ""),
            (ActionType::Erase, _) => self.require(&[A::Erase], ""),
            (ActionType::Hold, _) => self.require(&[A::Hold], ""),
            (ActionType::Explain, _) => self.require(&[A::Explain], ""),
            (ActionType::Propose, _) => self.require(&[A::Propose], agent?),
            (_, Method::Admin(AdminOperation::ApproveProposal)) => {
                self.require(&[A::Approve], agent?)
            }
            _ => return None,
        }
        Some(())
    }

    fn routed(&mut self, agent: Option<&str>) {
        self.require(&[A::Ask], "");
        if let Some(agent) = agent {
            self.require(&[A::Invoke, A::Route, A::List], agent);
        }
        self.filters.extend(ELIGIBLE);
    }

    /// Adds the action of a built-in agent's operation, such as `balance mesh`.
    fn built_in(&mut self, agent: &str, operation: Option<&str>) -> Option<()> {
        if agent == "l-gent" {
            self.filters.extend(ELIGIBLE);
        }
        let Some(operation) = operation else {
            return Some(());
        };
        let (name, resource) = operation.split_once(' ').unwrap_or((operation, ""));
        match *A::ALL.iter().find(|action| action.name() == name)? {
            A::Audit => self.filters.push(A::Audit),
            action @ (A::Balance | A::Explain) => self.require(&[action], resource),
            A::TopConsumers => {
                self.require(&[A::TopConsumers], resource);
                self.filters.push(A::TopConsumers);
            }
            // The event lacks the amount.
            action @ (A::Allocate | A::Settle) => {
                self.require(&[action], resource);
                return None;
            }
            _ => return None,
        }
        Some(())
    }

    fn require(&mut self, actions: &[A], resource: &str) {
        self.required
            .extend(actions.iter().map(|action| (*action, resource.to_owned())));
    }
}
