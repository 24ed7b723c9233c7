//! Follows a deprecated agent to its successor.

use crate::agent::{Agent, Status, remote_name};
use crate::directory::Directory;
use std::sync::Arc;

/// Successors of successors that are followed; a longer chain is nobody's plan.
pub const CHAIN_MAX: usize = 4;

/// Whom a deprecated agent's questions go to: the first agent of the chain of
/// successors that is not deprecated itself. `None` when the agent is not
/// deprecated, when a successor does not exist, when the last one fails its probes,
/// and when the chain is a circle or above four agents.
///
/// Whether a caller may be led there is for the policies.
#[inline]
pub fn successor<'a>(directory: &'a Directory, agent: &Agent) -> Option<&'a Arc<Agent>> {
    agent.card.deprecated()?;
    last(directory, agent).filter(|successor| successor.status() != Status::Failed)
}

/// Deprecated agents from whom nobody takes over, whatever anybody's health, with the
/// successors that their cards name.
pub fn heirless(directory: &Directory) -> impl Iterator<Item = (&str, &str)> {
    directory.agents().filter_map(move |agent| {
        let successor = agent.card.deprecated()?.successor.as_deref()?;
        let is_heirless = last(directory, agent).is_none();
        is_heirless.then_some((agent.name.as_str(), successor))
    })
}

/// Those who take over one from the other, from the agent's own successor on, as far as
/// they exist: at most [`CHAIN_MAX`].
pub fn succession<'a>(
    directory: &'a Directory,
    agent: &Agent,
) -> impl Iterator<Item = &'a Arc<Agent>> {
    let first = next(directory, agent);
    std::iter::successors(first, move |one| next(directory, one)).take(CHAIN_MAX)
}

fn next<'a>(directory: &'a Directory, agent: &Agent) -> Option<&'a Arc<Agent>> {
    let name = agent.card.deprecated()?.successor.as_deref()?;
    match agent.is_remote() {
        true => directory.agent(&remote_name(name, &agent.cluster)),
        false => directory.agent(name),
    }
}

/// The end of the chain, if it has one.
fn last<'a>(directory: &'a Directory, agent: &Agent) -> Option<&'a Arc<Agent>> {
    let last = succession(directory, agent).last()?;
    last.card.deprecated().is_none().then_some(last)
}
