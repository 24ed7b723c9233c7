//! Counts how often a provider ran each hosted tool for a call. Pure.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::features::each;
use crate::lookup::at;

/// Items that ask the caller to run a tool.
#[rustfmt::skip]
const CLIENT_CALLS: [&str; 5] =
    ["apply_patch", "computer", "custom_tool", "function", "local_shell"];
/// Steps within a search, which OpenAI does not bill.
const FREE_ACTIONS: [&str; 3] = ["find", "find_in_page", "open_page"];
/// The tools of which the Responses and Messages APIs show every use.
#[rustfmt::skip]
const SHOWN: [&str; 10] = [
    "advisor", "code_execution", "code_interpreter", "file_search", "image_generation", "mcp",
    "shell", "tool_search", "web_fetch", "web_search",
];

/// The uses of hosted tools in a response so far.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    /// The tool of each item or block, by its id; `None` for a step that is free.
    seen: BTreeMap<String, Option<String>>,
    /// The counts in the usage, by tool.
    reported: BTreeMap<String, u64>,
}

impl Uses {
    /// Notes an event or a whole response.
    pub fn observe(&mut self, value: &Value) {
        let response = ["response", "message"]
            .iter()
            .find_map(|name| value.get(name));
        let response = response.unwrap_or(value);
        let counts = response
            .get("usage")
            .and_then(|it| it.get("server_tool_use")?.as_object());
        for (name, count) in counts.into_iter().flatten() {
            let tool = name.strip_suffix("_requests").unwrap_or(name);
            self.reported
                .extend(count.as_u64().map(|count| (tool.to_owned(), count)));
        }
        let searches = at(response, "/tool_usage/web_search/num_requests");
        if let Some(count) = searches.and_then(Value::as_u64) {
            self.reported.insert("web_search".to_owned(), count);
        }
        let whole = ["output", "content"]
            .iter()
            .filter_map(|name| response.get(name));
        let whole = whole.flat_map(each).enumerate();
        let index = ["output_index", "index"]
            .iter()
            .find_map(|name| value.get(name)?.as_u64());
        let parts = ["item", "content_block"]
            .iter()
            .filter_map(|name| value.get(name));
        let parts = parts.map(|part| (index.unwrap_or(0) as usize, part));
        for (index, item) in whole.chain(parts) {
            let text = |name: &str| item.get(name).and_then(Value::as_str);
            let Some(tool) = tool(text("type").unwrap_or_default(), text("name")) else {
                continue;
            };
            let action = item.get("action").and_then(|it| it.get("type")?.as_str());
            let is_free = action.is_some_and(|action| FREE_ACTIONS.contains(&action));
            let id = text("id").map_or_else(|| index.to_string(), str::to_owned);
            self.seen.insert(id, (!is_free).then(|| tool.to_owned()));
        }
    }

    /// The tools that the provider has counted, each with its uses.
    pub fn reported(&self) -> impl Iterator<Item = (&str, u64)> {
        let counts = self.reported.iter();
        counts.map(|(tool, count)| (tool.as_str(), *count))
    }

    /// The uses of all tools.
    pub fn total(&self) -> u64 {
        let reported = self
            .reported
            .values()
            .fold(0, |sum: u64, count| sum.saturating_add(*count));
        reported.max(self.seen.len() as u64)
    }

    /// The uses of the tool of this type. The usage counts if it is final, since it omits the uses
    /// that failed. `None` if the response need not show them: `shows_items` is whether its API does.
    pub fn of(&self, kind: &str, shows_items: bool, is_final: bool) -> Option<u64> {
        let is_tool = |tool: &&String| kind.starts_with(tool.as_str());
        let seen = self.seen.values().flatten().filter(is_tool).count() as u64;
        let is_shown = shows_items && SHOWN.iter().any(|tool| kind.starts_with(tool));
        match self.reported.iter().find(|(tool, _)| is_tool(tool)) {
            Some((_, count)) if is_final => Some(*count),
            Some((_, count)) => Some(seen.max(*count)),
            None => (is_shown || seen > 0).then_some(seen),
        }
    }
}

/// The hosted tool that an item or a block is a use of.
fn tool<'a>(kind: &'a str, name: Option<&'a str>) -> Option<&'a str> {
    match kind {
        "mcp_tool_use" => Some("mcp"),
        "server_tool_use" if name?.ends_with("code_execution") => Some("code_execution"),
        "server_tool_use" => name,
        _ => kind
            .strip_suffix("_call")
            .filter(|tool| !CLIENT_CALLS.contains(tool)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_use_counts_once_and_an_offer_is_no_use() {
        let search = |id: &str, action: &str| json!({"type": "web_search_call", "id": id, "action": {"type": action}});
        let a = search("a", "search");
        let b = search("b", "search");
        let page = search("c", "open_page");
        let event = |item: &Value| json!({"type": "response.output_item.done", "item": item});
        let begun = event(&json!({"type": "web_search_call", "id": "c"}));
        let done = json!({"response": {"output": [a, b, page, {"type": "function_call"}]}});
        let block =
            json!({"index": 1, "content_block": {"type": "server_tool_use", "name": "web_search"}});
        let usage =
            |count: u64| json!({"usage": {"server_tool_use": {"web_search_requests": count}}});
        // The events, the tool, whether its API shows items, whether the usage is final; the uses.
        #[rustfmt::skip]
        let cases = [
            (vec![], "web_search", true, true, Some(0)),
            (vec![event(&a), event(&a), begun, done], "web_search_preview", true, true, Some(2)),
            (vec![event(&a)], "file_search", true, true, Some(0)),
            (vec![usage(0), block.clone()], "web_search_20250305", true, false, Some(1)),
            (vec![block, usage(0)], "web_search_20250305", true, true, Some(0)),
            (vec![usage(5)], "web_search", false, true, Some(5)),
            (vec![], "web_search", false, true, None),
            (vec![], "x_search", true, true, None),
            (vec![event(&json!({"type": "x_search_call"}))], "x_search", true, true, Some(1)),
        ];
        for (events, kind, shows_items, is_final, expected) in cases {
            let mut uses = Uses::default();
            events.iter().for_each(|event| uses.observe(event));
            assert_eq!(
                uses.of(kind, shows_items, is_final),
                expected,
                "{kind} {events:?}"
            );
        }
    }
}
