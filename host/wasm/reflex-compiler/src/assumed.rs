//! Finds the optional headers and fields that a rule reads without checking for them. If one is
//! absent at run time, the rule faults and performs no action.

use std::collections::BTreeSet;

use kgents_engine::reflexes::Trigger;

use crate::program::{Expr, Field, Function, Kind, Literal, Program};

/// Headers that a rule reads without ever asking whether they are there, sorted.
pub fn headers(program: &Program) -> Vec<&str> {
    let (mut read, mut asked) = (BTreeSet::new(), BTreeSet::new());
    let values = program.then.iter().flat_map(|step| step.action.values());
    for value in values.chain([&program.when]) {
        look(value, &mut read, &mut asked);
    }
    read.difference(&asked).copied().collect()
}

/// The optional fields that a rule reads without ever asking `has(…)`.
pub fn fields(program: &Program) -> Vec<&'static str> {
    let optional = [
        ("request.target", Field::RequestTarget),
        ("request.skill", Field::RequestSkill),
    ];
    // A rule with `to` sees only requests that have a target.
    let has_target = matches!(program.trigger, Trigger::Request { to: Some(_), .. });
    let is_assumed = |field: Field| {
        let is_asked = any(
            program,
            &|kind| matches!(kind, Kind::HasField(_, of) if *of == field),
        );
        reads(program, field) && !is_asked && !(field == Field::RequestTarget && has_target)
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

fn any(program: &Program, is_it: &dyn Fn(&Kind) -> bool) -> bool {
    let values = program.then.iter().flat_map(|step| step.action.values());
    let mut pending: Vec<&Expr> = values.chain([&program.when]).collect();
    while let Some(expr) = pending.pop() {
        if is_it(&expr.kind) {
            return true;
        }
        pending.extend(expr.parts());
    }
    false
}

fn look<'a>(of: &'a Expr, read: &mut BTreeSet<&'a str>, asked: &mut BTreeSet<&'a str>) {
    if let Kind::Call(function, operands) = &of.kind {
        match (function, &operands[..]) {
            (Function::Index, [map, key]) if is_headers(map) => read.extend(text(key)),
            (Function::In, [key, map]) if is_headers(map) => asked.extend(text(key)),
            _ => {}
        }
    }
    for part in of.parts() {
        look(part, read, asked);
    }
}

fn is_headers(of: &Expr) -> bool {
    matches!(of.kind, Kind::Field(_, Field::RequestHeaders))
}

fn text(of: &Expr) -> Option<&str> {
    match &of.kind {
        Kind::Literal(Literal::String(text)) => Some(text.as_str()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_that_is_read_and_never_asked_for_is_found() {
        let asks = include_str!("../../../../reflexes/deny-by-header.yaml");
        let question = "\"x-environment\" in request.headers && ";
        for (instead, found) in [
            (question, ""),
            ("\"x-other\" in request.headers && ", "x-environment"),
            ("", "x-environment"),
        ] {
            let rule = crate::check(&asks.replace(question, instead)).unwrap();
            assert_eq!(headers(&rule.program).join(" "), found, "{instead}");
        }
    }
}
