//! Finds valid rules that probably do less than their authors expect.

use kgents_engine::reflexes::{CallKind, Manifest, Phase, ReflexAction, Trigger};

use super::Reader;
use super::part::Part;
use crate::diagnostic::Mistake;
use crate::program::{Action, Field, Program};
use crate::spec::Role;
use crate::static_analysis::uses;

impl Reader<'_> {
    /// Records a warning at `part`.
    pub fn warn(&mut self, part: &Part<'_>, message: impl Into<String>, hint: &str) {
        self.warnings
            .push(Mistake::at(part.node, &*part.path, message).hint(hint));
    }

    /// Warns about the calls and actions that a rule misses.
    pub fn warn_of_gaps(&mut self, spec: &Part<'_>, program: &Program, manifest: &Manifest) {
        let trigger = spec.get("trigger").unwrap_or_else(|| spec.clone());
        if let Some(calls) = &program.calls
            && (calls.phase, calls.skips) == (Phase::Response, None)
            && calls.kinds.contains(&CallKind::Models)
            && program.then.iter().any(
                |step| matches!(&step.action, Action::Redact(it) if it.roles.contains(&Role::Tool)),
            )
        {
            self.warn(
                &trigger,
                "this rule changes the tool calls that a model writes, so an agent can write \
                 placeholders into files",
                "add `skip_tool_calls: true` to the trigger",
            );
        }
        let (Trigger::Request { to, .. }, None) = (&program.trigger, &program.calls) else {
            return;
        };
        let routes = |action: &Action| matches!(action, Action::Route { .. });
        if let Some(to) = to
            && let Some(step) = program.then.iter().find(|step| routes(&step.action))
            && let Some(then) = spec.get("then")
            && let Some(part) = then.items().get(step.place)
        {
            let message = format!("`route` is ignored: a request to `{to}` already has its agent");
            self.warn(
                part,
                message,
                "for a canary, add `calls: [messages]` to the trigger",
            );
        }
        let refusals = [ReflexAction::Deny, ReflexAction::Limit];
        if !refusals.iter().any(|action| manifest.may.contains(action)) {
            return;
        }
        // A rule about one agent is not meant for model calls.
        let (missed, calls) = match (to, uses(program, &[Field::RequestText])) {
            (None, true) => ("model calls or tool arguments", "messages, tools, models"),
            (None, false) => ("model calls", "messages, tools, models"),
            (Some(_), true) => ("tool arguments", "messages, tools"),
            (Some(_), false) => return,
        };
        let message = format!("without `calls`, this rule does not see {missed}");
        self.warn(
            &trigger,
            message,
            &format!("add `calls: [{calls}]` to the trigger"),
        );
    }

    /// Warns if the mesh must hold streams back for this rule.
    pub fn warn_of_waiting(&mut self, spec: &Part<'_>, manifest: &Manifest) {
        // A tool's result is one event.
        let has_streams = manifest
            .calls
            .as_ref()
            .is_some_and(|calls| calls.kinds != [CallKind::Tools]);
        if has_streams && manifest.is_guard() && manifest.needs_whole_response() {
            self.warn(
                &spec.get("trigger").unwrap_or_else(|| spec.clone()),
                "this rule needs the whole response, so callers get a stream only after it ends",
                "a rule that only redacts, and does not read `response`, works on a stream as it passes",
            );
        }
    }
}
