//! Replays past questions under other settings. History holds the router's inputs, so the
//! router itself decides again. A change that needs a question's text is evaluated if the text
//! was stored, and is otherwise reported as undetermined. Nothing is estimated.
//!
//! In reading order: [`rights`], [`overrides`], `from_evidence`, [`reroute`], `tally`,
//! [`report`].

mod from_evidence;
pub mod overrides;
pub mod report;
pub mod reroute;
pub mod rights;
mod tally;
#[cfg(test)]
mod tests;

pub use overrides::ReplayOverrides;
pub use report::{Difference, Replay, Undetermined};
pub use reroute::Rerouter;
pub use rights::Rights;

use crate::error::Error;
use crate::progress::{ProgressSink, Step};
use kgents_history::{HistoryLine as Line, Secrets};
use kgents_routing::pipeline::history_record::RouteRecord;
use std::path::Path;
use tally::Tally;

/// Lines between two progress reports.
const PROGRESS_EVERY: usize = 256;

/// A period of history, inclusive at both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The start, in milliseconds since the epoch.
    pub from_ms: u64,
    /// The end.
    pub to_ms: u64,
}

/// Replays the questions in a history folder. Calls `rerouter` at most once, and only if a question
/// must be routed again from its text. If that returns `None`, such questions are undetermined.
///
/// # Errors
/// [`Error::History`] when the history cannot be read, and any routing error.
pub fn replay(
    history: &Path,
    span: Span,
    tried: &ReplayOverrides,
    rerouter: impl FnOnce() -> Result<Option<Rerouter>, Error>,
    progress: &dyn ProgressSink,
) -> Result<Replay, Error> {
    let mut lines = kgents_history::read(history).map_err(Error::History)?;
    let mut tally = Tally::new(span);
    let mut count = 0;
    while let Some(line) = lines.next() {
        let line = line.map_err(Error::History)?;
        if count % PROGRESS_EVERY == 0 {
            let (done, of) = lines.progress();
            progress.at(Step::Replaying, done as usize, of as usize);
        }
        count += 1;
        match line {
            Line::Record(entry) => match entry.get::<RouteRecord>() {
                Some(Ok(question)) => {
                    let outcome = from_evidence::decide(tried, &question)?;
                    tally.question(entry.at_ms, entry.id, &question, outcome);
                }
                Some(Err(_)) => tally.damaged(1),
                None => {}
            },
            Line::Again { id, at_ms, again } if again.is_of::<RouteRecord>() => {
                tally.again(id, at_ms, again);
            }
            Line::Again { .. } => {}
            Line::Lost { at_ms, count } => tally.lost(at_ms, count),
        }
    }
    tally.damaged(lines.damaged());
    let open = tally.open();
    if !open.is_empty() {
        let mut secrets = Secrets::of(history);
        let rerouter = rerouter()?;
        for (done, pending) in open.iter().enumerate() {
            progress.at(Step::Routing, done, open.len());
            let text = secrets.open(&pending.who, &pending.text);
            let outcome = match (&rerouter, text.map_err(Error::History)?) {
                (Some(rerouter), Some(text)) => rerouter.decide(tried, pending, &text)?,
                (Some(_), None) => Err(Undetermined::Forgotten),
                (None, _) => Err(Undetermined::Words),
            };
            tally.resolve(pending, outcome);
        }
    }
    Ok(tally.report())
}
