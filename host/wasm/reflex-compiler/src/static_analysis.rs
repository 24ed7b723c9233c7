//! Static analysis of a typed program: the inputs it reads, and the preconditions of its
//! condition. The mesh uses them to omit unused inputs and to skip runs that cannot fire.
//!
//! INVARIANT: with fewer or weaker pheromones than [`least`], the condition is false (neither
//! true nor a fault) for any time and memory. Where that cannot be shown, the result is
//! [`Least::NOTHING`]. While a [`pause`] holds, the condition is false for any pheromones.

use kgents_engine::reflexes::{Least, Pause};

use crate::program::{Comprehension, Expr, Field, Function, Kind, Literal, Macro, Program};

/// Returns the minimum of active pheromones without which a sense rule cannot fire.
pub fn least(program: &Program) -> Least {
    condition(&program.when)
}

/// Returns the rule's cooldown after a remembered time, if its condition has the form
/// `!has(memory.last) || now - memory.last >= duration("60s")`, with or without
/// `|| now < memory.last`.
pub fn pause(program: &Program) -> Option<Pause> {
    let (place, lasts) = waits(&program.when)?;
    let since = program.memory.get(place)?.name.clone();
    Some(Pause { since, lasts })
}

/// Returns the index of a timestamp cell and a cooldown in nanoseconds. The condition is false
/// while the cell is set, not in the future, and younger than the cooldown.
fn waits(of: &Expr) -> Option<(usize, i64)> {
    match &of.kind {
        Kind::And(left, right) => waits(left).or_else(|| waits(right)),
        Kind::Or(left, right) => {
            let both = |other: &Expr, passed: &Expr| {
                waits(passed).filter(|(place, _)| is_absent_or_to_come(other, *place))
            };
            both(left, right).or_else(|| both(right, left))
        }
        Kind::Call(function, operands) => match (&operands[..], function) {
            ([passed, span], Function::Greater | Function::GreaterEqual)
            | ([span, passed], Function::Less | Function::LessEqual) => {
                Some((since(passed)?, nanoseconds(span)?))
            }
            _ => None,
        },
        _ => None,
    }
}

/// Whether the expression is `!has(memory.NAME)`, `now < memory.NAME` or an `||` of those, for the
/// cell at index `place`. It is then false while the cell is set and not in the future.
fn is_absent_or_to_come(of: &Expr, place: usize) -> bool {
    match &of.kind {
        Kind::Or(left, right) => {
            is_absent_or_to_come(left, place) && is_absent_or_to_come(right, place)
        }
        Kind::Call(function, operands) => match (&operands[..], function) {
            ([there], Function::Not) => there.kind == Kind::HasMemory(place),
            ([now, then], Function::Less) | ([then, now], Function::Greater) => {
                now.kind == Kind::Now && then.kind == Kind::Memory(place)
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
                Kind::Memory(place) => Some(place),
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
    let values = program.then.iter().flat_map(|step| step.action.values());
    values.chain([&program.when]).any(words)
}

fn words(of: &Expr) -> bool {
    match &of.kind {
        Kind::Field(on, field) | Kind::HasField(on, field) if on.kind == Kind::Request => {
            matches!(field, Field::RequestText | Field::RequestHeaders)
        }
        // The entire request is used, for example in a comparison.
        Kind::Request => true,
        _ => of.parts().into_iter().any(words),
    }
}

/// Returns the minimum that holds whenever the condition is not false.
fn condition(of: &Expr) -> Least {
    match &of.kind {
        Kind::Literal(Literal::Bool(false)) => Least::NEVER,
        Kind::And(left, right) => both(condition(left), condition(right)),
        Kind::Or(left, right) => either(condition(left), condition(right)),
        Kind::If(test, yes, no) if !can_fault(test) => either(condition(yes), condition(no)),
        Kind::Over(over) if matches!(over.of, Macro::Exists | Macro::ExistsOne) => {
            sought(over).map_or(Least::NOTHING, |found| found.of(1))
        }
        Kind::Call(function, operands) => match &operands[..] {
            [counted, number] => match (size(counted), size(number)) {
                (Some(list), None) => counts(list, *function, number),
                (None, Some(list)) => counts(list, turned(*function), counted),
                _ => Least::NOTHING,
            },
            _ => Least::NOTHING,
        },
        _ => Least::NOTHING,
    }
}

/// Combines two minimums that both hold, by keeping the stricter.
fn both(a: Least, b: Least) -> Least {
    let more = |one: &Least| (one.count, one.intensity);
    if more(&a) >= more(&b) { a } else { b }
}

/// Combines two minimums of which at least one holds.
fn either(a: Least, b: Least) -> Least {
    Least {
        count: a.count.min(b.count),
        intensity: a.intensity.min(b.intensity),
    }
}

/// A subset of the sensed pheromones, without duplicates.
struct Selection {
    /// Lower bound on the intensity of each selected pheromone.
    intensity: f64,
    /// If selecting can fault: a fault implies one pheromone of at least this intensity.
    fault: Option<f64>,
}

impl Selection {
    /// Returns the minimum implied by selecting `count` pheromones, or by a fault.
    fn of(&self, count: u32) -> Least {
        match self.fault {
            Some(fault) if count > 0 => Least {
                count: 1,
                intensity: fault.min(self.intensity),
            },
            _ => Least {
                count,
                intensity: self.intensity,
            },
        }
    }
}

/// Returns the selection if `list` is `sensed` or a filter of it.
fn chosen(list: &Expr) -> Option<Selection> {
    match &list.kind {
        Kind::Sensed => Some(Selection {
            intensity: 0.0,
            fault: None,
        }),
        Kind::Over(over) if over.of == Macro::Filter => Some(Selection {
            // Allocating the filtered list can run out of memory.
            fault: Some(0.0),
            ..sought(over)?
        }),
        _ => None,
    }
}

/// Returns the selection for which a macro's predicate is not false.
fn sought(over: &Comprehension) -> Option<Selection> {
    let among = chosen(&over.over)?;
    let test = over.test.as_ref()?;
    let intensity = among.intensity.max(strength(test, over.local));
    let own = can_fault(test).then_some(intensity);
    Some(Selection {
        intensity,
        fault: among.fault.into_iter().chain(own).reduce(f64::min),
    })
}

/// Returns a lower bound on a pheromone's intensity, given that `test` is not false for it.
fn strength(test: &Expr, local: u32) -> f64 {
    let is_intensity = |of: &Expr| match &of.kind {
        Kind::Field(on, Field::PheromoneIntensity) => on.kind == Kind::Local(local),
        _ => false,
    };
    match &test.kind {
        Kind::And(left, right) => strength(left, local).max(strength(right, local)),
        Kind::Or(left, right) => strength(left, local).min(strength(right, local)),
        Kind::Call(function, operands) => {
            let (function, bound) = match &operands[..] {
                [of, bound] if is_intensity(of) => (*function, bound),
                [bound, of] if is_intensity(of) => (turned(*function), bound),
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
        Kind::Over(over) if over.of == Macro::Filter => sought(over),
        _ => chosen(operands.first()?),
    }
}

/// Returns the minimum implied by comparing a list's size with a number.
fn counts(list: Selection, function: Function, number: &Expr) -> Least {
    let Kind::Literal(Literal::Int(number)) = number.kind else {
        return Least::NOTHING;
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
const fn turned(function: Function) -> Function {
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
    let itself = match &of.kind {
        Kind::Literal(_)
        | Kind::Now
        | Kind::Group
        | Kind::Sensed
        | Kind::Request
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
        Kind::Memory(_) | Kind::Map(_) | Kind::List(_) | Kind::Join(_) => true,
    };
    itself || of.parts().into_iter().any(can_fault)
}
