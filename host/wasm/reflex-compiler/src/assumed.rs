//! Finds the optional headers and fields that a rule reads without checking for them. If one is
//! absent at run time, the rule faults and performs no action.

use std::collections::BTreeSet;

use kgents_engine::reflexes::Trigger;

use crate::program::{Expr, Field, Function, Kind, Literal, Program};

/// Returns the headers that a rule reads without an `in` test, sorted.
pub fn headers(program: &Program) -> Vec<&str> {
    keys(program, Field::RequestHeaders)
}

/// Returns the tool arguments that a rule reads without an `in` or `has(…)` test, sorted.
pub fn arguments(program: &Program) -> Vec<&str> {
    keys(program, Field::CallArguments)
}

fn keys(program: &Program, map: Field) -> Vec<&str> {
    let (mut read, mut tested) = (BTreeSet::new(), BTreeSet::new());
    for value in program.values() {
        collect_keys(value, map, &mut read, &mut tested);
    }
    read.difference(&tested).copied().collect()
}

/// Returns the optional fields that a rule reads without a `has(…)` test.
pub fn fields(program: &Program) -> Vec<&'static str> {
    let optional = [
        ("request.target", Field::RequestTarget),
        ("request.skill", Field::RequestSkill),
    ];
    // A rule with `to` sees only requests that have a target.
    let has_target = matches!(program.trigger, Trigger::Request { to: Some(_), .. });
    let is_assumed = |field: Field| {
        let is_tested = any(
            program,
            &|kind| matches!(kind, Kind::HasField(_, of) if *of == field),
        );
        reads(program, field) && !is_tested && !(field == Field::RequestTarget && has_target)
    };
    let assumed = optional.into_iter().filter(|(_, field)| is_assumed(*field));
    assumed.map(|(name, _)| name).collect()
}

/// Whether a rule reads the value of a field.
pub fn reads(program: &Program, field: Field) -> bool {
    any(
        program,
        &|kind| matches!(kind, Kind::Field(_, of) if *of == field),
    )
}

/// Whether any expression of a rule satisfies `predicate`.
pub(crate) fn any(program: &Program, predicate: &dyn Fn(&Kind) -> bool) -> bool {
    let mut pending: Vec<&Expr> = program.values().collect();
    while let Some(expr) = pending.pop() {
        if predicate(&expr.kind) {
            return true;
        }
        pending.extend(expr.parts());
    }
    false
}

fn collect_keys<'a>(
    expr: &'a Expr,
    field: Field,
    read: &mut BTreeSet<&'a str>,
    tested: &mut BTreeSet<&'a str>,
) {
    let is_map = |map: &Expr| matches!(map.kind, Kind::Field(_, of) if of == field);
    if let Kind::HasKey(map, key) = &expr.kind
        && is_map(map)
    {
        tested.insert(key);
    }
    if let Kind::Call(function, operands) = &expr.kind {
        match (function, &operands[..]) {
            (Function::Index, [map, key]) if is_map(map) => read.extend(text(key)),
            (Function::In, [key, map]) if is_map(map) => tested.extend(text(key)),
            _ => {}
        }
    }
    for part in expr.parts() {
        collect_keys(part, field, read, tested);
    }
}

fn text(expr: &Expr) -> Option<&str> {
    match &expr.kind {
        Kind::Literal(Literal::String(text)) => Some(text.as_str()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_that_is_read_without_a_test_is_found() {
        let specification = include_str!("../../../../reflexes/deny-by-header.yaml");
        let guard = "\"x-environment\" in request.headers && ";
        for (replacement, found) in [
            (guard, ""),
            ("\"x-other\" in request.headers && ", "x-environment"),
            ("", "x-environment"),
        ] {
            let rule = crate::check(&specification.replace(guard, replacement)).unwrap();
            assert_eq!(headers(&rule.program).join(" "), found, "{replacement}");
        }
    }
}
