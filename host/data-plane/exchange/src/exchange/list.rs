//! ListTasks across agents. The mesh knows which tasks a caller owns and asks their agents for
//! the status. Agents that time out are named in the response.

use super::interaction::Interaction;
use super::shutdown::blocking;
use super::{Done, Exchange};
use crate::ownership::caller;
use crate::ports::{Action, Answer, CallContext, CallOrigin, PolicyRequest, Resource};
use crate::principal::Principal;
use crate::task_page::{ListedTask, page};
use futures_util::stream::{self, StreamExt};
use kgents_directory::Agent;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target, TaskCall, TaskList};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Agents that are asked at once.
const AGENTS_AT_ONCE: usize = 32;
/// Tasks that one agent is asked for at once.
const TASKS_AT_ONCE: usize = 8;
/// Up to so many tasks are read one by one: an agent's list holds every caller's.
const FEW: usize = 8;
/// Pages of an agent's list that are read, and how many tasks are on each.
const PAGES_MAX: usize = 10;
const PAGE: u32 = 100;
/// Tasks of one agent that are read one by one, at most.
const READ_MAX: usize = 256;
/// How long an agent may hold up what others have told already, and not longer than a
/// quarter of what the caller waits at most.
const PATIENCE: Duration = Duration::from_secs(5);

/// What one agent told.
struct AgentTasks {
    tasks: Vec<ListedTask>,
    /// Why that is not all.
    lacks: Option<Failure>,
}

impl Exchange {
    pub(super) async fn list_tasks(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        list: &TaskList,
    ) -> Result<Done, Failure> {
        self.run_pre_route_rules(it, who, call)?;
        // What cannot be read is refused before anybody is asked.
        page(Vec::new(), list)?;
        let (evidence, caller) = (Arc::clone(&self.evidence), caller(who));
        let mut owned = blocking(move || evidence.owned(&caller)).await?;
        let mut patience = Instant::now() + PATIENCE.min(self.limits.answer / 4);
        let agents = match &call.target {
            Target::Agent(name) => {
                let agent = self.router.by_name(name)?.0;
                it.target.clone_from(&agent.name);
                self.authorize_agent(it, who, &agent, Action::ReadTask)?;
                it.agent = Some(agent.name.clone());
                patience = self.deadline(it);
                vec![agent]
            }
            Target::Mesh => self.readable(it, who, call, owned.keys())?,
        };
        self.intend(it).await?;
        let patience = patience.min(self.deadline(it));
        let asked = agents.into_iter().map(|agent| {
            let tasks = owned.remove(&agent.name).unwrap_or_default();
            (agent, tasks)
        });
        let about = CallContext {
            trace: &it.trace,
            extensions: call.extensions.as_deref(),
            activated: None,
            who: Some(who),
            deadline: patience,
            activity: None,
            is_routed: false,
            origin: Some(CallOrigin {
                event: &it.event,
                headers: &call.headers,
            }),
        };
        let heard: Vec<(Arc<Agent>, AgentTasks)> = stream::iter(asked)
            .map(|(agent, tasks)| async {
                let heard = self.read_tasks(&agent, tasks, list, &about).await;
                (agent, heard)
            })
            .buffer_unordered(AGENTS_AT_ONCE)
            .collect()
            .await;
        let mut tasks = Vec::new();
        let mut lacks = Vec::new();
        for (agent, heard) in heard {
            tasks.extend(heard.tasks);
            lacks.extend(heard.lacks.map(|why| (agent.name.clone(), why)));
        }
        if tasks.is_empty()
            && let Some((_, why)) = lacks.pop()
        {
            return Err(why);
        }
        lacks.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        it.missing = lacks.into_iter().map(|(agent, _)| agent).collect();
        page(tasks, list).map(Done::Once)
    }

    /// Those of these agents whose tasks the caller may read, as policies and reflexes say.
    fn readable<'a>(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        names: impl Iterator<Item = &'a String>,
    ) -> Result<Vec<Arc<Agent>>, Failure> {
        let directory = self.evidence.directory();
        let agents = names.filter_map(|name| directory.agent(name));
        // Tasks of servers of tools are none of A2A's.
        let agents: Vec<_> = agents.filter(|agent| !agent.card.is_server()).collect();
        let asks = agents.iter().flat_map(|agent| {
            [Action::List, Action::ReadTask].map(|a| PolicyRequest::new(a, Resource::Agent(agent)))
        });
        let judged = self.evaluate_all(who, &asks.collect::<Vec<_>>())?;
        it.judgement = judged.iter().find(|judgement| judgement.allowed).cloned();
        let may = judged.chunks(2).map(|two| two.iter().all(|j| j.allowed));
        let agents = agents.into_iter().zip(may);
        Ok(agents
            .filter(|(agent, may)| {
                *may && self
                    .refused_at(it, who, call, (&agent.name, None))
                    .is_none()
            })
            .map(|(agent, _)| Arc::clone(agent))
            .collect())
    }

    /// What an agent tells of these tasks.
    async fn read_tasks(
        &self,
        agent: &Arc<Agent>,
        mut left: BTreeSet<String>,
        list: &TaskList,
        about: &CallContext<'_>,
    ) -> AgentTasks {
        let mut heard = AgentTasks {
            tasks: Vec::new(),
            lacks: None,
        };
        if left.len() > FEW
            && self
                .read_task_pages(agent, &mut left, list, about, &mut heard)
                .await
        {
            return heard;
        }
        if left.len() > READ_MAX {
            let message = format!(
                "`{}` has too many of your tasks to read in one request",
                agent.name
            );
            heard.lacks = Some(Failure::new(FailureKind::Unavailable, message));
        }
        let mut reading = stream::iter(left.into_iter().take(READ_MAX))
            .map(|task| self.read_task(agent, task, list, about))
            .buffer_unordered(TASKS_AT_ONCE);
        while let Some(read) = reading.next().await {
            match read {
                Ok(task) => heard.tasks.extend(ListedTask::of(&agent.name, task)),
                // The agent has forgotten it.
                Err(failure) if failure.codes().reason == FailureKind::TaskNotFound.code() => {}
                Err(failure) => {
                    let is_lost = failure.kind != FailureKind::Agent;
                    heard.lacks = Some(failure);
                    if is_lost {
                        break;
                    }
                }
            }
        }
        heard
    }

    /// Goes through an agent's own list; whether that told of all there is.
    async fn read_task_pages(
        &self,
        agent: &Arc<Agent>,
        left: &mut BTreeSet<String>,
        list: &TaskList,
        about: &CallContext<'_>,
        heard: &mut AgentTasks,
    ) -> bool {
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let params = list.params.amended(&[
                ("pageSize", Some(Payload::of(&PAGE))),
                ("pageToken", token.take()),
            ]);
            let asked = TaskList {
                params,
                ..list.clone()
            };
            let Ok(told) = self.tell(agent, &Operation::ListTasks(asked), about).await else {
                return false;
            };
            let tasks = told.member("tasks").map(|tasks| tasks.elements());
            for task in tasks.unwrap_or_default() {
                let task = ListedTask::of(&agent.name, task);
                heard
                    .tasks
                    .extend(task.filter(|task| left.remove(&task.id)));
            }
            token = told
                .member("nextPageToken")
                .filter(|next| next.as_bytes().as_ref() != b"\"\"");
            if token.is_none() || left.is_empty() {
                return true;
            }
        }
        false
    }

    async fn read_task(
        &self,
        agent: &Arc<Agent>,
        task_id: String,
        list: &TaskList,
        about: &CallContext<'_>,
    ) -> Result<Payload, Failure> {
        let length = list.history_length.map(|length| Payload::of(&length));
        let params = Payload::of(&serde_json::json!({ "id": task_id }))
            .amended(&[("historyLength", length)]);
        let get = Operation::GetTask(TaskCall { task_id, params });
        self.tell(agent, &get, about).await
    }

    /// Asks an agent something as part of an interaction, and waits no longer than said.
    pub async fn tell(
        &self,
        agent: &Arc<Agent>,
        operation: &Operation,
        about: &CallContext<'_>,
    ) -> Result<Payload, Failure> {
        let silent = || {
            let message = format!("`{}` did not answer in time", agent.name);
            Failure::new(FailureKind::TimedOut, message)
        };
        let asking = self.dial.dial(agent, operation, about);
        let answer = tokio::time::timeout_at(about.deadline, asking).await;
        match answer.map_err(|_| silent())?? {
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
