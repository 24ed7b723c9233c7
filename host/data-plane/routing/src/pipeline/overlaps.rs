//! Measures how similar the best candidates' skills are to the others'. The router decides which
//! of them do the same work.

use kgents_directory::{Agent, Directory};
use kgents_engine::deciders::router::Overlap;
use kgents_search::Hit;
use std::sync::Arc;

/// The router's best candidate is nearly always among this many by cosine or by coverage.
const LEADERS: usize = 3;

/// Lower cosines are left out, since no router would act on them.
const COSINE_MIN: f32 = 0.4;

/// Returns the similar pairs of a leading candidate and any other.
pub(super) fn overlaps(directory: &Directory, found: &[(&Arc<Agent>, Hit)]) -> Vec<Overlap> {
    let mut embedded: Vec<_> = found
        .iter()
        .filter(|(_, hit)| hit.vector.is_some())
        .collect();
    let cosine = |hit: &Hit| hit.vector.unwrap_or_default();
    embedded.sort_by(|(_, one), (_, other)| cosine(other).total_cmp(&cosine(one)));
    if let Some(rest) = embedded.get_mut(LEADERS..) {
        rest.sort_by(|(_, one), (_, other)| other.coverage.total_cmp(&one.coverage));
    }
    let skills: Vec<_> = embedded
        .iter()
        .filter_map(|(agent, hit)| Some((&agent.name, directory.skill_vector(hit)?)))
        .collect();
    let mut overlaps = Vec::new();
    for (at, (agent, vector)) in skills.iter().enumerate().take(2 * LEADERS) {
        for (other, other_vector) in skills.iter().skip(at + 1) {
            let cosine = vector.cosine(other_vector);
            if cosine >= COSINE_MIN {
                let agent = (*agent).clone();
                let other = (*other).clone();
                overlaps.push(Overlap {
                    agent,
                    other,
                    cosine,
                });
            }
        }
    }
    overlaps
}
