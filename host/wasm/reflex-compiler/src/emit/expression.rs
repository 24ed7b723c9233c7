//! Generates code for expressions.

use std::collections::BTreeMap;

use proc_macro2::{Ident, Literal as Token, TokenStream};
use quote::{format_ident, quote};

use super::code::{Code, Level};
use super::literal::{detector, literal};
use super::{context_type, function, names};
use crate::pattern::nfa::Nfa;
use crate::program::{Automaton, Expr, Kind, Literal, Program, Type};

/// Generates the expressions of one rule, and collects the functions and tables that they need.
pub(super) struct Writer<'p> {
    pub(super) program: &'p Program,
    items: Vec<TokenStream>,
    /// Names of the comprehensions' variables, as written, by number.
    pub(super) locals: BTreeMap<u32, String>,
    patterns: usize,
}

impl<'p> Writer<'p> {
    pub(super) const fn new(program: &'p Program) -> Self {
        Self {
            program,
            items: Vec::new(),
            locals: BTreeMap::new(),
            patterns: 0,
        }
    }

    /// Returns the generated functions and tables.
    pub(super) fn items(self) -> Vec<TokenStream> {
        self.items
    }

    /// Generates a top-level expression for `react`, with its path attached to faults. A simple one is
    /// inlined; any other becomes a function whose comment quotes the specification.
    pub(super) fn part(&mut self, place: &str, expr: &Expr) -> TokenStream {
        let code = self.part_code(place, expr);
        if code.can_fail() {
            let as_outcome = code.as_outcome();
            quote!(#as_outcome.at(#place)?)
        } else {
            code.value()
        }
    }

    /// Generates a function that builds a JSON object, and returns its call.
    pub(super) fn object(&mut self, place: &str, members: &[(String, Expr)]) -> TokenStream {
        let values: Vec<_> = members.iter().map(|(_, value)| self.code(value)).collect();
        let names = members.iter().map(|(name, _)| name);
        let shown = values.iter().map(|value| value.at(Level::Unary));
        let object = Code::outcome(quote!(object(ctx.arena, &[#((#names, &#shown)),*])))
            .of(&values.iter().collect::<Vec<_>>());
        let lines = members
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.text));
        let text = lines.collect::<Vec<_>>().join("\n");
        let context_type = context_type(self.program);
        self.items.push(function(
            place,
            &text,
            &context_type,
            &object,
            &Type::String,
        ));
        let name = names::function(place);
        quote!(#name(ctx).at(#place)?)
    }

    /// Like [`Self::part`], without attaching the path to faults.
    pub(super) fn part_code(&mut self, place: &str, expr: &Expr) -> Code {
        let code = self.code(expr);
        let short = matches!(expr.kind, Kind::Literal(_) | Kind::Now | Kind::Group)
            || matches!(&expr.kind, Kind::Field(of, _) if matches!(of.kind, Kind::Request | Kind::Response | Kind::Health));
        if short && !code.can_fail() {
            return code;
        }
        let context_type = context_type(self.program);
        let item = function(place, &expr.text, &context_type, &code, &expr.of);
        self.items.push(item);
        let name = names::function(place);
        if code.can_fail() {
            Code::outcome(quote!(#name(ctx)))
        } else {
            Code::tight(quote!(#name(ctx)))
        }
    }

    /// Generates an expression.
    pub(super) fn code(&mut self, expr: &Expr) -> Code {
        match &expr.kind {
            Kind::Literal(value) => literal(value),
            Kind::Now => Code::tight(quote!(ctx.now)),
            Kind::Group => Code::tight(quote!(ctx.group)),
            Kind::Sensed => Code::tight(quote!(ctx.sensed)),
            Kind::Request if self.program.calls.is_some() => Code::tight(quote!(ctx.request)),
            Kind::Response => Code::tight(quote!(ctx.response)),
            Kind::Request => Code::new(quote!(*ctx.request), Level::Unary),
            Kind::Health => Code::new(quote!(*ctx.health), Level::Unary),
            Kind::Local(number) => {
                let name = self.local(*number);
                Code::tight(quote!(#name))
            }
            Kind::Memory(place) => self.memory(*place, &expr.of),
            Kind::HasMemory(place) => {
                let name = self.cell(*place);
                Code::tight(quote!(ctx.memory.has(#name)))
            }
            Kind::Field(of, field) => self.field(of, *field),
            Kind::HasField(of, field) => self.has_field(of, *field),
            Kind::HasKey(map, key) => {
                let map = self.code(map);
                let of = map.at(Level::Tight);
                Code::tight(quote!(#of.has(#key))).of(&[&map])
            }
            Kind::And(..) => self.logic(expr, true),
            Kind::Or(..) => self.logic(expr, false),
            Kind::If(test, yes, no) => {
                let [test, yes, no] = [test, yes, no].map(|part| self.code(part));
                let [a, b, c] = [&test, &yes, &no].map(Code::value);
                Code::new(quote!(if #a { #b } else { #c }), Level::Loose).of(&[&test, &yes, &no])
            }
            Kind::List(items) => self.list(items, &expr.of),
            Kind::Map(pairs) => self.map(pairs, &expr.of),
            Kind::Call(function, operands) => self.call(*function, operands, &expr.of),
            Kind::Matches(text, automaton) => self.matches(text, automaton),
            Kind::MatchesNfa(text, nfa) => {
                let name = self.nfa(nfa);
                let text = self.code(text);
                let value = text.value();
                Code::outcome(quote!(matches_nfa(ctx.arena, #value, &#name))).of(&[&text])
            }
            Kind::Detects(text, of) => {
                let of = detector(*of);
                let text = self.code(text);
                let value = text.value();
                let context = self.program.calls.as_ref().map(|_| quote!(ctx.));
                Code::tight(quote!(#context detects(#value, #of))).of(&[&text])
            }
            Kind::Over(over) => self.over(over),
            Kind::Join(parts) => {
                let parts: Vec<_> = parts.iter().collect();
                self.join(&parts)
            }
        }
    }

    pub(super) fn local(&self, number: u32) -> Ident {
        // INVARIANT: `over` registers the variable's name before it generates the body.
        names::local(self.locals.get(&number).map_or("", String::as_str), number)
    }

    /// Returns the name of a memory cell.
    fn cell(&self, place: usize) -> &'p str {
        let cell = self.program.memory.get(place);
        cell.map_or("", |cell| cell.name.as_str())
    }

    fn memory(&self, place: usize, of: &Type) -> Code {
        let name = self.cell(place);
        let read = match of {
            Type::Bool => "boolean",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::Timestamp => "timestamp",
            Type::Duration => "duration",
            // Memory cells have no other type.
            _ => "string",
        };
        let read = format_ident!("{read}");
        Code::outcome(quote!(ctx.memory.#read(#name)))
    }

    fn list(&mut self, items: &[Expr], of: &Type) -> Code {
        if items.is_empty() {
            let item = match of {
                Type::List(item) => names::of(item),
                _ => quote!(_),
            };
            return Code::tight(quote!(list::<#item>(&[])));
        }
        let constant = items.iter().all(constant);
        let items: Vec<_> = items.iter().map(|item| self.code(item)).collect();
        let values = items.iter().map(Code::value);
        if constant {
            Code::tight(quote!(list(&[#(#values),*])))
        } else {
            let parts: Vec<_> = items.iter().collect();
            Code::outcome(quote!(ctx.arena.keep([#(#values),*]))).of(&parts)
        }
    }

    fn map(&mut self, pairs: &[(Expr, Expr)], of: &Type) -> Code {
        if pairs.is_empty() {
            let (key, value) = match of {
                Type::Map(key, value) => (names::of(key), names::of(value)),
                _ => (quote!(_), quote!(_)),
            };
            return Code::tight(quote!(Map::<#key, #value>::of(&[])));
        }
        let fixed = pairs
            .iter()
            .all(|(key, value)| constant(key) && constant(value));
        let distinct = pairs.iter().enumerate().all(|(place, (key, _))| {
            let before = pairs.iter().take(place);
            before
                .map(|(key, _)| &key.kind)
                .all(|other| *other != key.kind)
        });
        let mut parts = Vec::with_capacity(2 * pairs.len());
        for (key, value) in pairs {
            parts.push(self.code(key));
            parts.push(self.code(value));
        }
        let keys = parts.iter().step_by(2).map(Code::value);
        let values = parts.iter().skip(1).step_by(2).map(Code::value);
        if fixed && distinct {
            return Code::tight(quote!(Map::of(&[#(Pair { key: #keys, value: #values }),*])));
        }
        let all: Vec<_> = parts.iter().collect();
        Code::outcome(quote!(Map::new(ctx.arena, [#((#keys, #values)),*]))).of(&all)
    }

    /// Generates the tables of an NFA, and returns their name.
    pub(super) fn nfa(&mut self, nfa: &Nfa) -> Ident {
        let name = format_ident!("PATTERN{}", self.patterns);
        self.patterns += 1;
        let tables = super::nfa::tokens(nfa);
        self.items.push(quote!(static #name: Nfa = #tables;));
        name
    }

    fn matches(&mut self, text: &Expr, automaton: &Automaton) -> Code {
        // No `_` before the number, so that it cannot collide with a comprehension variable.
        let name = format_ident!("PATTERN{}", self.patterns);
        self.patterns += 1;
        let about = names::comment(&automaton.pattern);
        let classes = Token::byte_string(&automaton.classes);
        let width = Token::u16_unsuffixed(automaton.width);
        let start = Token::u16_unsuffixed(automaton.start);
        let next = automaton
            .next
            .iter()
            .map(|state| Token::u16_unsuffixed(*state));
        self.items.push(quote! {
            #(#[doc = #about])*
            static #name: Automaton = Automaton {
                classes: #classes,
                width: #width,
                next: &[#(#next),*],
                start: #start,
            };
        });
        let text = self.code(text);
        let value = text.value();
        Code::tight(quote!(matches(#value, &#name))).of(&[&text])
    }

    /// Generates the concatenation of strings and formatted values.
    pub(super) fn join(&mut self, parts: &[&Expr]) -> Code {
        let codes: Vec<_> = parts.iter().map(|part| self.code(part)).collect();
        if let ([part], [code]) = (parts, &codes[..])
            && part.of == Type::String
        {
            return code.clone();
        }
        let values = codes.iter().map(|code| code.at(Level::Unary));
        let all: Vec<_> = codes.iter().collect();
        Code::outcome(quote!(string(ctx.arena, &[#(&#values),*]))).of(&all)
    }
}

/// Whether a reference to this literal is promoted to `'static`.
pub(super) fn constant(expr: &Expr) -> bool {
    match &expr.kind {
        // These literals are generated as function calls, which are not promoted.
        Kind::Literal(Literal::Timestamp(..) | Literal::Duration(..) | Literal::Bytes(_)) => false,
        Kind::Literal(Literal::Double(value)) => value.is_finite(),
        Kind::Literal(_) => true,
        _ => false,
    }
}
