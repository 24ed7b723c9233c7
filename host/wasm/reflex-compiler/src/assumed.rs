//! Finds the values that a rule assumes without a test: an optional header, argument, field or
//! memory cell, or an argument that is a number. If an assumption fails at run time, the rule
//! faults and performs no action.

use kgents_engine::reflexes::{CallKind, GroupBy, Phase, Trigger};

use crate::program::{Action, Expr, Field, Function, Kind, Program, Step, Type};

/// A condition that an expression needs to have a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assumption<'a> {
    /// The map of headers or arguments has this key.
    Key(Field, &'a str),
    /// The value under this key is a number.
    Number(Field, &'a str),
    /// An optional field is set.
    Field(Field),
    /// The memory cell with this index is set.
    Memory(usize),
}

/// Returns each untested assumption once, with the index of its action, or `None` for `when`.
pub fn untested(program: &Program) -> Vec<(Option<usize>, Assumption<'_>)> {
    let mut found = Vec::new();
    let mut known = given(program);
    let mut check = |place, expr, known: &[_]| {
        visit(expr, known, &mut |assumption, known| {
            let is_new = found.iter().all(|(_, other)| *other != assumption);
            if is_new && !known.iter().any(|fact| implies(program, *fact, assumption)) {
                found.push((place, assumption));
            }
        });
    };
    check(None, &program.when, &known);
    known.extend(facts(&program.when, true));
    for step in &program.then {
        let mut known = known.clone();
        if let Some(when) = &step.when {
            check(Some(step.place), when, &known);
            known.extend(facts(when, true));
        }
        for value in step.action.values() {
            check(Some(step.place), value, &known);
        }
    }
    found
}

/// The optional fields that the trigger guarantees.
fn given(program: &Program) -> Vec<Assumption<'_>> {
    let has_agent = program.calls.as_ref().is_some_and(|calls| {
        let is_answered = calls.phase == Phase::Response;
        calls.kinds == [CallKind::Tools] || is_answered && !calls.kinds.contains(&CallKind::Models)
    });
    match program.trigger {
        Trigger::Request { ref to, .. } if to.is_some() || has_agent => {
            vec![Assumption::Field(Field::RequestTarget)]
        }
        Trigger::Sense {
            group_by: Some(GroupBy::Target),
            ..
        } => {
            vec![Assumption::Field(Field::PheromoneTarget)]
        }
        _ => Vec::new(),
    }
}

/// Whether `fact` makes `assumption` true. A cell is set if it is always stored with one that is.
fn implies(program: &Program, fact: Assumption<'_>, assumption: Assumption<'_>) -> bool {
    let (Assumption::Memory(set), Assumption::Memory(read)) = (fact, assumption) else {
        return fact == assumption;
    };
    let storing = |cell| program.then.iter().filter(move |step| stores(step, cell));
    storing(set)
        .all(|step| storing(read).any(|other| other.when.is_none() || other.when == step.when))
}

/// Whether an action stores the memory cell with this index.
pub(crate) fn stores(step: &Step, cell: usize) -> bool {
    matches!(&step.action, Action::Remember(cells) if cells.iter().any(|(own, _)| *own == cell))
}

/// Calls `report` with each assumption in `expr`, and the facts that hold where it is evaluated.
fn visit<'a>(
    expr: &'a Expr,
    known: &[Assumption<'a>],
    report: &mut dyn FnMut(Assumption<'a>, &[Assumption<'a>]),
) {
    let with = |test, truth| [known, &facts(test, truth)].concat();
    match &expr.kind {
        // Either operand can absorb a fault of the other, so their order does not matter.
        Kind::And(left, right) | Kind::Or(left, right) => {
            let truth = matches!(expr.kind, Kind::And(..));
            visit(left, &with(right, truth), report);
            visit(right, &with(left, truth), report);
        }
        Kind::If(test, yes, no) => {
            visit(test, known, report);
            visit(yes, &with(test, true), report);
            visit(no, &with(test, false), report);
        }
        Kind::Over(over) => {
            visit(&over.over, known, report);
            // The items of a filtered list have passed its test.
            let mut known = known.to_vec();
            let filter = match &over.over.kind {
                Kind::Over(inner) => inner.test.as_ref(),
                _ => None,
            };
            known.extend(filter.into_iter().flat_map(|test| facts(test, true)));
            for part in over.test.iter().chain(&over.each) {
                visit(part, &known, report);
                known.extend(facts(part, true));
            }
        }
        _ => {
            expr.parts()
                .into_iter()
                .for_each(|part| visit(part, known, report));
            assumption(expr)
                .into_iter()
                .for_each(|assumption| report(assumption, known));
        }
    }
}

fn assumption(expr: &Expr) -> Option<Assumption<'_>> {
    use Field::{PheromoneTarget, RequestSkill, RequestTarget};
    match (&expr.kind, &expr.of) {
        (Kind::Memory(cell), _) => Some(Assumption::Memory(*cell)),
        (Kind::Field(_, field @ (RequestTarget | RequestSkill | PheromoneTarget)), _) => {
            Some(Assumption::Field(*field))
        }
        (Kind::Call(Function::Convert, operands), Type::Int | Type::Uint | Type::Double) => {
            entry(operands.first()?).map(|(map, key)| Assumption::Number(map, key))
        }
        _ => entry(expr).map(|(map, key)| Assumption::Key(map, key)),
    }
}

/// Returns the assumptions that hold whenever `test` has the value `truth`.
fn facts(test: &Expr, truth: bool) -> Vec<Assumption<'_>> {
    let fact = match (&test.kind, &test.parts()[..]) {
        (Kind::Call(Function::Not, _), [inner]) => return facts(inner, !truth),
        (Kind::And(left, right) | Kind::Or(left, right), _) => {
            let mut left = facts(left, truth);
            let right = facts(right, truth);
            if truth == matches!(test.kind, Kind::And(..)) {
                left.extend(right);
            } else {
                left.retain(|fact| right.contains(fact));
            }
            return left;
        }
        _ if !truth => None,
        (Kind::HasMemory(cell), _) => Some(Assumption::Memory(*cell)),
        (Kind::HasField(_, field), _) => Some(Assumption::Field(*field)),
        (Kind::HasKey(of, key), _) => map(of).map(|map| Assumption::Key(map, key)),
        (Kind::Call(Function::In, _), [key, of]) => map(of)
            .zip(key.literal_text())
            .map(|(map, key)| Assumption::Key(map, key)),
        (Kind::Matches(of, _) | Kind::MatchesNfa(of, _), _) => {
            entry(of).map(|(map, key)| Assumption::Number(map, key))
        }
        _ => None,
    };
    Vec::from_iter(fact)
}

/// Matches `request.headers["key"]` and `request.arguments["key"]`.
fn entry(expr: &Expr) -> Option<(Field, &str)> {
    match &expr.kind {
        Kind::Call(Function::Index, operands) => {
            map(operands.first()?).zip(operands.last()?.literal_text())
        }
        _ => None,
    }
}

const fn map(expr: &Expr) -> Option<Field> {
    match expr.kind {
        Kind::Field(_, field @ (Field::RequestHeaders | Field::CallArguments)) => Some(field),
        _ => None,
    }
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
