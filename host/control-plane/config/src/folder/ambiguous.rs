//! Finds cards in the mesh folder that load, but contradict each other or themselves.

use std::collections::BTreeMap;
use std::path::Path;

use kgents_types::resources::AgentCard;

use crate::folder::Card;

/// One message for each contradiction, saying which side is used.
pub fn cards(cards: &[Card]) -> Vec<String> {
    let mut messages = Vec::new();
    let mut files: BTreeMap<String, &Path> = BTreeMap::new();
    for card in cards {
        let Card::File { path, json } = card else {
            continue;
        };
        let shown = path.display();
        let parsed = kgents_codecs::Card::try_from(bytes::Bytes::from(json.clone()));
        if let Some(name) = parsed.ok().and_then(|card| card.label())
            && let Some(first) = files.insert(name.clone(), path)
        {
            let first = first.display();
            messages.push(format!(
                "`{name}` is defined in `{first}` and again in `{shown}`; the last is used"
            ));
        }
        let Ok(AgentCard { metadata, spec, .. }) = serde_json::from_str(json) else {
            continue;
        };
        for (label, value) in &metadata.labels {
            if spec.labels.get(label).is_some_and(|used| used != value) {
                messages.push(format!("`{shown}`: the label `{label}` differs in `metadata.labels` and `spec.labels`; policies see the one in `spec.labels`"));
            }
        }
    }
    messages
}
