//! Runs the response rules of one call. Each rule is a stage that gets the events of the stage before
//! it, so it sees the response as the earlier rules have changed it.
//!
//! A response keeps the versions that it began with. A rule's actions and memory take effect once, when
//! the response ends.

use super::call_rule::{self, CallInput, sized};
use super::deployed::{Deployed, Effects, Now};
use super::executor::{Executor, RequestDecision};
use super::matched::Matched;
use super::placeholders::AnswerStage;
use super::version::Version;
use kgents_audit::ReflexMatch;
use kgents_content::{Delivery, Edits, Protocol, ResponseFilter, Scan, Text};
use kgents_engine::reflexes::{Input, Skipped, call};
use kgents_ports::clock::Clock;
use kgents_ports::lineage::Lineage;
use kgents_ports::{Ending, ResponseOutcome, ResponseRules, RuleDenial};
use kgents_types::fault::AgentFault;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, ResultMetadata, TaskState};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The facts about a call that all of its stages share.
pub(super) struct Context {
    pub executor: Arc<Executor>,
    pub clock: Arc<dyn Clock>,
    /// The start of the reflexes' monotonic time.
    pub started: Instant,
    pub lineage: Lineage,
    pub subject: Option<String>,
}

/// The response rules of one call, in the order in which they run.
pub(super) struct Pipeline {
    pub context: Context,
    /// Refuses a model's tool calls that carry a one-way placeholder.
    pub before: Option<AnswerStage>,
    pub stages: Vec<Stage>,
    /// Restores masked values. A failure keeps its placeholders, because it is logged.
    pub after: Option<AnswerStage>,
    /// Set if a guard cannot read the request, and so must withhold its response.
    pub unreadable: Option<RuleDenial>,
}

/// One rule, and the text that it holds back.
pub(super) struct Stage {
    protocol: Protocol,
    filter: ResponseFilter,
    rule: StageRule,
}

struct StageRule {
    reflex: Arc<Deployed>,
    version: Arc<Version>,
    input: CallInput,
    reads_text: bool,
    is_guard: bool,
    /// Whether its last run takes actions and updates its memory.
    has_effects: bool,
    matched: Matched,
    /// Whether the run log has `matched`.
    is_recorded: bool,
}

impl Context {
    fn now(&self) -> Now {
        Now {
            wall_ms: self.clock.now_ms(),
            steady: self.started.elapsed(),
        }
    }
}

impl Stage {
    pub fn new(
        reflex: Arc<Deployed>,
        version: Arc<Version>,
        input: CallInput,
        call: &Call,
    ) -> Self {
        let manifest = version.manifest();
        let reads = |input| manifest.calls.as_ref().is_some_and(|it| it.reads(input));
        let protocol = match &call.operation {
            Operation::Mcp(_) => Protocol::Mcp,
            Operation::Infer(request) => Protocol::Model(request.api),
            _ => Protocol::A2a,
        };
        let delivery = if manifest.needs_whole_response() {
            Delivery::Whole
        } else {
            Delivery::Incremental
        };
        let reads_text = reads(Input::Text);
        let is_guard = manifest.is_guard();
        let mut filter = ResponseFilter::new(protocol, delivery);
        let skips = manifest.calls.as_ref().and_then(|it| it.skips);
        filter.skips_tool_calls = skips == Some(Skipped::ToolCalls);
        Self {
            protocol,
            filter,
            rule: StageRule {
                reflex,
                version,
                input,
                reads_text,
                is_guard,
                has_effects: true,
                matched: Matched::default(),
                is_recorded: false,
            },
        }
    }

    /// Passes `value` through `filter`, which scans with this rule. A rule that is no guard only
    /// observes, so its result is `unchanged(value)`. An `ending` marks the last scan.
    fn pass<V: Clone, T>(
        &mut self,
        context: &Context,
        (value, ending): (V, Option<Ending>),
        unchanged: impl FnOnce(V) -> T,
        filter: impl FnOnce(&mut ResponseFilter, V, Scan<'_>) -> Result<T, Failure>,
    ) -> Result<T, RuleDenial> {
        let rule = &mut self.rule;
        if !rule.is_guard && !rule.reads_text {
            if rule.has_effects && ending.is_some() {
                let _ = rule.scan(context, Text::default(), true, ending);
            }
            return Ok(unchanged(value));
        }
        let observed = (!rule.is_guard).then(|| value.clone());
        let mut scan = |text, is_last| rule.scan(context, text, is_last, ending);
        let filtered = filter(&mut self.filter, value, &mut scan);
        let Some(observed) = observed else {
            return filtered.map_err(|failure| RuleDenial {
                reflex: Arc::clone(&rule.reflex.name),
                reason: failure.message,
            });
        };
        if let Err(failure) = filtered {
            rule.reflex.failed(context.now().wall_ms, failure.message);
            rule.reads_text = false;
        }
        Ok(unchanged(observed))
    }

    fn push(
        &mut self,
        context: &Context,
        event: Payload,
        ending: Option<Ending>,
    ) -> Result<Vec<Payload>, RuleDenial> {
        self.pass(
            context,
            (event, ending),
            |event| vec![event],
            |filter, event, scan| filter.push(event, ending.is_some(), scan),
        )
    }

    fn push_all(
        &mut self,
        context: &Context,
        events: Vec<Payload>,
    ) -> Result<Vec<Payload>, RuleDenial> {
        let mut passed = Vec::with_capacity(events.len());
        for event in events {
            passed.extend(self.push(context, event, None)?);
        }
        Ok(passed)
    }
}

impl StageRule {
    /// Runs the rule on a piece of the response. A denial is a failure whose message is the reason.
    fn scan(
        &mut self,
        context: &Context,
        text: Text,
        is_last: bool,
        ending: Option<Ending>,
    ) -> Result<Edits, Failure> {
        let now = context.now();
        let ending = ending.filter(|_| is_last);
        if self.reads_text {
            self.input.set_text(text);
        }
        self.input.call.now = super::moment(now.wall_ms);
        self.input.call.response = Some(response(is_last, ending));
        let decision = sized(self.input.call.text.len(), || {
            self.run(context, now, self.has_effects && ending.is_some())
        });
        self.input.set_text(Text::default());
        let Some(mut decision) = decision else {
            return Ok(Edits::default());
        };
        self.matched.merge(decision.matched);
        match decision.denies {
            Some(reason) => Err(Failure::new(FailureKind::Denied, reason)),
            None => Ok(call_rule::take_edits(&mut decision.changes)),
        }
    }

    fn run(&mut self, context: &Context, now: Now, has_effects: bool) -> Option<RequestDecision> {
        let reflex = &self.reflex;
        let executor = &context.executor;
        let lineage = |_: &str| context.lineage.clone();
        let activation = self
            .input
            .activation(now, context.subject.as_deref(), &lineage);
        let act =
            |manifest: &_, reaction: &_| executor.act(reflex, manifest, &activation, reaction);
        if !has_effects || !reflex.is_active(&self.version.manifest().version) {
            return reflex.run_without_effects(&self.version, &activation, act);
        }
        executor.metrics.record_runs("response", 1);
        let decision = reflex.run(&activation, |manifest: &_, reaction: &_| {
            let (decision, mut effects): (_, Effects) = act(manifest, reaction)?;
            // The run log gets one entry for the response, with the matches of earlier events.
            let mut earlier = self.matched.summaries();
            earlier.retain(|summary| !effects.summaries.contains(summary));
            effects.summaries.extend(earlier);
            effects.matched.merge(self.matched.clone());
            Ok((decision, effects))
        });
        self.is_recorded = decision.is_some();
        decision
    }
}

fn response(is_last: bool, ending: Option<Ending>) -> call::Response {
    let latency = ending.map_or(0, |ending| ending.latency.as_nanos());
    call::Response {
        is_last,
        outcome: match ending.map(|ending| ending.outcome) {
            None | Some(ResponseOutcome::Ok) => call::Outcome::Ok,
            Some(ResponseOutcome::Error) => call::Outcome::Error,
            Some(ResponseOutcome::Timeout) => call::Outcome::Timeout,
        },
        latency: i64::try_from(latency).unwrap_or(i64::MAX),
    }
}

/// A response that reports a failed task is an error, also if it only reads that task.
fn with_state(mut ending: Ending, last: &Payload) -> Ending {
    if ResultMetadata::of(last).state == Some(TaskState::Failed) {
        ending.outcome = ResponseOutcome::Error;
    }
    ending
}

impl Pipeline {
    fn check_readable(&self) -> Result<(), RuleDenial> {
        self.unreadable.clone().map_or(Ok(()), Err)
    }

    /// Turns off the effects of the rules that skip errors which are not the agent's fault.
    fn skip_caller_error(&mut self) {
        for Stage { rule, .. } in &mut self.stages {
            let calls = rule.version.manifest().calls.as_ref();
            rule.has_effects &= !calls.is_some_and(|calls| calls.reads(Input::ErrorCause));
        }
    }
}

impl ResponseRules for Pipeline {
    fn push(&mut self, event: Payload) -> Result<Vec<Payload>, RuleDenial> {
        self.check_readable()?;
        let mut events = vec![event];
        if let Some(stage) = &mut self.before {
            events = stage.push(events, false)?;
        }
        for stage in &mut self.stages {
            events = stage.push_all(&self.context, events)?;
        }
        match &mut self.after {
            Some(stage) => stage.push(events, false),
            None => Ok(events),
        }
    }

    fn end(&mut self, last: Option<Payload>, ending: Ending) -> Result<Vec<Payload>, RuleDenial> {
        self.check_readable()?;
        let ending = last
            .as_ref()
            .map_or(ending, |last| with_state(ending, last));
        // The agent has answered, with a tool's error result or a failed task.
        if ending.outcome == ResponseOutcome::Error {
            self.skip_caller_error();
        }
        let context = &self.context;
        let has_last = last.is_some();
        let mut events = Vec::from_iter(last);
        if let Some(stage) = &mut self.before {
            events = stage.end(events, has_last)?;
        }
        for stage in &mut self.stages {
            let last = events.pop_if(|_| has_last);
            events = stage.push_all(context, events)?;
            events.extend(match last {
                Some(last) => stage.push(context, last, Some(ending))?,
                None => stage.pass(
                    context,
                    ((), Some(ending)),
                    |()| Vec::new(),
                    |filter, (), scan| filter.finish(scan),
                )?,
            });
        }
        match &mut self.after {
            Some(stage) => stage.end(events, has_last),
            None => Ok(events),
        }
    }

    fn fail(&mut self, failure: Failure, ending: Ending) -> Result<Failure, RuleDenial> {
        self.check_readable()?;
        // One caller can provoke a 429.
        if matches!(failure.agent_fault(), None | Some(AgentFault::Overloaded)) {
            self.skip_caller_error();
        }
        self.stages.iter_mut().try_fold(failure, |failure, stage| {
            let failure = (failure, Some(ending));
            stage.pass(&self.context, failure, |it| it, ResponseFilter::fail)
        })
    }

    fn filter(&mut self, document: Payload) -> Result<Payload, RuleDenial> {
        self.check_readable()?;
        let ending = Ending {
            outcome: ResponseOutcome::Ok,
            latency: Duration::ZERO,
        };
        let ending = Some(with_state(ending, &document));
        let mut stages = self.stages.iter_mut();
        stages.try_fold(document, |document, stage| {
            stage.rule.has_effects = false;
            let mut own = ResponseFilter::new(stage.protocol, Delivery::Incremental);
            let filter = |_: &mut _, document, scan: Scan<'_>| {
                let filtered = own.push(document, true, scan)?.pop();
                filtered.ok_or_else(|| kgents_ports::bug())
            };
            stage.pass(&self.context, (document, ending), |it| it, filter)
        })
    }

    fn is_guarded(&self) -> bool {
        self.unreadable.is_some() || self.stages.iter().any(|stage| stage.rule.is_guard)
    }

    fn into_matches(self: Box<Self>) -> Vec<ReflexMatch> {
        let now_ms = self.context.clock.now_ms();
        let matches = self.stages.into_iter().filter_map(|Stage { rule, .. }| {
            if !rule.is_recorded && !rule.matched.is_empty() {
                rule.reflex
                    .record_matched(&rule.version, now_ms, &rule.matched);
            }
            rule.matched.into_audit(rule.version.manifest())
        });
        matches.collect()
    }
}
