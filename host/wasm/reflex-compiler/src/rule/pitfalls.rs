//! Warns of the parts of a valid rule that will fault, or that never match.

use kgents_engine::reflexes::{LimitTarget, Manifest, Trigger};

use super::Reader;
use super::part::Part;
use crate::assumed::{self, Assumption};
use crate::cel::doubtful;
use crate::program::{Action, Expr, Field, Kind, Program};

/// Returns the action with this index, or the rule's condition.
fn part_of<'a>(spec: &Part<'a>, place: Option<usize>) -> Part<'a> {
    let part = match place {
        Some(place) => spec
            .get("then")
            .and_then(|then| then.items().into_iter().nth(place)),
        None => spec.get("when"),
    };
    part.unwrap_or_else(|| spec.clone())
}

/// Returns the case in which an assumption fails, and the test for it.
fn describe(assumption: Assumption<'_>, program: &Program) -> (String, String) {
    let names = |map| match map {
        Field::RequestHeaders => ("header", "request.headers"),
        _ => ("argument", "request.arguments"),
    };
    let has = |case: &str, name: &str| (case.replace("{}", name), format!("has({name})"));
    match assumption {
        Assumption::Key(map, key) => {
            let (noun, map) = names(map);
            let case = format!("on a call without the {noun} `{key}`");
            (case, format!("\"{key}\" in {map}"))
        }
        Assumption::Number(map, key) => {
            let (noun, map) = names(map);
            let case = format!("if the {noun} `{key}` is not a number of that type");
            (case, format!("{map}[\"{key}\"].matches(\"^[0-9]+$\")"))
        }
        Assumption::Field(Field::RequestTarget) => has("on a call without `{}`", "request.target"),
        Assumption::Field(Field::RequestSkill) => has("on a call without `{}`", "request.skill"),
        Assumption::Field(_) => has("on a broadcast, which has no `target`", "p.target"),
        Assumption::Memory(index) => {
            let name = program.memory.get(index).map_or("", |cell| &cell.name);
            has(
                "while `{}` is not set, as in its first run",
                &format!("memory.{name}"),
            )
        }
    }
}

impl Reader<'_> {
    /// Warns of each value that the rule assumes without a test.
    pub(crate) fn warn_of_faults(
        &mut self,
        spec: &Part<'_>,
        program: &Program,
        manifest: &Manifest,
    ) {
        let effect = if manifest.is_guard() {
            "the call is then denied"
        } else {
            "no action then runs"
        };
        for (place, assumption) in assumed::untested(program) {
            let (case, test) = describe(assumption, program);
            let hint = match assumption {
                // With `&&`, a caller would pass a guard by writing `1e9`.
                Assumption::Number(..) if manifest.is_guard() => {
                    format!("to deny such a call with the rule's own reason, write `!{test} || …`")
                }
                _ => format!("test `{test}` first"),
            };
            let message = format!("the rule faults {case}; {effect}");
            self.warn(&part_of(spec, place), message, &hint);
        }
    }

    /// Reports an email address in place of a caller's name.
    fn refuse_address(&mut self, part: &Part<'_>, caller: Option<&str>) {
        if let Some((message, hint)) = caller.and_then(crate::cel::addresses::in_name) {
            self.report(crate::Mistake::at(part.node, &*part.path, message).hint(&hint));
        }
    }

    /// Warns of the trigger's keys, the memory cells and the actions that never apply.
    pub(crate) fn warn_of_dead_parts(&mut self, spec: &Part<'_>, program: &Program) {
        let calls = program.calls.as_ref();
        let mut found = Vec::new();
        let section = |name| spec.get(name).unwrap_or_else(|| spec.clone());
        if let Trigger::Request { to, from } = &program.trigger {
            self.refuse_address(&section("trigger"), from.as_deref());
            let doubt = to.as_deref().and_then(|to| doubtful::agent(to, calls));
            found.extend(doubt.map(|doubt| (section("trigger"), doubt)));
        }
        for (index, cell) in program.memory.iter().enumerate() {
            let is_tested = assumed::any(program, &|kind| *kind == Kind::HasMemory(index));
            if is_tested && !program.then.iter().any(|step| assumed::stores(step, index)) {
                let message = format!("no action stores `{}`, so it is never set", cell.name);
                found.push((
                    section("memory"),
                    (message, "add a `remember` action".into()),
                ));
            }
        }
        for step in &program.then {
            let doubt = match &step.action {
                Action::Redact(redact) => {
                    calls.and_then(|calls| doubtful::roles(&redact.roles, calls))
                }
                Action::Limit { agent, caller, .. } => {
                    let caller = caller.as_ref().and_then(Expr::literal_text);
                    self.refuse_address(&part_of(spec, Some(step.place)), caller);
                    agent.as_ref().and_then(limited_tool)
                }
                _ => None,
            };
            found.extend(doubt.map(|doubt| (part_of(spec, Some(step.place)), doubt)));
        }
        for (part, (message, hint)) in found {
            self.warn(&part, message, &hint);
        }
    }
}

/// Checks the tool in the target of a limit.
fn limited_tool(target: &Expr) -> Option<doubtful::Doubt> {
    let parts = target.parts().into_iter();
    let target: String = parts.filter_map(|part| part.literal_text()).collect();
    match LimitTarget::parse(&target) {
        LimitTarget::Tool { tool, .. } => doubtful::tool(tool),
        _ => None,
    }
}
