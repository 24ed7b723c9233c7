//! Generates code for actions, tagging each value with its path in the specification.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};

use super::expression::Writer;
use crate::program::{Action, Allowance, Expr, Kind, Level, Literal, Type};

/// The generated code for a rule's `then`.
#[derive(Default)]
pub(super) struct Actions {
    /// Values of the runtime's `Action`, in order.
    pub(super) actions: Items,
    /// Values of the runtime's `Entry`: the memory updates.
    pub(super) memory: Items,
    /// Values of the runtime's `CallChange`.
    pub(super) changes: Items,
    /// Values of the runtime's `Redact`.
    pub(super) redacts: Items,
}

impl Actions {
    /// Generates code for all actions of the writer's rule.
    pub(super) fn of(writer: &mut Writer<'_>) -> Self {
        let mut all = Self::default();
        for step in &writer.program.then {
            let place = format!("then[{}]", step.place);
            let when = step.when.as_ref();
            let when = when.map(|when| writer.part(&format!("{place}.when"), when));
            let mut step_writer = StepWriter { writer, place };
            let (list, values) = match &step.action {
                Action::Remember(cells) => (&mut all.memory, step_writer.entries(cells)),
                Action::Change(change) => (&mut all.changes, vec![step_writer.change(change)]),
                Action::Redact(redact) => (&mut all.redacts, vec![step_writer.redact(redact)]),
                action => (&mut all.actions, vec![step_writer.action(action)]),
            };
            list.0
                .extend(values.into_iter().map(|value| (when.clone(), value)));
        }
        all
    }
}

/// The items of a generated list, each with the condition of its action, if that has one.
#[derive(Default)]
pub(super) struct Items(Vec<(Option<TokenStream>, TokenStream)>);

impl Items {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_conditional(&self) -> bool {
        self.0.iter().any(|(when, _)| when.is_some())
    }

    /// Generates `let name = …;`: an array, or a slice in the arena if any item is conditional.
    pub(super) fn bound_to(&self, name: &TokenStream) -> TokenStream {
        if !self.is_conditional() {
            let values = self.0.iter().map(|(_, value)| value);
            return quote!(let #name = [#(#values),*];);
        }
        let capacity = proc_macro2::Literal::usize_unsuffixed(self.0.len());
        let additions = self.0.iter().map(|(when, value)| {
            let add = quote!(#name.add(#value).at("then")?;);
            when.as_ref()
                .map_or_else(|| add.clone(), |when| quote!(if #when { #add }))
        });
        quote! {
            let mut #name = ctx.arena.list(#capacity).at("then")?;
            #(#additions)*
            let #name = #name.done();
        }
    }
}

/// A run-time check on a value, beyond its type.
#[derive(Clone, Copy)]
pub(super) enum Constraint {
    /// No check.
    Any,
    /// Between 0.0 and 1.0.
    Share,
    /// Neither infinite nor `NaN`.
    Finite,
    /// Above zero.
    Positive,
    /// 32 bits.
    FitsU32,
    /// 32 bits, and above zero.
    Tokens,
    /// The name of a health status.
    HealthStatus,
}

/// Generates code for one item of `then`.
pub(super) struct StepWriter<'w, 'p> {
    pub(super) writer: &'w mut Writer<'p>,
    pub(super) place: String,
}

impl StepWriter<'_, '_> {
    fn action(&mut self, action: &Action) -> TokenStream {
        match action {
            Action::Emit { .. } => self.emission(action),
            Action::Call { agent, text } => {
                let agent = self.value("call.agent", agent, Constraint::Any);
                let text = self.value("call.text", text, Constraint::Any);
                quote!(Action::Call(Message { agent: #agent, text: #text }))
            }
            Action::Route { agent } => {
                let agent = self.value("route.agent", agent, Constraint::Any);
                quote!(Action::Route(#agent))
            }
            Action::Allow => quote!(Action::Allow),
            Action::Deny { reason } => {
                let reason = self.value("deny.reason", reason, Constraint::Any);
                quote!(Action::Deny(#reason))
            }
            Action::Limit { .. } => self.limit(action),
            Action::Mark {
                agent,
                status,
                lasts,
                reason,
            } => {
                let agent = self.value("mark.agent", agent, Constraint::Any);
                let status = self.value("mark.status", status, Constraint::HealthStatus);
                let lasts = self.value("mark.for", lasts, Constraint::Positive);
                let reason = self.value("mark.reason", reason, Constraint::Any);
                quote! {
                    Action::Mark(Mark {
                        agent: #agent,
                        status: #status,
                        lasts: #lasts,
                        reason: #reason,
                    })
                }
            }
            Action::Log { level, text } => {
                let text = self.value("log.text", text, Constraint::Any);
                let level = match level {
                    Level::Debug => quote!(Debug),
                    Level::Info => quote!(Info),
                    Level::Warn => quote!(Warn),
                    Level::Error => quote!(Error),
                };
                quote!(Action::Log(Line { level: Level::#level, text: #text }))
            }
            Action::Count { name, by } => {
                let by = self.value("count.by", by, Constraint::Any);
                quote!(Action::Count(Count { name: #name, by: #by }))
            }
            // Memory updates and changes are returned separately from actions.
            Action::Remember(_) | Action::Change(_) | Action::Redact(_) => quote!(),
        }
    }

    /// `emit`
    fn emission(&mut self, action: &Action) -> TokenStream {
        let Action::Emit {
            kind,
            target,
            intensity,
            half_life,
            ttl,
            payload,
        } = action
        else {
            return quote!();
        };
        let kind = self.value("emit.type", kind, Constraint::Any);
        let target = self.maybe("emit.target", target.as_ref(), Constraint::Any);
        let intensity = self.maybe("emit.intensity", intensity.as_ref(), Constraint::Share);
        let half_life = self.maybe("emit.half_life", half_life.as_ref(), Constraint::Positive);
        let ttl = self.maybe("emit.ttl", ttl.as_ref(), Constraint::Positive);
        let payload = self.payload(payload);
        quote! {
            Action::Emit(Emission {
                kind: #kind,
                target: #target,
                intensity: #intensity,
                half_life: #half_life,
                ttl: #ttl,
                payload: #payload,
            })
        }
    }

    /// `limit`
    fn limit(&mut self, action: &Action) -> TokenStream {
        let Action::Limit {
            agent,
            caller,
            allowance,
            lasts,
        } = action
        else {
            return quote!();
        };
        let agent = self.maybe("limit.agent", agent.as_ref(), Constraint::Any);
        let caller = self.maybe("limit.caller", caller.as_ref(), Constraint::Any);
        let allowance = self.allowance(allowance);
        let lasts = self.value("limit.for", lasts, Constraint::Positive);
        quote! {
            Action::Limit(Limit {
                agent: #agent,
                caller: #caller,
                allowance: #allowance,
                lasts: #lasts,
            })
        }
    }

    fn allowance(&mut self, allowance: &Allowance) -> TokenStream {
        match allowance {
            Allowance::Factor(factor) => {
                let factor = self.value("limit.factor", factor, Constraint::Share);
                quote!(Allowance::Factor(#factor))
            }
            Allowance::Rate {
                requests,
                per,
                burst,
            } => {
                let requests = self.value("limit.rate.requests", requests, Constraint::FitsU32);
                let per = self.value("limit.rate.per", per, Constraint::Positive);
                let Some(burst) = burst else {
                    return quote!(Allowance::Rate(Rate::steady(#requests, #per)));
                };
                let burst = self.value("limit.rate.burst", burst, Constraint::FitsU32);
                quote!(Allowance::Rate(Rate { requests: #requests, per: #per, burst: #burst }))
            }
        }
    }

    /// Generates the memory updates of a `remember` action.
    fn entries(&mut self, cells: &[(usize, Expr)]) -> Vec<TokenStream> {
        let mut entries = Vec::new();
        for (cell, value) in cells {
            let Some(cell) = self.writer.program.memory.get(*cell) else {
                continue;
            };
            let name = &cell.name;
            let case = match value.of {
                Type::Bool => "Bool",
                Type::Int => "Int",
                Type::Uint => "Uint",
                Type::Double => "Double",
                Type::Timestamp => "Timestamp",
                Type::Duration => "Duration",
                _ => "String",
            };
            let case = format_ident!("{case}");
            let constraint = if value.of == Type::Double {
                Constraint::Finite
            } else {
                Constraint::Any
            };
            let value = self.value(&format!("remember.{name}"), value, constraint);
            entries.push(quote!(Entry { name: #name, value: Value::#case(#value) }));
        }
        entries
    }

    /// Generates a function that builds the payload's JSON.
    fn payload(&mut self, members: &[(String, Expr)]) -> TokenStream {
        if members.is_empty() {
            return quote!(Maybe::None);
        }
        let place = format!("{}.emit.payload", self.place);
        let payload = self.writer.object(&place, members);
        quote!(Maybe::Some(#payload))
    }

    fn maybe(&mut self, name: &str, value: Option<&Expr>, constraint: Constraint) -> TokenStream {
        match value {
            Some(value) => {
                let value = self.value(name, value, constraint);
                quote!(Maybe::Some(#value))
            }
            None => quote!(Maybe::None),
        }
    }

    /// Generates an action's value, with its run-time check.
    pub(super) fn value(
        &mut self,
        name: &str,
        value: &Expr,
        constraint: Constraint,
    ) -> TokenStream {
        let place = format!("{}.{name}", self.place);
        if let Some(valid_literal) = valid_literal(value, constraint) {
            return valid_literal;
        }
        let check = match constraint {
            Constraint::Any => return self.writer.part(&place, value),
            Constraint::Share => quote!(share),
            Constraint::Finite => quote!(finite),
            Constraint::Positive => quote!(above_zero),
            Constraint::FitsU32 => quote!(small),
            Constraint::Tokens => quote!(tokens),
            Constraint::HealthStatus => quote!(status),
        };
        let code = self.writer.part_code(&place, value);
        let as_outcome = code.as_outcome();
        let plain = code.value();
        if code.can_fail() {
            quote!(#as_outcome.and_then(#check).at(#place)?)
        } else {
            quote!(#check(#plain).at(#place)?)
        }
    }
}

/// Generates a literal without a run-time check, if it satisfies the constraint.
fn valid_literal(value: &Expr, constraint: Constraint) -> Option<TokenStream> {
    let Kind::Literal(literal) = &value.kind else {
        return None;
    };
    match (constraint, literal) {
        (Constraint::Share, Literal::Double(share)) if (0.0..=1.0).contains(share) => {
            Some(super::literal::double(*share).value())
        }
        (Constraint::Finite, Literal::Double(number)) if number.is_finite() => {
            Some(super::literal::double(*number).value())
        }
        (Constraint::Positive, Literal::Duration(seconds, rest)) if *seconds > 0 || *rest > 0 => {
            Some(super::literal::literal(literal).value())
        }
        (Constraint::FitsU32, Literal::Uint(number)) => {
            let number = u32::try_from(*number).ok()?;
            let number = proc_macro2::Literal::u32_unsuffixed(number);
            Some(quote!(#number))
        }
        (Constraint::HealthStatus, Literal::String(name)) => {
            let state = match name.as_str() {
                "unknown" => quote!(Unknown),
                "healthy" => quote!(Healthy),
                "degraded" => quote!(Degraded),
                "failed" => quote!(Failed),
                _ => return None,
            };
            Some(quote!(Status::#state))
        }
        _ => None,
    }
}
