//! Size and nesting limits on policy text. They are checked before Cedar's parser runs, so
//! hostile text cannot overflow the stack.

use std::ops::Range;

use crate::problem::{Problem, Source};

/// Maximum file size, 1 MiB: about 5,000 typical policies.
pub const FILE_BYTES_MAX: usize = 1 << 20;

/// Maximum number of policies in a set. In Wasm, that many load in 2 s and 64 MiB (measured).
pub const POLICIES_MAX: usize = 10_000;

/// Maximum bracket nesting in one policy. Cedar traverses expressions recursively and cannot
/// check the remaining stack in Wasm, so deep nesting would overflow it. A level takes about
/// 10 KiB (measured, optimised build), so 20 levels plus [`LINKS_MAX`] operators fit in a
/// 1 MiB stack.
pub const DEPTH_MAX: u32 = 20;

/// Maximum number of chained operators (`a && b && c`, `x.y.z`, `if … else if`) in one policy.
/// Cedar also recurses on chains, using about 2.7 KiB of stack per operator. Set elements do
/// not count.
pub const LINKS_MAX: u32 = 100;

/// The result of scanning one file.
#[derive(Debug, Default)]
pub(crate) struct Outline {
    /// Number of `;` outside strings and comments: the number of policies, if
    /// the text parses.
    pub statements: usize,
    /// The bytes of each comment, without its line break.
    pub comments: Vec<Range<usize>>,
    /// Exceeded limits, at most one per policy.
    pub problems: Vec<Problem>,
}

/// Scans a text by Cedar's lexical rules for strings and comments.
pub(crate) fn outline(source: &Source) -> Outline {
    let mut outline = Outline::default();
    let bytes_len = source.text.len();
    if bytes_len > FILE_BYTES_MAX {
        let message = format!("the file is too large ({bytes_len} bytes, limit {FILE_BYTES_MAX})");
        outline
            .problems
            .push(Problem::new(source, None, message, "split the file"));
        return outline;
    }
    let mut statement = Statement::default();
    let mut bytes = source.text.bytes().enumerate().peekable();
    while let Some((offset, byte)) = bytes.next() {
        match byte {
            b'"' => {
                let mut escaped = false;
                let inside = |(_, byte): &(usize, u8)| {
                    let ends = *byte == b'"' && !escaped;
                    escaped = *byte == b'\\' && !escaped;
                    !ends
                };
                bytes.by_ref().take_while(inside).for_each(drop);
            }
            b'/' if bytes.peek().is_some_and(|(_, next)| *next == b'/') => {
                let inside = |(_, byte): &(usize, u8)| *byte != b'\n' && *byte != b'\r';
                let comment_bytes = 1 + bytes.by_ref().take_while(inside).count();
                outline.comments.push(offset..offset + comment_bytes);
            }
            b';' => {
                outline.statements += 1;
                statement = Statement::default();
            }
            _ => {
                statement.read(byte);
                if let Some((message, hint)) = statement.breach() {
                    let line = Some(source.line_at(offset));
                    outline
                        .problems
                        .push(Problem::new(source, line, message, hint));
                }
            }
        }
    }
    outline
}

/// Scanner state for one policy.
#[derive(Debug, Default)]
struct Statement {
    depth: u32,
    links: u32,
    previous: u8,
    reported: bool,
}

impl Statement {
    fn read(&mut self, byte: u8) {
        match byte {
            b'(' | b'{' => self.depth += 1,
            // An index chains as well as nests: `a["b"]["c"]`.
            b'[' => {
                self.depth += 1;
                self.links += 1;
            }
            b')' | b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            b'&' | b'|' if self.previous == byte => self.links += 1,
            b'+' | b'-' | b'*' | b'.' | b'!' => self.links += 1,
            // Counts `if … then … else if …`. Words such as `verify` also match, which is harmless.
            b'f' if self.previous == b'i' => self.links += 1,
            _ => {}
        }
        self.previous = byte;
    }

    fn breach(&mut self) -> Option<(String, &'static str)> {
        if self.reported {
            return None;
        }
        let breach = if self.depth > DEPTH_MAX {
            let message = format!("brackets nest deeper than {DEPTH_MAX}");
            (message, "flatten the condition or split the policy")
        } else if self.links > LINKS_MAX {
            let message = format!("the policy chains more than {LINKS_MAX} operators");
            let hint = "compare against a set, `[\"a\", \"b\"].contains(x)`, or split the policy";
            (message, hint)
        } else {
            return None;
        };
        self.reported = true;
        Some(breach)
    }
}
