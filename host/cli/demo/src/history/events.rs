//! Turns the generated week's requests into audit events. Pure and seeded.

use kgents_audit::event::{GENERATED, Spec};
use kgents_audit::{
    Action, Agent, AgentAuditEvent, Cause, Chain, Decision, DecisionOutcome, Inference, Processing,
    ReflexMatch, Trace, event_name, timestamp,
};
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::{FailureKind, InferenceApi};

use super::traffic::{Call, MODELS, PERCENT_BY_HOUR, PROVIDER, ROUTINE, TRAINEE, Target, USERS};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
/// How long ago the routine call failed. It has recovered, so that its agent is not ejected.
const OUTAGE_AGO_MS: std::ops::Range<u64> = 20 * MINUTE_MS..5 * HOUR_MS;

/// Returns the events of today and the six days before (UTC), in the order in which their calls end.
/// A seventh day would give anomaly detection a baseline, against which all live traffic is new.
pub fn week(cluster: &str, now_ms: u64) -> Vec<AgentAuditEvent> {
    let random = fastrand::Rng::with_seed(7);
    let events = Vec::new();
    let mut week = Week {
        cluster,
        now_ms,
        random,
        events,
    };
    let first_ms = (now_ms / DAY_MS).saturating_sub(6) * DAY_MS;
    for minute_ms in (first_ms..now_ms.saturating_sub(3 * MINUTE_MS)).step_by(MINUTE_MS as usize) {
        let start_ms = minute_ms + week.random.u64(..MINUTE_MS);
        if minute_ms % (10 * MINUTE_MS) == 0 {
            week.request(
                (PrincipalKind::Agent, "support-bot"),
                "support",
                &ROUTINE,
                start_ms,
            );
        }
        let percent = PERCENT_BY_HOUR.get((minute_ms % DAY_MS / HOUR_MS) as usize);
        // The Unix epoch was a Thursday.
        let is_weekend = matches!(minute_ms / DAY_MS % 7, 2 | 3);
        if Some(&week.random.u64(..if is_weekend { 250 } else { 100 })) < percent
            && let Some((user, group, calls)) = week.random.choice(USERS)
            && let Some(call) = week.random.choice(calls)
        {
            week.request((PrincipalKind::User, user), group, call, start_ms);
        }
    }
    week.events.sort_by_key(|(end_ms, _)| *end_ms);
    week.events.into_iter().map(|(_, event)| event).collect()
}

struct Week<'a> {
    cluster: &'a str,
    now_ms: u64,
    random: fastrand::Rng,
    /// Each event, after the time at which its call ends.
    events: Vec<(u64, AgentAuditEvent)>,
}

/// The caller of a call, with its chain and trace.
struct Source {
    caller: Agent,
    groups: Vec<String>,
    chain: Option<Chain>,
    trace_id: u128,
}

impl Week<'_> {
    fn principal(&self, kind: PrincipalKind, name: &str) -> Agent {
        let id = CallerId::new(&format!("{}.example", self.cluster), kind, name);
        Agent {
            name: name.into(),
            svid: id.map(Into::into).unwrap_or_default(),
            cluster: self.cluster.into(),
        }
    }

    fn request(
        &mut self,
        (kind, name): (PrincipalKind, &str),
        group: &str,
        call: &Call,
        start_ms: u64,
    ) {
        let source = Source {
            caller: self.principal(kind, name),
            groups: vec![group.to_owned()],
            chain: None,
            trace_id: self.random.u128(1..),
        };
        self.call(&source, call, start_ms);
    }

    /// Returns a number near `usual`: at least half of it, and now and then up to four times as much.
    fn vary(&mut self, usual: u64) -> u64 {
        let percent_max = if self.random.u8(..12) == 0 { 400 } else { 140 };
        usual * self.random.u64(50..percent_max) / 100
    }

    /// Adds a call and those that it causes, and returns its end.
    fn call(
        &mut self,
        source: &Source,
        Call(target, usual_ms, calls): &Call,
        start_ms: u64,
    ) -> u64 {
        let mut event = self.allowed(source, *target, start_ms);
        let mut end_ms = start_ms + self.vary(*usual_ms) / 2;
        if let Target::Agent(name) = target {
            let callee = self.principal(PrincipalKind::Agent, name);
            let mut chain = source.chain.clone().unwrap_or_else(|| Chain {
                request: event.metadata.name.to_string(),
                on_behalf_of: Some(source.caller.clone()),
                origin_groups: source.groups.clone(),
                ..Chain::default()
            });
            chain.parent = Some(event.metadata.name.to_string());
            chain.via.push(callee.svid.to_string());
            let source = Source {
                caller: callee,
                groups: Vec::new(),
                chain: Some(chain),
                trace_id: source.trace_id,
            };
            for call in *calls {
                end_ms = self.call(&source, call, end_ms + 2);
            }
        }
        end_ms += 1 + self.vary(*usual_ms) / 2;
        let origin = source
            .chain
            .as_ref()
            .and_then(|chain| chain.on_behalf_of.as_ref());
        let decision = &mut event.spec.decision;
        let processing = &mut event.spec.processing;
        if matches!(target, Target::Tool(..)) && origin.is_some_and(|user| user.name == TRAINEE) {
            decision.outcome = DecisionOutcome::Denied;
            decision.policy = "default-deny".into();
            decision.reason = Some(FailureKind::Denied.into());
            let action = Some("invoke".to_owned());
            decision.cause = Some(Box::new(Cause {
                action,
                denies_origin: true,
                ..Cause::default()
            }));
            *processing = Processing::default();
            end_ms = start_ms + 2;
        } else if *target == ROUTINE.0 && OUTAGE_AGO_MS.contains(&(self.now_ms - start_ms)) {
            decision.outcome = DecisionOutcome::Failed;
            decision.fault = Some(FailureKind::Unreachable.code().into());
            decision.reason = Some(FailureKind::Unreachable.into());
            let code = Some("CONNECTION_REFUSED".to_owned());
            decision.cause = Some(Box::new(Cause {
                code,
                ..Cause::default()
            }));
            processing.tokens = None;
            end_ms = start_ms + 3;
        }
        decision.latency_ms = end_ms - start_ms;
        self.events.push((end_ms, event));
        end_ms
    }

    /// Builds the event of a call that succeeds, without its latency.
    fn allowed(&mut self, source: &Source, target: Target, start_ms: u64) -> AgentAuditEvent {
        let mut action = Action {
            kind: ActionType::Invoke,
            method: Method::SendMessage,
            input_hash: GENERATED.into(),
            ..Action::default()
        };
        let mut processing = Processing {
            sent: true,
            ..Processing::default()
        };
        match target {
            Target::Agent(name) => {
                action.target = name.into();
                processing.tokens = Some(self.vary(40));
            }
            Target::Tool(server, tool) => {
                action.target = server.into();
                action.tool = Some(tool.to_owned());
            }
            Target::Model(model, usual_tokens) => {
                action.kind = ActionType::Infer;
                action.method = Method::Inference(InferenceApi::Chat);
                action.target = format!("model:{model}").into();
                let input = self.vary(usual_tokens);
                let output = self.vary(usual_tokens / 8);
                let prices = MODELS.iter().find(|(name, ..)| *name == model);
                processing.tokens = Some(input + output);
                processing.inference = Some(Inference {
                    model: model.to_owned(),
                    provider: Some(PROVIDER.to_owned()),
                    input_tokens: Some(input),
                    output_tokens: Some(output),
                    cost_micros: prices.map(|price| input * price.1 + output * price.2),
                    ..Inference::default()
                });
                processing
                    .reflexes
                    .extend((self.random.u8(..40) == 0).then(|| ReflexMatch {
                        name: "redact-secrets".to_owned(),
                        mode: "enforce".to_owned(),
                        actions: vec!["redact".to_owned()],
                        categories: vec!["secret".to_owned()],
                    }));
            }
        }
        let decision = Decision {
            outcome: DecisionOutcome::Allowed,
            policy: "demo-callers".into(),
            policies_checked: vec!["demo-callers".into()],
            latency_ms: 0,
            reason: None,
            shadow: None,
            audit_required: false,
            fault: None,
            retry_after_seconds: None,
            cause: None,
        };
        let trace = Trace {
            trace_id: format!("{:032x}", source.trace_id).into(),
            span_id: format!("{:016x}", self.random.u64(1..)).into(),
        };
        let timestamp = timestamp(start_ms);
        let agent = source.caller.clone();
        let spec = Spec {
            timestamp,
            agent,
            action,
            decision,
            routing: None,
            trace,
            processing,
        };
        let name = event_name(start_ms, std::array::from_fn(|_| self.random.u8(..)));
        let mut event = AgentAuditEvent::new(name, spec);
        event.metadata.group_count = Some(source.groups.len());
        event.metadata.groups.clone_from(&source.groups);
        event.metadata.chain = source.chain.clone().map(Box::new);
        event
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use kgents_audit::event::read_timestamp;

    use super::*;

    #[test]
    fn on_any_day_each_call_is_labelled_and_ends_within_its_parent_and_before_now() {
        for now_ms in (0..7).map(|day| 1_800_000_000_000 + day * (DAY_MS + 3 * HOUR_MS)) {
            let events = week("eu", now_ms);
            assert!((4_000..8_000).contains(&events.len()), "{}", events.len());
            let mut spans = HashMap::new();
            let mut last_ms = now_ms;
            for AgentAuditEvent { metadata, spec, .. } in events.iter().rev() {
                assert_eq!(spec.action.input_hash, GENERATED);
                let start_ms = read_timestamp(&spec.timestamp).unwrap();
                let end_ms = start_ms + spec.decision.latency_ms;
                assert!(end_ms <= last_ms);
                last_ms = end_ms;
                assert!(
                    spans
                        .insert(metadata.name.as_str(), start_ms..end_ms)
                        .is_none()
                );
                if let Some(chain) = &metadata.chain {
                    let parent = &spans[chain.parent.as_deref().unwrap()];
                    assert!(parent.contains(&start_ms) && parent.contains(&end_ms));
                    assert_eq!(chain.via.last().unwrap(), spec.agent.svid.as_str());
                }
            }
        }
    }
}
