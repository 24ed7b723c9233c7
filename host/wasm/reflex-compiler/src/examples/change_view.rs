//! The changes of a rule with `calls`, in the form in which examples compare actions.

use kgents_engine::reflexes::call::{Change, Reaction, Redaction};
use serde_json::Value as Json;

use super::{ActionView, ViewValue};

impl ActionView {
    /// Lists a reaction's actions and changes. All redactions become one `redact`, with the text
    /// that they make of `text`.
    pub fn all(reaction: &Reaction, text: &str) -> Vec<Self> {
        let mut views: Vec<Self> = reaction.actions.iter().map(Self::from).collect();
        let mut redactions = Vec::new();
        for change in &reaction.changes {
            match change {
                Change::Redact(redaction) => redactions.push(redaction),
                Change::Hold(_) => {}
                Change::SetArgument(argument) => {
                    let name = if argument.is_default {
                        "default"
                    } else {
                        "value"
                    };
                    let value = serde_json::from_str::<Json>(&argument.value).ok();
                    let view = Self::of("set").with("argument", Some(&*argument.name));
                    views.push(view.with(name, value));
                }
                Change::CapOutput(cap) => {
                    let name = if cap.is_default {
                        "default_output_tokens"
                    } else {
                        "max_output_tokens"
                    };
                    views.push(
                        Self::of("set").with(name, Some(ViewValue::Whole(cap.tokens.into()))),
                    );
                }
                Change::RouteModel(model) => {
                    views.push(Self::of("route").with("model", Some(&**model)))
                }
                Change::Canary(canary) => {
                    let view = Self::of("route").with("agent", Some(&*canary.agent));
                    views.push(view.with("share", Some(canary.share)));
                }
            }
        }
        if !redactions.is_empty() {
            views.push(Self::of("redact").with("text", redacted(text, redactions).as_deref()));
        }
        views
    }
}

/// Applies redactions as `wit/call-reflex` specifies; `None` if one does not fit the text.
fn redacted(text: &str, mut redactions: Vec<&Redaction>) -> Option<String> {
    redactions.sort_by_key(|redaction| redaction.start);
    let mut result = String::new();
    let mut done = 0;
    for redaction in redactions {
        let start = redaction.start as usize;
        let end = redaction.end as usize;
        text.get(start..end)?;
        if start >= done {
            result.push_str(text.get(done..start)?);
            result.push_str(&redaction.replacement);
        }
        done = done.max(end);
    }
    Some(result + text.get(done..)?)
}
