//! The untyped syntax tree of an expression.

use std::ops::Range;

use crate::program::{Function, Literal};

/// A part of an expression and where it stands.
#[derive(Clone, Debug, PartialEq)]
pub struct Tree {
    /// What it is.
    pub kind: Kind,
    /// Bytes of the text.
    pub at: Range<usize>,
    /// Levels below and including this one; bounded by the parser.
    pub depth: u16,
}

/// A name with its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// As written.
    pub text: String,
    /// Bytes of the text.
    pub at: Range<usize>,
}

/// What a part is.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// A value as written; never a time.
    Literal(Literal),
    /// `null`
    Null,
    /// `a`; or `.a`, with its point, which no variable of a macro hides.
    Name(String),
    /// `a.b`
    Member(Box<Tree>, Name),
    /// `f(a)` or `x.f(a)`
    Call(Option<Box<Tree>>, Name, Vec<Tree>),
    /// `[a, b]`
    List(Vec<Tree>),
    /// `{k: v}`
    Map(Vec<(Tree, Tree)>),
    /// `a && b && …`, all in a row.
    All(Vec<Tree>),
    /// `a || b || …`, all in a row.
    Any(Vec<Tree>),
    /// `a ? b : c`
    If(Box<[Tree; 3]>),
    /// An operator with its one or two operands.
    Operator(Function, Vec<Tree>),
}

impl Kind {
    /// Levels below this one.
    pub fn depth(&self) -> u16 {
        let most = |trees: &[Tree]| trees.iter().map(|tree| tree.depth).max().unwrap_or(0);
        match self {
            Self::Literal(_) | Self::Null | Self::Name(_) => 0,
            Self::Member(of, _) => of.depth,
            Self::Call(of, _, with) => most(with).max(of.as_ref().map_or(0, |of| of.depth)),
            Self::List(all) | Self::All(all) | Self::Any(all) | Self::Operator(_, all) => most(all),
            Self::If(all) => most(all.as_slice()),
            Self::Map(entries) => entries
                .iter()
                .map(|(key, value)| key.depth.max(value.depth))
                .max()
                .unwrap_or(0),
        }
    }
}
