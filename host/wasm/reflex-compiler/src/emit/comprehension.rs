//! Generates code for comprehensions such as `list.filter(x, …)`.

use proc_macro2::{Ident, TokenStream};
use quote::quote;

use super::code::Code;
use super::expression::Writer;
use crate::program::{Comprehension, Expr, Kind, Macro};

impl Writer<'_> {
    pub(super) fn over(&mut self, over: &Comprehension) -> Code {
        self.locals.insert(over.local, over.name.clone());
        let item = self.local(over.local);
        let list = self.code(&over.over);
        let test = over.test.as_ref().map(|test| self.code(test));
        let test = test.unwrap_or_else(|| Code::tight(quote!(true)));
        let each = over.each.as_ref().map(|each| self.code(each));
        let items = list.value();
        let predicate = test.as_outcome();
        let (infallible, fallible) = match over.of {
            Macro::All => (quote!(every), quote!(try_every)),
            Macro::Exists => (quote!(any), quote!(try_any)),
            Macro::ExistsOne => (quote!(one), quote!(try_one)),
            Macro::Filter => {
                return Code::outcome(quote!(filter(ctx.arena, #items, |#item| #predicate)))
                    .of(&[&list]);
            }
            Macro::Map => {
                let each = each.map_or_else(|| quote!(#item), |each| each.value());
                let each = if over.test.is_some() {
                    let test = test.value();
                    quote!(if #test { Some(#each) } else { None })
                } else {
                    quote!(Some(#each))
                };
                return Code::outcome(quote!(map(ctx.arena, #items, |#item| Ok(#each))))
                    .of(&[&list]);
            }
        };
        test_each(&infallible, &fallible, &item, &list, &test)
    }

    /// Generates `list.filter(x, …).size()` as a count, without building the list.
    pub(super) fn count(&mut self, of: &Expr) -> Option<Code> {
        let Kind::Over(over) = &of.kind else {
            return None;
        };
        let (Macro::Filter, Some(test)) = (over.of, &over.test) else {
            return None;
        };
        self.locals.insert(over.local, over.name.clone());
        let item = self.local(over.local);
        let list = self.code(&over.over);
        let test = self.code(test);
        Some(test_each(
            &quote!(count),
            &quote!(try_count),
            &item,
            &list,
            &test,
        ))
    }
}

/// Generates a call that tests each item: `infallible` for an infallible predicate, otherwise `fallible`.
fn test_each(
    infallible: &TokenStream,
    fallible: &TokenStream,
    item: &Ident,
    list: &Code,
    test: &Code,
) -> Code {
    let items = list.value();
    if test.can_fail() {
        let predicate = test.as_outcome();
        return Code::outcome(quote!(#fallible(#items, |#item| #predicate))).of(&[list]);
    }
    let predicate = test.value();
    Code::tight(quote!(#infallible(#items, |#item| #predicate))).of(&[list])
}
