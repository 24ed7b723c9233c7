//! ListTasks across agents. The mesh knows which tasks a caller owns and asks their agents for
//! the status. Agents that time out are named in the response.

use crate::request_path::{Done, Exchange, Interaction};
use futures_util::stream::{self, StreamExt};
use kgents_directory::Agent;
use kgents_ports::affinity::Affinity;
use kgents_ports::blocking;
use kgents_ports::ownership::{TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_ports::task_page::{ListedTask, page};
use kgents_ports::{Action, Answer, CallContext, CallOrigin, PolicyRequest, Resource};
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target, TaskCall, TaskList};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How many agents are queried concurrently.
const AGENTS_AT_ONCE: usize = 32;
/// How many tasks are fetched from one agent concurrently.
const TASKS_AT_ONCE: usize = 8;
/// Up to this many tasks are fetched individually, since an agent's list holds every caller's.
const INDIVIDUAL_READS_PREFERRED: usize = 8;
/// The most pages of an agent's list to read, and their size.
const PAGES_MAX: usize = 10;
const PAGE_SIZE: u32 = 100;
/// The most tasks to fetch individually from one agent.
const READ_MAX: usize = 256;
/// How long one slow agent may delay a fan-out. Also capped at a quarter of the request timeout.
const FAN_OUT_TIMEOUT: Duration = Duration::from_secs(5);

/// One agent's part of the result.
struct AgentTasks {
    tasks: Vec<ListedTask>,
    /// Why `tasks` is incomplete, if it is.
    failure: Option<Failure>,
}

impl Exchange {
    pub(crate) async fn list_tasks(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        list: &TaskList,
    ) -> Result<Done, Failure> {
        let verdict = self.run_pre_route_rules(interaction, principal, call)?;
        // Validates the paging parameters before any agent is called.
        page(Vec::new(), list)?;
        let catalog = Arc::clone(&self.catalog);
        let caller = caller(principal);
        let mut owned = blocking(move || catalog.owned(&caller)).await?;
        let mut fan_out_deadline = Instant::now() + FAN_OUT_TIMEOUT.min(self.limits.answer / 4);
        let agents = match &call.target {
            Target::Agent(name) => {
                let agent = self.router.by_name(name)?.0;
                interaction.set_target(&agent.name);
                self.authorize_agent(interaction, principal, &agent, Action::ReadTask)?;
                interaction.set_agent(&agent.name);
                fan_out_deadline = self.deadline(interaction);
                let canary = verdict.canary.as_ref().map(|canary| &canary.agent);
                let canary =
                    canary.filter(|name| **name != agent.name && owned.contains_key(*name));
                let mut agents = match canary {
                    Some(name) => self.readable_agents(interaction, principal, call, [name])?,
                    None => Vec::new(),
                };
                agents.push(agent);
                agents
            }
            Target::Mesh => self.readable_agents(interaction, principal, call, owned.keys())?,
        };
        self.intend(interaction).await?;
        let fan_out_deadline = fan_out_deadline.min(self.deadline(interaction));
        let queries = agents.into_iter().map(|agent| {
            let mut tasks = owned.remove(&agent.name).unwrap_or_default();
            tasks.retain(|_, owner| owner.is_visible_to(principal, Some(&agent)));
            (agent, tasks)
        });
        let call_context = CallContext {
            trace: &interaction.context.trace,
            extensions: call.extensions.as_deref(),
            activated: None,
            who: Some(principal),
            deadline: fan_out_deadline,
            activity: None,
            is_routed: false,
            origin: Some(CallOrigin {
                reply_headers: None,
                event: &interaction.context.event,
                headers: &call.headers,
            }),
            affinity: Affinity::default(),
        };
        let results: Vec<(Arc<Agent>, AgentTasks)> = stream::iter(queries)
            .map(|(agent, tasks)| async {
                let result = self.read_tasks(&agent, tasks, list, &call_context).await;
                (agent, result)
            })
            .buffer_unordered(AGENTS_AT_ONCE)
            .collect()
            .await;
        let mut tasks = Vec::new();
        let mut failures = Vec::new();
        for (agent, result) in results {
            let mut rules = self.document_rules(interaction, principal, call, &agent.name);
            // A task that a rule withholds is left out.
            tasks.extend(result.tasks.into_iter().filter_map(|listed| {
                let task = rules.filter(listed.task.clone()).ok()?;
                Some(listed.with_task(task))
            }));
            rules.record(interaction);
            failures.extend(result.failure.map(|failure| (agent.name.clone(), failure)));
        }
        if tasks.is_empty()
            && let Some((_, failure)) = failures.pop()
        {
            return Err(failure);
        }
        failures.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        interaction.context.reply.missing = failures.into_iter().map(|(agent, _)| agent).collect();
        page(tasks, list).map(Done::Once)
    }

    /// Filters `names` to the agents whose tasks policies and reflexes let the caller read.
    fn readable_agents<'a>(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Result<Vec<Arc<Agent>>, Failure> {
        let directory = self.catalog.directory();
        let agents = names.into_iter().filter_map(|name| directory.agent(name));
        // The tasks of MCP servers are not A2A tasks.
        let agents: Vec<_> = agents.filter(|agent| !agent.card.is_server()).collect();
        let requests = agents.iter().flat_map(|agent| {
            [Action::List, Action::ReadTask].map(|a| PolicyRequest::new(a, Resource::Agent(agent)))
        });
        let decisions = self.evaluate_all(principal, &requests.collect::<Vec<_>>())?;
        interaction.context.decision.judgement = decisions
            .iter()
            .find(|judgement| judgement.allowed)
            .cloned();
        let is_allowed = decisions.chunks(2).map(|two| two.iter().all(|j| j.allowed));
        let agents = agents.into_iter().zip(is_allowed);
        Ok(agents
            .filter(|(agent, is_allowed)| {
                *is_allowed
                    && self
                        .check_post_route_rules(interaction, principal, call, &agent.name)
                        .is_ok()
            })
            .map(|(agent, _)| Arc::clone(agent))
            .collect())
    }

    /// Fetches the tasks with the ids in `remaining` from `agent`.
    async fn read_tasks(
        &self,
        agent: &Arc<Agent>,
        mut remaining: BTreeMap<String, TaskOwner>,
        list: &TaskList,
        call_context: &CallContext<'_>,
    ) -> AgentTasks {
        let mut result = AgentTasks {
            tasks: Vec::new(),
            failure: None,
        };
        if remaining.len() > INDIVIDUAL_READS_PREFERRED
            && self
                .read_replicas(agent, &mut remaining, list, call_context, &mut result)
                .await
        {
            remaining.retain(|_, owner| owner.is_ambiguous);
        }
        if remaining.len() > READ_MAX {
            let message = format!(
                "`{}` has too many of your tasks to read in one request",
                agent.name
            );
            result.failure = Some(Failure::new(FailureKind::Unavailable, message));
        }
        let mut reading = stream::iter(remaining.into_values().take(READ_MAX))
            .map(|task| self.read_task(agent, task, list, call_context))
            .buffer_unordered(TASKS_AT_ONCE);
        while let Some(read) = reading.next().await {
            match read {
                Ok(task) => result.tasks.extend(ListedTask::of(&agent.name, task)),
                // The agent has forgotten it.
                Err(failure) if failure.codes().reason == FailureKind::TaskNotFound.code() => {}
                Err(failure) => {
                    let is_unreachable = failure.kind != FailureKind::Agent;
                    result.failure = Some(failure);
                    if is_unreachable {
                        break;
                    }
                }
            }
        }
        result
    }

    /// Reads the list of each of the agent's replicas. Returns whether the result is complete.
    async fn read_replicas(
        &self,
        agent: &Arc<Agent>,
        remaining: &mut BTreeMap<String, TaskOwner>,
        list: &TaskList,
        call_context: &CallContext<'_>,
        result: &mut AgentTasks,
    ) -> bool {
        let operation = Operation::ListTasks(list.clone());
        let replicas = self.upstream.replicas(agent, &operation);
        let mut call_context = *call_context;
        let mut is_complete = true;
        for index in 0..replicas.len().max(1) {
            call_context.affinity.home = replicas.get(index).copied();
            call_context.affinity.is_exclusive = true;
            let reading = self.read_task_pages(agent, remaining, list, &call_context, result);
            is_complete &= reading.await;
            if remaining.is_empty() {
                break;
            }
        }
        is_complete
    }

    /// Pages through one replica's ListTasks. Returns whether the result is complete.
    async fn read_task_pages(
        &self,
        agent: &Arc<Agent>,
        remaining: &mut BTreeMap<String, TaskOwner>,
        list: &TaskList,
        call_context: &CallContext<'_>,
        result: &mut AgentTasks,
    ) -> bool {
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let params = list.params.amended(&[
                ("pageSize", Some(Payload::of(&PAGE_SIZE))),
                ("pageToken", token.take()),
            ]);
            let query = TaskList {
                params,
                ..list.clone()
            };
            let Ok(response) = self
                .call_unary(agent, &Operation::ListTasks(query), call_context)
                .await
            else {
                return false;
            };
            let tasks = response.member("tasks").map(|tasks| tasks.elements());
            for task in tasks.unwrap_or_default() {
                // A task with an ambiguous id may be another caller's, so it is fetched
                // individually.
                if let Some(task) = ListedTask::of(&agent.name, task)
                    && remaining
                        .get(&task.id)
                        .is_some_and(|owner| !owner.is_ambiguous)
                {
                    remaining.remove(&task.id);
                    result.tasks.push(task);
                }
            }
            token = response
                .member("nextPageToken")
                .filter(|next| next.as_bytes().as_ref() != b"\"\"");
            if token.is_none() || remaining.is_empty() {
                return true;
            }
        }
        false
    }

    async fn read_task(
        &self,
        agent: &Arc<Agent>,
        owner: TaskOwner,
        list: &TaskList,
        call_context: &CallContext<'_>,
    ) -> Result<Payload, Failure> {
        let call_context = CallContext {
            affinity: owner.affinity(),
            ..*call_context
        };
        let task_id = owner.task;
        let length = list.history_length.map(|length| Payload::of(&length));
        let params = Payload::of(&serde_json::json!({ "id": task_id }))
            .amended(&[("historyLength", length)]);
        let get = Operation::GetTask(TaskCall { task_id, params });
        self.call_unary(agent, &get, &call_context).await
    }

    /// Makes a unary call to `agent` within an interaction, up to `call_context.deadline`.
    pub async fn call_unary(
        &self,
        agent: &Arc<Agent>,
        operation: &Operation,
        call_context: &CallContext<'_>,
    ) -> Result<Payload, Failure> {
        let timed_out = || {
            let message = format!("`{}` did not answer in time", agent.name);
            Failure::new(FailureKind::TimedOut, message)
        };
        let request = self.upstream.send_operation(agent, operation, call_context);
        let answer = tokio::time::timeout_at(call_context.deadline, request).await;
        match answer.map_err(|_| timed_out())?? {
            Answer::Once(payload) => Ok(payload),
            Answer::Events(_) => Err(Failure::new(
                FailureKind::InvalidAgentResponse,
                format!(
                    "`{}` sent a stream where a single response was expected",
                    agent.name
                ),
            )),
        }
    }
}
