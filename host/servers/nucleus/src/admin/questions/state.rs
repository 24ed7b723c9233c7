//! Answers about the mesh's present state: spending, tools, health, approvals and policies.

use super::text::{bullets, counted, plain};
use super::{Admin, Answer, Question};
use kgents_approvals::{Approval, ApprovalList};
use kgents_directory::{Agent, Status};
use kgents_exchange::Interaction;
use kgents_ports::bug;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::{AdminCall, AdminOperation, Failure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// With more servers than this, an answer only counts their tools.
const SERVERS_DETAILED_MAX: usize = 5;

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

impl Admin {
    /// A caller needs no permission for its own usage, but needs `balance` for the account's.
    pub(super) fn own_spending(&self, principal: &Principal) -> Result<Answer, Failure> {
        let now_ms = self.clock.now_ms();
        let (payer, account) = self.services.builtin_agents.journal.ledger(|ledger| {
            let payer = ledger.payer(principal);
            let account = ledger.account(&payer, now_ms);
            (payer, account)
        });
        let command = "kgents budget list".to_owned();
        let is_local = principal.is_identified() && principal.home_cluster().is_none();
        let Some(account) = account.filter(|_| is_local) else {
            return Ok(Answer {
                lines: vec!["This mesh has recorded no usage under your name.".to_owned()],
                command,
                data: json!({ "spent": null }),
            });
        };
        let spent = account.consumers.get(principal.entity()).copied();
        let (spent, window) = (spent.unwrap_or(0), account.window.name());
        let period = match window {
            "day" => "today",
            "hour" => "this hour",
            _ => "in total",
        };
        let mut lines = vec![format!(
            "You have spent {spent} tokens {period}, from the account `{payer}`."
        )];
        let request = PolicyRequest::new(Action::Balance, Resource::Account(&payer));
        let free = self
            .is_permitted(principal, request)?
            .then(|| account.free());
        lines.extend(free.map(|free| format!("It has {free} tokens left.")));
        let data = json!({ "account": payer, "spent": spent, "window": window, "free": free });
        Ok(Answer {
            lines,
            command,
            data,
        })
    }

    /// Lists the tools or skills of the named agent, or else the tools of every server.
    pub(super) fn tool_list(&self, question: Question<'_>) -> Result<Answer, Failure> {
        let named = self.named_agent(question)?;
        let command = show_command(named.as_deref());
        let agents = match named {
            Some(agent) => vec![agent],
            None => {
                let mut all = self
                    .services
                    .builtin_agents
                    .visible_agents(question.principal)?;
                all.retain(|agent| agent.card.is_server());
                all
            }
        };
        let (mut lines, mut tools) = (Vec::new(), BTreeMap::new());
        for agent in &agents {
            let visible = self.visible_skills(question.principal, agent)?;
            let ids = agent.card.skills.iter().map(|skill| &skill.id);
            let ids: Vec<&String> = ids
                .filter(|id| visible.as_ref().is_none_or(|visible| visible.contains(*id)))
                .collect();
            let noun = if agent.card.is_server() {
                "tool"
            } else {
                "skill"
            };
            let names: Vec<String> = ids.iter().map(|id| plain(id)).collect();
            lines.push(format!(
                "`{}` has {}.",
                agent.name,
                counted(ids.len(), noun)
            ));
            if agents.len() <= SERVERS_DETAILED_MAX {
                lines.extend(bullets(&names));
            }
            tools.insert(&agent.name, ids);
        }
        if lines.is_empty() {
            lines
                .push("You can see no MCP server. Add one: kgents agents add --mcp URL".to_owned());
        }
        Ok(Answer {
            lines,
            command,
            data: json!({ "tools": tools }),
        })
    }

    /// Reports on the named agent, or else on all visible ones and, with `observe`, the alerts.
    pub(super) async fn health_report(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
    ) -> Result<Answer, Failure> {
        let principal = question.principal;
        if let Some(agent) = self.named_agent(question)? {
            let health = health_of(&agent).name();
            return Ok(Answer {
                lines: vec![format!("The health of `{}` is {health}.", agent.name)],
                command: show_command(Some(&*agent)),
                data: json!({ "agent": agent.name, "health": health }),
            });
        }
        let agents = self.services.builtin_agents.visible_agents(principal)?;
        let is_ailing = |agent: &&Arc<Agent>| !matches!(health_of(agent), Status::Healthy);
        let ailing: BTreeMap<&str, &str> = agents
            .iter()
            .filter(is_ailing)
            .map(|agent| (agent.name.as_str(), agent.status().name()))
            .collect();
        let (total, healthy) = (agents.len(), agents.len().saturating_sub(ailing.len()));
        let mut lines = vec![format!("Healthy agents: {healthy} of {total}.")];
        let described = ailing
            .iter()
            .map(|(name, health)| format!("{name}: {health}"));
        lines.extend(bullets(&described.collect::<Vec<_>>()));
        let mut alerts = None;
        if self.is_permitted(
            principal,
            PolicyRequest::new(Action::Observe, Resource::Mesh),
        )? {
            let call = AdminCall::new(AdminOperation::GetStatus, None);
            let status: Alerts = self.fetch_as(interaction, principal, &call).await?;
            let names: Vec<String> = status.alerts.into_iter().map(|alert| alert.name).collect();
            lines.push(match names.is_empty() {
                true => "No alert is firing.".to_owned(),
                false => format!("Alerts: {}.", names.join(", ")),
            });
            alerts = Some(names);
        }
        let command = if alerts.is_some() {
            "kgents status"
        } else {
            "kgents agents list"
        };
        Ok(Answer {
            lines,
            command: command.to_owned(),
            data: json!({ "total": total, "healthy": healthy, "others": ailing, "alerts": alerts }),
        })
    }

    /// Lists the caller's own pending approvals, and those that it may decide.
    pub(super) async fn pending_approvals(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
    ) -> Result<Answer, Failure> {
        let mut call = AdminCall::new(AdminOperation::ListApprovals, None);
        call.query.insert("status".to_owned(), "pending".to_owned());
        let list: ApprovalList = self
            .fetch_as(interaction, question.principal, &call)
            .await?;
        let items: Vec<String> = list.approvals.iter().map(approval_line).collect();
        let mut lines = vec![match items.len() {
            0 => "No call or tool change that you may see waits for approval.".to_owned(),
            count => format!("Waiting for approval: {count}."),
        }];
        lines.extend(bullets(&items));
        lines.push("Changes to the mesh wait elsewhere: kgents proposals list".to_owned());
        let ids: Vec<&String> = list.approvals.iter().map(|one| &one.id).collect();
        Ok(Answer {
            lines,
            command: "kgents approvals list".to_owned(),
            data: json!({ "approvals": ids }),
        })
    }

    /// Names the files and resources whose policies are in force. Needs `explain`.
    pub(super) async fn policy_list(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
    ) -> Result<Answer, Failure> {
        interaction.set_operation(Action::Explain.name().to_owned());
        let call = AdminCall::new(AdminOperation::ListPolicies, None);
        let files: PolicyFiles = self
            .fetch_as(interaction, question.principal, &call)
            .await?;
        let name = |file: &PolicyFile| match &file.namespace {
            Some(namespace) => plain(&format!("{namespace}/{}", file.name)),
            None => plain(&file.name),
        };
        let names: Vec<String> = files.policies.iter().map(name).collect();
        let count = counted(names.len(), "source");
        let mut lines = vec![format!("The policies in force come from {count}.")];
        lines.extend(bullets(&names));
        if !files.problems.is_empty() {
            lines.push("A later change is invalid and not in force: kgents check".to_owned());
        }
        lines.push("The console's Policies page shows their text.".to_owned());
        Ok(Answer {
            lines,
            command: "kgents ui".to_owned(),
            data: json!({ "policies": names }),
        })
    }

    /// Performs an operation of the admin API under the caller's rights.
    async fn fetch_as<T: DeserializeOwned>(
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

/// Built-in agents are not probed.
fn health_of(agent: &Agent) -> Status {
    match agent.is_builtin() {
        true => Status::Healthy,
        false => agent.status(),
    }
}

fn show_command(agent: Option<&Agent>) -> String {
    let name = agent.map_or("NAME", |agent| agent.name.as_str());
    format!("kgents agents show {name}")
}

fn approval_line(approval: &Approval) -> String {
    let tool = approval.tool.as_deref().map(plain);
    let tool = tool
        .map(|tool| format!(", tool {tool}"))
        .unwrap_or_default();
    let subject = match approval.caller.as_str() {
        "" => "a change to".to_owned(),
        caller => format!("a call by {} to", plain(caller)),
    };
    format!("{}: {subject} {}{tool}", approval.id, approval.agent)
}
