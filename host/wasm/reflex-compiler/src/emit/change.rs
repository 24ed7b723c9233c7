//! Generates code for the actions that change a call.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};

use super::action::{Constraint, StepWriter};
use super::literal::detector;
use crate::program::{Change, Redact, Type};

impl StepWriter<'_, '_> {
    /// Generates a value of the runtime's `CallChange`.
    pub(super) fn change(&mut self, change: &Change) -> TokenStream {
        match change {
            Change::SetArgument {
                name,
                value,
                is_json,
                is_default,
            } => {
                let name = self.value("set.argument", name, Constraint::Any);
                let field = if *is_default {
                    "set.default"
                } else {
                    "set.value"
                };
                let constraint = match value.of {
                    Type::Double => Constraint::Finite,
                    _ => Constraint::Any,
                };
                let mut value = self.value(field, value, constraint);
                if !is_json {
                    let place = format!("{}.{field}", self.place);
                    value = quote!(json(ctx.arena, &#value).at(#place)?);
                }
                quote! {
                    CallChange::SetArgument(Argument { name: #name, value: #value, is_default: #is_default })
                }
            }
            Change::CapOutput { tokens, is_default } => {
                let field = if *is_default {
                    "set.default_output_tokens"
                } else {
                    "set.max_output_tokens"
                };
                let tokens = self.value(field, tokens, Constraint::Tokens);
                quote!(CallChange::CapOutput(OutputCap { tokens: #tokens, is_default: #is_default }))
            }
            Change::RouteModel { model } => {
                let model = self.value("route.model", model, Constraint::Any);
                quote!(CallChange::RouteModel(#model))
            }
            Change::Canary { agent, share } => {
                let agent = self.value("route.agent", agent, Constraint::Any);
                let share = self.value("route.share", share, Constraint::Share);
                quote!(CallChange::Canary(Canary { agent: #agent, share: #share }))
            }
        }
    }

    /// Generates a value of the runtime's `Redact`. Its slices are constants.
    pub(super) fn redact(&mut self, redact: &Redact) -> TokenStream {
        let detectors = redact.detectors.iter().copied().map(detector);
        let pattern = redact.pattern.as_ref().map(|nfa| self.writer.nfa(nfa));
        let pattern = pattern.iter();
        let except = redact.except.iter().map(|nfa| self.writer.nfa(nfa));
        let chars_max = redact
            .chars_max
            .map_or_else(|| quote!(None), |max| quote!(Some(#max)));
        let labels = redact.categories().map(|category| {
            let replacement = redact.replacement(category);
            quote!((#category, #replacement))
        });
        let roles = redact
            .roles
            .iter()
            .map(|role| format_ident!("{}", format!("{role:?}")));
        let scans_definitions = redact.scans_definitions;
        quote! {
            Redact {
                finders: const { &[#(Finder::Detector(#detectors),)* #(Finder::Pattern(&#pattern),)*] },
                except: const { &[#(&#except),*] },
                chars_max: #chars_max,
                labels: &[#(#labels),*],
                roles: &[#(Role::#roles),*],
                scans_definitions: #scans_definitions,
            }
        }
    }
}
