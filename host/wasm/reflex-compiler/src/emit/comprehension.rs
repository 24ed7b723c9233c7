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
        let (all, holds) = (list.value(), test.whole());
        let (sure, maybe) = match over.of {
            Macro::All => (quote!(every), quote!(try_every)),
            Macro::Exists => (quote!(any), quote!(try_any)),
            Macro::ExistsOne => (quote!(one), quote!(try_one)),
            Macro::Filter => {
                return Code::outcome(quote!(filter(ctx.arena, #all, |#item| #holds))).of(&[&list]);
            }
            Macro::Map => {
                let each = each.map_or_else(|| quote!(#item), |each| each.value());
                let each = if over.test.is_some() {
                    let test = test.value();
                    quote!(if #test { Some(#each) } else { None })
                } else {
                    quote!(Some(#each))
                };
                return Code::outcome(quote!(map(ctx.arena, #all, |#item| Ok(#each)))).of(&[&list]);
            }
        };
        asked(&sure, &maybe, &item, &list, &test)
    }

    /// `list.filter(x, …).size()`: counted, without making the list.
    pub(super) fn count(&mut self, of: &Expr) -> Option<Code> {
        let Kind::Over(over) = &of.kind else {
            return None;
        };
        let (Macro::Filter, Some(test)) = (over.of, &over.test) else {
            return None;
        };
        self.locals.insert(over.local, over.name.clone());
        let item = self.local(over.local);
        let (list, test) = (self.code(&over.over), self.code(test));
        Some(asked(
            &quote!(count),
            &quote!(try_count),
            &item,
            &list,
            &test,
        ))
    }
}

/// Asks each member of a list, by the function for conditions that always have a value
/// or the one for those that may have none.
fn asked(sure: &TokenStream, maybe: &TokenStream, item: &Ident, list: &Code, test: &Code) -> Code {
    let all = list.value();
    if test.can_fail() {
        let holds = test.whole();
        return Code::outcome(quote!(#maybe(#all, |#item| #holds))).of(&[list]);
    }
    let holds = test.value();
    Code::tight(quote!(#sure(#all, |#item| #holds))).of(&[list])
}
