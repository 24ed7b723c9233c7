//! Writes Markdown that GitHub and mdBook render alike.

/// Joins the lines of a description, and escapes what is not in backticks.
pub fn inline(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut escaped = String::new();
    let mut is_code = false;
    for letter in text.chars() {
        is_code ^= letter == '`';
        if !is_code && "<>*[]$\\".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    escaped
}

/// Like [`inline`], with a final full stop. Fails if `item` has no description.
#[track_caller]
pub fn description(item: &str, text: &str) -> String {
    let text = inline(text);
    assert!(!text.is_empty(), "`{item}` has no description");
    format!("{}.", text.trim_end_matches('.'))
}

/// Puts each word in backticks.
pub fn code_list<T: AsRef<str>>(words: impl IntoIterator<Item = T>) -> String {
    let words = words.into_iter().map(|word| format!("`{}`", word.as_ref()));
    words.collect::<Vec<_>>().join(", ")
}

pub fn row(cells: &[String]) -> String {
    let cells: Vec<String> = cells.iter().map(|it| it.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// Puts a header above lines of [`row`].
#[track_caller]
pub fn table(header: &[&str], rows: impl IntoIterator<Item = String>) -> String {
    let rows: String = rows.into_iter().collect();
    assert!(!rows.is_empty(), "the table {header:?} has no rows");
    let rule = "|---".repeat(header.len());
    format!("| {} |\n{rule}|\n{rows}", header.join(" | "))
}

#[test]
fn markup_is_escaped_only_outside_code_and_bars_everywhere() {
    let cell = description("a", "<A|B> and\n  `<C|D>*`");
    assert_eq!(row(&[cell]), "| \\<A\\|B\\> and `<C\\|D>*`. |\n");
}
