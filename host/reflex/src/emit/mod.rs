//! From a checked rule to Rust that reads like it. Everything goes through tokens, so
//! that no text of a specification can become anything but a literal or a comment.
//!
//! In reading order: `code` (a piece of Rust), `names`, `literal`, `expression` with
//! `record`, `logic`, `over` (comprehensions) and `call` (functions and operators),
//! `action`, and here the file around them.

mod action;
mod call;
mod code;
mod comprehension;
mod expression;
mod literal;
mod logic;
mod names;
mod record;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::quote;

use crate::program::{Program, Type};
use action::Actions;
use expression::Writer;
use kgents_engine::reflexes::Trigger;
use std::thread;

/// For formatting 64 levels without optimisation, four times over; only what is touched
/// is taken.
const STACK_BYTES: usize = 16 * 1024 * 1024;

/// The rule as a Rust module: `react` and what it calls, without unsafe code. The
/// crate `runtime` has all that it names.
pub fn module(program: &Program) -> String {
    with_large_stack(&|| {
        let mut writer = Writer::new(program);
        let react = react(&mut writer);
        let items = [head(program), react].into_iter().chain(writer.items());
        items.map(print).collect::<Vec<_>>().join("\n")
    })
}

/// Runs it on a stack on which the deepest rule can be formatted: each level of brackets
/// is some kilobytes there, and callers may have a small one.
fn with_large_stack(write: &(dyn Fn() -> String + Sync)) -> String {
    thread::scope(|scope| {
        let roomy = thread::Builder::new().stack_size(STACK_BYTES);
        match roomy.spawn_scoped(scope, write) {
            Ok(written) => written
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            // The system gives no thread: most rules fit anyway.
            Err(_) => write(),
        }
    })
}

/// The crate around that module: exports it as `wit/reflex` wants it.
pub fn root(program: &Program) -> String {
    let context_type = context_type(&program.trigger);
    print(quote! {
        #![no_std]
        mod rule;
        runtime::export!(#context_type, rule::react);
    })
}

/// What a rule sees, by what wakes it: a type of the runtime.
pub(crate) fn context_type(trigger: &Trigger) -> TokenStream {
    match trigger {
        Trigger::Sense { .. } => quote!(SenseContext),
        Trigger::Request { .. } => quote!(RequestContext),
        Trigger::Schedule(_) => quote!(ScheduleContext),
        Trigger::Health { .. } => quote!(HealthContext),
    }
}

fn head(program: &Program) -> TokenStream {
    let about = format!("`{}`: {}", program.name, program.description);
    let about = names::comment(&about);
    quote! {
        #(#![doc = #about])*
        #![doc = ""]
        #![doc = " Written by the reflex compiler: change the specification, not this."]
        #![forbid(unsafe_code)]
        use runtime::*;
    }
}

/// The function that the host calls: asks `when`, then makes the actions.
fn react(writer: &mut Writer<'_>) -> TokenStream {
    let program = writer.program;
    let when = writer.part("when", &program.when);
    let condition = match &program.when.kind {
        crate::program::Kind::Literal(crate::program::Literal::Bool(true)) => quote!(),
        _ => quote! {
            if !#when {
                return Ok(Reaction::NONE);
            }
        },
    };
    let Actions { actions, memory } = Actions::of(writer);
    let (mut before, mut parts) = (Vec::new(), [quote!(&[]), quote!(Maybe::None)]);
    if !actions.is_empty() {
        before.push(quote!(let actions = [#(#actions),*];));
        parts[0] = quote!(ctx.arena.keep(actions).at("then")?);
    }
    if !memory.is_empty() {
        before.push(quote!(let updates = [#(#memory),*];));
        parts[1] = quote!(ctx.memory.with(ctx.arena, &updates).at("then")?);
    }
    let [actions, memory] = parts;
    let context_type = context_type(&program.trigger);
    quote! {
        /// What it makes of what happened.
        pub fn react<'a>(ctx: &#context_type<'a>) -> Answer<'a> {
            #condition
            #(#before)*
            Ok(Reaction {
                fired: true,
                actions: #actions,
                memory: #memory,
            })
        }
    }
}

/// A function for one expression of the specification.
fn function(
    place: &str,
    text: &str,
    context_type: &TokenStream,
    code: &code::Code,
    of: &Type,
) -> TokenStream {
    let name = names::function(place);
    let of = names::of(of);
    let about = names::comment(text);
    let (of, body) = if code.can_fail() {
        (quote!(Outcome<#of>), code.whole())
    } else {
        (of, code.value())
    };
    quote! {
        #(#[doc = #about])*
        fn #name<'a>(ctx: &#context_type<'a>) -> #of {
            #body
        }
    }
}

/// Tokens as people format them.
fn print(tokens: TokenStream) -> String {
    // INVARIANT: what this room writes is Rust, so there is no error to report; were
    // there one, the tokens as they are would let rustc say what it is.
    syn::parse2(tokens.clone())
        .map_or_else(|_| tokens.to_string(), |file| prettyplease::unparse(&file))
}
