//! Decides what an attempt is charged, and records what later calls need to know of it.

use kgents_exchange::Interaction;

use crate::attempt::Attempt;
use crate::candidates::Candidate;
use crate::cap;
use crate::meter::{Bound, Ending, Meter};
use crate::prefixes::Prefixes;
use crate::price::Price;
use crate::request::{Mode, Request};
use crate::stored::Issued;
use crate::usage::Usage;

/// Sets what the attempt is charged, and the size of the state that it stored.
pub(crate) fn settle(
    attempt: &mut Attempt<'_>,
    ending: Ending,
    prefixes: &Prefixes,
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
    let some = |tokens: u64| (tokens > 0).then_some(tokens);
    let first_token = progress.first_token.filter(|_| bound.is_stream);
    let first_token = first_token.map(|at| at - interaction.context().timing.started);
    interaction.used(usage.total());
    interaction.set_inference(kgents_audit::Inference {
        model: candidate.target.model.clone(),
        alias: candidate.target.is_aliased.then(|| attempt.name.to_owned()),
        provider: Some(candidate.target.provider.name.clone()),
        input_tokens: Some(usage.input),
        output_tokens: Some(usage.output),
        cost_micros: cost(request, candidate, &progress.meter, usage, is_estimate),
        cached_input_tokens: some(usage.cached),
        cache_write_tokens: some(usage.cache_write),
        reasoning_tokens: some(usage.reasoning),
        estimated: is_estimate,
        output_cap: attempt.additions.cap,
        first_token_ms: first_token.map(|elapsed| elapsed.as_millis() as u64),
    });
    if request.mode == Mode::Estimate && usage.input > 0 {
        let scope = candidate.scope.clone();
        let report = progress.meter.prompt_usage();
        prefixes.record(scope, &request.prompt, candidate.estimate, report);
    }
    // An estimate is no upper bound, so a follow-up's worst case is the bound itself.
    let is_bounded = is_estimate && request.mode == Mode::WorstCase;
    let (input, output) = if is_bounded {
        (bound.input, bound.output)
    } else {
        (usage.input, usage.output)
    };
    for (id, kind) in &progress.issued {
        let tokens = match kind {
            Issued::Response => input.saturating_add(output),
            Issued::Item => output,
            Issued::Unsized => continue,
        };
        let context = candidate.target.provider.context_tokens;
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

/// The cost in millionths: each model's tokens at its own prices, and the fees.
fn cost(
    request: &Request,
    candidate: &Candidate,
    meter: &Meter,
    usage: Usage,
    is_estimate: bool,
) -> Option<u64> {
    let own = candidate.price.as_ref()?;
    // A call that used nothing has no fee.
    if usage.total() == 0 {
        return Some(0);
    }
    let tiers = [meter.tier.as_deref(), request.service_tier.as_deref()];
    let mut rest = usage;
    let mut micros = 0_u64;
    for (model, round) in &meter.rounds {
        if let Some(price) = model
            .as_deref()
            .and_then(|it| other_price(candidate, it, true))
        {
            micros = micros.saturating_add(price.micros(round, tiers));
            rest = rest.without(*round);
        }
    }
    // Without rounds, only the response's `model` tells that a fallback answered.
    let answered = meter.model.as_deref().filter(|_| meter.rounds.is_empty());
    let price = answered.and_then(|model| other_price(candidate, model, false));
    micros = micros.saturating_add(price.as_ref().unwrap_or(own).micros(&rest, tiers));
    for (feature, fee) in &candidate.fees {
        let tool = feature
            .strip_prefix("tools=")
            .filter(|_| request.mode == Mode::Estimate);
        let uses =
            tool.and_then(|tool| meter.uses.of(tool, request.shows_tool_uses(), !is_estimate));
        micros = micros.saturating_add(fee.saturating_mul(uses.unwrap_or(1)));
    }
    Some(micros)
}

/// The price of a model that a provider reports, unless that is the call's own or has none. Providers
/// add a date to the name that they were given.
fn other_price(candidate: &Candidate, reported: &str, may_be_unnamed: bool) -> Option<Price> {
    let own = &candidate.target.model;
    let is_named = |name: &&String| {
        let rest = reported.strip_prefix(name.as_str());
        rest.is_some_and(|rest| !rest.contains(char::is_alphabetic))
    };
    let names = candidate.named.iter().chain([own]);
    let model = match names.filter(is_named).max_by_key(|name| name.len()) {
        Some(name) if name == own => return None,
        Some(name) => name,
        None if may_be_unnamed => reported,
        None => return None,
    };
    candidate.price_of(model)
}
