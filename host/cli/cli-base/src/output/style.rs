//! Terminal colours (ECMA-48 SGR) and the escaping of untrusted text.

/// Colours text, if colours are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Style {
    on: bool,
}

impl Style {
    /// Creates a style with colours on or off.
    pub const fn new(on: bool) -> Self {
        Self { on }
    }

    /// Creates a style without colours.
    pub const fn plain() -> Self {
        Self { on: false }
    }

    /// Whether colours are enabled.
    pub const fn is_coloured(&self) -> bool {
        self.on
    }

    /// Emphasises text.
    pub fn bold(&self, text: &str) -> String {
        self.paint("1", text)
    }

    /// Marks text as secondary.
    pub fn dim(&self, text: &str) -> String {
        self.paint("2", text)
    }

    /// Marks a success.
    pub fn green(&self, text: &str) -> String {
        self.paint("32", text)
    }

    /// Marks a warning.
    pub fn yellow(&self, text: &str) -> String {
        self.paint("33", text)
    }

    /// Marks an error.
    pub fn red(&self, text: &str) -> String {
        self.paint("31", text)
    }

    /// Marks a hint.
    pub fn cyan(&self, text: &str) -> String {
        self.paint("36", text)
    }

    fn paint(&self, code: &str, text: &str) -> String {
        if self.on && !text.is_empty() {
            format!("\u{1b}[{code}m{text}\u{1b}[0m")
        } else {
            text.to_owned()
        }
    }
}

/// Removes control characters from untrusted text, to prevent terminal escape injection. Keeps
/// newlines and tabs.
pub fn safe(text: &str) -> String {
    let is_unsafe = |c: char| {
        // C0 and C1 controls, and Unicode bidirectional overrides.
        c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars()
        .filter(|c| matches!(c, '\n' | '\t') || !is_unsafe(*c))
        .collect()
}

/// Like [`safe`], but also joins lines, so that a value cannot spoof the next output field.
pub fn one_line(text: &str) -> String {
    let is_break = |c: char| matches!(c, '\n' | '\r' | '\u{2028}' | '\u{2029}');
    let lines = text.split(is_break).map(|line| safe(line.trim()));
    lines
        .filter(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

/// Quotes a value for a POSIX shell.
pub fn shell_word(value: &str) -> String {
    format!("'{}'", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn colours_wrap_the_text_or_leave_it_alone() {
        assert_eq!(Style::new(true).red("no"), "\u{1b}[31mno\u{1b}[0m");
        assert_eq!(Style::new(true).dim(""), "");
        assert_eq!(Style::plain().red("no"), "no");
    }

    proptest! {
        #[test]
        fn control_characters_are_removed(text in "(\\PC|\\x1b|\\x07|\\x9b|\\n|\u{202e}){0,40}") {
            let safe = safe(&text);
            prop_assert!(safe.chars().all(|c| c == '\n' || c == '\t' || !c.is_control()));
            prop_assert_eq!(safe.find('\u{202e}'), None);
        }
    }
}
