//! A cursor over tokens, with the parser's "expected X, found Y" errors.

use std::ops::Range;

use super::Problem;
use super::token::{Kind as Token, Token as Placed};

/// A position in a list of tokens.
pub struct Cursor {
    tokens: Vec<Placed>,
    next: usize,
    /// Where the text ends.
    end: usize,
}

impl Cursor {
    /// Starts at the first token. `end` is the length of the source in bytes.
    pub const fn new(tokens: Vec<Placed>, end: usize) -> Self {
        Self {
            tokens,
            next: 0,
            end,
        }
    }

    /// The next token; none at the end.
    pub fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next).map(|token| &token.kind)
    }

    /// Returns the range of the next token, or of the last character at the end.
    pub fn here(&self) -> Range<usize> {
        let last = || {
            let end = self.tokens.last().map_or(self.end, |token| token.at.end);
            end.saturating_sub(1)..end
        };
        self.tokens
            .get(self.next)
            .map_or_else(last, |token| token.at.clone())
    }

    /// Returns the end offset of the last consumed token.
    pub fn taken(&self) -> usize {
        let last = self.next.checked_sub(1);
        last.and_then(|last| self.tokens.get(last))
            .map_or(0, |token| token.at.end)
    }

    /// Skips the next token.
    pub const fn step(&mut self) {
        self.next += 1;
    }

    /// Consumes the next token if it is this punctuation or keyword.
    pub fn take(&mut self, mark: &str) -> bool {
        let found = match self.peek() {
            Some(Token::Mark(next)) => *next == mark,
            Some(Token::Word(next)) => next == mark,
            _ => false,
        };
        self.next += usize::from(found);
        found
    }

    /// Consumes this punctuation, or fails.
    pub fn expect(&mut self, mark: &str) -> Result<(), Problem> {
        if self.take(mark) {
            return Ok(());
        }
        Err(self.unexpected(&format!("`{mark}`")))
    }

    /// Builds the "expected X, found Y" error for the next token.
    pub fn unexpected(&self, expected: &str) -> Problem {
        let found = match self.peek() {
            None => {
                return Problem::new(
                    self.here(),
                    format!("expected {expected}, found the end of the expression"),
                );
            }
            Some(Token::Mark(mark)) => format!("`{mark}`"),
            Some(Token::Word(word) | Token::Ticked(word)) => format!("`{word}`"),
            Some(Token::Text(_) | Token::Bytes(_)) => "a string".to_owned(),
            Some(_) => "a number".to_owned(),
        };
        let problem = Problem::new(self.here(), format!("expected {expected}, found {found}"));
        match self.peek() {
            Some(Token::Word(word)) if word == "and" => problem.hint("use `&&` instead of `and`"),
            Some(Token::Word(word)) if word == "or" => problem.hint("use `||` instead of `or`"),
            Some(Token::Word(word)) if word == "not" => problem.hint("use `!` instead of `not`"),
            _ => problem,
        }
    }
}
