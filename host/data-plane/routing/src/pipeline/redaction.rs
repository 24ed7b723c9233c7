//! Removes the names of hidden skills from a decision's reason and explanation.

use super::Routed;
use kgents_types::Failure;
use serde_json::Value;

/// The router's reasons name a skill as "`AGENT` matches on skill `SKILL` with …".
const MATCHES: &str = "` matches";
const ON_SKILL: &str = " on skill `";
const WITH: &str = "` with ";

/// A skill that a decision names.
#[derive(Clone, Copy, Debug)]
pub struct NamedSkill<'a> {
    /// Its agent's name.
    pub agent: &'a str,
    /// Its display name.
    pub name: &'a str,
}

/// Whether the caller may see a skill.
type IsVisible<'a> = dyn FnMut(NamedSkill<'_>) -> Result<bool, Failure> + 'a;

impl Routed {
    /// Removes the name of each skill that is not visible.
    ///
    /// # Errors
    /// Those of `is_visible`.
    pub fn redact_skills(
        &mut self,
        mut is_visible: impl FnMut(NamedSkill<'_>) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        redact_reason(&mut self.decision.reason, &mut is_visible)?;
        for (says, evidence) in self.explanation.iter_mut().flat_map(|all| all.stages_mut()) {
            redact_reason(says, &mut is_visible)?;
            redact_evidence(evidence, &mut is_visible)?;
        }
        Ok(())
    }
}

fn redact_reason(reason: &mut String, is_visible: &mut IsVisible<'_>) -> Result<(), Failure> {
    let Some((before, rest)) = reason.split_once(ON_SKILL) else {
        return Ok(());
    };
    let (name, after) = rest.split_once(WITH).unwrap_or((rest, ""));
    let agent = before.strip_suffix(MATCHES).unwrap_or_default();
    let agent = agent.rsplit('`').next().unwrap_or_default();
    if !is_visible(NamedSkill { agent, name })? {
        *reason = format!("{before} with {after}");
    }
    Ok(())
}

fn redact_evidence(evidence: &mut Value, is_visible: &mut IsVisible<'_>) -> Result<(), Failure> {
    match evidence {
        Value::String(text) => redact_reason(text, is_visible)?,
        Value::Array(values) => {
            for value in values {
                redact_evidence(value, is_visible)?;
            }
        }
        Value::Object(fields) => {
            let text = |field: &str| fields.get(field).and_then(Value::as_str);
            let is_hidden = match text("agent").zip(text("skill")) {
                Some((agent, name)) => !is_visible(NamedSkill { agent, name })?,
                None => false,
            };
            if is_hidden {
                fields.insert("skill".to_owned(), Value::from(""));
            }
            for value in fields.values_mut() {
                redact_evidence(value, is_visible)?;
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn is_visible(skill: NamedSkill<'_>) -> Result<bool, Failure> {
        Ok((skill.agent, skill.name) != ("files", "erase"))
    }

    #[test]
    fn only_hidden_skills_are_removed_from_reasons_and_evidence() {
        let evidence = |skill: &str, phrase: &str| {
            json!({
                "candidates": [
                    { "agent": "files", "skill": skill },
                    { "agent": "files", "skill": "read" },
                    { "agent": "board", "skill": "erase" },
                ],
                "reasons": [
                    format!("`old` is down; `files` matches{phrase} with 90 % confidence"),
                    "`board` matches on skill `erase` with 90 % confidence",
                ],
            })
        };
        let mut redacted = evidence("erase", " on skill `erase`");
        redact_evidence(&mut redacted, &mut is_visible).unwrap();
        assert_eq!(redacted, evidence("", ""));
    }
}
