//! Formats the one-sentence explanation of a decision, with the deciding numbers.
//!
//! The texts are for people. Nothing parses them, and the decision history does not store them.

use crate::classify::{Classed, Classified, Tier};
use crate::question::{
    Alternative, Holder, Named, NearMisses, Question, Remembered, Ruled, Similar,
};
use crate::search::Judgement;

/// Maximum number of characters of the request that a reason quotes.
const QUOTE_CHARS_MAX: usize = 60;

/// Explains an exact match.
pub fn exact(chosen: &Named) -> String {
    let agent = &chosen.agent;
    let via = &chosen.via;
    match via.as_str() {
        "name" => format!("the request names agent `{agent}`"),
        "example" => format!("an operator's example assigns this exact text to agent `{agent}`"),
        "feedback" => format!("your feedback assigned this exact text to agent `{agent}`"),
        "alias" => format!("the request names an alias of agent `{agent}`"),
        "skill" => format!("the request names a skill that only agent `{agent}` has"),
        _ => format!("the request matches agent `{agent}` exactly"),
    }
}

/// Explains a decision made by a rule.
pub fn rule(ruled: &Ruled) -> String {
    let rule = quote(&ruled.rule);
    format!("rule `{rule}` routes this request to `{}`", ruled.agent)
}

/// Explains that no agent has the requested name.
pub fn unknown_target(target: &str) -> String {
    format!("no agent named `{}`", quote(target))
}

/// Explains a cache hit.
pub fn cached(found: &Remembered, confidence: f32) -> String {
    let agent = &found.agent;
    let confidence = percent(confidence);
    match &found.instead_of {
        Some(old) => format!(
            "the same request went to `{old}` before, with {confidence} confidence; \
             `{old}` is deprecated, and its successor is `{agent}`"
        ),
        None => format!("the same request went to `{agent}` before, with {confidence} confidence"),
    }
}

/// Explains the reuse of a similar request's decision.
pub fn similar(found: &Similar, confidence: f32) -> String {
    format!(
        "a similar request (cosine {}) went to `{}` before; this one matches with {} confidence",
        hundredths(found.cosine),
        found.agent,
        percent(confidence)
    )
}

/// Explains a decision made by the classifier.
pub fn classified(best: &Classed, all: &Classified) -> String {
    let encoder = match all.tier {
        Tier::Words => "static encoder",
        Tier::Sentences => "sentence encoder",
    };
    // `format!` would take a fifteenth of the guest's time for a typical request.
    [
        "`",
        &best.agent,
        "` matches",
        &on_skill(&best.skill),
        " with ",
        &percent(best.confidence),
        " confidence (trained on its examples, ",
        encoder,
        "; ",
        &percent(all.in_scope),
        " likely in scope)",
    ]
    .concat()
}

/// Explains that the conversation's agent is also the best match.
pub fn conversation_matches(holder: &Holder, confidence: f32) -> String {
    let agent = &holder.agent;
    let confidence = percent(confidence);
    format!("the conversation stays with `{agent}`, which matches with {confidence} confidence")
}

/// Explains that another agent matches, but the message probably continues the conversation.
pub fn same_subject(holder: &Holder, rival: &Alternative, new_subject: f32, needed: f32) -> String {
    format!(
        "the conversation stays with `{}`; `{}` matches at {}, but a new subject is {} likely, \
         below the {} needed to switch",
        holder.agent,
        rival.agent,
        percent(rival.confidence),
        percent(new_subject),
        percent(needed)
    )
}

/// Explains that the conversation continues because no stage accepted an agent.
pub fn conversation_continues(holder: &Holder, rival: Option<&Alternative>) -> String {
    let agent = &holder.agent;
    match rival {
        Some(rival) => format!(
            "the conversation stays with `{agent}`: no other agent matches well enough{}",
            closest(rival)
        ),
        None => format!("the conversation stays with `{agent}`: no other agent matches"),
    }
}

/// Explains that the message and the earlier turns together choose an agent that no stage accepted.
pub fn conversation_moves(chosen: &Holder, confidence: f32, holder: Option<&Holder>) -> String {
    let agent = &chosen.agent;
    let confidence = percent(confidence);
    let reason =
        format!("`{agent}` is the most likely agent for this conversation, at {confidence}");
    match holder {
        Some(holder) => conversation_left(&reason, holder),
        None => reason,
    }
}

/// Appends to `reason` that the request leaves its conversation.
pub fn conversation_left(reason: &str, holder: &Holder) -> String {
    let agent = &holder.agent;
    format!("{reason}; this leaves the conversation with `{agent}`")
}

/// Explains a decision made by the search.
pub fn searched(best: &Judgement) -> String {
    let agent = &best.agent;
    let skill = on_skill(&best.skill);
    let confidence = percent(best.confidence);
    let scores = scores(best);
    format!("`{agent}` matches{skill} with {confidence} confidence{scores}")
}

/// Explains a match with a built-in agent's keyword rules.
pub fn builtin(agent: &str) -> String {
    let topic = match agent {
        "n-gent" => "about the audit trail",
        "t-gent" => "about a permission",
        "b-gent" => "about budgets",
        _ => "what the agents can do",
    };
    format!("the request asks {topic}, which `{agent}` answers")
}

/// Explains why a question about an agent is refused, and not sent to that agent.
pub fn about_agent(builtin: &str) -> String {
    format!(
        "the request is a question about an agent, which only `{builtin}` answers; you may not use it, or the threshold is too high"
    )
}

/// Explains the choice among several agents that share a name.
pub fn disambiguated(question: &Question, shared_by: usize, best: &Judgement) -> String {
    let name = quoted_name(question);
    let agent = &best.agent;
    let confidence = percent(best.confidence);
    let scores = scores(best);
    format!(
        "{shared_by} agents share `{name}`; `{agent}` matches with {confidence} confidence{scores}"
    )
}

/// Explains that several agents share a name and none reaches the threshold.
pub fn ambiguous(question: &Question, shared_by: usize, best: Option<&Alternative>) -> String {
    let name = quoted_name(question);
    let closest = best.map_or_else(String::new, closest);
    let accept = percent(question.accept);
    format!("{shared_by} agents share `{name}`, and none reaches the {accept} threshold{closest}")
}

/// Explains why the fallback agent gets the request.
pub fn fallback(agent: &str, question: &Question, near: &NearMisses) -> String {
    let accept = percent(question.accept);
    let why = match tie(near) {
        Some(tie) => format!("{tie}; none reaches the {accept} threshold"),
        None => {
            let closest = near.misses.first().map_or_else(String::new, closest);
            format!("no agent reaches the {accept} threshold{closest}")
        }
    };
    format!("{why}; using the fallback agent `{agent}`")
}

/// Explains that no agent reached the threshold and there is no fallback agent.
pub fn no_match(question: &Question, near: &NearMisses) -> String {
    if question.text.trim().is_empty() {
        return "the request has no text to route by".to_owned();
    }
    let accept = percent(question.accept);
    match (tie(near), near.misses.first()) {
        (Some(tie), _) => format!("{tie}; none reaches the {accept} threshold"),
        (None, Some(best)) if near.in_scope >= question.accept => format!(
            "the request is in scope, but no agent reaches the {accept} threshold{}",
            closest(best)
        ),
        (None, Some(best)) => format!(
            "no agent handles this request{}, below the {accept} threshold",
            closest(best)
        ),
        (None, None) => "no agent handles this request, and none comes close".to_owned(),
    }
}

/// Names the agents that an ambiguous request could be for.
fn tie(near: &NearMisses) -> Option<String> {
    let (last, others) = near.ambiguous.split_last()?;
    let others: Vec<String> = others.iter().map(with_confidence).collect();
    let others = others.join(", ");
    let last = with_confidence(last);
    Some(format!(
        "the request is ambiguous between {others} and {last}"
    ))
}

fn closest(best: &Alternative) -> String {
    format!("; the closest is {}", with_confidence(best))
}

fn with_confidence(alternative: &Alternative) -> String {
    let confidence = percent(alternative.confidence);
    format!("`{}` at {confidence}", alternative.agent)
}

fn on_skill(skill: &str) -> String {
    match skill {
        "" => String::new(),
        skill => [" on skill `", skill, "`"].concat(),
    }
}

fn scores(best: &Judgement) -> String {
    let Some(features) = best.features else {
        return String::new();
    };
    let coverage = hundredths(features.coverage);
    if !best.vectors {
        return format!(" (coverage {coverage}, no encoder)");
    }
    let cosine = hundredths(features.cosine);
    let (position, margin) = match features.cosine_margin {
        margin if margin < 0.0 => ("behind", hundredths(-margin)),
        margin => ("ahead", hundredths(margin)),
    };
    format!(" (cosine {cosine}, {position} by {margin}, coverage {coverage})")
}

fn quoted_name(question: &Question) -> String {
    quote(question.target.as_deref().unwrap_or(&question.text))
}

/// Truncates the caller's text, and blanks its control characters and backticks.
fn quote(text: &str) -> String {
    let mut quoted: String = text
        .chars()
        .take(QUOTE_CHARS_MAX)
        .map(|c| if c.is_control() || c == '`' { ' ' } else { c })
        .collect();
    if text.chars().nth(QUOTE_CHARS_MAX).is_some() {
        quoted.push('…');
    }
    quoted
}

/// Formats a probability as `93 %`.
pub(crate) fn percent(probability: f32) -> String {
    let mut text = whole_hundredths(probability).to_string();
    text.push_str(" %");
    text
}

/// Formats a score from 0.0 to 1.0 as `0.93`.
fn hundredths(score: f32) -> String {
    let hundredths = whole_hundredths(score);
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

/// Rounds down, so that a value below a threshold never prints as the threshold. Formatting
/// goes through integers because float formatting would add 20 KB to the component.
fn whole_hundredths(value: f32) -> u32 {
    // The small addend keeps 0.29 (stored as 0.28999999) from printing as 0.28.
    (value.clamp(0.0, 1.0) * 100.0 + 1e-3) as u32
}
