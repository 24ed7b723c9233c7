//! Static analysis of a typed program: the inputs it reads, and the preconditions of its
//! condition. The mesh uses them to omit unused inputs and to skip runs that cannot fire.
//!
//! INVARIANT: with fewer or weaker pheromones than [`least`], the condition is false (neither
//! true nor a fault) for any time and memory. Where that cannot be shown, the result is
//! [`SenseThreshold::NOTHING`]. While a [`pause`] holds, the condition is false for any pheromones.

use kgents_engine::reflexes::{Pause, SenseThreshold};

use crate::cel::scope::members;
use crate::program::{Comprehension, Expr, Field, Function, Kind, Literal, Macro, Program, Type};

/// Returns the pheromone threshold (count and intensity) below which a sense rule cannot fire.
pub fn least(program: &Program) -> SenseThreshold {
    condition(&program.when)
}

/// Returns the rule's cooldown after a remembered time, if its condition has the form
/// `!has(memory.last) || now - memory.last >= duration("60s")`, with or without
/// `|| now < memory.last`.
pub fn pause(program: &Program) -> Option<Pause> {
    let (cell_index, lasts) = cooldown(&program.when)?;
    let since = program.memory.get(cell_index)?.name.clone();
    Some(Pause { since, lasts })
}

/// Returns the index of a timestamp cell and a cooldown in nanoseconds. The condition is false
/// while the cell is set, not in the future, and younger than the cooldown.
fn cooldown(of: &Expr) -> Option<(usize, i64)> {
    match &of.kind {
        Kind::And(left, right) => cooldown(left).or_else(|| cooldown(right)),
        Kind::Or(left, right) => {
            let both = |other: &Expr, elapsed: &Expr| {
                cooldown(elapsed)
                    .filter(|(cell_index, _)| is_unset_or_in_future(other, *cell_index))
            };
            both(left, right).or_else(|| both(right, left))
        }
        Kind::Call(function, operands) => match (&operands[..], function) {
            ([elapsed, span], Function::Greater | Function::GreaterEqual)
            | ([span, elapsed], Function::Less | Function::LessEqual) => {
                Some((since(elapsed)?, nanoseconds(span)?))
            }
            _ => None,
        },
        _ => None,
    }
}

/// Whether the expression is `!has(memory.NAME)`, `now < memory.NAME` or an `||` of those, for the
/// cell at index `cell_index`. It is then false while the cell is set and not in the future.
fn is_unset_or_in_future(of: &Expr, cell_index: usize) -> bool {
    match &of.kind {
        Kind::Or(left, right) => {
            is_unset_or_in_future(left, cell_index) && is_unset_or_in_future(right, cell_index)
        }
        Kind::Call(function, operands) => match (&operands[..], function) {
            ([has_cell], Function::Not) => has_cell.kind == Kind::HasMemory(cell_index),
            ([now, then], Function::Less) | ([then, now], Function::Greater) => {
                now.kind == Kind::Now && then.kind == Kind::Memory(cell_index)
            }
            _ => false,
        },
        _ => false,
    }
}

/// Returns the cell index of NAME in `now - memory.NAME`.
fn since(of: &Expr) -> Option<usize> {
    match &of.kind {
        Kind::Call(Function::Subtract, operands) => match &operands[..] {
            [now, then] if now.kind == Kind::Now => match then.kind {
                Kind::Memory(cell_index) => Some(cell_index),
                _ => None,
            },
            _ => None,
        },
        _ => None,
    }
}

fn nanoseconds(span: &Expr) -> Option<i64> {
    let Kind::Literal(Literal::Duration(seconds, rest)) = span.kind else {
        return None;
    };
    let seconds = seconds.checked_mul(1_000_000_000)?;
    seconds.checked_add(i64::from(rest))
}

/// Whether a rule reads a request's text or headers.
pub fn reads_words(program: &Program) -> bool {
    uses(program, &[Field::RequestText, Field::RequestHeaders])
}

/// Whether a rule reads or tests any of these fields of `request` or `response`.
pub fn uses(program: &Program, fields: &[Field]) -> bool {
    program.values().any(|value| uses_field(value, fields))
}

fn uses_field(of: &Expr, fields: &[Field]) -> bool {
    match (&of.kind, &of.of) {
        (Kind::Field(on, field) | Kind::HasField(on, field), _)
            if matches!(on.kind, Kind::Request | Kind::Response) =>
        {
            fields.contains(field)
        }
        // The entire record is used, for example in a comparison.
        (Kind::Request | Kind::Response, Type::Record(record)) => members(*record)
            .iter()
            .any(|(_, field)| fields.contains(field)),
        _ => of.parts().into_iter().any(|part| uses_field(part, fields)),
    }
}

/// Returns a threshold that is met whenever the condition is not false.
fn condition(of: &Expr) -> SenseThreshold {
    match &of.kind {
        Kind::Literal(Literal::Bool(false)) => SenseThreshold::NEVER,
        Kind::And(left, right) => both(condition(left), condition(right)),
        Kind::Or(left, right) => either(condition(left), condition(right)),
        Kind::If(test, yes, no) if !can_fault(test) => either(condition(yes), condition(no)),
        Kind::Over(over) if matches!(over.of, Macro::Exists | Macro::ExistsOne) => {
            predicate_selection(over).map_or(SenseThreshold::NOTHING, |found| found.of(1))
        }
        Kind::Call(function, operands) => match &operands[..] {
            [counted, number] => match (size(counted), size(number)) {
                (Some(list), None) => size_minimum(list, *function, number),
                (None, Some(list)) => size_minimum(list, swap_operands(*function), counted),
                _ => SenseThreshold::NOTHING,
            },
            _ => SenseThreshold::NOTHING,
        },
        _ => SenseThreshold::NOTHING,
    }
}

/// Combines two thresholds that are both met, by keeping the stricter.
fn both(a: SenseThreshold, b: SenseThreshold) -> SenseThreshold {
    let strictness = |one: &SenseThreshold| (one.count, one.intensity);
    if strictness(&a) >= strictness(&b) {
        a
    } else {
        b
    }
}

/// Combines two thresholds of which at least one is met.
fn either(a: SenseThreshold, b: SenseThreshold) -> SenseThreshold {
    SenseThreshold {
        count: a.count.min(b.count),
        intensity: a.intensity.min(b.intensity),
    }
}

/// A subset of the sensed pheromones, without duplicates.
struct Selection {
    /// Lower bound on the intensity of each selected pheromone.
    intensity: f64,
    /// `Some` if selecting can fault. A fault implies that a pheromone of at least this intensity exists.
    fault: Option<f64>,
}

impl Selection {
    /// Returns the threshold implied by selecting `count` pheromones, or by a fault.
    fn of(&self, count: u32) -> SenseThreshold {
        match self.fault {
            Some(fault) if count > 0 => SenseThreshold {
                count: 1,
                intensity: fault.min(self.intensity),
            },
            _ => SenseThreshold {
                count,
                intensity: self.intensity,
            },
        }
    }
}

/// Returns the selection if `list` is `sensed` or a filter of it.
fn list_selection(list: &Expr) -> Option<Selection> {
    match &list.kind {
        Kind::Sensed => Some(Selection {
            intensity: 0.0,
            fault: None,
        }),
        Kind::Over(over) if over.of == Macro::Filter => Some(Selection {
            // Allocating the filtered list can run out of memory.
            fault: Some(0.0),
            ..predicate_selection(over)?
        }),
        _ => None,
    }
}

/// Returns the selection for which a macro's predicate is not false.
fn predicate_selection(over: &Comprehension) -> Option<Selection> {
    let source = list_selection(&over.over)?;
    let test = over.test.as_ref()?;
    let intensity = source.intensity.max(intensity_bound(test, over.local));
    let predicate_fault = can_fault(test).then_some(intensity);
    Some(Selection {
        intensity,
        fault: source
            .fault
            .into_iter()
            .chain(predicate_fault)
            .reduce(f64::min),
    })
}

/// Returns a lower bound on a pheromone's intensity, given that `test` is not false for it.
fn intensity_bound(test: &Expr, local: u32) -> f64 {
    let is_intensity = |of: &Expr| match &of.kind {
        Kind::Field(on, Field::PheromoneIntensity) => on.kind == Kind::Local(local),
        _ => false,
    };
    match &test.kind {
        Kind::And(left, right) => intensity_bound(left, local).max(intensity_bound(right, local)),
        Kind::Or(left, right) => intensity_bound(left, local).min(intensity_bound(right, local)),
        Kind::Call(function, operands) => {
            let (function, bound) = match &operands[..] {
                [of, bound] if is_intensity(of) => (*function, bound),
                [bound, of] if is_intensity(of) => (swap_operands(*function), bound),
                _ => return 0.0,
            };
            match (function, &bound.kind) {
                (
                    Function::Greater | Function::GreaterEqual | Function::Equal,
                    Kind::Literal(Literal::Double(bound)),
                ) => bound.max(0.0),
                _ => 0.0,
            }
        }
        _ => 0.0,
    }
}

/// Returns the selection if the expression is the `size()` of a pheromone list.
fn size(of: &Expr) -> Option<Selection> {
    let Kind::Call(Function::Size, operands) = &of.kind else {
        return None;
    };
    match &operands.first()?.kind {
        // `filter(…).size()` only counts, so it allocates no list.
        Kind::Over(over) if over.of == Macro::Filter => predicate_selection(over),
        _ => list_selection(operands.first()?),
    }
}

/// Returns the threshold implied by comparing a list's size with a number.
fn size_minimum(list: Selection, function: Function, number: &Expr) -> SenseThreshold {
    let Kind::Literal(Literal::Int(number)) = number.kind else {
        return SenseThreshold::NOTHING;
    };
    let least = match function {
        Function::GreaterEqual | Function::Equal => number,
        Function::Greater => number.saturating_add(1),
        Function::NotEqual if number == 0 => 1,
        _ => 0,
    };
    // Saturating is safe: no run has `u32::MAX` pheromones.
    list.of(u32::try_from(least.max(0)).unwrap_or(u32::MAX))
}

/// Returns the equivalent comparison for swapped operands.
const fn swap_operands(function: Function) -> Function {
    match function {
        Function::Less => Function::Greater,
        Function::LessEqual => Function::GreaterEqual,
        Function::Greater => Function::Less,
        Function::GreaterEqual => Function::LessEqual,
        same => same,
    }
}

/// Whether an expression can fault. Conservatively true when unsure.
fn can_fault(of: &Expr) -> bool {
    let node_can_fault = match &of.kind {
        Kind::Literal(_)
        | Kind::Now
        | Kind::Group
        | Kind::Sensed
        | Kind::Request
        | Kind::Response
        | Kind::Detects(..)
        | Kind::Health
        | Kind::Local(_)
        | Kind::HasMemory(_)
        | Kind::HasField(..)
        | Kind::HasKey(..)
        | Kind::And(..)
        | Kind::Or(..)
        | Kind::If(..)
        | Kind::Matches(..) => false,
        Kind::Over(over) => matches!(over.of, Macro::Filter | Macro::Map),
        Kind::Field(_, field) => matches!(
            field,
            Field::PheromoneTarget | Field::RequestTarget | Field::RequestSkill
        ),
        Kind::Call(function, _) => !matches!(
            function,
            Function::Equal
                | Function::NotEqual
                | Function::Less
                | Function::LessEqual
                | Function::Greater
                | Function::GreaterEqual
                | Function::Not
                | Function::In
                | Function::Size
                | Function::Contains
                | Function::StartsWith
                | Function::EndsWith
        ),
        // These fault on an unset memory cell, a duplicate map key or a failed allocation.
        Kind::Memory(_) | Kind::Map(_) | Kind::List(_) | Kind::Join(_) | Kind::MatchesNfa(..) => {
            true
        }
    };
    node_can_fault || of.parts().into_iter().any(can_fault)
}
