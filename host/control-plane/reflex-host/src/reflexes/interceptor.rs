//! Runs request and response reflexes as the exchange's interceptor.
//!
//! Only reflexes whose filter matches see a request, and a request that matches none costs
//! almost nothing. A reflex that filters on an agent also sees requests that are routed to it.
//! One that reads `request.skill` runs after routing if the caller names no skill, as
//! does one that needs the tool that a message selects. Each sees the call as the earlier ones have
//! changed it.
//!
//! The operator's reflexes run before tenants' reflexes. An `allow` skips only the remaining
//! reflexes of the same tenant, or of the operator. A tenant's reflex sees only requests to that
//! tenant's agents. It sees a message after routing, once policies and all of the operator's
//! reflexes have allowed it.

use super::Reflexes;
use super::call_rule::{self, CallInput, sees, sized};
use super::deferral::{awaits_skill, can_await_skill, is_deferred, named_skill, only_routes};
use super::deployed::{Activation, Deployed, Now};
use super::executor::RequestDecision;
use super::history_record::{self, RequestMetadata, Words};
use super::masking::MaskState;
use super::response_rules::{Context, Pipeline, Stage};
use super::rule::moment;
use super::version::Version;
use kgents_codecs::card::declarations::SUBJECT_LABEL;
use kgents_engine::reflexes::{
    CallTrigger, Cause, Input, Manifest, ReflexAction, Skipped, Stimulus, Trigger,
};
use kgents_ports::principal::Principal;
use kgents_ports::{
    InterceptedCall, Interceptor, LimitedCall, Masks, ResponseRules, RouteOverride, RuleDenial,
    Throttled, Verdict,
};
use kgents_types::{Call, Failure, FailureKind, Operation, Target, error_chain};
use std::sync::Arc;

/// History, and a rule without `calls` that cannot deny, get at most this much of a request's text,
/// which is more than a person would type.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The facts about a request that all of its rules share.
struct Facts<'a> {
    request: RequestMetadata<'a>,
    /// Whether the target is known to be an MCP server.
    is_server: bool,
    subject: Option<String>,
    now: Now,
}

impl Interceptor for Reflexes {
    fn wait_for_rules<'a>(
        &'a self,
        principal: &'a Principal,
        call: &'a Call,
    ) -> Option<futures_util::future::BoxFuture<'a, ()>> {
        self.wait_for_loading(principal, call)
    }

    fn wait_for_agent_rules<'a>(
        &'a self,
        principal: &'a Principal,
        call: &'a Call,
        agent: &'a str,
    ) -> Option<futures_util::future::BoxFuture<'a, ()>> {
        self.wait_for_tenant(principal, call, agent)
    }

    /// Runs the matching reflexes in order before routing, until one denies the request.
    fn run_pre_route_rules(&self, intercepted: &InterceptedCall<'_>) -> Verdict {
        let request_filters = self.request_filters.load();
        let call = intercepted.call;
        let caller = intercepted.who.entity();
        let target = match &call.target {
            Target::Agent(name) => Some(name.as_str()),
            Target::Mesh => None,
        };
        let mut matching = request_filters.requests.matching(target, caller);
        matching.retain(|reflex| {
            let version = reflex.current();
            sees(version.manifest().calls.as_ref(), call, false)
                && !(target.is_some() && only_routes(version.manifest()))
                && !is_deferred(reflex, call)
        });
        let mut verdict = self.run_request_rules(&matching, intercepted, target, None);
        if verdict.refused.is_none() && matches!(&call.operation, Operation::Mcp(it) if it.acts()) {
            verdict.refused = self
                .check_placeholders(&request_filters, intercepted, target)
                .err();
        }
        if let Some(history_config) = &self.history_config
            && !matches!(call.operation, Operation::Infer(_))
        {
            let call = verdict.changed.as_deref().unwrap_or(call);
            history_record::record_request(
                history_config,
                intercepted.event,
                intercepted.who,
                &request_metadata(call, caller, target),
                || words(call, TEXT_BYTES_MAX),
            );
        }
        verdict
    }

    /// Runs the deferred reflexes, and those that filter on `agent` unless they already ran because
    /// the caller named it. `skill` is the skill that routing chose.
    fn run_post_route_rules(
        &self,
        intercepted: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Verdict {
        let call = intercepted.call;
        let caller = intercepted.who.entity();
        let request_filters = self.request_filters.load();
        let mut rules = request_filters
            .requests
            .matching_served(call, agent, caller);
        rules.retain(|reflex| {
            let version = reflex.current();
            let guards_unnamed = match (&version.manifest().trigger, &call.target) {
                (Trigger::Request { to: Some(to), .. }, Target::Agent(named)) => to != named,
                (trigger, _) => matches!(trigger, Trigger::Request { to: Some(_), .. }),
            };
            guards_unnamed
                || is_deferred(reflex, call)
                || (intercepted.is_skill_routed && can_await_skill(reflex))
        });
        let mut verdict = self.run_request_rules(&rules, intercepted, Some(agent), skill);
        if verdict.refused.is_none() {
            verdict.refused = self
                .check_message(&request_filters, intercepted, agent)
                .err();
        }
        verdict
    }

    /// Whether a reflex needs the skill of `agent` that this request is routed to.
    fn needs_skill(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        let request_filters = self.request_filters.load();
        let matching = request_filters
            .requests
            .matching_served(call, agent, who.entity());
        matching.iter().any(|reflex| awaits_skill(reflex, call))
    }

    fn needs_tool(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        let request_filters = self.request_filters.load();
        [&request_filters.requests, &request_filters.responses]
            .into_iter()
            .flat_map(|index| index.matching_served(call, agent, who.entity()))
            .any(|reflex| {
                let reads_tool = |calls: &CallTrigger| calls.reads(Input::Tool);
                reflex
                    .current()
                    .manifest()
                    .calls
                    .as_ref()
                    .is_some_and(reads_tool)
            })
    }

    fn response_rules(
        &self,
        intercepted: &InterceptedCall<'_>,
        agent: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>> {
        let call = intercepted.call;
        let caller = intercepted.who.entity();
        let request_filters = self.request_filters.load();
        let [before, after] = self.answer_stages(&request_filters, intercepted);
        let has_placeholders = before.is_some() || after.is_some();
        let matching = match agent {
            _ if request_filters.responses.is_empty() && !has_placeholders => return None,
            Some(agent) => {
                let names = self.guarded_names(&request_filters, call, agent);
                request_filters
                    .responses
                    .matching_any(names.iter().map(String::as_str), caller)
            }
            None => request_filters.responses.matching(None, caller),
        };
        if matching.is_empty() && !has_placeholders {
            return None;
        }
        let facts = self.facts(intercepted, agent, None);
        let mut stages = Vec::new();
        let mut unreadable = None;
        for reflex in matching
            .into_iter()
            .filter(|reflex| self.may_see(reflex, agent))
        {
            let version = reflex.version();
            let calls = version.manifest().calls.as_ref();
            let Some(calls) = calls.filter(|_| sees(calls, call, facts.is_server)) else {
                continue;
            };
            match CallInput::new(
                calls,
                intercepted,
                &facts.request,
                facts.is_server,
                facts.now,
            ) {
                Ok(input) => stages.push(Stage::new(Arc::clone(reflex), version, input, call)),
                Err(error) => {
                    let denial = cannot_read(reflex, version.manifest(), facts.now, &error);
                    unreadable = unreadable.or(denial);
                }
            }
        }
        if stages.is_empty() && unreadable.is_none() && !has_placeholders {
            return None;
        }
        let context = Context {
            executor: Arc::clone(&self.executor),
            clock: Arc::clone(&self.clock),
            started: self.started,
            lineage: intercepted
                .lineage
                .of_request(intercepted.who.origin().svid()),
            subject: facts.subject,
        };
        Some(Box::new(Pipeline {
            context,
            before,
            stages,
            after,
            unreadable,
        }))
    }

    fn store_masked_values(
        &self,
    ) -> Option<futures_util::future::BoxFuture<'_, Result<(), Failure>>> {
        if self.masked_values.is_saved() {
            return None;
        }
        let values = Arc::clone(&self.masked_values);
        Some(Box::pin(kgents_ports::blocking(move || {
            values.save().map_err(|error| {
                let cause = error_chain(&error);
                tracing::error!(
                    code = error.code(),
                    cause,
                    "cannot store the hashes of masked values"
                );
                let message = "cannot store which values were masked, so the call was not sent";
                Failure::new(FailureKind::Unavailable, message)
                    .hint("try again; if it fails again, check the mesh's disk or database")
            })
        })))
    }

    /// Fails with [`Throttled`] and a retry delay if a rate limit set by a reflex is exhausted.
    fn check_rate_limit(&self, call: LimitedCall<'_>, caller: &Principal) -> Result<(), Throttled> {
        self.executor
            .limits
            .check_rate_limit(call, caller.entity(), self.started.elapsed())
    }
}

/// Records that the host could not read or change a call for a rule. Returns the denial, if the rule
/// is a guard.
fn cannot_read(
    reflex: &Deployed,
    manifest: &Manifest,
    now: Now,
    error: &kgents_content::Error,
) -> Option<RuleDenial> {
    reflex.failed(now.wall_ms, error.to_string());
    manifest.is_guard().then(|| RuleDenial {
        reflex: Arc::clone(&reflex.name),
        reason: error.to_string(),
    })
}

impl Reflexes {
    fn facts<'a>(
        &self,
        intercepted: &InterceptedCall<'a>,
        target: Option<&'a str>,
        skill: Option<String>,
    ) -> Facts<'a> {
        let directory = (self.executor.directory)();
        let agent = target.and_then(|name| directory.agent(name));
        let labelled = agent.and_then(|agent| agent.card.labels.get(SUBJECT_LABEL));
        let subject = intercepted.who.subject().or(labelled.map(String::as_str));
        let mut request = request_metadata(intercepted.call, intercepted.who.entity(), target);
        request.skill = request.skill.or(skill);
        Facts {
            request,
            is_server: agent.is_some_and(|agent| agent.card.is_server()),
            subject: subject.map(str::to_owned),
            now: self.now(),
        }
    }

    /// Runs `matching` in order, until one denies the request.
    fn run_request_rules(
        &self,
        matching: &[&Arc<Deployed>],
        intercepted: &InterceptedCall<'_>,
        target: Option<&str>,
        skill: Option<String>,
    ) -> Verdict {
        let mut verdict = Verdict::default();
        if matching.is_empty() {
            return verdict;
        }
        let facts = self.facts(intercepted, target, skill);
        let mut allowed_by = None;
        let mut model = None;
        self.executor.metrics.record_runs("request", matching.len());
        for &reflex in matching {
            let tenant = reflex.tenant();
            let version = reflex.version();
            let manifest = version.manifest();
            if (allowed_by == Some(tenant) && !version.rule.is_placeholder())
                || !self.may_see(reflex, target)
                || !sees(manifest.calls.as_ref(), intercepted.call, facts.is_server)
            {
                continue;
            }
            let seen = InterceptedCall {
                call: verdict.changed.as_deref().unwrap_or(intercepted.call),
                model: model.as_deref().or(intercepted.model),
                ..*intercepted
            };
            let (mut decision, changed) =
                match self.run_rule(reflex, &version, &seen, &facts, &mut verdict.masks) {
                    Ok(Some(decided)) => decided,
                    Ok(None) => continue,
                    Err(error) => match cannot_read(reflex, manifest, facts.now, &error) {
                        None => continue,
                        refused => return Verdict { refused, ..verdict },
                    },
                };
            verdict.reports.append(&mut decision.reports);
            verdict
                .matches
                .extend(decision.matched.into_audit(manifest));
            if changed.canary.is_some() && is_deferred(reflex, intercepted.call) {
                let reason = "the canary is ignored, because the rule runs after routing; put it in a \
                              rule of its own that has no memory and reads no text, skill or tool";
                reflex.failed(facts.now.wall_ms, reason.to_owned());
            }
            let reflex = || Arc::clone(&reflex.name);
            if let Some(reason) = decision.denies {
                let reflex = reflex();
                verdict.refused = Some(RuleDenial { reflex, reason });
                break;
            }
            if tenant.is_none() {
                let route = decision.route.map(|agent| (reflex(), agent));
                let route = route.map(|(reflex, agent)| RouteOverride { reflex, agent });
                verdict.route_override = verdict.route_override.or(route);
            }
            verdict.canary = verdict.canary.or(changed.canary);
            model = changed.model.or(model);
            verdict.changed = changed.call.map(Box::new).or(verdict.changed);
            if decision.allows {
                allowed_by = Some(tenant);
            }
        }
        verdict
    }

    /// Runs one rule, and applies its changes. Returns `None` if it has no effect.
    fn run_rule(
        &self,
        reflex: &Arc<Deployed>,
        version: &Version,
        seen: &InterceptedCall<'_>,
        facts: &Facts<'_>,
        masks: &mut Option<Arc<Masks>>,
    ) -> Result<Option<(RequestDecision, call_rule::Changed)>, kgents_content::Error> {
        let manifest = version.manifest();
        let lineage = |_: &str| seen.lineage.of_request(seen.who.origin().svid());
        let run = |bytes, activation: Activation<'_>| {
            let act = |manifest: &_, reaction: &_| {
                self.executor.act(reflex, manifest, &activation, reaction)
            };
            sized(bytes, || reflex.run(&activation, act))
        };
        let now = facts.now;
        let subject = facts.subject.as_deref();
        let Some(calls) = &manifest.calls else {
            let mut request = facts.request.to_request();
            if manifest.reads_words {
                let may_deny = manifest.may.contains(&ReflexAction::Deny);
                let words = words(
                    seen.call,
                    if may_deny { usize::MAX } else { TEXT_BYTES_MAX },
                );
                request.text = words.text;
                request.headers = words.headers;
            }
            let bytes = request.text.len();
            let stimulus = Stimulus {
                now: moment(now.wall_ms),
                group: None,
                cause: Cause::Request(request),
            };
            let activation = Activation {
                stimulus: &stimulus,
                call: None,
                memory_key: "",
                now,
                subject,
                seen: 0,
                lineage: &lineage,
            };
            return Ok(run(bytes, activation).map(|decision| (decision, Default::default())));
        };
        let mut input = CallInput::new(calls, seen, &facts.request, facts.is_server, now)?;
        if calls.reads(Input::Text) {
            let guards = [ReflexAction::Deny, ReflexAction::Redact];
            if guards.iter().any(|action| manifest.may.contains(action)) {
                kgents_content::check_readable(seen.call)?;
            }
            input.set_text(match calls.skips {
                Some(Skipped::EarlierTurns) => kgents_content::newest_turn_text(seen.call)?,
                _ => kgents_content::request_text(seen.call)?,
            });
        }
        let activation = input.activation(now, subject, &lineage);
        let decision = run(input.call.content_bytes(), activation);
        let has_fired = decision.is_some();
        // A condition cannot see a remembered value, so that is masked even if the rule does not fire.
        if !has_fired && calls.placeholders.iter().all(|own| own.text.is_some()) {
            return Ok(None);
        }
        let mut decision = decision.unwrap_or_default();
        let rerun = |text| {
            let mut input =
                CallInput::new(calls, seen, &facts.request, facts.is_server, now).ok()?;
            input.set_text(text);
            let activation = input.activation(now, subject, &lineage);
            reflex.run_without_effects(version, &activation, |manifest: &_, reaction: &_| {
                self.executor.act(reflex, manifest, &activation, reaction)
            })
        };
        let changed = if manifest.mode.is_enforce() && decision.denies.is_none() {
            let changes = std::mem::take(&mut decision.changes);
            let masks = MaskState {
                remembered: &self.masked_values,
                masks,
                matched: &mut decision.matched,
                rerun: &rerun,
                has_fired,
                text: &input.call.text,
                now_ms: now.wall_ms,
            };
            sized(input.call.content_bytes(), || {
                call_rule::apply(manifest, seen, changes, masks)
            })?
        } else {
            call_rule::Changed::default()
        };
        Ok(Some((decision, changed)))
    }
}

fn request_metadata<'a>(
    call: &Call,
    caller: &'a str,
    target: Option<&'a str>,
) -> RequestMetadata<'a> {
    RequestMetadata {
        method: call.operation.name(),
        caller,
        target,
        skill: named_skill(call),
    }
}

/// The text of a message or a routing query.
fn message_text(call: &Call) -> &str {
    match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => &message.text,
        Operation::Route(route) => &route.text,
        _ => "",
    }
}

/// Extracts the headers and the first `bytes_max` bytes of the text of a call.
fn words(call: &Call, bytes_max: usize) -> Words {
    let text = message_text(call);
    let text = text.get(..text.floor_char_boundary(bytes_max));
    Words {
        text: text.unwrap_or_default().to_owned(),
        headers: call.headers.clone(),
    }
}
