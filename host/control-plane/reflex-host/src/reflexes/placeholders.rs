//! Refuses a tool call that carries a placeholder, which would take the place of a real value.

mod answer;

pub(super) use answer::AnswerStage;

use super::Reflexes;
use super::call_rule::sees;
use super::deferral::named_skill;
use super::guarded::Guarded;
use super::request_filters::RequestFilters;
use kgents_content::placeholder;

use kgents_ports::{InterceptedCall, RuleDenial};
use kgents_types::Operation;
use std::sync::Arc;

/// Whether one of `patterns` names the tool. `*` matches any text.
fn names(patterns: &[String], tool: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| kgents_wildcard::matches(pattern, tool))
}

/// Returns the denial of a call of `tool` with this text, if the text has a placeholder. A rule that
/// allows a placeholder in the tool speaks for all rules with the same one.
fn check(guarded: &[Guarded], tool: &str, text: &str) -> Result<(), RuleDenial> {
    for Guarded {
        reflex,
        placeholder,
    } in guarded
    {
        let found = match placeholder.text.as_deref() {
            Some(own) => text.contains(own).then_some(own),
            None => placeholder::find(text, false).find_map(|found| text.get(found.range)),
        };
        if let Some(found) = found.filter(|_| !is_allowed(guarded, &placeholder.text, tool)) {
            let reason = format!(
                "the call of `{tool}` contains the placeholder `{found}`, which would take the place of \
                 the real text; leave that part out of the call, or add the tool to the rule's `allow_in`"
            );
            let reflex = Arc::clone(&reflex.name);
            return Err(RuleDenial { reflex, reason });
        }
    }
    Ok(())
}

fn is_allowed(guarded: &[Guarded], text: &Option<String>, tool: &str) -> bool {
    let mut all = guarded.iter().map(|it| &it.placeholder);
    all.any(|it| it.text == *text && names(&it.allow_in, tool))
}

impl Reflexes {
    /// Returns the placeholders of the rules that may see calls of `target`.
    fn guarded(&self, filters: &RequestFilters, target: Option<&str>) -> Vec<Guarded> {
        let all = filters.placeholders.iter();
        all.filter(|it| self.may_see(&it.reflex, target))
            .cloned()
            .collect()
    }

    /// Returns the passes over a model's answer that come before and after the response rules.
    pub(super) fn answer_stages(
        &self,
        filters: &RequestFilters,
        seen: &InterceptedCall<'_>,
    ) -> [Option<AnswerStage>; 2] {
        match &seen.call.operation {
            Operation::Infer(request)
                if seen.masks.is_some() || !filters.placeholders.is_empty() =>
            {
                AnswerStage::pair(self.guarded(filters, None), request, seen.masks)
            }
            _ => [None, None],
        }
    }

    /// Like [`Self::check_placeholders`], for a message whose agent may be an MCP server.
    pub(super) fn check_message(
        &self,
        filters: &RequestFilters,
        seen: &InterceptedCall<'_>,
        agent: &str,
    ) -> Result<(), RuleDenial> {
        let is_message = matches!(
            seen.call.operation,
            Operation::SendMessage(_) | Operation::StreamMessage(_)
        );
        let is_server = || {
            (self.executor.directory)()
                .agent(agent)
                .is_some_and(|it| it.card.is_server())
        };
        if is_message && !filters.placeholders.is_empty() && is_server() {
            self.check_placeholders(filters, seen, Some(agent))
        } else {
            Ok(())
        }
    }

    /// Refuses a call of an MCP server's tool that carries a placeholder. A rule that redacts the call's
    /// arguments allows its own placeholders, also if it ran in a sidecar or another cluster.
    pub(super) fn check_placeholders(
        &self,
        filters: &RequestFilters,
        seen: &InterceptedCall<'_>,
        server: Option<&str>,
    ) -> Result<(), RuleDenial> {
        let mut guarded = self.guarded(filters, server);
        if guarded.is_empty() {
            return Ok(());
        }
        let mut rules = filters.requests.matching(server, seen.who.entity());
        rules.retain(|rule| sees(rule.current().manifest().calls.as_ref(), seen.call, true));
        let is_own = |it: &&Guarded| rules.iter().any(|rule| Arc::ptr_eq(rule, &it.reflex));
        let own: Vec<_> = guarded.iter().filter(is_own).cloned().collect();
        guarded.retain(|it| {
            own.iter()
                .all(|own| own.placeholder.text != it.placeholder.text)
        });
        let unreadable = |error: kgents_content::Error| RuleDenial {
            reflex: first_rule(&guarded),
            reason: error.to_string(),
        };
        let text = kgents_content::request_text(seen.call)
            .map_err(unreadable)?
            .text;
        // Most calls have no placeholder, and so need no name.
        check(&guarded, "", &text).or_else(|_| {
            let tool = kgents_content::tool_call(seen.call).map_err(unreadable)?;
            let tool = tool.map(|it| it.name).or_else(|| named_skill(seen.call));
            check(&guarded, &tool.unwrap_or_default(), &text)
        })
    }
}

fn first_rule(guarded: &[Guarded]) -> Arc<str> {
    let name = guarded.first().map(|it| Arc::clone(&it.reflex.name));
    name.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_star_matches_any_text_in_a_name() {
        for (pattern, tool, is_named) in [
            ("Write", "Write", true),
            ("Write", "WriteFile", false),
            ("write", "Write", false),
            ("*", "", true),
            ("mcp__files__*", "mcp__files__write", true),
            ("*__write", "mcp__files__write_all", false),
            ("a*b*a", "aba", true),
            ("a*a", "a", false),
        ] {
            assert_eq!(
                super::names(&[pattern.to_owned()], tool),
                is_named,
                "{pattern} {tool}"
            );
        }
    }
}
