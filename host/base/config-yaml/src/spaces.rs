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
    /// Whether the present entry follows a `-`.
    is_item: bool,
    /// The column of the last key or `-`. A value continues on lines that are indented further.
    parent_column: usize,
    /// Whether a space was replaced. Until then, a doubtful one is part of its value.
    is_pasted: bool,
}

impl Scanner {
    fn line(&mut self, line: &mut [char]) {
        let indent = line.iter().take_while(|letter| is_gap(**letter)).count();
        let is_blank = indent == line.len();
        let typed = line.iter().take_while(|letter| **letter == ' ').count();
        // If ASCII spaces indent a line of a value enough, YAML reads the rest as its text.
        let is_indented = typed > self.parent_column;
        if let Token::Block(content) = self.token {
            let has_text = !is_blank || line.iter().copied().any(is_typographic_space);
            let content = content.or((is_indented && has_text).then_some(typed));
            if is_blank || (indent > self.parent_column && indent >= content.unwrap_or(0)) {
                let width = content.unwrap_or(indent);
                self.token = Token::Block(content.or((!is_blank).then_some(indent)));
                return self.replace(line.iter_mut().take(width));
            }
            self.token = Token::Between;
        }
        let is_continued = match self.token {
            Token::Plain => (self.has_key || self.is_item) && indent > self.parent_column,
            token => matches!(token, Token::Quoted(_)),
        };
        // A key has one line.
        self.has_key |= is_continued && self.token == Token::Plain;
        let is_text =
            self.token != Token::Plain || line.get(indent).is_some_and(|first| *first != '#');
        if is_continued && is_indented && is_text && !self.is_pasted {
            return self.tokens(line, indent);
        }
        self.replace(line.iter_mut().take(indent));
        if is_blank {
            return;
        }
        if self.depth == 0 && !is_continued {
            self.token = Token::Between;
            self.has_key = false;
            self.is_item = false;
        }
        self.tokens(line, indent);
    }

    fn tokens(&mut self, line: &mut [char], indent: usize) {
        let mut column = indent;
        let mut token_column = indent;
        let mut is_after_gap = true;
        while let Some((before, [letter, rest @ ..])) = line.split_at_mut_checked(column) {
            let text = before.get(token_column..).unwrap_or_default();
            let is_before_gap = rest.first().is_none_or(|next| is_gap(*next));
            match (self.token, *letter) {
                (Token::Quoted('"'), '\\') => column += 1,
                (Token::Quoted(quote), _) if *letter == quote => self.token = Token::Between,
                (Token::Quoted(_), _) => {}
                (Token::Plain, _) if is_gap(*letter) => {
                    // The whole gap at once, or a long one would take quadratic time.
                    let more = rest.iter().take_while(|next| is_gap(**next)).count();
                    if self.ends_plain_scalar(text, rest) {
                        self.replace(rest.iter_mut().take(more).chain([&mut *letter]));
                    }
                    let last = rest.iter().take(more).next_back();
                    is_after_gap = last.unwrap_or(letter).is_ascii_whitespace();
                    column += more + 1;
                    continue;
                }
                (token, _) if is_gap(*letter) => {
                    self.replace([&mut *letter]);
                    if token == Token::Anchor {
                        self.token = Token::Between;
                    }
                }
                (_, '#') if is_after_gap => return,
                (Token::Block(content), indicator) => {
                    let width = indicator
                        .to_digit(10)
                        .and_then(|width| width.try_into().ok());
                    let width = width.map(|width: usize| self.parent_column + width);
                    self.token = Token::Block(width.or(content));
                }
                (token, ':')
                    if !self.has_key
                        && (token == Token::Between
                            || self.is_key(text, rest.first().copied())) =>
                {
                    self.token = Token::Between;
                    self.has_key = true;
                    self.parent_column = token_column;
                }
                (token, '[' | '{') if token == Token::Between || self.depth > 0 => {
                    self.begin_entry(self.depth + 1);
                }
                (_, ']' | '}') if self.depth > 0 => self.begin_entry(self.depth - 1),
                (_, ',') if self.depth > 0 => self.begin_entry(self.depth),
                (Token::Between, '-' | '?')
                    if is_before_gap && !self.has_key && self.depth == 0 =>
                {
                    self.parent_column = column;
                    self.is_item = true;
                }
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
        self.is_item = false;
    }

    /// Whether `text`, a `:` and `next` are a key. Before a typographic space, prose and CEL are
    /// not, nor is a list's `Note`.
    fn is_key(&self, text: &[char], next: Option<char>) -> bool {
        if !next.is_some_and(is_typographic_space) {
            return next.is_none_or(is_gap);
        }
        let mut letters = text.iter().rev().skip_while(|letter| is_gap(**letter));
        let is_name =
            letters.all(|letter| letter.is_alphanumeric() || "_-./:*@<".contains(*letter));
        let is_prose = self.is_item && !text.first().is_some_and(char::is_ascii_lowercase);
        is_name && !is_prose
    }

    fn replace<'a>(&mut self, letters: impl IntoIterator<Item = &'a mut char>) {
        for letter in letters {
            if is_typographic_space(*letter) {
                *letter = ' ';
                self.is_pasted = true;
            }
        }
    }

    /// Whether the unquoted scalar `text` ends at a space that `rest` follows.
    fn ends_plain_scalar(&self, text: &[char], rest: &[char]) -> bool {
        let mut after = rest.iter().copied().skip_while(|letter| is_gap(*letter));
        match after.next() {
            None => true,
            Some(',' | ']' | '}') => self.depth > 0,
            Some(':') => !self.has_key && self.is_key(text, after.next()),
            Some('#') => {
                let gap = rest.iter().take_while(|letter| is_gap(**letter));
                let is_comment = gap.last().is_some_and(char::is_ascii_whitespace);
                // `issue #1` is one value.
                is_comment || (self.is_pasted && after.next().is_none_or(is_gap))
            }
            Some(_) => false,
        }
    }
}

/// Whether a character separates tokens, or looks as if it did.
pub(crate) fn is_gap(letter: char) -> bool {
    letter.is_ascii_whitespace() || is_typographic_space(letter)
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

    #[test]
    fn a_megabyte_of_spaces_in_a_value_is_read_in_linear_time() {
        let document = format!("a: b{}c", " \u{a0}".repeat(350_000));
        assert!(super::normalize(&document) == document);
    }

    /// Valid documents, with a text for `X`.
    const VALUES: &[&str] = &[
        "a: \"~X~\"\nb: 1\n",
        "a: '~X\n  ~X'\nb: 1\n",
        "a: wXw\n  ~wXw\nb: 1\n",
        "a: -~wXw\n",
        "a:\n  f(wXw)\n",
        "a:\n  - WXw\n    wXw\n  - 1\n",
        "a: |\n  ~X\n  wX\nb: 1\n",
        "a: >-\n  ~\n  wX\nb: 1\n",
        "a:\n  - b: |1\n       wX\n     ~X\n    c: 1\n",
    ];

    proptest::proptest! {
        #[test]
        fn a_typed_document_keeps_the_spaces_in_its_values(
            document in proptest::sample::select(VALUES),
            text in "([-a#|&,\\[{]|~|:~){0,8}",
        ) {
            let document = document.replace('X', &text).replace('~', "\u{a0}");
            assert!(serde_saphyr::from_str::<Node>(&document).is_ok(), "{document}");
            assert_eq!(super::normalize(&document), document);
        }

        #[test]
        fn only_typographic_spaces_change(text in "[-a:#'\"\\\\|&,\\[\\]{} \u{a0}\n]{0,40}") {
            let normalized = super::normalize(&text);
            assert_eq!(normalized.replace('\u{a0}', " "), text.replace('\u{a0}', " "));
        }
    }
}
