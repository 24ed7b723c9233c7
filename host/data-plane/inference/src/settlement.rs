//! Decides what an attempt is charged, and records what later calls need to know of it.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use kgents_exchange::Interaction;
use quick_cache::sync::Cache;

use crate::attempt::Attempt;
use crate::bill::Used;
use crate::cap;
use crate::catalog::Target;
use crate::hosted::HostedTools;
use crate::meter::{Bound, Ending};
use crate::prefixes::Prefixes;
use crate::request::Mode;
use crate::stored::Issued;

/// The shortest time between two warnings about the prices of one model.
const WARN_EVERY: Duration = Duration::from_secs(600);
const WARNED_MAX: usize = 1024;

/// When each provider's model was last warned of.
static WARNED: LazyLock<Cache<(String, String), Instant>> =
    LazyLock::new(|| Cache::new(WARNED_MAX));

/// Sets what the attempt is charged, and the size of the state that it stored.
pub(crate) fn settle(
    attempt: &mut Attempt<'_>,
    ending: Ending,
    prefixes: &Prefixes,
    hosted_tools: &HostedTools,
    interaction: &mut Interaction,
) {
    let silence = attempt.progress.last_activity.map(|last| last.elapsed());
    attempt.progress.meter.waited(silence.unwrap_or_default());
    let request = attempt.request;
    let candidate = attempt.candidate;
    let progress = &attempt.progress;
    let bound = bound(attempt, ending);
    let (usage, is_estimate) = if request.is_charged() {
        progress.meter.charge(ending, bound)
    } else {
        Default::default()
    };
    let used = Used {
        request,
        candidate,
        meter: &progress.meter,
        usage,
        is_estimate,
    };
    let bill = used.bill();
    let cost_micros = bill.as_ref().map(|bill| bill.micros);
    let unpriced = bill.unwrap_or_default().unpriced;
    log_unpriced(&candidate.target, &unpriced);
    let charged = if usage.total() > 0 {
        usage.plus(progress.meter.images)
    } else {
        usage
    };
    let some = |tokens: u64| (tokens > 0).then_some(tokens);
    let first_token = progress.first_token.filter(|_| bound.is_stream);
    let first_token = first_token.map(|at| at - interaction.context().timing.started);
    interaction.used(charged.total());
    interaction.set_inference(kgents_audit::Inference {
        model: candidate.target.model.clone(),
        alias: candidate.target.is_aliased.then(|| attempt.name.to_owned()),
        provider: Some(candidate.target.provider.name.clone()),
        vendor: crate::vendor::of_url(&candidate.target.provider.url).map(str::to_owned),
        input_tokens: Some(charged.input),
        output_tokens: Some(charged.output),
        cost_micros,
        cached_input_tokens: some(usage.cached),
        cache_write_tokens: some(usage.cache_write),
        reasoning_tokens: some(usage.reasoning),
        estimated: is_estimate,
        output_cap: attempt.additions.cap,
        first_token_ms: first_token.map(|elapsed| elapsed.as_millis() as u64),
        unpriced,
    });
    if request.mode == Mode::Estimate && usage.input > 0 {
        let scope = candidate.scope.clone();
        let report = progress.meter.prompt_usage();
        prefixes.record(scope, &request.prompt, candidate.estimate, report);
    }
    hosted_tools.record(&used);
    record_sizes(attempt, &used, bound, interaction);
}

fn log_unpriced(target: &Target, unpriced: &[String]) {
    if unpriced.is_empty() {
        return;
    }
    let key = (target.provider.name.clone(), target.model.clone());
    if WARNED.get(&key).is_some_and(|at| at.elapsed() < WARN_EVERY) {
        return;
    }
    WARNED.insert(key, Instant::now());
    tracing::warn!(
        provider = target.provider.name,
        model = target.model,
        unpriced = unpriced.join(", "),
        "a model call may cost more than it was charged; add the missing prices to mesh.yaml"
    );
}

/// Records how much input a later reference to each of the call's ids adds.
fn record_sizes(
    attempt: &Attempt<'_>,
    used: &Used<'_>,
    bound: Bound,
    interaction: &mut Interaction,
) {
    let request = attempt.request;
    let usage = used.usage;
    // An estimate is no upper bound, so a follow-up's worst case is the bound itself.
    let is_bounded = used.is_estimate && request.mode == Mode::WorstCase;
    let (input, output) = if is_bounded {
        (bound.input, bound.output)
    } else {
        // Each round reads the history again, so the usage has it several times.
        let longest = used.meter.rounds.iter().map(|(_, round)| round.input).max();
        (longest.unwrap_or(usage.input), usage.output)
    };
    let mut issued = attempt.progress.issued.clone();
    let references = request.references.iter();
    let conversations = references.filter(|reference| reference.is_conversation());
    issued.extend(conversations.map(|reference| (reference.id.clone(), Issued::Conversation)));
    for (id, kind) in &issued {
        let tokens = match kind {
            // A call that failed leaves the conversation as it was.
            Issued::Conversation if usage.total() == 0 => continue,
            Issued::Response | Issued::Conversation => input.saturating_add(output),
            Issued::Item => output,
            Issued::Unsized => continue,
        };
        let context = attempt.candidate.target.provider.context_tokens;
        let tokens = Some(tokens).filter(|tokens| !is_bounded || *tokens < context);
        attempt.own(interaction, id, tokens);
    }
}

fn bound(attempt: &Attempt<'_>, ending: Ending) -> Bound {
    let request = attempt.request;
    let candidate = attempt.candidate;
    let is_stream = request.call.stream;
    let has_run_no_tool = request.shows_tool_uses()
        && (is_stream || ending == Ending::Complete)
        && attempt.progress.meter.uses.total() == 0;
    let unused = if has_run_no_tool {
        candidate.tool_input
    } else {
        0
    };
    let input = candidate.input.saturating_sub(unused);
    Bound {
        input,
        input_estimate: input.saturating_sub(request.input.slack()),
        output: cap::output(request, candidate, attempt.additions.cap),
        is_stream,
        estimate: (request.mode == Mode::Estimate).then_some(candidate.estimate),
    }
}
