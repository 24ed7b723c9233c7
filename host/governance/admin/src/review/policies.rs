//! Explains a decision, and runs the tests of policies.

mod delegation;
mod principals;

use std::path::Path;
use std::sync::Arc;

use kgents_authorization::PolicyStore;
use kgents_codecs::{BuiltinAgentInfo, Card, builtin_card};
use kgents_config::Problems;
use kgents_config::policy_tests::{self, Question};
use kgents_directory::{Agent, Origin, SignatureStatus};
use kgents_exchange::Exchange;
use kgents_ports::principal::{Address, AddressProof, Principal};
use kgents_ports::{Action, DependsOn, Item, Policy as _, PolicyDecision, PolicyRequest, Resource};
use kgents_types::caller::{
    USER_ACCOUNT_PREFIX, address_key, is_address, local_user, user_account,
};
use kgents_types::json::clip;
use kgents_types::validate::invalid;
use kgents_types::{Binding, Failure};
use serde::Serialize;

use crate::review::Handles;
pub use crate::review::explanation::Explanation;
use crate::review::item::{self, ServerCall};

/// Finds an agent by its name.
pub type Agents<'a> = Box<dyn Fn(&str) -> Option<Arc<Agent>> + 'a>;

/// The policies, and the mesh in which they are evaluated.
pub struct Context<'a> {
    /// The policies.
    pub policies: &'a PolicyStore,
    /// The agents.
    pub agents: Agents<'a>,
    /// The trust domain.
    pub trust_domain: &'a str,
    /// The result of [`crate::context::user_prefixes`].
    pub user_prefixes: &'a [String],
    /// Supplies the email addresses of single sign-on users. Tests know only those in names.
    pub users: Option<&'a kgents_api_keys::ApiKeys>,
    /// The cluster's name.
    pub cluster: &'a str,
    /// Supplies the servers' tools. Tests have none, so they do not depend on a server being up.
    pub exchange: Option<&'a Exchange>,
    /// Supplies the regions of models. Tests name their own.
    pub models: Option<&'a kgents_inference::Gateway>,
    /// `delegation.enforce` of mesh.yaml.
    pub enforces_delegation: bool,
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

impl<'a> Context<'a> {
    pub(crate) fn of(handles: &'a Handles, policies: &'a PolicyStore) -> Self {
        let directory = handles.registry.directory();
        Self {
            policies,
            agents: Box::new(move |name| directory.agent(name).cloned()),
            trust_domain: handles.context.trust_domain(),
            user_prefixes: &handles.context.user_prefixes,
            users: Some(&handles.api_keys),
            cluster: handles.context.cluster(),
            exchange: None,
            models: None,
            enforces_delegation: handles.context.exchange.delegation.settings.is_enforced,
        }
    }

    /// A caller in these groups, with the addresses that its requests would have.
    pub(crate) fn member(&self, caller: Principal, groups: Vec<String>) -> Principal {
        let caller = caller.in_groups(groups);
        match self.users {
            Some(users) => users.with_addresses(caller),
            None => caller.clone().with_addresses(self.address_in_name(&caller)),
        }
    }

    /// The address after the issuer's prefix in a user's name.
    fn address_in_name(&self, user: &Principal) -> Vec<Address> {
        let prefixes = self.user_prefixes.iter();
        let names = prefixes.filter_map(|prefix| user.entity().strip_prefix(prefix.as_str()));
        let address = |name| Address {
            key: address_key(name),
            proof: AddressProof::Verified,
        };
        names.filter(|name| is_address(name)).map(address).collect()
    }

    /// Evaluates a request as the mesh would, without making it.
    ///
    /// # Errors
    /// For an unknown action or an invalid principal, and when the decider fails.
    pub fn explain(&self, question: &Question) -> Result<Explanation, Failure> {
        let principal = self.member(
            self.principal(&question.principal)?,
            question.groups.clone(),
        );
        let class = question.data_class.as_deref();
        let principal = class.into_iter().fold(principal, Principal::declaring);
        self.explain_for(&self.with_chain(principal, question)?, question)
    }

    /// The region for a question about a model: its own, or else that of the first provider that the
    /// call may use, or else that of the last.
    fn region(
        &self,
        principal: &Principal,
        question: &Question,
    ) -> Result<Option<String>, Failure> {
        let is_open = question.action == Action::Infer.name() && question.region.is_none();
        let Some(models) = self.models.filter(|_| is_open) else {
            return Ok(question.region.clone());
        };
        let mut chosen = None;
        for region in models.regions(&question.resource) {
            chosen = region;
            let ask = PolicyRequest::for_model(&question.resource, chosen.as_deref());
            if self
                .policies
                .judge(principal, &[ask])?
                .iter()
                .all(|decision| decision.allowed)
            {
                break;
            }
        }
        Ok(chosen)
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
        let name = question.resource.as_str();
        if question.annotations.is_some() && self.exchange.is_some() {
            return Err(invalid("`annotations` is only for tests")
                .hint("leave it out; a running mesh uses the server's own"));
        }
        let item = item::of(question)?;
        let agent = self.agent(name, question, item.is_some())?;
        let region = self.region(principal, question)?;
        let account = stored_account(&question.resource);
        let ask = PolicyRequest {
            region: region.as_deref(),
            ..request(action, question, &agent, &account)?
        };
        let note = (matches!(ask.resource, Resource::Agent(_)) && (self.agents)(name).is_none())
            .then(|| format!("no agent is named `{name}`, so an empty card was assumed"));
        let mut asks = vec![ask];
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
            .ok_or_else(|| kgents_ports::bug())?;
        let mut explanation = Explanation {
            principal: label(principal),
            on_behalf_of: principal.chain().map(|chain| label(&chain.origin)),
            action: ask.action.name().to_owned(),
            resource: name.to_owned(),
            note,
            item: item.as_ref().map(item::describe),
            ..Explanation::default()
        };
        explanation.set_decision(decision);
        // Of the requests to an MCP server, only a tool call sets it to work.
        let acts = item
            .as_ref()
            .is_none_or(|item| matches!(item, Item::Tool { .. }));
        if action == A::Invoke {
            self.explain_call(principal, &agent, item, decision, &mut explanation)?;
        }
        if explanation.allowed && acts && matches!(action, A::Invoke | A::Infer) {
            let target = (action == A::Invoke).then_some(&*agent);
            self.explain_lone_agent(principal, target, &mut explanation)?;
        }
        Ok(explanation)
    }

    /// Adds what `invoke` needs beyond the decision about the agent: the item, and an approval.
    fn explain_call(
        &self,
        principal: &Principal,
        agent: &Agent,
        item: Option<Item>,
        on_agent: &PolicyDecision,
        explanation: &mut Explanation,
    ) -> Result<(), Failure> {
        if item.is_some() && !agent.card.is_server() {
            return Err(invalid(format!("`{}` is not an MCP server", agent.name))
                .hint("leave out `tool`, `prompt` and `uri`"));
        }
        let mut decision = on_agent.clone();
        match item {
            _ if !decision.allowed => {}
            Some(item) => {
                let call = ServerCall {
                    policies: self.policies,
                    exchange: self.exchange,
                    principal,
                    server: agent,
                };
                let outcome = call.decide(&item, decision)?;
                explanation.refusal = outcome.refusal;
                explanation.depends_on = outcome.needs_arguments.then(|| "arguments".to_owned());
                decision = outcome.decision;
            }
            None if agent.card.is_server() && decision.depends_on != DependsOn::Agent => {
                explanation.depends_on = Some("tool".to_owned());
            }
            None => {}
        }
        explanation.set_decision(&decision);
        let approval = decision.approval.as_deref().filter(|_| decision.allowed);
        explanation.approval = approval.map(str::to_owned);
        Ok(())
    }

    /// Returns the named agent, or a stand-in with an empty card, with the question's labels
    /// applied. The stand-in is an MCP server if the question has an item.
    fn agent(
        &self,
        name: &str,
        question: &Question,
        has_item: bool,
    ) -> Result<Arc<Agent>, Failure> {
        let (mut card, signature_status) = match (self.agents)(name) {
            Some(known) if question.labels.is_empty() => return Ok(known),
            Some(known) => (known.card.clone(), known.signature_status.clone()),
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
        if has_item && (self.agents)(name).is_none() {
            for interface in &mut card.interfaces {
                interface.binding = Binding::Mcp;
            }
        }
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
            (origin, signature_status),
            revision,
            &self.cluster.into(),
        )))
    }

    /// Runs the tests of a mesh folder.
    ///
    /// # Errors
    /// The mistakes in their files.
    pub fn run_tests(&self, dir: &Path) -> Result<Vec<TestResult>, Problems> {
        let cases = policy_tests::read(dir).map_err(Problems::Mistakes)?;
        let run = |(file, case): (std::path::PathBuf, policy_tests::Case)| {
            let failure = match self.explain(&case.request) {
                Err(failure) => Some(crate::context::sentence(&failure)),
                Ok(found)
                    if found.verdict() != case.expect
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

/// The name in policies of an account that a person typed, such as `users/ada@example.com`.
fn stored_account(typed: &str) -> String {
    match typed.strip_prefix(USER_ACCOUNT_PREFIX) {
        Some(user) => user_account(&local_user(user)).into(),
        None => typed.to_owned(),
    }
}

/// The policy request for an action on the question's resource, which is `agent` or `account`.
fn request<'a>(
    action: Action,
    question: &'a Question,
    agent: &'a Agent,
    account: &'a str,
) -> Result<PolicyRequest<'a>, Failure> {
    use Action as A;
    let name = question.resource.as_str();
    let amount = question.amount.unwrap_or(1);
    Ok(match action {
        A::Ask
        | A::Teach
        | A::Overrule
        | A::Observe
        | A::Report
        | A::Audit
        | A::Erase
        | A::Hold
        | A::Explain
        | A::StopRequest => PolicyRequest::new(action, Resource::Mesh),
        A::Screen | A::Limit | A::ActAlone if name.is_empty() => {
            PolicyRequest::new(action, Resource::Mesh)
        }
        _ if name.is_empty() => {
            return Err(invalid(format!("`{}` needs a resource", action.name())));
        }
        A::Infer | A::Propose | A::Approve => PolicyRequest::for_target(action, name),
        A::Balance | A::TopConsumers => PolicyRequest::new(action, Resource::Account(account)),
        A::Allocate | A::Settle => PolicyRequest {
            tokens: Some(amount),
            ..PolicyRequest::new(action, Resource::Account(account))
        },
        A::Emit => PolicyRequest::emit(
            name,
            None,
            question.amount.map(|percent| percent as f64 / 100.0),
        ),
        A::Sense => PolicyRequest::new(action, Resource::Pheromone(name)),
        _ => PolicyRequest {
            replicas: (action == A::Scale).then_some(amount.try_into().unwrap_or(u16::MAX)),
            ..PolicyRequest::new(action, Resource::Agent(agent))
        },
    })
}

/// A principal's SPIFFE ID, or `anonymous`.
fn label(principal: &Principal) -> String {
    if principal.is_identified() {
        principal.svid().to_owned()
    } else {
        principal.name().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_account_can_be_named_by_her_address() {
        let stored = "users/ada_40example.com";
        assert_eq!(stored_account("users/Ada@example.com"), stored);
        assert_eq!(stored_account(stored), stored);
        assert_eq!(stored_account("team"), "team");
    }
}
