//! Generates code for functions and operators, selected by operand type.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};

use super::code::{Code, Level};
use super::expression::Writer;
use super::literal::bare;
use crate::program::{Expr, Field, Function, Kind, Literal, Type};

impl Writer<'_> {
    /// Generates a call. The type checker guarantees the number of operands.
    pub(super) fn call(&mut self, function: Function, operands: &[Expr], of: &Type) -> Code {
        use Function as F;
        match (function, operands) {
            (
                F::Equal | F::NotEqual | F::Less | F::LessEqual | F::Greater | F::GreaterEqual,
                [a, b],
            ) => self.compare(function, a, b),
            (F::Add, [a, b]) if a.of == Type::String && b.of == Type::String => {
                let mut parts = Vec::new();
                texts(a, &mut parts);
                texts(b, &mut parts);
                self.join(&parts)
            }
            (F::Add, [a, b]) if matches!(a.of, Type::Bytes | Type::List(_)) => {
                self.runtime_call(&quote!(concat), &[a, b], Returns::Allocated)
            }
            (F::Add | F::Subtract | F::Multiply | F::Divide | F::Modulo, [a, b]) => {
                self.arithmetic(function, a, b)
            }
            (F::Negate, [a]) if a.of == Type::Double => self.unary(&quote!(-), a),
            (F::Negate, [a]) => self.runtime_call(&quote!(negate), &[a], Returns::Fallible),
            (F::Not, [a]) => self.unary(&quote!(!), a),
            (F::In, [item, collection]) => self.membership(item, collection),
            (F::Index, [collection, key_or_list]) => self.index(collection, key_or_list),
            (F::Size, [of]) => match self.count(of) {
                Some(count) => count,
                None => self.runtime_call(&quote!(size), &[of], Returns::Value),
            },
            (F::Contains, [text, part]) => {
                self.runtime_call(&quote!(contains), &[text, part], Returns::Value)
            }
            (F::StartsWith, [text, part]) => self.method("starts_with", text, Some(part)),
            (F::EndsWith, [text, part]) => self.method("ends_with", text, Some(part)),
            (F::Convert, [value]) => self.convert(value, of),
            (F::LowerAscii, [text]) => {
                self.runtime_call(&quote!(lower_ascii), &[text], Returns::Allocated)
            }
            (F::UpperAscii, [text]) => {
                self.runtime_call(&quote!(upper_ascii), &[text], Returns::Allocated)
            }
            (F::Hash, [text]) => self.runtime_call(&quote!(hash), &[text], Returns::Value),
            (F::Trim, [text]) => self.runtime_call(&quote!(trim), &[text], Returns::Value),
            (F::Replace, [text, old, new]) => {
                self.runtime_call(&quote!(replace), &[text, old, new], Returns::Allocated)
            }
            (F::Split, [text, by]) => {
                self.runtime_call(&quote!(split), &[text, by], Returns::Allocated)
            }
            (F::JoinWith, [texts]) => {
                let texts = self.code(texts);
                let value = texts.value();
                Code::outcome(quote!(join(ctx.arena, #value, ""))).of(&[&texts])
            }
            (F::JoinWith, [texts, between]) => {
                self.runtime_call(&quote!(join), &[texts, between], Returns::Allocated)
            }
            (part, [time, zone @ ..]) => self.part_of_time(part, time, zone.first()),
            // The checker makes no call without operands.
            (_, []) => Code::tight(quote!(())),
        }
    }

    /// Generates a call of a runtime function.
    fn runtime_call(
        &mut self,
        function: &TokenStream,
        operands: &[&Expr],
        returns: Returns,
    ) -> Code {
        let operands: Vec<_> = operands.iter().map(|operand| self.code(operand)).collect();
        let values = operands.iter().map(Code::value);
        let call = match returns {
            Returns::Value => Code::tight(quote!(#function(#(#values),*))),
            Returns::Fallible => Code::outcome(quote!(#function(#(#values),*))),
            Returns::Allocated => Code::outcome(quote!(#function(ctx.arena, #(#values),*))),
        };
        call.of(&operands.iter().collect::<Vec<_>>())
    }

    /// Generates a call of an infallible method.
    fn method(&mut self, name: &str, receiver: &Expr, argument: Option<&Expr>) -> Code {
        let name = format_ident!("{name}");
        let receiver = self.code(receiver);
        let argument = argument.map(|argument| self.code(argument));
        let value = receiver.at(Level::Tight);
        let arguments = argument.iter().map(Code::value);
        let call = Code::tight(quote!(#value.#name(#(#arguments),*))).of(&[&receiver]);
        match &argument {
            Some(argument) => call.of(&[argument]),
            None => call,
        }
    }

    fn unary(&mut self, operator: &TokenStream, operand: &Expr) -> Code {
        let operand = self.code(operand);
        let value = operand.at(Level::Unary);
        Code::new(quote!(#operator #value), Level::Unary).of(&[&operand])
    }

    /// Generates a comparison. Rust's operators match CEL's for operands of one type. Mixed numbers are
    /// compared as `f64` if one is a double, otherwise exactly as `i128`.
    fn compare(&mut self, function: Function, a: &Expr, b: &Expr) -> Code {
        let operator = match function {
            Function::Equal => quote!(==),
            Function::NotEqual => quote!(!=),
            Function::Less => quote!(<),
            Function::LessEqual => quote!(<=),
            Function::Greater => quote!(>),
            _ => quote!(>=),
        };
        let [left, right] = [a, b].map(|side| self.code(side));
        let values = if a.of == b.of || !number(&a.of) || !number(&b.of) {
            let [left_level, right_level] = [Level::Sum, Level::Sum];
            // Omit a literal's type suffix if the other side determines the type.
            let side = |code: &Code, expr: &Expr, other: &Expr, level| match &expr.kind {
                Kind::Literal(value) if !matches!(other.kind, Kind::Literal(_)) => {
                    bare(value).unwrap_or_else(|| code.at(level))
                }
                _ => code.at(level),
            };
            [
                side(&left, a, b, left_level),
                side(&right, b, a, right_level),
            ]
        } else {
            let common_type = if a.of == Type::Double || b.of == Type::Double {
                quote!(f64)
            } else {
                quote!(i128)
            };
            [(&left, a), (&right, b)].map(|(code, side)| {
                let value = code.at(Level::Unary);
                if side.of == Type::Double {
                    value
                } else {
                    quote!((#value as #common_type))
                }
            })
        };
        let [first, second] = values;
        Code::new(quote!(#first #operator #second), Level::Compare).of(&[&left, &right])
    }

    fn arithmetic(&mut self, function: Function, a: &Expr, b: &Expr) -> Code {
        let (name, operator, level) = match function {
            Function::Add => (quote!(add), quote!(+), Level::Sum),
            Function::Subtract => (quote!(subtract), quote!(-), Level::Sum),
            Function::Multiply => (quote!(multiply), quote!(*), Level::Product),
            Function::Divide => (quote!(divide), quote!(/), Level::Product),
            _ => (quote!(remainder), quote!(%), Level::Product),
        };
        if a.of != Type::Double {
            return self.runtime_call(&name, &[a, b], Returns::Fallible);
        }
        let [a, b] = [a, b].map(|side| self.code(side));
        // The right operand needs higher precedence, as in `a - (b - c)`.
        let tighter = if level == Level::Sum {
            Level::Product
        } else {
            Level::Unary
        };
        let first = a.at(level);
        let second = b.at(tighter);
        Code::new(quote!(#first #operator #second), level).of(&[&a, &b])
    }

    /// `item in collection`
    fn membership(&mut self, item: &Expr, collection: &Expr) -> Code {
        let of = self.code(item);
        let (code, is_list) = match &collection.kind {
            // A list literal can be searched as an array, without allocating.
            Kind::List(items) if !items.is_empty() => {
                let items: Vec<_> = items.iter().map(|item| self.code(item)).collect();
                let values = items.iter().map(Code::value);
                let list = Code::tight(quote!([#(#values),*]));
                (list.of(&items.iter().collect::<Vec<_>>()), true)
            }
            _ => (
                self.code(collection),
                matches!(collection.of, Type::List(_)),
            ),
        };
        let key_or_list = code.at(Level::Tight);
        if is_list {
            let item = of.at(Level::Unary);
            Code::tight(quote!(#key_or_list.contains(&#item))).of(&[&of, &code])
        } else {
            let item = of.value();
            Code::tight(quote!(#key_or_list.has(#item))).of(&[&of, &code])
        }
    }

    /// `collection[position]`
    fn index(&mut self, collection: &Expr, position: &Expr) -> Code {
        if matches!(collection.of, Type::List(_)) {
            return self.runtime_call(&quote!(index), &[collection, position], Returns::Fallible);
        }
        let get = match collection.kind {
            Kind::Field(_, Field::CallArguments) => quote!(get_sorted),
            _ => quote!(get),
        };
        let [collection, position] = [collection, position].map(|part| self.code(part));
        let map = collection.at(Level::Tight);
        let key = position.value();
        Code::outcome(quote!(#map.#get(#key))).of(&[&collection, &position])
    }

    fn convert(&mut self, value: &Expr, to: &Type) -> Code {
        if value.of == *to {
            return self.code(value);
        }
        match (&value.of, to) {
            (_, Type::String) => self.join(&[value]),
            (_, Type::Bytes) => self.runtime_call(&quote!(bytes), &[value], Returns::Value),
            (_, Type::Bool) => self.runtime_call(&quote!(boolean), &[value], Returns::Fallible),
            (_, Type::Int) => self.runtime_call(&quote!(int), &[value], Returns::Fallible),
            (_, Type::Uint) => self.runtime_call(&quote!(uint), &[value], Returns::Fallible),
            (Type::Int | Type::Uint, Type::Double) => {
                let code = self.code(value);
                let number = code.at(Level::Unary);
                Code::new(quote!(#number as f64), Level::Loose).of(&[&code])
            }
            (_, Type::Double) => self.runtime_call(&quote!(double), &[value], Returns::Fallible),
            (_, Type::Duration) => {
                self.runtime_call(&quote!(duration), &[value], Returns::Fallible)
            }
            _ => self.runtime_call(&quote!(timestamp), &[value], Returns::Fallible),
        }
    }

    /// Generates `time.getHours()` and the other time getters.
    fn part_of_time(&mut self, part: Function, time: &Expr, zone: Option<&Expr>) -> Code {
        if time.of == Type::Duration {
            let name = match part {
                Function::Hours => "hours",
                Function::Minutes => "minutes",
                Function::Seconds => "seconds",
                _ => "milliseconds",
            };
            return self.method(name, time, None);
        }
        let name = match part {
            Function::FullYear => "year",
            Function::Month => "month",
            Function::DayOfMonth => return self.day_of_month(time, zone),
            Function::Date => "date",
            Function::DayOfWeek => "day_of_week",
            Function::DayOfYear => "day_of_year",
            Function::Hours => "hour",
            Function::Minutes => "minute",
            Function::Seconds => "second",
            _ => "millisecond",
        };
        let name = format_ident!("{name}");
        let (time, date) = self.calendar(time, zone);
        Code::tight(quote!(#date.#name)).of(&[&time])
    }

    /// Counted from zero, unlike `getDate`.
    fn day_of_month(&mut self, time: &Expr, zone: Option<&Expr>) -> Code {
        let (time, date) = self.calendar(time, zone);
        Code::new(quote!(#date.date - 1), Level::Sum).of(&[&time])
    }

    fn calendar(&mut self, time: &Expr, zone: Option<&Expr>) -> (Code, TokenStream) {
        let time = self.code(time);
        let value = time.value();
        let date = match zone.map(|zone| &zone.kind) {
            Some(Kind::Literal(Literal::Bytes(table))) => {
                let table = proc_macro2::Literal::byte_string(table);
                quote!(calendar_in(#value, #table))
            }
            Some(Kind::Literal(Literal::Int(seconds))) => {
                let seconds = proc_macro2::Literal::i64_unsuffixed(*seconds);
                quote!(calendar(#value, #seconds))
            }
            _ => quote!(calendar(#value, 0)),
        };
        (time, date)
    }
}

/// The calling convention of a runtime function.
#[derive(Clone, Copy)]
enum Returns {
    /// A value.
    Value,
    /// A value or a fault.
    Fallible,
    /// A value or a fault, and the function takes the arena as its first argument.
    Allocated,
}

const fn number(of: &Type) -> bool {
    matches!(of, Type::Int | Type::Uint | Type::Double)
}

/// Flattens the operands of a string concatenation.
fn texts<'e>(expr: &'e Expr, into: &mut Vec<&'e Expr>) {
    match &expr.kind {
        Kind::Call(Function::Add, operands) => {
            for operand in operands {
                texts(operand, into);
            }
        }
        _ => into.push(expr),
    }
}
