//! Generates field accesses on the built-in records.

use proc_macro2::Ident;
use quote::{format_ident, quote};

use super::code::{Code, Level};
use super::expression::Writer;
use crate::program::{Expr, Field, Kind};

impl Writer<'_> {
    pub(super) fn field(&mut self, of: &Expr, field: Field) -> Code {
        let record = self.record(of);
        let (path, kind) = member(field);
        let of = record.at(Level::Tight);
        match kind {
            Member::Always | Member::Map | Member::Number | Member::Time => {
                Code::tight(quote!(#of.#path))
            }
            Member::Maybe => Code::outcome(quote!(#of.#path.get())),
            Member::Status => Code::tight(quote!(#of.#path.name())),
        }
        .of(&[&record])
    }

    /// Generates `has(record.field)`, which CEL defines as "differs from the default value".
    pub(super) fn has_field(&mut self, of: &Expr, field: Field) -> Code {
        let record = self.record(of);
        let (path, kind) = member(field);
        let of = record.at(Level::Tight);
        match kind {
            Member::Always => Code::new(quote!(!#of.#path.is_empty()), Level::Unary),
            Member::Map => Code::new(quote!(size(#of.#path) > 0), Level::Compare),
            Member::Number => Code::new(quote!(#of.#path != 0.0), Level::Compare),
            Member::Maybe => Code::tight(quote!(#of.#path.is_some())),
            Member::Time | Member::Status => Code::tight(quote!(true)),
        }
        .of(&[&record])
    }

    /// Generates the record of a field access, without copying it.
    fn record(&mut self, of: &Expr) -> Code {
        match of.kind {
            Kind::Request => Code::tight(quote!(ctx.request)),
            Kind::Health => Code::tight(quote!(ctx.health)),
            _ => self.code(of),
        }
    }
}

/// How a member of a record is read.
enum Member {
    /// A text or a list that may be empty.
    Always,
    Map,
    Number,
    Time,
    Maybe,
    Status,
}

/// The member's name in the runtime, and how it is read.
fn member(field: Field) -> (Ident, Member) {
    let (name, member) = match field {
        Field::PheromoneType => ("kind", Member::Always),
        Field::PheromoneSource => ("source", Member::Always),
        Field::PheromoneTarget | Field::RequestTarget => ("target", Member::Maybe),
        Field::PheromoneIntensity => ("intensity", Member::Number),
        Field::PheromoneEmittedAt => ("emitted_at", Member::Time),
        Field::RequestMethod => ("method", Member::Always),
        Field::RequestCaller => ("caller", Member::Always),
        Field::RequestSkill => ("skill", Member::Maybe),
        Field::RequestText | Field::ResponseText => ("text", Member::Always),
        Field::RequestHeaders => ("headers", Member::Map),
        Field::CallKind => ("kind", Member::Always),
        Field::CallTool => ("tool", Member::Always),
        Field::CallArguments => ("arguments", Member::Map),
        Field::CallModel => ("model", Member::Always),
        Field::CallGroups => ("groups", Member::Always),
        Field::CallOrigin => ("origin", Member::Always),
        Field::CallBudgetLeft => ("budget_left", Member::Number),
        Field::CallTextByRole => ("text_by_role", Member::Map),
        Field::ResponseOutcome => ("outcome", Member::Always),
        Field::ResponseLatency => ("latency", Member::Time),
        Field::ChangeAgent => ("agent", Member::Always),
        Field::ChangeWas => ("was", Member::Status),
        Field::ChangeStatus => ("status", Member::Status),
        Field::ChangeReason => ("reason", Member::Always),
    };
    (format_ident!("{name}"), member)
}
