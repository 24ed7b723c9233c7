//! Reads the mesh's present state: spending, budgets, tools, health, approvals and policies.

use super::Admin;
use crate::builtin_agents::failed;
use kgents_approvals::ApprovalList;
use kgents_budget::{Ledger, MESH_ACCOUNT, user_of};
use kgents_directory::Agent;
use kgents_engine::deciders::agents::{
    Approval, Budget, Facts, Health, Policies, Spending, Toolset,
};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource, bug};
use kgents_types::caller::{CallerName, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, PrincipalKind};
use kgents_types::{AdminCall, AdminOperation, Failure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Accounts have no trust domain, so any serves to resolve a user's name.
const ANY_TRUST_DOMAIN: &str = "mesh";

/// The part of the mesh's status that a health report uses.
#[derive(Deserialize)]
struct Alerts {
    alerts: Vec<Alert>,
}

#[derive(Deserialize)]
struct Alert {
    name: String,
}

/// The part of the list of policies that an answer uses.
#[derive(Deserialize)]
struct PolicyFiles {
    policies: Vec<PolicyFile>,
    problems: Vec<String>,
}

#[derive(Deserialize)]
struct PolicyFile {
    name: String,
    namespace: Option<String>,
}

fn budget_of(ledger: &Ledger, name: &str, now_ms: u64) -> Option<Budget> {
    let account = ledger.account(name, now_ms)?;
    Some(Budget {
        name: name.to_owned(),
        window: account.window.name().to_owned(),
        has_parent: ledger.ancestors(name).next().is_some(),
        spent: account.spent,
        allocated: account.allocated(),
        cost_micros: account.cost_spent,
        cost_micros_max: account.terms.cost_micros,
    })
}

impl Admin {
    /// A caller needs no permission for its own usage and default budget, but needs `balance` for
    /// another account's.
    pub(super) fn own_spending(&self, principal: &Principal) -> Result<Option<Spending>, Failure> {
        let now_ms = self.clock.now_ms();
        let (payer, account) = self.services.builtin_agents.journal.ledger(|ledger| {
            let payer = ledger.payer(principal);
            let account = ledger.account(&payer, now_ms);
            (payer, account)
        });
        let is_local = principal.is_identified() && principal.home_cluster().is_none();
        let Some(account) = account.filter(|_| is_local) else {
            return Ok(None);
        };
        // A default account has one consumer, whose address is in lower case.
        let default_user = user_of(&payer);
        let consumer = default_user.unwrap_or(principal.entity());
        let spent = account.consumers.get(consumer).copied();
        let is_readable = default_user.is_some() || self.may_read_balance(principal, &payer)?;
        Ok(Some(Spending {
            account: payer.into(),
            spent: spent.unwrap_or(0),
            window: account.window.name().to_owned(),
            free: is_readable.then(|| account.free()),
        }))
    }

    /// The account of the user with this name: her Budget, or the default one that she has called
    /// under in this window. `None` if the name is that of an operator's account.
    pub(in crate::admin) fn account_of_user(&self, name: &str) -> Option<String> {
        let now_ms = self.clock.now_ms();
        // A copy, so that no call waits for the pass over all users.
        let ledger = self.services.builtin_agents.journal.ledger(|ledger| {
            let is_account = user_of(name).is_none() && ledger.account(name, now_ms).is_some();
            (!is_account).then(|| ledger.clone())
        })?;
        let governance = self.services.extensions.governance.as_ref();
        let own = governance.into_iter().flat_map(|port| port.user_prefixes());
        let usual = [OAUTH_PREFIX_DEFAULT, KUBERNETES_PREFIX];
        let prefixes: Vec<&str> = own.map(String::as_str).chain(usual).collect();
        let name: CallerName = name.parse().ok()?;
        let ids = name.ids(ANY_TRUST_DOMAIN, &prefixes).ok()?;
        let default_users = ledger.default_users(now_ms);
        ids.iter()
            .filter(|id| id.kind() == PrincipalKind::User)
            .map(|id| ledger.payer(&Principal::new(id.parts(), ANY_TRUST_DOMAIN)))
            .find(|payer| match user_of(payer) {
                Some(user) => default_users.iter().any(|(known, _)| *known == user),
                None => payer.as_str() != MESH_ACCOUNT,
            })
            .map(String::from)
    }

    /// Describes the visible budgets whose usage is not part of the mesh account's balance.
    pub(in crate::admin) fn separate_budgets(
        &self,
        principal: &Principal,
    ) -> Result<Vec<String>, Failure> {
        let decider = &self.services.builtin_agents.agents;
        let lines = decider.separate_budgets(&self.visible_budgets(principal)?);
        lines.map_err(|error| failed(&error))
    }

    /// Says so if the question asks about another window than that of `account`.
    pub(in crate::admin) fn window_note(
        &self,
        text: &str,
        account: &str,
    ) -> Result<Option<String>, Failure> {
        let agents = &self.services.builtin_agents;
        let now_ms = self.clock.now_ms();
        let window = agents.journal.ledger(|ledger| {
            let account = ledger.account(account, now_ms);
            account.map(|account| account.window.name())
        });
        let note = window.map(|window| agents.agents.compare_window(text, window));
        Ok(note.transpose().map_err(|error| failed(&error))?.flatten())
    }

    /// Describes the cost limits of `account`, whose balance the caller may read, and of those
    /// accounts above it that the caller may read too.
    pub(in crate::admin) fn cost_notes(
        &self,
        principal: &Principal,
        account: &str,
    ) -> Result<Vec<String>, Failure> {
        let agents = &self.services.builtin_agents;
        let now_ms = self.clock.now_ms();
        let limited: Vec<Budget> = agents.journal.ledger(|ledger| {
            let names = ledger.cost_accounts(account);
            let budgets = names.filter_map(|name| budget_of(ledger, &name, now_ms));
            budgets
                .filter(|one| one.cost_micros_max.is_some())
                .collect()
        });
        let mut visible = Vec::new();
        for budget in limited {
            if budget.name == account || self.may_read_balance(principal, &budget.name)? {
                visible.push(budget);
            }
        }
        let lines = agents.agents.cost_limits(&visible);
        lines.map_err(|error| failed(&error))
    }

    pub(super) fn visible_budgets(&self, principal: &Principal) -> Result<Vec<Budget>, Failure> {
        let now_ms = self.clock.now_ms();
        let all: Vec<Budget> = self.services.builtin_agents.journal.ledger(|ledger| {
            let funded = ledger.accounts().filter(|(_, account)| account.is_funded());
            let current = funded.filter_map(|(name, _)| budget_of(ledger, name, now_ms));
            current.collect()
        });
        let mut visible = Vec::new();
        for budget in all {
            if self.may_read_balance(principal, &budget.name)? {
                visible.push(budget);
            }
        }
        Ok(visible)
    }

    /// Reads the visible skills of `subject`, or else the tools of every server. Also returns all
    /// their ids by agent, which may not fit in the decider's memory.
    pub(super) fn toolsets(
        &self,
        principal: &Principal,
        subject: Option<Arc<Agent>>,
        detailed_max: u32,
    ) -> Result<(Vec<Toolset>, Value), Failure> {
        let agents = match subject {
            Some(agent) => vec![agent],
            None => {
                let mut all = self.services.builtin_agents.visible_agents(principal)?;
                all.retain(|agent| agent.card.is_server());
                all
            }
        };
        let is_detailed = agents.len() <= detailed_max as usize;
        let mut toolsets = Vec::new();
        let mut by_agent = BTreeMap::new();
        for agent in &agents {
            let visible = self.visible_skills(principal, agent)?;
            let ids = agent.card.skills.iter().map(|skill| &skill.id);
            let ids: Vec<&String> = ids
                .filter(|id| visible.as_ref().is_none_or(|visible| visible.contains(*id)))
                .collect();
            let detailed = ids.iter().copied().filter(|_| is_detailed);
            toolsets.push(Toolset {
                agent: agent.name.clone(),
                is_server: agent.card.is_server(),
                count: u32::try_from(ids.len()).unwrap_or(u32::MAX),
                ids: detailed.cloned().collect(),
            });
            by_agent.insert(&agent.name, ids);
        }
        Ok((toolsets, json!(by_agent)))
    }

    /// Reads the health of `subject`, or else of all visible agents and, with `observe`, the alerts.
    pub(super) async fn health_facts(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        subject: Option<Arc<Agent>>,
    ) -> Result<Facts, Failure> {
        let observe = PolicyRequest::new(Action::Observe, Resource::Mesh);
        let mut alerts = None;
        if subject.is_none() && self.is_permitted(principal, observe)? {
            let call = AdminCall::new(AdminOperation::GetStatus, None);
            let status: Alerts = self.fetch_as(interaction, principal, &call).await?;
            alerts = Some(status.alerts.into_iter().map(|alert| alert.name).collect());
        }
        let agents = match subject {
            Some(agent) => vec![agent],
            None => self.services.builtin_agents.visible_agents(principal)?,
        };
        let health_of = |agent: &Agent| self.services.builtin_agents.health_of(agent).to_owned();
        let health = |agent: &Arc<Agent>| (agent.name.clone(), health_of(agent));
        let agents = agents.iter().map(health).collect();
        Ok(Facts::Health(Health { agents, alerts }))
    }

    /// Reads the caller's own pending approvals, and those that it may decide.
    pub(super) async fn pending_approvals(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<Facts, Failure> {
        let mut call = AdminCall::new(AdminOperation::ListApprovals, None);
        call.query.insert("status".to_owned(), "pending".to_owned());
        let list: ApprovalList = self.fetch_as(interaction, principal, &call).await?;
        let approvals = list.approvals.into_iter().map(|approval| Approval {
            id: approval.id,
            caller: approval.caller,
            agent: approval.agent,
            tool: approval.tool,
        });
        Ok(Facts::Approvals(approvals.collect()))
    }

    /// Names the files and resources whose policies are in force. Needs `explain`.
    pub(super) async fn policy_sources(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<Facts, Failure> {
        interaction.set_operation(Action::Explain.name().to_owned());
        let call = AdminCall::new(AdminOperation::ListPolicies, None);
        let files: PolicyFiles = self.fetch_as(interaction, principal, &call).await?;
        let sources = files.policies.into_iter();
        Ok(Facts::Policies(Policies {
            sources: sources.map(|file| (file.namespace, file.name)).collect(),
            has_problems: !files.problems.is_empty(),
        }))
    }

    /// Performs an operation of the admin API under the caller's rights.
    pub(super) async fn fetch_as<T: DeserializeOwned>(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &AdminCall,
    ) -> Result<T, Failure> {
        let response = self
            .governance()?
            .perform(interaction, principal, call)
            .await?;
        serde_json::from_slice(response.as_bytes()).map_err(|_| bug())
    }
}
