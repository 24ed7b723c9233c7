//! Finds the call that caused a failure, by following failures down the tree.

use crate::bindings::explaining::{Call, Ending, Request};
use crate::codes::Reason;
use std::collections::BTreeSet;

/// Returns the index of the call that caused the failure, at or below the call that was asked about
/// if possible; `None` if no call has failed.
pub fn find_cause(request: &Request) -> Option<usize> {
    let calls = request.calls.as_slice();
    let focus = request.focus as usize;
    let mut index = if has_failed(calls.get(focus)?) {
        focus
    } else {
        // An agent may answer with an apology after one of its own calls has failed.
        first_failure(calls, focus).or_else(|| {
            let mut roots = calls.iter().enumerate().filter(|(_, call)| call.depth == 0);
            roots.find_map(|(root, call)| {
                if has_failed(call) {
                    Some(root)
                } else {
                    first_failure(calls, root)
                }
            })
        })?
    };
    while let Some(child) = blamed_child(calls, index) {
        index = child;
    }
    Some(index)
}

const fn has_failed(call: &Call) -> bool {
    matches!(call.ending, Ending::Denied | Ending::Failed)
}

fn end_ms(call: &Call) -> u64 {
    call.start_ms.saturating_add(call.duration_ms.unwrap_or(0))
}

fn children(calls: &[Call], parent: usize) -> Vec<(usize, &Call)> {
    let depth = calls.get(parent).map_or(0, |call| call.depth);
    let below = calls.iter().enumerate().skip(parent + 1);
    let below = below.take_while(|(_, call)| call.depth > depth);
    below.filter(|(_, call)| call.depth - 1 == depth).collect()
}

/// The last child that failed and was not retried with success. A cancelled call is an effect.
fn failed_child(calls: &[Call], parent: usize) -> Option<usize> {
    let mut retried = BTreeSet::new();
    let mut latest_first = children(calls, parent).into_iter().rev();
    let found = latest_first.find(|(_, call)| {
        let key = (&call.target, &call.item);
        if call.ending == Ending::Ok {
            retried.insert(key);
        }
        has_failed(call) && call.reason() != Reason::Cancelled && !retried.contains(&key)
    });
    found.map(|(index, _)| index)
}

/// A failure anywhere below a call that did not fail itself.
fn first_failure(calls: &[Call], parent: usize) -> Option<usize> {
    failed_child(calls, parent).or_else(|| {
        let mut children = children(calls, parent).into_iter();
        children.find_map(|(index, call)| first_failure(calls, index).filter(|_| !has_failed(call)))
    })
}

fn blamed_child(calls: &[Call], index: usize) -> Option<usize> {
    let parent = calls.get(index)?;
    // The mesh itself ended such a call, whatever its agent was doing.
    let is_mesh = matches!(parent.reason(), Reason::Unavailable | Reason::InternalError);
    if parent.ending == Ending::Denied || is_mesh && parent.status.is_none() {
        return None;
    }
    if !matches!(parent.reason(), Reason::TimedOut | Reason::Cancelled) {
        return failed_child(calls, index);
    }
    // A child that took most of the time explains a timeout, whether or not it succeeded later.
    let waited_ms = |call: &Call| match call.duration_ms {
        Some(_) => end_ms(call)
            .min(end_ms(parent))
            .saturating_sub(call.start_ms),
        None => end_ms(parent).saturating_sub(call.start_ms),
    };
    let children = children(calls, index).into_iter();
    let (slowest, call) = children.max_by_key(|(_, call)| waited_ms(call))?;
    (waited_ms(call) > parent.duration_ms? / 2).then_some(slowest)
}
