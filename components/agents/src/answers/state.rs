//! Answers about the mesh's present state: spending, tools, health, approvals and policies.

use super::Answer;
use super::text::{bullets, counted, plain, plain_caller};
use crate::bindings::answering::{Approval, Health, Policies, Spending, Toolset};
use crate::json::{Object, strings};
use kgents_caller::display_account;
use std::collections::BTreeMap;

/// With more servers than this, an answer only counts their tools.
pub(super) const SERVERS_DETAILED_MAX: u32 = 5;

pub(super) fn own_spending(spending: Option<&Spending>) -> Answer {
    let command = "kgents budget list".to_owned();
    let Some(Spending {
        account,
        spent,
        window,
        free,
    }) = spending
    else {
        return Answer {
            lines: vec!["This mesh has recorded no usage under your name.".to_owned()],
            command,
            data: Object::new().optional("spent", None),
        };
    };
    let period = match window.as_str() {
        "day" => "today",
        "hour" => "this hour",
        "week" => "this week",
        "month" => "this month",
        _ => "in total",
    };
    let mut lines = vec![format!(
        "You have spent {spent} tokens {period}, from the account `{}`.",
        display_account(account)
    )];
    lines.extend(free.map(|free| format!("It has {free} tokens left.")));
    let data = Object::new()
        .text("account", account)
        .number("spent", *spent);
    let free = free.map(|free| free.to_string());
    let data = data.text("window", window).optional("free", free);
    Answer {
        lines,
        command,
        data,
    }
}

pub(super) fn tool_list(subject: Option<&str>, toolsets: &[Toolset]) -> Answer {
    let mut lines = Vec::new();
    for toolset in toolsets {
        let noun = if toolset.is_server { "tool" } else { "skill" };
        let count = counted(toolset.count as usize, noun);
        lines.push(format!("`{}` has {count}.", toolset.agent));
        lines.extend(bullets(toolset.ids.iter().map(|id| plain(id))));
    }
    if lines.is_empty() {
        lines.push("You can see no MCP server. Add one: kgents agents add --mcp URL".to_owned());
    }
    Answer {
        lines,
        command: format!("kgents agents show {}", subject.unwrap_or("NAME")),
        data: Object::new(),
    }
}

/// Returns `None` if the subject is not among the agents.
pub(super) fn health_report(subject: Option<&str>, health: &Health) -> Option<Answer> {
    let Health { agents, alerts } = health;
    if let Some(subject) = subject {
        let (_, health) = agents.iter().find(|(name, _)| name == subject)?;
        return Some(Answer {
            lines: vec![format!("The health of `{subject}` is {health}.")],
            command: format!("kgents agents show {subject}"),
            data: Object::new().text("agent", subject).text("health", health),
        });
    }
    let ailing = agents.iter().filter(|(_, health)| health != "healthy");
    let ailing: BTreeMap<_, _> = ailing.map(|(name, health)| (name, health)).collect();
    let total = agents.len();
    let healthy = agents.len() - ailing.len();
    let mut lines = vec![format!("Healthy agents: {healthy} of {total}.")];
    lines.extend(bullets(
        ailing
            .iter()
            .map(|(name, health)| format!("{name}: {health}")),
    ));
    lines.extend(alerts.as_ref().map(|names| {
        if names.is_empty() {
            "No alert is firing.".to_owned()
        } else {
            format!("Alerts: {}.", names.join(", "))
        }
    }));
    let command = match alerts {
        Some(_) => "kgents status",
        None => "kgents agents list",
    };
    let others = ailing
        .iter()
        .fold(Object::new(), |all, (name, health)| all.text(name, health));
    let data = Object::new()
        .number("total", total as u64)
        .number("healthy", healthy as u64)
        .raw("others", &others.finish())
        .optional("alerts", alerts.as_ref().map(strings));
    Some(Answer {
        lines,
        command: command.to_owned(),
        data,
    })
}

pub(super) fn pending_approvals(approvals: &[Approval]) -> Answer {
    let mut lines = vec![match approvals.len() {
        0 => "No call or tool change that you may see waits for approval.".to_owned(),
        count => format!("Waiting for approval: {count}."),
    }];
    lines.extend(bullets(approvals.iter().map(approval_line)));
    lines.push("Changes to the mesh wait elsewhere: kgents proposals list".to_owned());
    let ids = strings(approvals.iter().map(|approval| &approval.id));
    Answer {
        lines,
        command: "kgents approvals list".to_owned(),
        data: Object::new().raw("approvals", &ids),
    }
}

fn approval_line(approval: &Approval) -> String {
    let tool = approval.tool.as_deref().map(plain);
    let tool = tool
        .map(|tool| format!(", tool {tool}"))
        .unwrap_or_default();
    let subject = match approval.caller.as_str() {
        "" => "a change to".to_owned(),
        caller => format!("a call by {} to", plain_caller(caller)),
    };
    format!("{}: {subject} {}{tool}", approval.id, approval.agent)
}

pub(super) fn policy_list(policies: &Policies) -> Answer {
    let names = policies.sources.iter().map(|source| match source {
        (Some(namespace), name) => plain(&format!("{namespace}/{name}")),
        (None, name) => plain(name),
    });
    let names: Vec<String> = names.collect();
    let count = counted(names.len(), "source");
    let mut lines = vec![format!("The policies in force come from {count}.")];
    lines.extend(bullets(names.iter().cloned()));
    if policies.has_problems {
        lines.push("A later change is invalid and not in force: kgents check".to_owned());
    }
    lines.push("The console's Policies page shows their text.".to_owned());
    Answer {
        lines,
        command: "kgents ui".to_owned(),
        data: Object::new().raw("policies", &strings(&names)),
    }
}
