//! Separates a request from the text that is pasted with it.
//!
//! The encoders average over a text, so a long paste outweighs a short request. The layout shows
//! where a request can be: before a colon, around a quotation, or in a line or sentence at either
//! end. The host routes each such excerpt, and the most telling one decides.

use crate::builtin::is_builtin;
use crate::question::Decision;

/// Maximum length of a request: a long sentence.
const REQUEST_BYTES_MAX: usize = 200;

/// Minimum length of the rest of the text. A shorter one does not outweigh the request.
const REST_BYTES_MIN: usize = 50;

/// The same for an excerpt without a colon or quotation. A shorter rest is more often the request
/// itself, and the excerpt an aside.
const PASTE_BYTES_MIN: usize = 140;

/// Length from which the decision for the whole text follows the topic of the paste.
const OUTWEIGHED_BYTES: usize = 200;

/// An excerpt that the layout sets off from a long text decides from this confidence on. Below the
/// threshold, the request is then refused rather than sent to the agent for the topic of the paste.
/// Polite phrases reach 0.6 for one agent or another.
const SET_OFF_CONFIDENCE_MIN: f32 = 0.7;

/// Confidence at which any excerpt decides, however well the whole text matches another agent.
const CERTAIN: f32 = 0.95;

/// Each pair of quotation marks; the backtick includes code fences.
const QUOTES: [(char, char); 6] = [
    ('"', '"'),
    ('`', '`'),
    ('“', '”'),
    ('„', '“'),
    ('«', '»'),
    ('「', '」'),
];

/// How clearly the layout sets an excerpt off, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Layout {
    /// A sentence of a paragraph, or a line that is too short to be more than a greeting.
    Sentence,
    /// A line of its own.
    Line,
    /// The words before a colon within a line.
    Label,
    /// A line that ends with a colon, or the words around a quotation.
    Introduction,
}

#[derive(Debug, PartialEq)]
struct Excerpt {
    text: String,
    layout: Layout,
}

/// Returns the parts of a text that may be a request about the rest, at most five.
#[must_use]
pub fn excerpts(text: &str) -> Vec<String> {
    find(text).into_iter().map(|excerpt| excerpt.text).collect()
}

/// Returns the index of the excerpt to route by; `None` for the whole text. `decisions` has one
/// decision for each of [`excerpts`].
#[must_use]
pub fn choose(text: &str, whole: &Decision, decisions: &[Decision]) -> Option<u32> {
    let topic = best_match(whole);
    let topic_confidence = topic.map_or(0.0, |(_, confidence)| confidence);
    let ranks = find(text)
        .into_iter()
        .zip(decisions)
        .map(|(excerpt, decision)| {
            // A greeting or "can you help?" is no question about the mesh.
            let (agent, confidence) =
                best_match(decision).filter(|(agent, _)| !is_builtin(agent))?;
            let is_topic = topic.is_some_and(|(topic, _)| topic == agent);
            let is_telling = match (decision.fallback, excerpt.layout) {
                (false, Layout::Sentence) => confidence >= topic_confidence.min(CERTAIN),
                (false, _) => true,
                (true, Layout::Sentence) => false,
                (true, _) => {
                    !is_topic
                        && confidence >= SET_OFF_CONFIDENCE_MIN
                        && text.len() >= OUTWEIGHED_BYTES
                        && is_clause(&excerpt.text)
                }
            };
            // An excerpt about the topic of a long text is more likely a part of the paste.
            let stands_out = !is_topic && text.len() >= OUTWEIGHED_BYTES;
            // A paste may have a colon of its own.
            let layout = match excerpt.layout {
                Layout::Label => Layout::Line,
                layout => layout,
            };
            is_telling.then_some((layout, stands_out, confidence))
        });
    let telling = (0..)
        .zip(ranks)
        .filter_map(|(index, rank)| Some((index, rank?)));
    let best = telling.reduce(|best, next| if next.1 > best.1 { next } else { best });
    best.map(|(index, _)| index)
}

/// The accepted agent, or else the nearest miss.
fn best_match(decision: &Decision) -> Option<(&str, f32)> {
    if decision.fallback {
        let nearest = decision.alternatives.first()?;
        Some((&nearest.agent, nearest.confidence))
    } else {
        Some((decision.agent.as_deref()?, decision.confidence))
    }
}

fn find(text: &str) -> Vec<Excerpt> {
    let lines = || text.lines().map(str::trim).filter(|line| has_word(line));
    let mut all: Vec<Excerpt> = around_quotation(text).into_iter().collect();
    all.extend(outermost(lines()).map(opening));
    all.extend(outermost(lines().rev()).map(closing));
    let mut kept: Vec<Excerpt> = Vec::new();
    for excerpt in all {
        let length = excerpt.text.len();
        let rest = text.len().saturating_sub(excerpt.text.len());
        let rest_min = match excerpt.layout {
            Layout::Sentence | Layout::Line => PASTE_BYTES_MIN.max(2 * length),
            Layout::Label | Layout::Introduction => REST_BYTES_MIN.max(length),
        };
        let is_new = kept.iter().all(|known| known.text != excerpt.text);
        let is_greeting = excerpt.text.ends_with([',', '、', '，']);
        if length <= REQUEST_BYTES_MAX
            && rest >= rest_min
            && has_word(&excerpt.text)
            && is_new
            && !is_greeting
        {
            kept.push(excerpt);
        }
    }
    kept
}

/// Yields the first line, and after a greeting or signature of up to two lines, also the next.
fn outermost<'a>(mut lines: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    let first = lines.next();
    let is_courtesy = |line: &&str| !is_clause(line) || line.ends_with([',', '、', '，']);
    let inner = if first.as_ref().is_some_and(is_courtesy) {
        lines.take(2).find(|line| !is_courtesy(line))
    } else {
        None
    };
    first.into_iter().chain(inner)
}

/// The start of a line: up to its first colon, or all of a short line, or its first sentence.
fn opening(line: &str) -> Excerpt {
    let colon = breaks(line, &[':', '：']).next();
    match colon.filter(|end| *end <= REQUEST_BYTES_MAX) {
        Some(end) => {
            let before = line.get(..end).unwrap_or_default();
            let layout = if end == line.len() {
                Layout::Introduction
            } else {
                Layout::Label
            };
            excerpt(before.trim_end_matches([':', '：']), layout)
        }
        None => whole_or(line, |line| line.get(..sentence_ends(line).next()?)),
    }
}

/// The end of a line: all of a short line, or its last sentence.
fn closing(line: &str) -> Excerpt {
    whole_or(line, |line| line.get(sentence_ends(line).last()?..))
}

/// A line of one sentence is set off. Of any other, `sentence` is taken.
fn whole_or<'a>(line: &'a str, sentence: impl FnOnce(&'a str) -> Option<&'a str>) -> Excerpt {
    /// A request of two short sentences: "Summarize this. Keep it short."
    const SHORT_LINE_BYTES: usize = 80;
    match sentence(line).filter(|_| line.len() > SHORT_LINE_BYTES) {
        Some(sentence) => excerpt(sentence, Layout::Sentence),
        None if is_clause(line) => excerpt(line, Layout::Line),
        None => excerpt(line, Layout::Sentence),
    }
}

/// The text without its longest quotation.
fn around_quotation(text: &str) -> Option<Excerpt> {
    let mut longest = (0, 0);
    let mut consider = |from: usize, to: usize| {
        if to - from > longest.1 - longest.0 {
            longest = (from, to);
        }
    };
    for (open, close) in QUOTES {
        let mut start = None;
        let mut previous = ' ';
        for (at, mark) in text.char_indices() {
            match start {
                Some(from) if mark == close => {
                    start = None;
                    consider(from, at + mark.len_utf8());
                }
                // After a digit, the mark means inches.
                None if mark == open && !previous.is_ascii_digit() => start = Some(at),
                _ => {}
            }
            previous = mark;
        }
        // The host trims the punctuation at the end of a text, and with it a closing mark.
        if let Some(from) = start {
            consider(from, text.len());
        }
    }
    let is_mark = |c: char| c.is_whitespace() || matches!(c, '"' | '`' | ':' | '：');
    let before = text.get(..longest.0)?.trim_end_matches(is_mark);
    let after = text.get(longest.1..)?.trim_start_matches(is_mark);
    let is_short = before.len() + after.len() <= REQUEST_BYTES_MAX;
    (longest.1 > 0 && is_short).then(|| excerpt(&[before, after].join(" "), Layout::Introduction))
}

/// Yields the offset after each sentence of a line except the last.
fn sentence_ends(line: &str) -> impl Iterator<Item = usize> {
    breaks(line, &['.', '?', '!', '。', '？', '！']).filter(|end| *end < line.len())
}

/// Yields the offset after each of these marks. An ASCII mark counts only before a space or the
/// end, which leaves out times, URLs and file names.
fn breaks(line: &str, marks: &'static [char]) -> impl Iterator<Item = usize> {
    line.match_indices(marks).filter_map(|(at, mark)| {
        let end = at + mark.len();
        let next = line.get(end..)?.chars().next();
        (!mark.is_ascii() || next.is_none_or(char::is_whitespace)).then_some(end)
    })
}

/// Whether a text has three words, or as much in a script without spaces.
fn is_clause(text: &str) -> bool {
    /// Eight Chinese or Japanese characters.
    const UNSPACED_BYTES_MIN: usize = 24;
    text.split_whitespace().nth(2).is_some() || !text.is_ascii() && text.len() >= UNSPACED_BYTES_MIN
}

fn has_word(text: &str) -> bool {
    text.chars()
        .any(|c| c.is_ascii_alphabetic() || !c.is_ascii())
}

fn excerpt(text: &str, layout: Layout) -> Excerpt {
    Excerpt {
        text: text.trim().to_owned(),
        layout,
    }
}
