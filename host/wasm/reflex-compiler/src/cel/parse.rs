//! A recursive-descent parser for the grammar of the CEL language definition. Recursion is
//! limited to [`DEPTH_MAX`]; chains of `&&` and `||` stay flat at any length.
//!
//! The optional rest of each production is a function of its own, so that its locals are not on the
//! stack at every level of nesting.

use std::ops::Range;

use super::Problem;
use super::ast::{Kind, Name, Tree};
use super::cursor::Cursor;
use super::token::{Kind as Token, tokens};
use crate::program::{Function, Literal};

/// Maximum nesting depth. CEL requires at least 32; much more could overflow the compiler's stack.
pub const DEPTH_MAX: u16 = 64;

/// Reserved words. Source: RESERVED in the CEL language definition.
const RESERVED: [&str; 21] = [
    "false",
    "in",
    "null",
    "true",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Binary operators with their precedence; all are left-associative.
const OPERATORS: [(&str, u8, Function); 12] = [
    ("==", 0, Function::Equal),
    ("!=", 0, Function::NotEqual),
    ("<", 0, Function::Less),
    ("<=", 0, Function::LessEqual),
    (">", 0, Function::Greater),
    (">=", 0, Function::GreaterEqual),
    ("in", 0, Function::In),
    ("+", 1, Function::Add),
    ("-", 1, Function::Subtract),
    ("*", 2, Function::Multiply),
    ("/", 2, Function::Divide),
    ("%", 2, Function::Modulo),
];

/// Parses the expression that starts at byte `from`, and returns it with its end offset. It ends
/// with `text` or, if `braced`, at the closing `}`. Fails on the first syntax error.
pub fn parse(text: &str, from: usize, braced: bool) -> Result<(Tree, usize), Problem> {
    let (tokens, end) = tokens(text, from, braced)?;
    let mut parser = Parser {
        tokens: Cursor::new(tokens, end),
        depth: 0,
    };
    let tree = parser.expression()?;
    match parser.tokens.peek() {
        None => Ok((tree, end)),
        Some(_) => Err(parser
            .tokens
            .unexpected("an operator or the end of the expression")),
    }
}

struct Parser {
    tokens: Cursor,
    /// The current recursion depth.
    depth: u16,
}

impl Parser {
    /// Builds a node, unless it exceeds [`DEPTH_MAX`].
    fn tree(&self, begin: usize, kind: Kind) -> Result<Tree, Problem> {
        let depth = kind.depth() + 1;
        let at = begin..self.tokens.taken();
        if depth > DEPTH_MAX {
            return Err(too_deep(at));
        }
        Ok(Tree { kind, at, depth })
    }

    fn expression(&mut self) -> Result<Tree, Problem> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(too_deep(self.tokens.here()));
        }
        let begin = self.tokens.here().start;
        let tree = self.any().and_then(|tree| self.conditional(begin, tree));
        self.depth -= 1;
        tree
    }

    /// Parses the `? yes : no` that may follow `condition`.
    fn conditional(&mut self, begin: usize, condition: Tree) -> Result<Tree, Problem> {
        if !self.tokens.take("?") {
            return Ok(condition);
        }
        let yes = self.any()?;
        self.tokens.expect(":")?;
        let no = self.expression()?;
        self.tree(begin, Kind::If(Box::new([condition, yes, no])))
    }

    fn any(&mut self) -> Result<Tree, Problem> {
        self.chain("||", Self::all, Kind::Any)
    }

    fn all(&mut self) -> Result<Tree, Problem> {
        self.chain("&&", |parser| parser.binary(0), Kind::All)
    }

    fn chain(
        &mut self,
        mark: &str,
        part: fn(&mut Self) -> Result<Tree, Problem>,
        kind: fn(Vec<Tree>) -> Kind,
    ) -> Result<Tree, Problem> {
        let begin = self.tokens.here().start;
        let first = part(self)?;
        if !self.tokens.take(mark) {
            return Ok(first);
        }
        let mut chain = vec![first, part(self)?];
        while self.tokens.take(mark) {
            chain.push(part(self)?);
        }
        self.tree(begin, kind(chain))
    }

    /// Parses binary operators of at least this precedence. Precedence climbing in a single function
    /// keeps the stack use per nesting level small.
    fn binary(&mut self, precedence_min: u8) -> Result<Tree, Problem> {
        let begin = self.tokens.here().start;
        let mut left = self.unary()?;
        while let Some((precedence, function)) = self.operator(precedence_min) {
            let right = self.binary(precedence + 1)?;
            left = self.tree(begin, Kind::Operator(function, vec![left, right]))?;
        }
        Ok(left)
    }

    /// Consumes the next token if it is an operator of at least this precedence.
    fn operator(&mut self, precedence_min: u8) -> Option<(u8, Function)> {
        let found = OPERATORS.iter().find(|(mark, precedence, _)| {
            *precedence >= precedence_min && self.tokens.take(mark)
        })?;
        Some((found.1, found.2))
    }

    /// Parses prefix `!` and `-`. Pairs cancel out, so any run of them is at most two levels deep.
    fn unary(&mut self) -> Result<Tree, Problem> {
        let begin = self.tokens.here().start;
        let (mark, function) = match self.tokens.peek() {
            Some(Token::Mark("!")) => ("!", Function::Not),
            Some(Token::Mark("-")) => ("-", Function::Negate),
            _ => return self.member(false),
        };
        let mut count = 0_usize;
        while self.tokens.take(mark) {
            count += 1;
        }
        let number = matches!(self.tokens.peek(), Some(Token::Whole(_) | Token::Real(_)));
        let literal = mark == "-" && number;
        let mut tree = self.member(literal)?;
        count -= usize::from(literal);
        for _ in 0..count.min(2 - count % 2) {
            tree = self.tree(begin, Kind::Operator(function, vec![tree]))?;
        }
        Ok(tree)
    }

    /// Parses a primary with its field accesses, calls and indexes. `negative`: a minus preceded it.
    fn member(&mut self, negative: bool) -> Result<Tree, Problem> {
        let begin = self.tokens.here().start - usize::from(negative);
        let primary = self.primary(negative);
        primary.and_then(|tree| self.suffixes(begin, tree))
    }

    fn suffixes(&mut self, begin: usize, mut tree: Tree) -> Result<Tree, Problem> {
        loop {
            if self.tokens.take(".") {
                if self.tokens.take("?") {
                    return Err(unsupported(
                        self.tokens.here(),
                        "`.?`",
                        "check with `has(…)` first",
                    ));
                }
                let name = self.name()?;
                let kind = if self.tokens.take("(") {
                    Kind::Call(Some(Box::new(tree)), name, self.list(")")?)
                } else {
                    Kind::Member(Box::new(tree), name)
                };
                tree = self.tree(begin, kind)?;
            } else if self.tokens.take("[") {
                let index = self.expression()?;
                self.tokens.expect("]")?;
                tree = self.tree(begin, Kind::Operator(Function::Index, vec![tree, index]))?;
            } else if matches!(self.tokens.peek(), Some(Token::Mark("{"))) {
                return Err(unsupported(
                    self.tokens.here(),
                    "a message literal",
                    "use a map: `{\"key\": value}`",
                ));
            } else {
                return Ok(tree);
            }
        }
    }

    /// Parses a field name, which may be a reserved word.
    fn name(&mut self) -> Result<Name, Problem> {
        let at = self.tokens.here();
        let text = match self.tokens.peek() {
            Some(Token::Word(word) | Token::Ticked(word)) => word.clone(),
            _ => return Err(self.tokens.unexpected("a name")),
        };
        self.tokens.step();
        Ok(Name { text, at })
    }

    fn primary(&mut self, negative: bool) -> Result<Tree, Problem> {
        let at = self.tokens.here();
        let begin = at.start - usize::from(negative);
        if self.tokens.take("(") {
            let tree = self.expression()?;
            self.tokens.expect(")")?;
            return Ok(tree);
        }
        if self.tokens.take("[") {
            let items = self.list("]")?;
            return self.tree(begin, Kind::List(items));
        }
        if self.tokens.take("{") {
            let entries = self.entries()?;
            return self.tree(begin, Kind::Map(entries));
        }
        let rooted = self.tokens.take(".");
        let kind = match self.tokens.peek().cloned() {
            Some(Token::Word(word)) if !rooted && constant(&word).is_some() => {
                constant(&word).unwrap_or(Kind::Null)
            }
            Some(Token::Word(word)) if !RESERVED.contains(&word.as_str()) => {
                return self.named(begin, word, rooted);
            }
            Some(Token::Word(word)) if word != "in" => {
                let what = format!("`{word}` is a reserved word in CEL");
                return Err(Problem::new(at, what));
            }
            Some(token) if !rooted => match literal(token, negative) {
                Some(Ok(literal)) => Kind::Literal(literal),
                Some(Err(message)) => return Err(Problem::new(begin..at.end, message)),
                None => return Err(self.tokens.unexpected("a value")),
            },
            _ => return Err(self.tokens.unexpected("a value")),
        };
        self.tokens.step();
        self.tree(begin, kind)
    }

    /// Parses a variable or a call of a global function.
    fn named(&mut self, begin: usize, word: String, rooted: bool) -> Result<Tree, Problem> {
        let at = self.tokens.here();
        self.tokens.step();
        if self.tokens.take("(") {
            let name = Name { text: word, at };
            let arguments = self.list(")")?;
            return self.tree(begin, Kind::Call(None, name, arguments));
        }
        let word = if rooted { format!(".{word}") } else { word };
        self.tree(begin, Kind::Name(word))
    }

    /// Parses comma-separated expressions up to `end`. Only a list may have a trailing comma.
    fn list(&mut self, end: &str) -> Result<Vec<Tree>, Problem> {
        let mut items = Vec::new();
        while !self.tokens.take(end) {
            items.push(self.expression()?);
            if !self.tokens.take(",") {
                self.tokens.expect(end)?;
                break;
            }
            if end == ")" && matches!(self.tokens.peek(), Some(Token::Mark(")"))) {
                return Err(self.tokens.unexpected("a value"));
            }
        }
        Ok(items)
    }

    fn entries(&mut self) -> Result<Vec<(Tree, Tree)>, Problem> {
        let mut entries = Vec::new();
        while !self.tokens.take("}") {
            let key = self.expression()?;
            self.tokens.expect(":")?;
            entries.push((key, self.expression()?));
            if !self.tokens.take(",") {
                self.tokens.expect("}")?;
                break;
            }
        }
        Ok(entries)
    }
}

fn constant(word: &str) -> Option<Kind> {
    match word {
        "true" => Some(Kind::Literal(Literal::Bool(true))),
        "false" => Some(Kind::Literal(Literal::Bool(false))),
        "null" => Some(Kind::Null),
        _ => None,
    }
}

/// Converts a literal token to its value; `None` for other tokens.
fn literal(token: Token, negative: bool) -> Option<Result<Literal, String>> {
    Some(Ok(match token {
        Token::Text(text) => Literal::String(text),
        Token::Bytes(bytes) => Literal::Bytes(bytes),
        Token::Natural(number) => Literal::Uint(number),
        Token::Real(number) => Literal::Double(if negative { -number } else { number }),
        Token::Whole(number) => {
            let integer = if negative {
                0_i64.checked_sub_unsigned(number)
            } else {
                i64::try_from(number).ok()
            };
            match integer {
                Some(integer) => Literal::Int(integer),
                None => {
                    return Some(Err(format!(
                        "`{number}` is out of range for an int (64 bits)"
                    )));
                }
            }
        }
        _ => return None,
    }))
}

fn too_deep(at: Range<usize>) -> Problem {
    Problem::new(
        at,
        format!("expression is nested more than {DEPTH_MAX} levels deep"),
    )
    .too_complex()
    .hint("split the expression, or concatenate strings with `\"${a}${b}\"`")
}

fn unsupported(at: Range<usize>, what: &str, hint: &str) -> Problem {
    Problem::new(
        at,
        format!("{what} is valid CEL but is not supported in reflexes"),
    )
    .hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Formats a tree fully parenthesized.
    fn parenthesized(tree: &Tree) -> String {
        let all = |trees: &[Tree]| {
            trees
                .iter()
                .map(parenthesized)
                .collect::<Vec<_>>()
                .join(" ")
        };
        match &tree.kind {
            Kind::Literal(Literal::Int(number)) => number.to_string(),
            Kind::Literal(Literal::Uint(number)) => format!("{number}u"),
            Kind::Literal(Literal::Double(number)) => format!("{number:?}"),
            Kind::Literal(literal) => format!("{literal:?}"),
            Kind::Null => "null".into(),
            Kind::Name(name) => name.clone(),
            Kind::Member(of, name) => format!("{}.{}", parenthesized(of), name.text),
            Kind::Call(None, name, arguments) => format!("{}({})", name.text, all(arguments)),
            Kind::Call(Some(of), name, arguments) => {
                format!("{}.{}({})", parenthesized(of), name.text, all(arguments))
            }
            Kind::List(items) => format!("[{}]", all(items)),
            Kind::Map(entries) => {
                let entry = |(key, value): &(Tree, Tree)| {
                    format!("{}:{}", parenthesized(key), parenthesized(value))
                };
                format!(
                    "{{{}}}",
                    entries.iter().map(entry).collect::<Vec<_>>().join(" ")
                )
            }
            Kind::All(chain) => format!("(and {})", all(chain)),
            Kind::Any(chain) => format!("(or {})", all(chain)),
            Kind::If(parts) => format!("(if {})", all(parts.as_slice())),
            Kind::Operator(function, arguments) => format!("({function:?} {})", all(arguments)),
        }
    }

    #[test]
    fn precedence_is_that_of_the_language_definition() {
        for (text, expected) in [
            ("1 + 2 * 3", "(Add 1 (Multiply 2 3))"),
            ("1 - 2 - 3", "(Subtract (Subtract 1 2) 3)"),
            ("a || b && c || d", "(or a (and b c) d)"),
            ("a ? b : c ? d : e", "(if a b (if c d e))"),
            ("!a.b", "(Not a.b)"),
            ("!!!a", "(Not a)"),
            ("!!a", "(Not (Not a))"),
            ("-a", "(Negate a)"),
            ("--1", "(Negate -1)"),
            ("-1 + 2", "(Add -1 2)"),
            ("-9223372036854775808", "-9223372036854775808"),
            ("a in b == c", "(Equal (In a b) c)"),
            ("a.b[1].c(2, 3)", "(Index a.b 1).c(2 3)"),
            (".a + size(b)", "(Add .a size(b))"),
            ("[1, 2u, ] + []", "(Add [1 2u] [])"),
            ("{1: a, 2: b}", "{1:a 2:b}"),
            ("a.`x-id`", "a.x-id"),
            ("(a && b) && c", "(and (and a b) c)"),
            ("a.all(x, x > 1)", "a.all(x (Greater x 1))"),
        ] {
            let (tree, _) = parse(text, 0, false).unwrap();
            assert_eq!(parenthesized(&tree), expected, "{text}");
        }
    }

    #[test]
    fn syntax_errors_say_what_was_expected() {
        for (text, at, message) in [
            (
                "",
                0..0,
                "expected a value, found the end of the expression",
            ),
            (
                "a +",
                2..3,
                "expected a value, found the end of the expression",
            ),
            (
                "a b",
                2..3,
                "expected an operator or the end of the expression, found `b`",
            ),
            ("(a", 1..2, "expected `)`, found the end of the expression"),
            (
                "a ? b",
                4..5,
                "expected `:`, found the end of the expression",
            ),
            ("f(a,)", 4..5, "expected a value, found `)`"),
            (
                "a.1",
                1..3,
                "expected an operator or the end of the expression, found a number",
            ),
            ("if", 0..2, "`if` is a reserved word in CEL"),
            (
                "9223372036854775808",
                0..19,
                "`9223372036854775808` is out of range for an int (64 bits)",
            ),
            (
                "A{b: 1}",
                1..2,
                "a message literal is valid CEL but is not supported in reflexes",
            ),
            (
                "a.?b",
                3..4,
                "`.?` is valid CEL but is not supported in reflexes",
            ),
        ] {
            let problem = parse(text, 0, false).unwrap_err();
            assert_eq!(
                (problem.message.as_str(), problem.at),
                (message, at),
                "{text}"
            );
        }
    }

    #[test]
    fn chains_may_be_long_but_nesting_is_limited() {
        let long = vec!["a"; 10_000];
        assert_eq!(parse(&long.join(" && "), 0, false).unwrap().0.depth, 2);
        assert_eq!(parse(&long.join(" || "), 0, false).unwrap().0.depth, 2);
        assert!(parse(&format!("{}a", "!".repeat(9_999)), 0, false).is_ok());
        for deep in [
            format!("{}a", "(".repeat(10_000)),
            format!("{}a", "[".repeat(10_000)),
            format!("{}a", "a?b:".repeat(10_000)),
            format!("{}a", "f(".repeat(10_000)),
            format!("{}a", "{1:".repeat(10_000)),
            format!("a{}", ".a".repeat(10_000)),
            format!("a{}", "[0]".repeat(10_000)),
            long.join(" + "),
            long.join(" < "),
        ] {
            let problem = parse(&deep, 0, false).unwrap_err();
            assert!(problem.too_complex, "{}", problem.message);
        }
    }

    #[test]
    fn the_depths_that_cel_requires_are_accepted() {
        let chain = |arguments: &str| vec!["a"; 33].join(arguments);
        for text in [
            chain(" + "),
            chain(" < "),
            chain("."),
            chain(" && "),
            chain("||"),
        ] {
            assert!(parse(&text, 0, false).is_ok(), "{text}");
        }
        let nested = format!("{}a{}", "(1 + ".repeat(32), ")".repeat(32));
        assert!(parse(&nested, 0, false).is_ok());
    }

    proptest! {
        #[test]
        fn no_text_makes_the_parser_panic(text in "\\PC{0,80}") {
            let _ = parse(&text, 0, false);
        }

        #[test]
        fn no_token_sequence_makes_the_parser_panic(
            words in proptest::collection::vec(
                "a|b|1|2u|-|!|[0-9.]{1,4}|\\(|\\)|\\[|\\]|\\{|\\}|\\.|,|\\?|:|&&|\\|\\||==|in|'x'|`y`|true|null", 0..40
            )
        ) {
            let text = words.join(" ");
            for braced in [false, true] {
                if let Ok((tree, end)) = parse(&text, 0, braced) {
                    prop_assert!(tree.at.end <= end && end <= text.len());
                }
            }
        }
    }
}
