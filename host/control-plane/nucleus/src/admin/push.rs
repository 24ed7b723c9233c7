//! The four A2A operations on push notification configs, configs sent with a message, and
//! notifications from agents.

use super::Admin;
use futures_util::StreamExt;
use kgents_directory::unknown;
use kgents_exchange::exchange::Done;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::exchange::blocking;
use kgents_exchange::exchange::{PushRequest, unknown_webhook};
use kgents_exchange::ownership::caller;
use kgents_exchange::ports::{Action, CallContext};
use kgents_exchange::principal::Principal;
use kgents_exchange::task_page::{TaskProgress, standing};
use kgents_exchange::trace::TraceContext;
use kgents_push::push::{Key, identified};
use kgents_types::{
    Call, Failure, FailureKind, Message, Operation, Payload, PushCall, PushNotification,
    PushTarget, PushVerb, ResultMetadata, TaskCall,
};
use serde_json::json;
use std::sync::Arc;

/// The id under which agents keep the mesh's own webhook.
const OURS: &str = "kgents";

impl Admin {
    pub(super) async fn push_config(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        push: &PushCall,
    ) -> Result<Done, Failure> {
        let task = push.task_id.as_str();
        let agent = self.runner(it, who, call, (task, Action::ReadTask))?;
        let key = Key {
            caller: caller(who),
            task: task.to_owned(),
            agent: agent.name.clone(),
        };
        let payload = match push.verb {
            PushVerb::Create => {
                self.services
                    .push
                    .admits(&PushTarget::from_request(&push.params)?.url)?;
                let config = identified(&push.params)?;
                self.intend(it).await?;
                let wanted = PushRequest {
                    who,
                    agent: &agent,
                    config: &config,
                    trace: &it.trace,
                };
                let task_id = task.to_owned();
                let params = Payload::of(&json!({ "id": task }));
                let get = Operation::GetTask(TaskCall { task_id, params });
                let about = self.about(&it.trace);
                let task = self.tell(&agent, &get, &about).await?;
                let is_over = ResultMetadata::of(&task).terminal;
                self.notify_of(wanted, key, (standing(&task), is_over))
                    .await?
            }
            PushVerb::Get => {
                let is_it = |config: &Payload| config.member("id").map(|id| text(&id)) == push.id;
                let found = self.services.push.configs(&key).into_iter().find(is_it);
                found.ok_or_else(|| {
                    let message =
                        format!("task `{task}` has no push notification config with that `id`");
                    Failure::new(FailureKind::TaskNotFound, message)
                        .hint("list the configs with ListTaskPushNotificationConfigs")
                })?
            }
            PushVerb::List => push.page(&self.services.push.configs(&key))?,
            PushVerb::Delete => {
                let (push, id) = (
                    Arc::clone(&self.services.push),
                    push.id.clone().unwrap_or_default(),
                );
                blocking(move || push.remove(&key, &id)).await?;
                Payload::of(&json!({}))
            }
        };
        Ok(Done::Once(payload))
    }

    /// Sends a message that says whom to notify. The agent is not told: the mesh notifies.
    pub(super) async fn message_with_push(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        (message, config): (&Message, &Payload),
    ) -> Result<Done, Failure> {
        self.services
            .push
            .admits(&PushTarget::from_request(config)?.url)?;
        let message = message.without_push();
        let operation = match call.operation {
            Operation::StreamMessage(_) => Operation::StreamMessage(message.clone()),
            _ => Operation::SendMessage(message.clone()),
        };
        let call = Call {
            operation,
            ..call.clone()
        };
        let done = self.message(it, who, &call, &message).await?;
        let name = it.agent.as_deref().unwrap_or_default();
        let Some(agent) = self.evidence.directory().agent(name).cloned() else {
            return Ok(done);
        };
        let (who, config, trace) = (who.clone(), config.clone(), it.trace.clone());
        let events = match done {
            Done::Events(events) => events,
            Done::Once(answer) => {
                let wanted = PushRequest {
                    who: &who,
                    agent: &agent,
                    config: &config,
                    trace: &trace,
                };
                self.notify_from(wanted, &answer).await?;
                return Ok(Done::Once(answer));
            }
            recorded @ Done::Recorded(_) => return Ok(recorded),
        };
        let state = (self.clone(), events, Some((who, agent, config, trace)));
        let events =
            futures_util::stream::unfold(state, |(exchange, mut events, mut wanted)| async {
                let mut event = events.next().await?;
                if let (Ok(first), Some((who, agent, config, trace))) = (&event, &wanted) {
                    let wanted_of = PushRequest {
                        who,
                        agent,
                        config,
                        trace,
                    };
                    match exchange.notify_from(wanted_of, first).await {
                        Ok(true) => wanted = None,
                        Ok(false) => {}
                        Err(failure) => event = Err(failure),
                    }
                }
                Some((event, (exchange, events, wanted)))
            });
        Ok(Done::Events(events.boxed()))
    }

    /// Begins to notify from the first answer that names a task; whether this one does.
    pub(super) async fn notify_from(
        &self,
        wanted: PushRequest<'_>,
        answer: &Payload,
    ) -> Result<bool, Failure> {
        let facts = ResultMetadata::of(answer);
        let (Some(task), Some(_)) = (facts.task_id, facts.state) else {
            return Ok(false);
        };
        let key = Key {
            caller: caller(wanted.who),
            task,
            agent: wanted.agent.name.clone(),
        };
        // How it is doing counts as news until it is told, also after a restart.
        let kept = self.notify_of(wanted, key.clone(), (None, false));
        kept.await.map_err(|failure| {
            failure
                .hint(
                    "the agent received the message, but the push notification config was not \
                     stored",
                )
                .fact("taskId", &key.task)
        })?;
        if facts.terminal {
            // Without room for it now, the agent is asked again.
            let _ = self.services.push.hand(&key, answer.clone());
        }
        Ok(true)
    }

    /// Keeps a configuration, and has the agent tell the mesh if it can.
    async fn notify_of(
        &self,
        wanted: PushRequest<'_>,
        key: Key,
        (standing, is_over): (Option<TaskProgress>, bool),
    ) -> Result<Payload, Failure> {
        let PushRequest { agent, trace, .. } = wanted;
        let (who, config) = (wanted.who.clone(), wanted.config.clone());
        let (push, now_ms) = (Arc::clone(&self.services.push), self.clock.now_ms());
        let task = key.task.clone();
        let add = move || push.add(&who, &key, (&config, standing, is_over), now_ms);
        let (config, begun) = blocking(add).await?;
        let webhook = begun.and_then(|watched| self.services.push.webhook(&watched));
        if let Some(url) = webhook.filter(|_| agent.card.pushes) {
            let push = PushCall {
                verb: PushVerb::Create,
                params: Payload::of(&json!({ "taskId": task, "id": OURS, "url": url })),
                task_id: task,
                id: Some(OURS.to_owned()),
            };
            let asked = self
                .tell(agent, &Operation::PushConfig(push), &self.about(trace))
                .await;
            if let Err(failure) = asked {
                let (agent, code) = (&agent.name, failure.kind.code());
                tracing::info!(
                    agent,
                    code,
                    "the agent did not accept a webhook; polling its task instead"
                );
            }
        }
        Ok(config)
    }

    /// Takes what an agent tells of a task, as if the task's owner had asked.
    pub(super) fn notice(
        &self,
        it: &mut Interaction,
        who: &Principal,
        notice: &PushNotification,
    ) -> Result<Done, Failure> {
        let (_, key) = self
            .services
            .push
            .webhook_owner(&notice.secret)
            .ok_or_else(unknown_webhook)?;
        let directory = self.evidence.directory();
        let agent = directory
            .agent(&key.agent)
            .ok_or_else(|| unknown(&key.agent))?;
        it.target.clone_from(&agent.name);
        self.authorize_agent(it, who, agent, Action::ReadTask)?;
        it.agent = Some(agent.name.clone());
        if ResultMetadata::of(&notice.event).task_id.as_ref() != Some(&key.task) {
            let message = "the notification is for a different task than this URL";
            return Err(Failure::new(FailureKind::InvalidParams, message));
        }
        self.services.push.hand(&key, notice.event.clone())?;
        Ok(Done::Once(Payload::of(&json!({}))))
    }

    fn about<'a>(&self, trace: &'a TraceContext) -> CallContext<'a> {
        CallContext {
            trace,
            extensions: None,
            activated: None,
            who: None,
            deadline: tokio::time::Instant::now() + self.limits.answer,
            activity: None,
            is_routed: false,
            origin: None,
        }
    }
}

fn text(value: &Payload) -> String {
    serde_json::from_slice(value.as_bytes()).unwrap_or_default()
}
