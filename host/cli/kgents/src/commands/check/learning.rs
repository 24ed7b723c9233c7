//! Checks the running mesh's training and embedding status, from its metrics.

use super::Finding;
use crate::client::Mesh;

const SUBJECT: &str = "learning";
/// The prefix of the metric that gives the training state.
const STATE: &str = "kgents_router_model_state{state=\"";
/// The prefix of the metric that counts agents without embeddings.
const WAITING: &str = "kgents_agents_without_vectors ";

/// Reports the training status. An unreachable mesh is reported by another check.
pub async fn findings(mesh: &Mesh) -> Vec<Finding> {
    let metrics = mesh.admin("/metrics?train=false").await.unwrap_or_default();
    let found = [training_status(&metrics), embedding(&metrics)];
    found.into_iter().flatten().collect()
}

/// Reports the progress of embedding the cards, or `None` once it has finished.
fn embedding(metrics: &str) -> Option<Finding> {
    let mut counts = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(WAITING));
    let waiting = counts.next().filter(|count| *count != "0")?;
    let message =
        format!("in progress; agents matched by keywords only until it finishes: {waiting}");
    Some(Finding::ok("embedding", message))
}

fn training_status(metrics: &str) -> Option<Finding> {
    let mut states = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(STATE)?.strip_suffix("\"} 1"));
    Some(match states.next()? {
        "learnt" => Finding::ok(
            SUBJECT,
            "the model is trained on the current cards, examples and feedback",
        ),
        "waiting" => Finding::ok(
            SUBJECT,
            "no model is trained yet; training starts with the first agent or question",
        ),
        "learning" => Finding::ok(SUBJECT, "training is in progress"),
        "kept" => Finding::warn(
            SUBJECT,
            "the newest cards, examples and feedback lower routing accuracy, so the last good \
             model stays active",
            "run `kgents router lint` to find conflicting examples; the mesh's log has the \
             metrics",
        ),
        "too-large" => Finding::warn(
            SUBJECT,
            "too many skills or examples to train a classifier, so routing uses search only",
            "remove unused skills or examples",
        ),
        _ => Finding::fail(
            SUBJECT,
            "training failed; the previous model stays active",
            "see the mesh's log",
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn every_training_state_has_a_level() {
        for (state, level) in [
            ("learnt", Level::Ok),
            ("waiting", Level::Ok),
            ("learning", Level::Ok),
            ("kept", Level::Warn),
            ("too-large", Level::Warn),
            ("failed", Level::Fail),
        ] {
            let page = format!("# TYPE x gauge\n{STATE}other\"}} 0\n{STATE}{state}\"}} 1\n");
            let found = training_status(&page).unwrap();
            assert_eq!(found.level, level, "{state}");
        }
        assert_eq!(training_status("ready\n"), None);
    }

    #[test]
    fn agents_that_are_not_embedded_yet_are_counted() {
        let finding_for = |count| embedding(&format!("# TYPE x gauge\n{WAITING}{count}\n"));
        assert_eq!(finding_for(0), None);
        let found = finding_for(12).unwrap();
        assert_eq!(found.level, Level::Ok);
        assert!(found.message.ends_with(": 12"), "{}", found.message);
    }
}
