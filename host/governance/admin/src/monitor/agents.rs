//! The agents in the status: their counts, the list of the notable ones, and their alerts.

use std::collections::HashSet;

use kgents_directory::{Agent, Status as Health};
use kgents_engine::deciders::agents::alerting::TaskFailures;
use kgents_ports::steering::EVERYONE;
use kgents_status::{
    AGENT_LABELS_MAX, AgentState, Agents, AlertName, CallCounter, ListedAgent, Status,
};
use smol_str::SmolStr;

use crate::monitor::Handles;
use crate::monitor::alerts::Condition;
use crate::monitor::follower::Follower;

const AILING_MAX: usize = 20;
/// Agents in the response of the API. Each costs a policy check.
const LISTED_MAX: usize = 50;

/// Asks the decider which agents fail so many tasks that they raise an alert.
pub(super) fn failing_tasks(
    handles: &Handles,
    follower: &Follower,
    now_ms: u64,
) -> Result<HashSet<SmolStr>, kgents_engine::Error> {
    let state = follower.state.lock();
    let counter = &state.outcomes.counter;
    let agents = counter
        .failed_tasks(now_ms)
        .map(|(name, calls, has_several_callers)| {
            let failures = TaskFailures {
                calls: calls.count,
                failed: calls.failed,
                has_several_callers,
            };
            (name.clone(), failures)
        });
    let (names, failures): (Vec<SmolStr>, Vec<_>) = agents.unzip();
    drop(state);
    let failing = handles.decider.find_failing(&failures)?.into_iter();
    Ok(failing
        .filter_map(|index| names.get(index as usize))
        .cloned()
        .collect())
}

/// Counts and lists this cluster's agents, and those of other clusters whose calls from here fail.
pub(super) fn of_cluster(
    handles: &Handles,
    counter: &CallCounter,
    failing_tasks: &HashSet<SmolStr>,
    now_ms: u64,
) -> Agents {
    let mut agents = Agents::default();
    let ejections = handles.health.steering().table().ejections;
    for agent in handles.registry.directory().agents() {
        let is_degraded = !agent.is_paused() && handles.health.has_failing_calls(agent);
        let health = match agent.health() {
            _ if agent.is_builtin() => Health::Healthy,
            Health::Healthy | Health::Unknown if is_degraded => Health::Degraded,
            health => health,
        };
        if !agent.is_remote() {
            count(&mut agents, agent, health);
        }
        let calls = counter.of(&agent.name, now_ms);
        // One caller can make most agents fail, so the alert needs the calls of two.
        let ejected_for = ejections.get(&agent.name);
        let is_ejected_for_all = ejected_for.is_some_and(|callers| callers.contains_key(EVERYONE));
        let has_failing_calls = !agent.is_paused()
            && (is_ejected_for_all || failing_tasks.contains(agent.name.as_str()));
        if (!agent.is_remote() && !agent.is_builtin()) || is_degraded || has_failing_calls {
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

/// The alerts about agents.
pub(super) fn alerts(agents: &Agents) -> [Condition; 2] {
    let names = |is_about: fn(&ListedAgent) -> bool| -> Vec<String> {
        let found = agents.listed.iter().filter(|agent| is_about(agent));
        found.map(|agent| agent.name.clone()).collect()
    };
    let failing = names(|agent| agent.has_failing_calls);
    [
        Condition::about(
            AlertName::AgentCallsFailing,
            format!("agents whose calls fail: {}", failing.len()),
            failing,
        ),
        Condition {
            name: AlertName::AgentsFailed,
            fires: agents.failed > 0,
            message: format!("failed agents: {}", agents.failed),
            subjects: names(|agent| agent.state == AgentState::Failed),
        },
    ]
}

/// Removes the agents that the caller may not list.
pub(super) fn show_to_caller(status: &mut Status, may_list: impl Fn(&str) -> bool) {
    let agents = &mut status.agents;
    agents.ailing.retain(|(name, _)| may_list(name));
    agents.unmetered.retain(|name| may_list(name));
    let listed = std::mem::take(&mut agents.listed).into_iter();
    agents.listed = listed
        .filter(|agent| may_list(&agent.name))
        .take(LISTED_MAX)
        .collect();
}
