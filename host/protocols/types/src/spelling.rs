//! Suggests the name that was meant, by edit distance.

use crate::failure::Failure;

/// Covers two swapped letters.
const EDITS_MAX: usize = 2;

/// The names of `known` that `given` may be a misspelling of, the closest first. Case is ignored.
/// `given` itself is never among them.
pub fn similar<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let close = known.into_iter().filter_map(|name| {
        // The caller's name can be of any length.
        if name == given || name.len().abs_diff(given.len()) > EDITS_MAX {
            return None;
        }
        let edits = distance(&given.to_lowercase(), &name.to_lowercase());
        (edits <= EDITS_MAX && edits * 2 <= name.len()).then_some((edits, name))
    });
    let mut close = Vec::from_iter(close);
    close.sort_unstable();
    close.into_iter().map(|(_, name)| name).collect()
}

/// Begins `hint` with the suggested name, if there is one.
#[must_use]
pub fn suggest(name: Option<&str>, hint: &str) -> String {
    match name {
        Some(name) => format!("did you mean `{name}`? {hint}")
            .trim_end()
            .to_owned(),
        None => hint.to_owned(),
    }
}

impl Failure {
    /// Begins the hint with the suggested name, if there is one. The caller must be allowed to see it.
    #[must_use]
    pub fn suggesting(mut self, name: Option<&str>) -> Self {
        if name.is_some() {
            self.hint = Some(suggest(name, self.hint.as_deref().unwrap_or_default()));
        }
        self
    }
}

/// Returns the Levenshtein distance of two strings. Source: Wagner and Fischer, 1974, keeping
/// only one row.
pub fn distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (above, letter) in left.chars().enumerate() {
        let mut diagonal = above;
        let mut before = above + 1;
        for (cell, other) in row.iter_mut().skip(1).zip(&right) {
            let replaced = diagonal + usize::from(letter != *other);
            diagonal = *cell;
            *cell = replaced.min(before + 1).min(diagonal + 1);
            before = *cell;
        }
        if let Some(first) = row.first_mut() {
            *first = above + 1;
        }
    }
    row.last().copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_names_are_suggested_and_the_closest_is_first() {
        let known = ["feather", "weather", "db", "translator"];
        for (given, expected) in [
            ("weathr", &["weather", "feather"][..]),
            ("WEATHER", &["weather", "feather"]),
            ("weather", &["feather"]),
            ("tarnslator", &["translator"]),
            ("xy", &[]),
            ("", &[]),
        ] {
            assert_eq!(similar(given, known), expected, "{given}");
        }
    }
}
