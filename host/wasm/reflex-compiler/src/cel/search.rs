//! Type-checks the functions that search a text: `matches` and `detects`.

use super::Problem;
use super::ast::{Kind as Node, Tree};
use super::check::Checker;
use crate::diagnostic::unknown;
use crate::pattern::{self, nfa};
use crate::program::{Expr, Kind, Literal, Type};
use crate::spec::Detector;

impl Checker<'_> {
    /// `text.matches('pattern')`: with a DFA if one fits, and otherwise with an NFA.
    pub(super) fn matches(&mut self, text: &Tree, pattern: &Tree) -> Option<Expr> {
        let text = self.typed(text, &Type::String).map(Box::new);
        let problem = |message: String| Problem::new(pattern.at.clone(), message);
        let Node::Literal(Literal::String(source)) = &pattern.kind else {
            let message =
                "the pattern must be a string literal, because it is compiled with the rule";
            return self.report(problem(message.to_owned()));
        };
        if let Some(message) = control_character(source) {
            let hint = r#"write a raw string, such as r"\bword\b""#;
            self.warnings.push(problem(message).hint(hint));
        }
        let address = |text| super::addresses::in_pattern(text, source);
        if let Some((message, hint)) = text.as_deref().and_then(address) {
            return self.report(problem(message).hint(hint));
        }
        let doubt = text
            .as_ref()
            .and_then(|text| super::doubtful::pattern(text, source));
        self.warn(&pattern.at, doubt);
        let kind = match pattern::automaton(source) {
            Ok(automaton) => Kind::Matches(text?, automaton),
            Err(pattern::PatternError::TooLarge) => match nfa::compile(source) {
                Ok(nfa) => Kind::MatchesNfa(text?, Box::new(nfa)),
                Err(error) => return self.report(problem(error.to_string())),
            },
            Err(error) => return self.report(problem(error.to_string())),
        };
        Some(Expr::new(kind, Type::Bool))
    }

    /// `detects(text, 'secret')`
    pub(super) fn detects(&mut self, tree: &Tree, arguments: &[Tree]) -> Option<Expr> {
        let [
            text,
            Tree {
                kind: Node::Literal(Literal::String(name)),
                at,
                ..
            },
        ] = arguments
        else {
            let message = "`detects` takes a text and a detector's name as a string literal, for \
                           example `detects(request.text, \"secret\")`";
            return self.report(Problem::new(tree.at.clone(), message));
        };
        let text = self.typed(text, &Type::String);
        let Some(detector) = Detector::ALL.into_iter().find(|known| known.name() == name) else {
            let message = unknown(name, Detector::ALL.into_iter().map(Detector::name));
            return self.report(Problem::new(at.clone(), message));
        };
        Some(Expr::new(
            Kind::Detects(Box::new(text?), detector),
            Type::Bool,
        ))
    }
}

/// Describes the first control character in a pattern, other than white space. It usually comes
/// from an escape that the string's syntax consumed.
pub fn control_character(pattern: &str) -> Option<String> {
    let found = pattern
        .chars()
        .find(|c| c.is_control() && !c.is_whitespace())?;
    Some(match found {
        '\u{8}' => r"`\b` in this string is a backspace character, not a word boundary".to_owned(),
        _ => format!(
            "the pattern contains the control character U+{:04X}",
            u32::from(found)
        ),
    })
}
