//! Finds the models that a request names besides its own: advisors, fallbacks, and the models of
//! other tools and options. Pure.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::features::{DEFAULT_FALLBACKS, each, fold, members};
use crate::stored::OPAQUE;

/// Fields with the caller's content, in which nothing is an option.
const CONTENT: [&str; 5] = [
    "instructions",
    "prediction",
    "prompt",
    "system",
    "variables",
];

/// The further models of a request.
#[derive(Debug, Default)]
pub(crate) struct Named {
    pub models: BTreeSet<String>,
    /// How often they are named. Each may run once.
    pub count: u64,
    /// The highest output cap that one of them has for itself.
    pub cap: u64,
}

impl Named {
    pub fn of(fields: &Map<String, Value>) -> Self {
        let mut found = Self::default();
        for (name, value) in fields {
            match &*fold(name) {
                "model" => {}
                "fallbacks" if value == DEFAULT_FALLBACKS => {}
                name => found.option(name, value),
            }
        }
        found
    }

    fn option(&mut self, name: &str, value: &Value) {
        if OPAQUE.contains(&name) || CONTENT.contains(&name) {
            return;
        }
        let is_list = name.ends_with("fallbacks");
        let is_model = is_list
            || ["model", "models", "model_id", "model_name"].contains(&name)
            || name.ends_with("_model")
            || name.ends_with("_models");
        for value in each(value) {
            match value {
                _ if matches!(name, "messages" | "input") => self.item(value),
                Value::String(model) if is_model => self.add(model),
                Value::Array(_) => self.option(name, value),
                _ => {
                    for (key, member) in members(value) {
                        match &*key {
                            "max_tokens" | "max_output_tokens" if is_list || name == "tools" => {
                                self.cap = self.cap.max(member.as_f64().unwrap_or(0.0) as u64);
                            }
                            "id" | "name" if is_model && !is_list => self.option(name, member),
                            // LiteLLM maps each model to a list of its fallbacks.
                            _ if is_list && is_strings(member) && value.get("model").is_none() => {
                                self.option(name, member);
                            }
                            key => self.option(key, member),
                        }
                    }
                }
            }
        }
    }

    /// An item of the history can add tools or change options. Other items only echo a model's name.
    fn item(&mut self, item: &Value) {
        let kind = members(item).find(|(key, _)| key == "type");
        let kind = kind.and_then(|(_, kind)| kind.as_str()).unwrap_or_default();
        let is_update = kind.ends_with("_update") || kind.ends_with("_addition");
        for (key, member) in members(item) {
            match &*key {
                "content" => each(member).for_each(|part| self.item(part)),
                "tools" if kind != "mcp_list_tools" => self.option("tools", member),
                key if is_update => self.option(key, member),
                _ => {}
            }
        }
    }

    fn add(&mut self, model: &str) {
        let model = model.trim();
        if !model.is_empty() {
            self.models.insert(model.to_owned());
            self.count += 1;
        }
    }
}

fn is_strings(value: &Value) -> bool {
    value
        .as_array()
        .is_some_and(|items| items.iter().all(Value::is_string))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(body: &Value) -> Vec<String> {
        Named::of(body.as_object().unwrap())
            .models
            .into_iter()
            .collect()
    }

    #[test]
    fn a_model_in_any_tool_or_option_is_found() {
        let tool = json!({"type": "advisor_20260301", "Model": "x"});
        for body in [
            json!({"model": "m", "tools": [tool]}),
            json!({"tools": [{"type": "namespace", "tools": [tool]}]}),
            json!({"fallbacks": [{"model": "x", "thinking": {"type": "adaptive"}}]}),
            json!({"fallbacks": ["x"]}),
            json!({"context_window_fallbacks": [{"m": ["x"]}]}),
            json!({"moderation": {"model": "x"}}),
            json!({"new": [[{"draft_model": {"id": "x"}}]]}),
            json!({"input": [{"type": "additional_tools", "tools": [tool]}]}),
            json!({"input": [{"type": "configuration_update", "model": "x"}]}),
            json!({"messages": [{"content": [{"type": "tool_addition", "tool": tool}]}]}),
        ] {
            assert_eq!(check(&body), ["x"], "{body}");
        }
    }

    #[test]
    fn content_schemas_arguments_and_metadata_name_no_model() {
        let car = json!({"model": "Corolla"});
        let body = json!({
            "model": "m", "metadata": car, "client_metadata": car, "fallbacks": "default",
            "prompt": {"variables": car}, "text": {"format": {"schema": car}},
            "tools": [{"input_schema": car, "input_examples": [car]}, {"function": {"parameters": car}}],
            "messages": [{"model": "echo", "content": [
                {"type": "tool_use", "input": car}, {"type": "tool_result", "content": [car]},
                {"type": "fallback", "to": car},
            ]}],
            "input": [{"type": "tool_search_call", "arguments": car}],
        });
        assert_eq!(check(&body), [""; 0]);
    }
}
