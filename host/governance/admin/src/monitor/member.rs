//! Describes a caller to herself. It needs no permission, and shows only what is hers.

use std::sync::Arc;

use kgents_approvals::Approval;
use kgents_budget::{OTHERS, Window, user_of};
use kgents_directory::Agent;
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::Failure;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::context::mesh_decision;
use crate::monitor::Monitor;

/// The caller's own view of the mesh.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// Her name in policies.
    pub name: String,
    /// The groups of her token.
    pub groups: Vec<String>,
    /// Those of `ask`, `observe`, `audit` and `explain` that she may do on the mesh.
    pub actions: Vec<String>,
    /// The agents and MCP servers that she may call.
    pub agents: Vec<UsableAgent>,
    /// Her usage; null if no account pays for her yet.
    pub spending: Option<MemberSpending>,
    /// Her calls that wait for approval, and those made on her behalf.
    pub waiting: Vec<Approval>,
    /// The currency of each cost, such as `USD`.
    #[serde(default)]
    pub currency: String,
}

/// An agent or MCP server that the caller may call.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UsableAgent {
    /// Its name.
    pub name: String,
    /// Its description.
    pub description: String,
    /// Its skills, or the tools that the caller may use.
    pub skills: Vec<String>,
}

/// A caller's part of the account that pays for her, in its current window.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MemberSpending {
    /// The account.
    pub account: String,
    /// When it resets.
    pub window: Window,
    /// Her tokens; null if the account has too many callers to count her apart.
    pub tokens: Option<u64>,
    /// The cost of her model calls, as far as the account's breakdown has them.
    pub cost: f64,
    /// The account's limit in tokens; null unless it is her own, or she may read its balance.
    pub limit: Option<u64>,
    /// Its cost limit, under the same condition.
    pub cost_limit: Option<f64>,
    /// Whether the account is her default budget, named `users/NAME`.
    #[serde(default)]
    pub is_default: bool,
}

impl Monitor {
    /// Describes the caller, whose `waiting` calls are given.
    pub fn member(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        waiting: Vec<Approval>,
    ) -> Result<Member, Failure> {
        let context = &self.handles.context;
        interaction.set_decision(mesh_decision(true));
        let all = [Action::Ask, Action::Observe, Action::Audit, Action::Explain];
        let requests = all.map(|action| PolicyRequest::new(action, Resource::Mesh));
        let decisions = context.exchange.evaluate_all(principal, &requests)?;
        let allowed = all
            .iter()
            .zip(decisions)
            .filter(|(_, decision)| decision.allowed);
        let describe = |agent: &Arc<Agent>| {
            let visible = context.exchange.visible_skills(principal, agent)?;
            let skills = agent.card.skills.iter().map(|skill| skill.id.clone());
            Ok(UsableAgent {
                name: agent.name.clone(),
                description: agent.card.description.clone(),
                skills: skills
                    .filter(|id| visible.as_ref().is_none_or(|all| all.contains(id)))
                    .collect(),
            })
        };
        let agents = context.usable_agents(principal, |_| true)?;
        Ok(Member {
            name: principal.entity().to_owned(),
            groups: principal.groups().to_vec(),
            actions: allowed
                .map(|(action, _)| action.name().to_owned())
                .collect(),
            agents: agents
                .iter()
                .map(describe)
                .collect::<Result<_, Failure>>()?,
            spending: self.spending(principal)?,
            waiting,
            currency: self.handles.currency.clone(),
        })
    }

    fn spending(&self, principal: &Principal) -> Result<Option<MemberSpending>, Failure> {
        let context = &self.handles.context;
        let caller = principal.entity();
        let found = self.handles.journal.ledger(|ledger| {
            let name = ledger.payer(principal);
            Some((ledger.account(&name, context.now_ms())?, name))
        });
        let Some((account, name)) = found else {
            return Ok(None);
        };
        let balance = PolicyRequest::new(Action::Balance, Resource::Account(&name));
        let is_default = user_of(&name).is_some();
        // A budget with a user pays only for her.
        let is_named = account.terms.user.is_some();
        let is_own = is_default || name == caller || is_named;
        let shows_limits = account.is_funded() && (is_own || context.may(principal, balance)?);
        let rows = account
            .models
            .as_slice()
            .iter()
            .filter(|row| row.caller == caller);
        let money = |micros: u64| micros as f64 / 1e6;
        let is_complete = !account.consumers.contains_key(OTHERS);
        Ok(Some(MemberSpending {
            account: name.to_string(),
            window: account.window,
            tokens: is_default
                .then_some(account.spent)
                .or(account.consumers.get(caller).copied())
                .or(is_complete.then_some(0)),
            cost: money(if is_default {
                account.cost_spent
            } else {
                rows.map(|row| row.cost_micros).fold(0, u64::saturating_add)
            }),
            is_default,
            limit: shows_limits.then(|| account.allocated()),
            cost_limit: account
                .terms
                .cost_micros
                .filter(|_| shows_limits)
                .map(money),
        }))
    }
}
