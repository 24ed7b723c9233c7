//! What the Rust looks like, and that no text gets out of its literal.

use proc_macro2::{TokenStream, TokenTree};
use proptest::prelude::*;

use super::*;
use crate::program::{Action, Expr, Kind, Literal, Step};

fn program(specification: &str) -> Program {
    let text = format!("apiVersion: reflex.kgents.io/v1\nkind: Reflex\n{specification}");
    let checked = crate::check(&text);
    checked
        .unwrap_or_else(|mistakes| panic!("{mistakes:#?}"))
        .program
}

#[test]
fn a_rule_reads_like_its_specification() {
    let rust = module(&program(
        "
metadata: { name: back-off }
spec:
  description: Three strong warnings about an agent halve its rate for a minute.
  io_pattern: mesh-only
  trigger: { sense: { type: WARNING, every: 100ms, group_by: target } }
  memory: { last: { type: timestamp } }
  when: >-
    sensed.filter(p, p.intensity > 0.5).size() >= 3 &&
    (!has(memory.last) || now - memory.last >= duration(\"60s\"))
  then:
    - limit: { agent: \"${group}\", factor: 0.5, for: 60s }
    - remember: { last: \"${now}\" }
",
    ));
    let expected = "\
//! `back-off`: Three strong warnings about an agent halve its rate for a minute.
//!
//! Written by the reflex compiler: change the specification, not this.
#![forbid(unsafe_code)]
use runtime::*;

/// What it makes of what happened.
pub fn react<'a>(ctx: &SenseContext<'a>) -> Answer<'a> {
    if !when(ctx).at(\"when\")? {
        return Ok(Reaction::NONE);
    }
    let actions = [
        Action::Limit(Limit {
            agent: Maybe::Some(ctx.group),
            caller: Maybe::None,
            allowance: Allowance::Factor(0.5),
            lasts: seconds(60),
        }),
    ];
    let updates = [
        Entry {
            name: \"last\",
            value: Value::Timestamp(ctx.now),
        },
    ];
    Ok(Reaction {
        fired: true,
        actions: ctx.arena.keep(actions).at(\"then\")?,
        memory: ctx.memory.with(ctx.arena, &updates).at(\"then\")?,
    })
}

/// sensed.filter(p, p.intensity > 0.5).size() >= 3 && (!has(memory.last) || now - memory.last >= duration(\"60s\"))
fn when<'a>(ctx: &SenseContext<'a>) -> Outcome<bool> {
    Ok(
        count(ctx.sensed, |p_0| p_0.intensity > 0.5) >= 3
            && (!ctx.memory.has(\"last\")
                || subtract(ctx.now, ctx.memory.timestamp(\"last\")?)? >= seconds(60)),
    )
}
";
    assert_eq!(rust, expected);
}

/// All texts that are literals somewhere in these tokens.
fn texts(tokens: TokenStream, found: &mut Vec<String>) {
    for token in tokens {
        match token {
            TokenTree::Group(group) => texts(group.stream(), found),
            TokenTree::Literal(literal) => {
                if let Ok(text) = syn::parse_str::<syn::LitStr>(&literal.to_string()) {
                    found.push(text.value());
                }
            }
            _ => {}
        }
    }
}

proptest! {
    #[test]
    fn no_text_gets_out_of_its_literal(
        text in prop_oneof![
            any::<String>(),
            "[\"\\\\{}/*!#\\r\\n\u{202e}\u{2066}\u{2028}\\$a ]{0,40}",
        ],
    ) {
        let plain = program("
metadata: { name: a }
spec:
  trigger: { request: {} }
  then: [ { log: { text: before } } ]
");
        let mut rule = plain.clone();
        let mut value = Expr::new(Kind::Literal(Literal::String(text.clone())), Type::String);
        value.text.clone_from(&text);
        // As an expression with a function of its own, whose comment quotes the text.
        let mut joined = Expr::new(Kind::Join(vec![value.clone(), value.clone()]), Type::String);
        joined.text.clone_from(&text);
        rule.description.clone_from(&text);
        rule.then.push(Step { place: 1, action: Action::Deny { reason: value } });
        rule.then.push(Step { place: 2, action: Action::Deny { reason: joined } });
        let rust = module(&rule);
        let hidden = |c: char| c.is_control() && c != '\n' || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        prop_assert!(!rust.contains(hidden), "{rust}");
        let file = syn::parse_file(&rust);
        prop_assert!(file.is_ok(), "{rust}");
        // `use`, `react` and the one function: nothing came out of a comment or literal.
        prop_assert_eq!(file.unwrap().items.len(), 3, "{}", rust);
        let mut found = Vec::new();
        texts(rust.parse().unwrap(), &mut found);
        prop_assert_eq!(found.iter().filter(|found| **found == text).count() >= 3, true, "{}", rust);
    }
}

#[test]
fn words_of_rust_are_names_like_any_other() {
    let rust = module(&program(
        "
metadata: { name: match }
spec:
  trigger: { sense: { type: TEST } }
  memory: { type: { type: int }, self: { type: int } }
  when: sensed.exists(fn, fn.intensity > 0.5) && sensed.all(crate, sensed.exists(self, self.source == crate.source))
  then: [ { remember: { type: \"${memory.self}\" } }, { count: { name: struct } } ]
",
    ));
    assert!(syn::parse_file(&rust).is_ok(), "{rust}");
}

#[test]
fn a_condition_of_thousands_of_terms_is_written() {
    let terms = vec!["request.text == 'a' || 1 / size(request.caller) > 0"; 4_700].join(" || ");
    let rust = module(&program(&format!(
        "
metadata: {{ name: a }}
spec:
  trigger: {{ request: {{}} }}
  when: \"{terms}\"
  then: [ {{ allow: {{}} }} ]
"
    )));
    assert_eq!(rust.matches("ctx.request.text == \"a\"").count(), 4_700);
}
