//! Replaces typographic spaces, such as the no-break spaces of text pasted from a web page, where
//! YAML needs a space. YAML reads them as letters, although editors show them as spaces.
//!
//! Those inside a value stay as they are. One character replaces one, so positions do not change.

use std::borrow::Cow;

/// Whether a character is a space of Unicode other than the ASCII one.
pub const fn is_typographic_space(letter: char) -> bool {
    matches!(
        letter,
        '\u{a0}' | '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}'
    )
}

/// Returns a document with ASCII spaces in its indentation and between its tokens.
pub(crate) fn normalize(text: &str) -> Cow<'_, str> {
    if !text.contains(is_typographic_space) {
        return Cow::Borrowed(text);
    }
    let mut scanner = Scanner::default();
    let mut normalized = String::with_capacity(text.len());
    for line in lines(text) {
        let mut line: Vec<char> = line.chars().collect();
        scanner.line(&mut line);
        normalized.extend(line);
    }
    Cow::Owned(normalized)
}

/// Splits a text after each of YAML's line breaks: LF, CR LF, or CR alone.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let end = rest.find(['\r', '\n']).map_or(rest.len(), |start| {
            let is_pair = rest.get(start..start + 2) == Some("\r\n");
            start + 1 + usize::from(is_pair)
        });
        let (line, after) = rest.split_at_checked(end)?;
        rest = after;
        (!line.is_empty()).then_some(line)
    })
}

/// The token that the scanner is in.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Token {
    /// None yet.
    #[default]
    Between,
    /// A scalar without quotes.
    Plain,
    /// An `&anchor` or an `*alias`.
    Anchor,
    /// A scalar in these quotes.
    Quoted(char),
    /// A `|` or `>` scalar, with the indentation of its content once that is known.
    Block(Option<usize>),
}

/// Follows as much of YAML's syntax as it takes to find the values.
#[derive(Default)]
struct Scanner {
    token: Token,
    /// The number of open `[` and `{`.
    depth: usize,
    /// Whether the present entry has its `:`, so that another one is part of the value.
    has_key: bool,
    /// The column of the last key or `-`. A value continues on lines that are indented further.
    parent_column: usize,
}

impl Scanner {
    fn line(&mut self, line: &mut [char]) {
        let indent = line.iter().take_while(|letter| is_gap(**letter)).count();
        let is_blank = indent == line.len();
        if let Token::Block(content) = self.token {
            if is_blank || (indent > self.parent_column && indent >= content.unwrap_or(0)) {
                let width = content.unwrap_or(indent);
                self.token = Token::Block(content.or((!is_blank).then_some(indent)));
                return to_spaces(line.iter_mut().take(width));
            }
            self.token = Token::Between;
        }
        to_spaces(line.iter_mut().take(indent));
        if is_blank {
            return;
        }
        let is_continued = match self.token {
            Token::Plain => self.has_key && indent > self.parent_column,
            token => matches!(token, Token::Quoted(_)),
        };
        if self.depth == 0 && !is_continued {
            self.token = Token::Between;
            self.has_key = false;
        }
        self.tokens(line, indent);
    }

    fn tokens(&mut self, line: &mut [char], indent: usize) {
        let mut column = indent;
        let mut token_column = indent;
        let mut is_after_gap = true;
        while let Some([letter, rest @ ..]) = line.get_mut(column..) {
            let is_before_gap = rest.first().is_none_or(|next| is_gap(*next));
            match (self.token, *letter) {
                (Token::Quoted('"'), '\\') => column += 1,
                (Token::Quoted(quote), _) if *letter == quote => self.token = Token::Between,
                (Token::Quoted(_), _) => {}
                (Token::Plain, _) if is_gap(*letter) => {
                    if self.ends_plain_scalar(rest) {
                        to_spaces([&mut *letter]);
                    }
                }
                (token, _) if is_gap(*letter) => {
                    to_spaces([&mut *letter]);
                    if token == Token::Anchor {
                        self.token = Token::Between;
                    }
                }
                (_, '#') if is_after_gap => return,
                // The header of a block scalar has nothing else of interest.
                (Token::Block(_), _) => {}
                (token, ':') if !self.has_key && (is_before_gap || token == Token::Between) => {
                    self.token = Token::Between;
                    self.has_key = true;
                    self.parent_column = token_column;
                }
                (token, '[' | '{') if token == Token::Between || self.depth > 0 => {
                    self.begin_entry(self.depth + 1);
                }
                (_, ']' | '}') if self.depth > 0 => self.begin_entry(self.depth - 1),
                (_, ',') if self.depth > 0 => self.begin_entry(self.depth),
                (Token::Between, '-' | '?') if is_before_gap => self.parent_column = column,
                (Token::Between, first) => {
                    token_column = column;
                    self.token = match first {
                        '"' | '\'' => Token::Quoted(first),
                        '&' | '*' => Token::Anchor,
                        '|' | '>' if self.depth == 0 => Token::Block(None),
                        _ => Token::Plain,
                    };
                }
                (Token::Plain | Token::Anchor, _) => {}
            }
            is_after_gap = letter.is_ascii_whitespace();
            column += 1;
        }
    }

    const fn begin_entry(&mut self, depth: usize) {
        self.depth = depth;
        self.token = Token::Between;
        self.has_key = false;
    }

    /// Whether a scalar without quotes ends at a space that `rest` follows.
    fn ends_plain_scalar(&self, rest: &[char]) -> bool {
        let mut after = rest.iter().copied().skip_while(|letter| is_gap(*letter));
        match after.next() {
            None => true,
            Some(',' | ']' | '}') => self.depth > 0,
            Some(':') => !self.has_key && after.next().is_none_or(is_gap),
            // `issue #1` is one value.
            Some('#') => after.next().is_none_or(is_gap),
            Some(_) => false,
        }
    }
}

/// Whether a character separates tokens, or looks as if it did.
pub(crate) fn is_gap(letter: char) -> bool {
    letter.is_ascii_whitespace() || is_typographic_space(letter)
}

fn to_spaces<'a>(letters: impl IntoIterator<Item = &'a mut char>) {
    for letter in letters {
        if is_typographic_space(*letter) {
            *letter = ' ';
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Node;

    /// In these documents, `_` is a space of the syntax, and `~` a no-break space in a value.
    const DOCUMENTS: &[&str] = &[
        "a:_1\nb:_x_\nc:_\n__d_:_true_#_note\n_\n",
        "---_\nlist:\n__-_a:_1\n____b:_2\n__-_-_x\n",
        "a:_{_b:_[_1,_two_],_'c':_\"d\"_}\r\ne:_f\r\n",
        "{\n__\"a\":_[\n____1_\n__],\n__\"b\":\"c~d\"\n}\n",
        "a:_10~km\nb:_Note:~see~issue~#1\nc:_{_d:_e:~f_}\n",
        "a:_\"~x:~\\\"~y~\"\nb:_'it''s~:~'\nc:_it's\nd:_1\n",
        "when:_a.contains(\"x:~y\")\n__||_b(\"c:~d\")\nthen:_1\n",
        "-_a:_|_\n____x:~y~\n\n____~z\n__b:_>-\n____'w\n__c:_1\n",
        "a:_&x_{_b:_1_}\nc:_*x_\n#_it's\nd:_2\n",
    ];

    #[test]
    fn a_pasted_document_reads_like_a_typed_one() {
        for document in DOCUMENTS {
            let document = document.replace("||_", "|| ").replace('~', "\u{a0}");
            let typed = serde_saphyr::from_str::<Node>(&document.replace('_', " ")).unwrap();
            for space in [" ", "\u{a0}", "\u{202f}", "\u{3000}"] {
                let pasted = Node::parse(&document.replace('_', space));
                assert_eq!(pasted.as_ref(), Ok(&typed), "{document}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn only_typographic_spaces_change(text in "[-a:#'\"\\\\|&,\\[\\]{} \u{a0}\n]{0,40}") {
            let normalized = super::normalize(&text);
            assert_eq!(normalized.replace('\u{a0}', " "), text.replace('\u{a0}', " "));
        }
    }
}
