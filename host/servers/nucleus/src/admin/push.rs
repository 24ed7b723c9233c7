//! The four A2A operations on push notification configs, configs sent with a message, and
//! notifications from agents.

use super::Admin;
use futures_util::StreamExt;
use kgents_directory::unknown;
use kgents_exchange::Done;
use kgents_exchange::Interaction;
use kgents_exchange::{PushRequest, unknown_webhook};
use kgents_ports::blocking;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::successor::Subscription;
use kgents_ports::task_page::{TaskProgress, task_progress};
use kgents_ports::{Action, CallContext};
use kgents_push::{Key, identified};
use kgents_types::{
    Call, Failure, FailureKind, Message, Operation, Payload, PushCall, PushNotification,
    PushTarget, PushVerb, ResultMetadata, TaskCall,
};
use serde_json::json;
use std::sync::Arc;

/// The ID of the mesh's webhook among an agent's push notification configs.
const WEBHOOK_ID: &str = "kgents";

impl Admin {
    pub(super) async fn push_config(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        push: &PushCall,
    ) -> Result<Done, Failure> {
        let task = push.task_id.as_str();
        let agent = self.runner(interaction, principal, call, task, Action::ReadTask)?;
        let key = Key {
            caller: caller(principal),
            task: task.to_owned(),
            agent: agent.name.clone(),
        };
        let payload = match push.verb {
            PushVerb::Create => {
                self.services
                    .push
                    .admits(&PushTarget::from_request(&push.params)?.url)?;
                let config = identified(&push.params)?;
                self.intend(interaction).await?;
                let request = PushRequest {
                    who: principal,
                    agent: &agent,
                    config: &config,
                    trace: &interaction.context().trace,
                };
                let task_id = task.to_owned();
                let params = Payload::of(&json!({ "id": task }));
                let get = Operation::GetTask(TaskCall { task_id, params });
                let call_context = self.call_context(&request, task);
                let task = self.call_unary(&agent, &get, &call_context).await?;
                let is_terminal = ResultMetadata::of(&task).terminal;
                self.store_config(request, key, task_progress(&task), is_terminal)
                    .await?
            }
            PushVerb::Get => {
                let has_id = |config: &Payload| config.member("id").map(|id| text(&id)) == push.id;
                let found = self.services.push.configs(&key).into_iter().find(has_id);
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

    /// Sends a message that has a push notification config. The config is not forwarded to the agent,
    /// since the mesh delivers the notifications.
    pub(super) async fn message_with_push(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        message: &Message,
        config: &Payload,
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
        let done = self
            .forward_with_failover(interaction, principal, &call)
            .await?;
        let name = interaction
            .context()
            .action
            .agent
            .as_deref()
            .unwrap_or_default();
        let Some(agent) = self.catalog.directory().agent(name).cloned() else {
            return Ok(done);
        };
        let principal = principal.clone();
        let config = config.clone();
        let trace = interaction.context().trace.clone();
        let events = match done {
            Done::Events(events) => events,
            Done::Once(answer) => {
                let request = PushRequest {
                    who: &principal,
                    agent: &agent,
                    config: &config,
                    trace: &trace,
                };
                self.start_notifications(request, &answer).await?;
                return Ok(Done::Once(answer));
            }
            recorded @ Done::Recorded(_) => return Ok(recorded),
        };
        let state = (
            self.clone(),
            events,
            Some((principal, agent, config, trace)),
        );
        let events =
            futures_util::stream::unfold(state, |(admin, mut events, mut pending)| async {
                let mut event = events.next().await?;
                if let (Ok(first), Some((principal, agent, config, trace))) = (&event, &pending) {
                    let request = PushRequest {
                        who: principal,
                        agent,
                        config,
                        trace,
                    };
                    match admin.start_notifications(request, first).await {
                        Ok(true) => pending = None,
                        Ok(false) => {}
                        Err(failure) => event = Err(failure),
                    }
                }
                Some((event, (admin, events, pending)))
            });
        Ok(Done::Events(events.boxed()))
    }

    /// Starts notifications if the response names a task, and returns whether it does.
    pub(super) async fn start_notifications(
        &self,
        request: PushRequest<'_>,
        answer: &Payload,
    ) -> Result<bool, Failure> {
        let metadata = ResultMetadata::of(answer);
        let (Some(task), Some(_)) = (metadata.task_id, metadata.state) else {
            return Ok(false);
        };
        let journal = &self.services.builtin_agents.journal;
        let _lease = journal.delay_handover();
        if let Some(successor) = journal.successor() {
            let subscription = Subscription {
                principal: request.who.clone(),
                agent: request.agent.name.clone(),
                config: request.config.clone(),
                traceparent: request.trace.traceparent(),
                response: answer.clone(),
            };
            return successor.subscribe(subscription).await.map(|()| true);
        }
        let key = Key {
            caller: caller(request.who),
            task,
            agent: request.agent.name.clone(),
        };
        let mut rules = self.notification_rules(&key, request.who);
        // The current status counts as undelivered until it is sent, even across a restart.
        let stored = self.store_config(request, key.clone(), None, false);
        stored.await.map_err(|failure| {
            failure
                .hint(
                    "the agent received the message, but the push notification config was not \
                     stored",
                )
                .fact("taskId", &key.task)
        })?;
        if metadata.terminal {
            // If the queue is full or a reflex withholds the task, it is polled later.
            if let Ok(answer) = rules.filter(answer.clone()) {
                let _ = self.services.push.forward_event(&key, answer);
            }
        }
        Ok(true)
    }

    /// Stores a config, and registers the mesh's webhook with the agent if it supports push.
    async fn store_config(
        &self,
        request: PushRequest<'_>,
        key: Key,
        progress: Option<TaskProgress>,
        is_terminal: bool,
    ) -> Result<Payload, Failure> {
        let agent = request.agent;
        // The configs of a revoked API key would silence the new one too.
        let earlier = self.services.push.watched(&key);
        if earlier.is_some_and(|watched| self.watch_owner(&watched).is_none()) {
            let push = Arc::clone(&self.services.push);
            let key = key.clone();
            blocking(move || push.remove_all(&key)).await?;
        }
        let principal = request.who.clone();
        let config = request.config.clone();
        let push = Arc::clone(&self.services.push);
        let now_ms = self.clock.now_ms();
        let task = key.task.clone();
        let add = move || push.add(&principal, &key, (&config, progress, is_terminal), now_ms);
        let (config, new_watch) = blocking(add).await?;
        let webhook = new_watch.and_then(|watched| self.services.push.webhook(&watched));
        if let Some(url) = webhook.filter(|_| agent.card.pushes) {
            let call_context = self.call_context(&request, &task);
            let push = PushCall {
                verb: PushVerb::Create,
                params: Payload::of(&json!({ "taskId": task, "id": WEBHOOK_ID, "url": url })),
                task_id: task,
                id: Some(WEBHOOK_ID.to_owned()),
            };
            let registered = self
                .call_unary(agent, &Operation::PushConfig(push), &call_context)
                .await;
            if let Err(failure) = registered {
                let agent = &agent.name;
                let code = failure.kind.code();
                tracing::info!(
                    agent,
                    code,
                    "the agent did not accept a webhook; polling its task instead"
                );
            }
        }
        Ok(config)
    }

    /// Accepts a task update from an agent. It is authorized as a read by the task's owner.
    pub(super) fn notice(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        notice: &PushNotification,
    ) -> Result<Done, Failure> {
        let (_, key) = self
            .services
            .push
            .webhook_owner(&notice.secret)
            .ok_or_else(unknown_webhook)?;
        let directory = self.catalog.directory();
        let agent = directory
            .agent(&key.agent)
            .ok_or_else(|| unknown(&key.agent))?;
        interaction.set_target(&agent.name);
        self.authorize_agent(interaction, principal, agent, Action::ReadTask)?;
        interaction.set_agent(&agent.name);
        if ResultMetadata::of(&notice.event).task_id.as_ref() != Some(&key.task) {
            let message = "the notification is for a different task than this URL";
            return Err(Failure::new(FailureKind::InvalidParams, message));
        }
        let mut rules = self.notification_rules(&key, principal);
        let event = notice.event.clone();
        let filtered = rules.filter(self.upstream.mask_secrets(agent, principal.origin(), event));
        rules.record(interaction);
        // The agent is not told of an event that a reflex withholds, or it would send that again.
        if let Ok(event) = filtered {
            self.services.push.forward_event(&key, event)?;
        }
        Ok(Done::Once(Payload::of(&json!({}))))
    }

    fn call_context<'a>(&self, request: &PushRequest<'a>, task: &str) -> CallContext<'a> {
        CallContext {
            trace: request.trace,
            affinity: self.task_affinity(request.who, request.agent, task),
            extensions: None,
            activated: None,
            who: Some(request.who),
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
