//! Generated cards. Each has one skill with four examples, and shares no text with another, so that
//! every embedding is computed.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::agent;

const MATERIALS: &str = "copper steel oak glass leather cotton marble bamboo silver rubber clay \
    wool brass pine granite silk plastic bronze velvet concrete paper ivory iron linen gold";
const GOODS: &str = "lamps chairs tables mirrors boxes doors shelves clocks bowls frames beds \
    baskets fences toys bottles signs benches masks drums boots hats pipes wheels bells knives";
const CITIES: &str = "Oslo Lisbon Vienna Dublin Prague Madrid Athens Warsaw Berlin Paris Rome \
    London Cairo Nairobi Lagos Tokyo Seoul Delhi Sydney Lima Toronto Chicago Boston Denver Havana \
    Moscow Manila Bangkok Beijing Dubai Geneva Munich Milan Naples Houston Seattle Miami Dallas \
    Helsinki Budapest";

/// The name of the agent with this number.
pub fn name(number: usize) -> String {
    format!("shop-{number}")
}

/// What the agent sells and where, such as `copper lamps in Oslo`. Fails beyond 25,000 agents.
fn topic(number: usize) -> Result<String> {
    let mut rest = number;
    let [material, goods, city] = [MATERIALS, GOODS, CITIES].map(|list| {
        let words: Vec<&str> = list.split_whitespace().collect();
        let word = words.get(rest % words.len()).copied().unwrap_or_default();
        rest /= words.len();
        word
    });
    let topic = (rest == 0).then(|| format!("{material} {goods} in {city}"));
    topic.with_context(|| format!("there are no topics for over {number} agents; lower --agents"))
}

/// A question for this agent that is not on its card.
pub fn question(number: usize) -> Result<String> {
    Ok(format!("where can I get {}", topic(number)?))
}

/// The agent's card, with its endpoint at `authority`. `note` is added to its description.
pub fn card(number: usize, authority: &str, note: &str) -> Result<Value> {
    let topic = topic(number)?;
    let examples = ["order", "return", "repair", "rent"].map(|verb| format!("{verb} {topic}"));
    let mut card: serde_json::Map<String, Value> =
        serde_json::from_str(&agent::card_of(&name(number), authority, agent::MESSAGES))?;
    card.insert(
        "description".to_owned(),
        json!(format!("Sells {topic}{note}")),
    );
    let skill = json!({
        "id": "sell", "name": "Shop", "description": "Sales", "tags": ["retail"], "examples": examples,
    });
    card.insert("skills".to_owned(), json!([skill]));
    Ok(card.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn topics_are_distinct_until_they_run_out() {
        let topics: HashSet<String> = (0..25_000).map(|number| topic(number).unwrap()).collect();
        assert_eq!(topics.len(), 25_000);
        assert!(topic(25_000).is_err());
    }
}
