//! Generates the tables of an NFA.

use proc_macro2::{Literal as Token, TokenStream};
use quote::quote;

use crate::pattern::nfa::Nfa;

/// Generates a constant expression of the runtime's `Nfa`, to initialize a `static`.
pub fn tokens(nfa: &Nfa) -> TokenStream {
    let classes = Token::byte_string(&nfa.classes);
    let first_bytes = Token::byte_string(&nfa.first_bytes);
    let rows = nfa.rows.iter().copied().map(Token::u16_unsuffixed);
    let states = nfa.states.iter().map(|state| {
        let needs = state.needs;
        let first = state.first;
        let rest = state.rest;
        let fields = [needs, first, rest, state.row, state.base, state.last];
        let fields = fields.map(Token::u16_unsuffixed);
        quote!(runtime::NfaState::of([#(#fields),*]))
    });
    let [start, visits_max] = [nfa.start, nfa.visits_max].map(Token::u16_unsuffixed);
    quote! {
        runtime::Nfa {
            classes: #classes,
            first_bytes: #first_bytes,
            rows: &[#(#rows),*],
            states: &[#(#states),*],
            start: #start,
            visits_max: #visits_max,
        }
    }
}
