//! `compliance-gent`: names the GDPR articles that a question touches.

use serde_json::{Value, json};

use super::{Agent, Solution};

/// Keywords, and the article of the GDPR for each.
const ARTICLES: [(&str, &str); 4] = [
    ("consent", "article 7, conditions for consent"),
    ("erase", "article 17, right to erasure"),
    ("breach", "article 33, notification of a breach"),
    ("transfer", "article 44, transfers to third countries"),
];

/// Looks up keywords.
pub struct Compliance;

impl Agent for Compliance {
    fn name(&self) -> &'static str {
        "compliance-gent"
    }

    fn description(&self) -> &'static str {
        "Answers questions on GDPR compliance and data protection."
    }

    fn skills(&self) -> Value {
        json!([{
            "id": "gdpr",
            "name": "GDPR compliance",
            "description": "Names the GDPR articles that apply",
            "tags": ["gdpr", "compliance", "privacy"],
            "examples": [
                "Do we need consent under the GDPR?",
                "Must we report a data breach for GDPR compliance?",
                "Is this transfer of personal data GDPR compliant?",
            ],
        }])
    }

    fn solve(&self, text: &str) -> Result<Solution, String> {
        let text = text.to_lowercase();
        let found = ARTICLES
            .iter()
            .filter(|(keyword, _)| text.contains(keyword));
        let steps: Vec<String> = found.map(|(_, article)| (*article).to_owned()).collect();
        if steps.is_empty() {
            return Err("ask about consent, erasure, a breach or a transfer".to_owned());
        }
        Ok(Solution {
            answer: format!("see {}", steps.join("; ")),
            data: json!({ "articles": steps }),
            steps,
        })
    }
}
