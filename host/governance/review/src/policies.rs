//! Explains a decision, and runs the tests of policies.

use std::path::Path;
use std::sync::Arc;

use kgents_a2a::{BuiltinAgentInfo, Card, builtin_card};
use kgents_authorization::PolicyStore;
use kgents_config::policy_tests::{self, Expected, Question};
use kgents_directory::{Agent, Origin, SignatureStatus};
use kgents_exchange::ports::{Action, Policy as _, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_types::Failure;
use kgents_types::json::clip;
use kgents_types::validate::invalid;
use serde::{Deserialize, Serialize};

use crate::Handles;

/// Finds an agent by its name.
pub type Agents<'a> = Box<dyn Fn(&str) -> Option<Arc<Agent>> + 'a>;

/// The policies, and the mesh that they are asked about.
pub struct Context<'a> {
    /// The policies.
    pub policies: &'a PolicyStore,
    /// The agents.
    pub agents: Agents<'a>,
    /// The trust domain.
    pub trust_domain: &'a str,
    /// The cluster's name.
    pub cluster: &'a str,
}

/// A decision, with the policies behind it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Explanation {
    /// The SPIFFE ID, or `anonymous`.
    pub principal: String,
    /// The action that decided: the one asked for, or `list` if that hides the agent.
    pub action: String,
    /// The resource.
    pub resource: String,
    /// The verdict.
    pub allowed: bool,
    /// The deciding policy, `default-deny` or `policy-error`.
    pub policy: String,
    /// Every policy whose scope matched.
    pub checked: Vec<String>,
    /// Whether one of them has `@audit`.
    pub audit_required: bool,
    /// The decision with the `@shadow` policies in force, if it differs.
    pub shadow: Option<kgents_audit::Shadow>,
    /// An assumption that was made.
    pub note: Option<String>,
}

/// The result of one test.
#[derive(Debug, Serialize)]
pub struct TestResult {
    /// Its file.
    pub file: String,
    /// Its name.
    pub name: String,
    /// Why it failed, if it did.
    pub failure: Option<String>,
}

impl std::fmt::Display for Explanation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            principal,
            action,
            resource,
            policy,
            ..
        } = self;
        let why = match (self.allowed, policy.as_str()) {
            (true, _) => format!("`{policy}` permits it"),
            (false, "default-deny") if self.checked.is_empty() => {
                "no policy's scope matches".to_owned()
            }
            (false, "default-deny") => {
                "the conditions of the checked policies do not permit it".to_owned()
            }
            (false, "policy-error") => {
                "a policy failed, or the request does not fit the schema".to_owned()
            }
            (false, _) => format!("`{policy}` forbids it"),
        };
        let (verdict, may) = if self.allowed {
            ("allowed", "may")
        } else {
            ("denied", "may not")
        };
        write!(
            f,
            "{verdict}: {principal} {may} {}: {why}",
            format!("{action} {resource}").trim_end()
        )?;
        write!(
            f,
            "\nchecked: {}",
            if self.checked.is_empty() {
                "none".to_owned()
            } else {
                self.checked.join(", ")
            }
        )?;
        if let Some(shadow) = &self.shadow {
            write!(
                f,
                "\nwith the shadow policies: {} by `{}`",
                if shadow.allowed { "allowed" } else { "denied" },
                shadow.policy
            )?;
        }
        self.audit_required
            .then_some("an `@audit` policy applies")
            .into_iter()
            .chain(self.note.as_deref())
            .try_for_each(|note| write!(f, "\nnote: {note}"))
    }
}

impl<'a> Context<'a> {
    pub(crate) fn of(handles: &'a Handles, policies: &'a PolicyStore) -> Self {
        let directory = handles.registry.directory();
        Self {
            policies,
            agents: Box::new(move |name| directory.agent(name).cloned()),
            trust_domain: handles.context.trust_domain(),
            cluster: handles.context.cluster(),
        }
    }

    /// Evaluates a request as the mesh would, without making it.
    ///
    /// # Errors
    /// For an unknown action or an invalid principal, and when the decider fails.
    pub fn explain(&self, question: &Question) -> Result<Explanation, Failure> {
        let principal = self
            .principal(&question.principal)?
            .in_groups(question.groups.clone());
        self.explain_for(
            &question
                .data_class
                .as_deref()
                .into_iter()
                .fold(principal, Principal::declaring),
            question,
        )
    }

    /// Like [`Self::explain`], for a principal that is already known.
    pub fn explain_for(
        &self,
        principal: &Principal,
        question: &Question,
    ) -> Result<Explanation, Failure> {
        use Action as A;
        let action = *A::ALL
            .iter()
            .find(|action| action.name() == question.action)
            .ok_or_else(|| {
                let names: Vec<_> = A::ALL.iter().map(|action| action.name()).collect();
                invalid(format!(
                    "no action is named `{}`",
                    clip(&question.action, 64)
                ))
                .hint(format!("use one of {}", names.join(", ")))
            })?;
        let (name, amount) = (question.resource.as_str(), question.amount.unwrap_or(1));
        let (mut note, mut asks, agent) = (None, Vec::new(), self.agent(name, question)?);
        asks.push(match action {
            A::Ask
            | A::Teach
            | A::Overrule
            | A::Observe
            | A::Report
            | A::Audit
            | A::Erase
            | A::Hold
            | A::Explain => PolicyRequest::new(action, Resource::Mesh),
            A::Screen | A::Limit if name.is_empty() => PolicyRequest::new(action, Resource::Mesh),
            _ if name.is_empty() => {
                return Err(invalid(format!("`{}` needs a resource", action.name())));
            }
            A::Infer | A::Propose | A::Approve => PolicyRequest::concerning(action, name),
            A::Balance | A::TopConsumers => PolicyRequest::new(action, Resource::Account(name)),
            A::Allocate | A::Settle => PolicyRequest {
                tokens: Some(amount),
                ..PolicyRequest::new(action, Resource::Account(name))
            },
            A::Emit => PolicyRequest::emit(
                name,
                None,
                question.amount.map(|percent| percent as f64 / 100.0),
            ),
            A::Sense => PolicyRequest::new(action, Resource::Pheromone(name)),
            _ => {
                note = (self.agents)(name)
                    .is_none()
                    .then(|| format!("no agent is named `{name}`, so an empty card was assumed"));
                PolicyRequest {
                    replicas: (action == A::Scale).then_some(amount.try_into().unwrap_or(u16::MAX)),
                    ..PolicyRequest::new(action, Resource::Agent(&agent))
                }
            }
        });
        if matches!(action, A::Route | A::Invoke | A::ReadTask | A::CancelTask) {
            asks.push(PolicyRequest::new(A::List, Resource::Agent(&agent)));
        }
        let decided: Vec<_> = asks
            .iter()
            .zip(self.policies.judge(principal, &asks)?)
            .collect();
        let (ask, decision) = decided
            .iter()
            .find(|(_, decision)| !decision.allowed)
            .or(decided.first())
            .ok_or_else(kgents_exchange::exchange::bug)?;
        Ok(Explanation {
            principal: if principal.is_identified() {
                principal.svid()
            } else {
                principal.name()
            }
            .to_owned(),
            action: ask.action.name().to_owned(),
            resource: name.to_owned(),
            allowed: decision.allowed,
            policy: decision.policy.to_string(),
            checked: decision.checked.iter().map(ToString::to_string).collect(),
            audit_required: decision.audit_required,
            shadow: decision.shadow.as_deref().cloned(),
            note,
        })
    }

    fn principal(&self, text: &str) -> Result<Principal, Failure> {
        let home = self.trust_domain;
        let svid = match text.split_once(':') {
            None if text == "anonymous" => return Ok(Principal::anonymous(home)),
            Some(("spiffe", _)) => text.to_owned(),
            Some(("reflex", name)) => format!("spiffe://{home}/reflexes/{name}"),
            Some((kind, name)) => format!("spiffe://{home}/{kind}s/{name}"),
            None => format!(
                "spiffe://{home}/{}/{text}",
                if (self.agents)(text).is_some() {
                    "agents"
                } else {
                    "users"
                }
            ),
        };
        Principal::parse(&svid, home).map_err(|_| {
            invalid(format!("`{}` is not a principal", clip(text, 128)))
                .hint("write user:NAME, agent:NAME, reflex:NAME, a SPIFFE ID or anonymous")
        })
    }

    /// The agent of this name, or one with an empty card; with the question's labels.
    fn agent(&self, name: &str, question: &Question) -> Result<Arc<Agent>, Failure> {
        let (mut card, standing) = match (self.agents)(name) {
            Some(known) if question.labels.is_empty() => return Ok(known),
            Some(known) => (known.card.clone(), known.standing.clone()),
            None => (
                Card::parse(builtin_card(
                    "http://agent.invalid",
                    &BuiltinAgentInfo {
                        name: if name.is_empty() { "none" } else { name },
                        description: "assumed",
                        version: "0",
                        skills: &[],
                    },
                ))?,
                SignatureStatus::Unsigned,
            ),
        };
        card.labels.extend(question.labels.clone());
        // Decisions are cached by name and revision, so each assumed card needs its own.
        static REVISION: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(u64::MAX);
        let revision = REVISION.fetch_sub(1, std::sync::atomic::Ordering::Relaxed);
        let origin = (self.agents)(name).map_or_else(
            || Origin::Registered {
                source: "api".to_owned(),
            },
            |known| known.origin.clone(),
        );
        Ok(Arc::new(Agent::new(
            name.to_owned(),
            card,
            (origin, standing),
            revision,
            &self.cluster.into(),
        )))
    }

    /// Runs the tests of a mesh folder.
    ///
    /// # Errors
    /// The mistakes in their files.
    pub fn run_tests(&self, dir: &Path) -> Result<Vec<TestResult>, String> {
        let cases = policy_tests::read(dir)
            .map_err(|mistakes| kgents_config::Problems::Mistakes(mistakes).to_string())?;
        let run = |(file, case): (std::path::PathBuf, policy_tests::Case)| {
            let failure = match self.explain(&case.request) {
                Err(failure) => Some(kgents_admin_context::sentence(&failure)),
                Ok(found)
                    if found.allowed != (case.expect == Expected::Allow)
                        || found.policy == "policy-error"
                        || case.by.is_some_and(|by| by != found.policy) =>
                {
                    Some(found.to_string())
                }
                Ok(_) => None,
            };
            TestResult {
                file: file.display().to_string(),
                name: case.name,
                failure,
            }
        };
        Ok(cases.into_iter().map(run).collect())
    }
}
