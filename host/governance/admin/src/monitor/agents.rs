//! The agents in the status: their counts, the list of the notable ones, and their alerts.

use kgents_directory::{Agent, Status as Health};
use kgents_status::{
    AGENT_LABELS_MAX, AgentState, Agents, AlertName, CallCounter, ListedAgent, Status,
};

use crate::monitor::Handles;

const AILING_MAX: usize = 20;
/// Agents in the response of the API. Each costs a policy check.
const LISTED_MAX: usize = 50;
/// Agents that an alert names.
const NAMED_MAX: usize = 5;

/// Counts and lists this cluster's agents, and those of other clusters whose calls from here fail.
pub(super) fn of_cluster(handles: &Handles, counter: &CallCounter, now_ms: u64) -> Agents {
    let mut agents = Agents::default();
    for agent in handles.registry.directory().agents() {
        let has_failing_calls = !agent.is_paused() && handles.health.has_failing_calls(agent);
        let health = match agent.health() {
            _ if agent.is_builtin() => Health::Healthy,
            Health::Healthy | Health::Unknown if has_failing_calls => Health::Degraded,
            health => health,
        };
        if !agent.is_remote() {
            count(&mut agents, agent, health);
        }
        let calls = counter.of(&agent.name, now_ms);
        let fails_tasks =
            !agent.is_paused() && calls.as_ref().is_some_and(|calls| calls.are_failed_tasks());
        let has_failing_calls = has_failing_calls || fails_tasks;
        if (!agent.is_remote() && !agent.is_builtin()) || has_failing_calls {
            agents.listed.push(ListedAgent {
                name: agent.name.clone(),
                state: state(agent, health),
                has_failing_calls: has_failing_calls && health != Health::Failed,
                calls,
            });
        }
    }
    agents.listed.sort_by_key(|agent| {
        let order = [AgentState::Failed, AgentState::Degraded, AgentState::Paused]
            .iter()
            .position(|state| *state == agent.state);
        let count = agent.calls.as_ref().map_or(0, |calls| calls.count);
        // Few agents have failing calls, and their alert must name them.
        (
            !agent.has_failing_calls,
            order.unwrap_or(usize::MAX),
            std::cmp::Reverse(count),
        )
    });
    agents.listed.truncate(AGENT_LABELS_MAX);
    agents
}

fn state(agent: &Agent, health: Health) -> AgentState {
    match health {
        _ if agent.is_paused() => AgentState::Paused,
        Health::Healthy => AgentState::Healthy,
        Health::Degraded => AgentState::Degraded,
        Health::Failed => AgentState::Failed,
        Health::Unknown => AgentState::Unknown,
    }
}

fn count(agents: &mut Agents, agent: &Agent, health: Health) {
    agents.total += 1;
    *match health {
        _ if agent.is_paused() => &mut agents.paused,
        Health::Healthy => &mut agents.healthy,
        Health::Degraded => &mut agents.degraded,
        Health::Failed => &mut agents.failed,
        Health::Unknown => &mut agents.unknown,
    } += 1;
    let is_ailing = matches!(health, Health::Degraded | Health::Failed) && !agent.is_paused();
    if is_ailing && agents.ailing.len() < AILING_MAX {
        agents
            .ailing
            .push((agent.name.clone(), health.name().to_owned()));
    }
}

/// The alerts about agents, with whether each fires. [`show_to_caller`] adds the names.
pub(super) fn alerts(agents: &Agents) -> [(AlertName, bool, String); 2] {
    let failing = agents
        .listed
        .iter()
        .filter(|agent| agent.has_failing_calls)
        .count();
    [
        (
            AlertName::AgentCallsFailing,
            failing > 0,
            format!("agents whose calls fail: {failing}"),
        ),
        (
            AlertName::AgentsFailed,
            agents.failed > 0,
            format!("failed agents: {}", agents.failed),
        ),
    ]
}

/// Removes the agents that the caller may not list, and names the others in the alerts.
pub(super) fn show_to_caller(status: &mut Status, may_list: impl Fn(&str) -> bool) {
    let agents = &mut status.agents;
    agents.ailing.retain(|(name, _)| may_list(name));
    agents.unmetered.retain(|name| may_list(name));
    let listed = std::mem::take(&mut agents.listed).into_iter();
    agents.listed = listed
        .filter(|agent| may_list(&agent.name))
        .take(LISTED_MAX)
        .collect();
    for alert in &mut status.alerts {
        let is_about = |agent: &&ListedAgent| match alert.name {
            AlertName::AgentCallsFailing => agent.has_failing_calls,
            AlertName::AgentsFailed => agent.state == AgentState::Failed,
            _ => false,
        };
        let names = agents.listed.iter().filter(is_about).take(NAMED_MAX);
        let names: Vec<&str> = names.map(|agent| agent.name.as_str()).collect();
        if !names.is_empty() {
            alert.message = format!("{} ({})", alert.message, names.join(", "));
        }
    }
}
