//! Follows a deprecated agent to its successor.

use crate::agent::{Agent, Status, remote_name};
use crate::directory::Directory;
use std::sync::Arc;

/// The longest chain of successors that is followed.
pub const CHAIN_MAX: usize = 4;

/// Returns the agent that takes over from a deprecated one: the first successor that is not
/// deprecated. Returns `None` if `agent` is not deprecated, a successor is missing, the last one
/// has failed, or the chain is a cycle or longer than [`CHAIN_MAX`].
///
/// The caller must still authorize the result.
#[inline]
pub fn successor<'a>(directory: &'a Directory, agent: &Agent) -> Option<&'a Arc<Agent>> {
    agent.card.deprecated()?;
    last(directory, agent).filter(|successor| successor.status() != Status::Failed)
}

/// Returns the deprecated agents whose chain of successors is broken, regardless of health, each
/// with the successor that its card names.
pub fn without_successor(directory: &Directory) -> impl Iterator<Item = (&str, &str)> {
    directory.agents().filter_map(move |agent| {
        let successor = agent.card.deprecated()?.successor.as_deref()?;
        let is_broken = last(directory, agent).is_none();
        is_broken.then_some((agent.name.as_str(), successor))
    })
}

/// Iterates over the agent's chain of successors, up to a missing one or [`CHAIN_MAX`].
pub fn succession<'a>(
    directory: &'a Directory,
    agent: &Agent,
) -> impl Iterator<Item = &'a Arc<Agent>> {
    let first = next(directory, agent);
    std::iter::successors(first, move |current| next(directory, current)).take(CHAIN_MAX)
}

fn next<'a>(directory: &'a Directory, agent: &Agent) -> Option<&'a Arc<Agent>> {
    let name = agent.card.deprecated()?.successor.as_deref()?;
    if agent.is_remote() {
        directory.agent(&remote_name(name, &agent.cluster))
    } else {
        directory.agent(name)
    }
}

/// The end of the chain, if it has one.
fn last<'a>(directory: &'a Directory, agent: &Agent) -> Option<&'a Arc<Agent>> {
    let last = succession(directory, agent).last()?;
    last.card.deprecated().is_none().then_some(last)
}
