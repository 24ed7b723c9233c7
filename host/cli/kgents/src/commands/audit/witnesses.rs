//! Compares the trail with the checkpoints that other clusters have cosigned.

use kgents_audit::witness::open_cosigned;
use kgents_audit::{Trail, consistency, timestamp};
use kgents_federation::WitnessRecord;
use serde::Serialize;

use kgents_cli_base::output::{Style, safe};

/// The result of comparing the trail with one other cluster's checkpoint.
#[derive(Serialize)]
pub struct Verdict {
    cluster: String,
    state: State,
    /// The number of records in its checkpoint.
    size: Option<u64>,
    cosigned_at: Option<String>,
    why: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Confirmed,
    Contradicted,
    Unreachable,
    None,
}

pub fn compare(trail: &Trail, witnessed: WitnessRecord) -> Result<Verdict, kgents_audit::Error> {
    let WitnessRecord { cluster, key, note } = witnessed;
    let verdict = |state, why: &str| Verdict {
        cluster: cluster.clone(),
        state,
        size: None,
        cosigned_at: None,
        why: why.to_owned(),
    };
    let (head, time) = match note.map(|note| note.map(|note| open_cosigned(&note, &key))) {
        Err(why) => return Ok(verdict(State::Unreachable, &why)),
        Ok(None) => return Ok(verdict(State::None, "it has no checkpoint of this trail")),
        Ok(Some(None)) => return Ok(verdict(State::Unreachable, "its cosignature is invalid")),
        Ok(Some(Some(cosigned))) => cosigned,
    };
    let (state, why) = match consistency::tree_at(trail.disk(), head.size)? {
        Some(tree) if tree.root() == head.root => (State::Confirmed, "are unchanged"),
        Some(_) => (
            State::Contradicted,
            "differ from this trail's: it was rolled back or replaced",
        ),
        None => (
            State::Contradicted,
            "are more than this trail has: it was truncated or rolled back",
        ),
    };
    let at = timestamp(time.saturating_mul(1000));
    let why = format!("the {} records that it cosigned at {at} {why}", head.size);
    Ok(Verdict {
        size: Some(head.size),
        cosigned_at: Some(at),
        ..verdict(state, &why)
    })
}

/// Whether at least one cluster confirms the trail and none contradicts it.
pub fn is_confirmed(verdicts: &[Verdict]) -> bool {
    let has = |state| verdicts.iter().any(|verdict| verdict.state == state);
    has(State::Confirmed) && !has(State::Contradicted)
}

pub fn text(verdicts: &[Verdict], style: &Style) -> String {
    let line = |verdict: &Verdict| {
        let word = match verdict.state {
            State::Confirmed => style.green("confirmed by"),
            State::Contradicted => style.red("contradicted by"),
            State::Unreachable => style.yellow("not checked with"),
            State::None => return None,
        };
        Some(format!(
            "{word} {}: {}",
            verdict.cluster,
            safe(&verdict.why)
        ))
    };
    let mut lines: Vec<String> = verdicts.iter().filter_map(line).collect();
    if verdicts.iter().all(|verdict| verdict.size.is_none()) {
        lines.push(format!(
            "{} no other cluster showed a checkpoint of this trail",
            style.red("not witnessed:")
        ));
    }
    lines.join("\n")
}
