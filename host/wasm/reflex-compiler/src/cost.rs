//! Static worst-case cost of one run, in steps. A step is one numeric operation, at most a
//! nanosecond. Lists count at their maximum length, and a macro's body counts once per item.
//! A string operation is charged at least two steps per nanosecond that its slowest input takes.

mod size;

use std::collections::BTreeMap;

use kgents_engine::reflexes::SENSED_MAX;

use crate::pattern::nfa::Nfa;
use crate::program::{
    Action, Change, Comprehension, Expr, Field, Function, Kind, Program, Step, Type,
};
use size::Size;

/// Maximum steps per run. At a nanosecond each, this is the engine's timeout. Two nested macros
/// over `sensed` still fit.
pub const STEPS_MAX: u64 = 20_000_000;

/// The length of text at which [`per_byte`] is computed: the default limit on a request's body.
const LONG_TEXT_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum steps for each byte of a call's content. The engine adds as many nanoseconds to a run.
pub const STEPS_PER_BYTE_MAX: u64 = 500;
/// Cost per byte of one built-in detector.
const DETECTOR_STEPS: u64 = 32;
/// The least that one argument adds to the size of a call's content, in bytes.
const ARGUMENT_BYTES_MIN: u64 = 16;
/// Cost of a binary search among the arguments.
const LOOKUP_STEPS: u64 = 1_024;

/// The assumed length of a list whose length is unknown at compile time.
const LIST_ITEMS_MAX: u64 = SENSED_MAX as u64;
/// Fixed cost of searching or building a short string, measured at 35 to 48 ns for ten-letter
/// names. Reading or comparing one takes 1 ns and costs one step.
const STRING_STEPS: u64 = 128;
/// The assumed length of a name, when it is split or becomes part of a longer string.
const NAME_BYTES: u64 = 64;
/// Cost per byte of searching, matching, counting or comparing a long string. Each access is
/// bounds-checked, and each DFA step depends on the previous one.
const BYTE_STEPS: u64 = 16;
/// Cost per piece of splitting or replacing. In the worst case every byte is a piece.
const PIECE_STEPS: u64 = 80;
/// Cost of formatting a double or a time: about a microsecond.
const FORMAT_STEPS: u64 = 4_096;
/// The host's limit, in bytes, on all headers, a health reason, remembered text, and the text for a
/// rule without `calls` that cannot deny. [`of`] assumes it for every text.
const TEXT_BYTES_MAX: u64 = 16 * 1024;
/// Maximum number of headers; each counts as at least 32 bytes.
const HEADERS_MAX: u64 = TEXT_BYTES_MAX / 32;
/// The longest string that a run can build before its memory is exhausted.
const ARENA_BYTES: u64 = 1024 * 1024;
/// The memory that each byte of long content adds to a run.
const ARENA_BYTES_PER_BYTE: u64 = 7;

/// Returns the worst-case cost of one run on at most 16 KiB of content, in steps.
pub fn of(program: &Program) -> u64 {
    on(program, TEXT_BYTES_MAX)
}

/// Returns the steps that each byte of a long text or of its arguments adds to [`of`]. Costs grow at
/// least linearly, so this also bounds shorter content.
pub fn per_byte(program: &Program) -> u64 {
    on(program, LONG_TEXT_BYTES).saturating_sub(of(program)) / LONG_TEXT_BYTES
}

fn on(program: &Program, content_bytes: u64) -> u64 {
    let mut costs = Costs::new(content_bytes);
    let when = costs.expr(&program.when);
    let steps = program.then.iter().map(|step| costs.step(step));
    steps.fold(when, u64::saturating_add)
}

/// Returns the index in `spec.then` of the costliest action; `None` if the condition costs more.
pub fn costliest_action(program: &Program) -> Option<usize> {
    let mut costs = Costs::new(TEXT_BYTES_MAX);
    let when = costs.expr(&program.when);
    let steps = program.then.iter();
    let costliest_action = steps
        .map(|step| (costs.step(step), step.place))
        .max_by_key(|(cost, _)| *cost);
    costliest_action
        .filter(|(cost, _)| *cost > when)
        .map(|(_, place)| place)
}

/// The variable of a comprehension.
struct Variable<'p> {
    /// The list or map that it iterates.
    over: &'p Expr,
    /// Its average size in bytes. The average suffices, since each item is visited once.
    bytes: u64,
}

/// Counts the steps of one rule.
struct Costs<'p> {
    /// The assumed size of a call's text, and of its arguments.
    content_bytes: u64,
    /// Comprehension variables, by number.
    variables: BTreeMap<u32, Variable<'p>>,
}

impl<'p> Costs<'p> {
    const fn new(content_bytes: u64) -> Self {
        Self {
            content_bytes,
            variables: BTreeMap::new(),
        }
    }

    fn step(&mut self, step: &'p Step) -> u64 {
        let own = match &step.action {
            Action::Redact(redact) => {
                let patterns = redact.pattern.iter().chain(&redact.except);
                let pattern = patterns.map(Nfa::steps_per_byte).sum::<u64>();
                let per_byte = pattern + redact.detectors.len() as u64 * DETECTOR_STEPS;
                // A short text with many matches is scanned twice.
                (self.content_bytes + TEXT_BYTES_MAX).saturating_mul(per_byte)
            }
            Action::Change(Change::SetArgument {
                value,
                is_json: false,
                ..
            }) => self.payload_field(value),
            _ => 0,
        };
        total([self.sum(&step.when), self.action(&step.action), own].into_iter())
    }

    fn action(&mut self, action: &'p Action) -> u64 {
        let fields = match action {
            Action::Emit { payload, .. } => payload.as_slice(),
            _ => &[],
        };
        let fields = total(fields.iter().map(|(_, value)| self.payload_field(value)));
        let values = self.sum(action.values());
        values.saturating_add(fields).saturating_add(STRING_STEPS)
    }

    /// Cost of encoding one payload field. JSON escaping can turn one byte into six.
    fn payload_field(&self, value: &Expr) -> u64 {
        let total_bytes = self.bytes(value).saturating_mul(2 * PIECE_STEPS);
        let value = self.format_cost([value]).saturating_add(STRING_STEPS);
        value.saturating_add(total_bytes)
    }

    fn sum(&mut self, parts: impl IntoIterator<Item = &'p Expr>) -> u64 {
        total(parts.into_iter().map(|part| self.expr(part)))
    }

    /// Worst-case cost of an expression.
    fn expr(&mut self, of: &'p Expr) -> u64 {
        let parts = match &of.kind {
            Kind::If(test, yes, no) => {
                let chosen = self.expr(yes).max(self.expr(no));
                self.expr(test).saturating_add(chosen)
            }
            Kind::Call(Function::Index, parts) if self.is_iterated_argument(parts) => LOOKUP_STEPS,
            // A function of a list may have to visit every item.
            Kind::Call(_, parts) => {
                let cost = self.sum(parts);
                let members = parts.iter().map(|part| self.members(part));
                members.fold(cost, u64::saturating_add)
            }
            Kind::Over(over) => self.comprehension(over),
            _ => self.sum(of.parts()),
        };
        let extra = match &of.kind {
            Kind::Matches(text, _) => self.scan_cost([&**text]),
            Kind::MatchesNfa(text, nfa) => self.search_cost(text, nfa.steps_per_byte()),
            Kind::Detects(text, _) => self.search_cost(text, DETECTOR_STEPS),
            Kind::Join(values) => self.format_cost(values),
            Kind::Call(function, operands) => self.call(*function, operands, &of.of),
            _ => 0,
        };
        parts.saturating_add(extra).saturating_add(1)
    }

    /// Cost of a string function, excluding its operands.
    fn call(&self, function: Function, operands: &[Expr], result_type: &Type) -> u64 {
        use Function as F;
        let is_text = |of: &Type| matches!(of, Type::String | Type::Bytes);
        match (function, operands) {
            (F::Contains | F::Hash | F::LowerAscii | F::UpperAscii | F::Trim, _) => {
                self.scan_cost(operands)
            }
            (F::Size, [of]) if of.of == Type::String => self.scan_cost([of]),
            (F::Convert, _) if *result_type == Type::String => self.format_cost(operands),
            (F::Convert, [from]) if is_text(&from.of) => self.scan_cost([from]),
            (F::Add, _) if is_text(result_type) => self.format_cost(operands),
            (F::Split | F::Replace, [text, ..]) => {
                let pieces = self.size(text).total_bytes().saturating_mul(PIECE_STEPS);
                self.scan_cost(operands)
                    .saturating_add(pieces)
                    .saturating_add(STRING_STEPS)
            }
            (F::JoinWith, [list, ..]) => {
                let pieces = self.members(list).saturating_mul(PIECE_STEPS);
                self.format_cost(operands).saturating_add(pieces)
            }
            (F::In, [item, list]) => {
                let compared = self.bytes(item).saturating_mul(self.members(list));
                compared.min(self.bytes(list)).saturating_mul(BYTE_STEPS)
            }
            (
                F::Equal
                | F::NotEqual
                | F::Less
                | F::LessEqual
                | F::Greater
                | F::GreaterEqual
                | F::StartsWith
                | F::EndsWith,
                [a, b],
            ) => self.bytes(a).min(self.bytes(b)).saturating_mul(BYTE_STEPS),
            _ => 0,
        }
    }

    /// Whether these are the operands of `request.arguments[name]`, in a macro over the arguments.
    fn is_iterated_argument(&self, operands: &[Expr]) -> bool {
        matches!(operands, [map, key]
            if matches!(map.kind, Kind::Field(_, Field::CallArguments))
                && self.iterated_value_bytes(map, key).is_some())
    }

    /// Cost of a search that takes `per_byte` steps for each byte, also in a name.
    fn search_cost(&self, text: &Expr, per_byte: u64) -> u64 {
        let bytes = self.size(text).total_bytes();
        bytes.saturating_mul(per_byte).saturating_add(STRING_STEPS)
    }

    /// Cost of scanning these strings once.
    fn scan_cost<'a>(&self, texts: impl IntoIterator<Item = &'a Expr>) -> u64 {
        let bytes = self.all_bytes(texts).saturating_mul(BYTE_STEPS);
        bytes.saturating_add(STRING_STEPS)
    }

    /// Cost of formatting and concatenating these values.
    fn format_cost<'a>(&self, values: impl IntoIterator<Item = &'a Expr>) -> u64 {
        total(values.into_iter().map(|value| match value.of {
            Type::Double | Type::Timestamp | Type::Duration => FORMAT_STEPS,
            // Bytes must be validated as UTF-8.
            Type::Bytes => self.scan_cost([value]),
            _ => self.bytes(value).saturating_add(STRING_STEPS),
        }))
    }

    fn comprehension(&mut self, over: &'p Comprehension) -> u64 {
        let list = self.expr(&over.over);
        let Size { members, bytes } = self.size(&over.over);
        let variable = Variable {
            over: &over.over,
            bytes: bytes.div_ceil(members.max(1)),
        };
        self.variables.insert(over.local, variable);
        let per_item = self.sum(over.test.iter().chain(&over.each));
        list.saturating_add(per_item.saturating_add(1).saturating_mul(members))
    }

    fn members(&self, of: &Expr) -> u64 {
        self.size(of).members
    }

    fn bytes(&self, of: &Expr) -> u64 {
        self.size(of).bytes
    }

    fn all_bytes<'a>(&self, parts: impl IntoIterator<Item = &'a Expr>) -> u64 {
        total(parts.into_iter().map(|part| self.bytes(part)))
    }
}

fn total(costs: impl Iterator<Item = u64>) -> u64 {
    costs.fold(0, u64::saturating_add)
}
