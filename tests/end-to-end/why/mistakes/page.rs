//! Keeps the tables of docs/reference/messages.md equal to the messages of a run.

use std::fs;

use kgents_tests::{Mesh, lock, root};

use super::Symptom;

const PAGE: &str = "docs/reference/messages.md";
const HEAD: &str = "| You see | The mistake | The fix |\n|---|---|---|\n";
/// If this variable is set, the tests rewrite their tables instead of checking them.
const WRITE: &str = "KGENTS_WRITE_DOCS";
/// Each section of the page that has a table, and the number of its mistakes.
const SECTIONS: [(&str, usize); 9] = [
    ("Agents", super::agents::MISTAKES.len()),
    ("Programs", super::programs::MISTAKES.len()),
    ("Models", super::models::MISTAKES.len()),
    ("Logins", super::logins::MISTAKES.len()),
    ("Policies", super::policies::MISTAKES.len()),
    ("Rules", super::rules::MISTAKES.len()),
    ("Budgets", super::budgets::MISTAKES.len()),
    ("Sidecars", super::sidecars::MISTAKES.len()),
    ("Kubernetes", super::kubernetes::MISTAKES.len()),
];

/// A line of a table.
pub struct Row(String);

impl Row {
    pub fn new(title: &str, symptom: &Symptom, mesh: &Mesh) -> Self {
        let folder = format!("{}/", mesh.scratch().display());
        let [message, advice] = [&symptom.message, &symptom.advice].map(|text| {
            let text = text.replace(&folder, "").replace('|', "\\|");
            normalized(&text.split_whitespace().collect::<Vec<_>>().join(" "))
        });
        Self(format!("| {message} | {title} | {advice} |\n"))
    }
}

/// Replaces what differs between runs: ports and ids.
fn normalized(text: &str) -> String {
    let is_in_word = |it: char| it.is_ascii_alphanumeric() || it == '-';
    let is_number = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_digit());
    let is_random = |part: &str| part.len() >= 8 && part.bytes().all(|it| it.is_ascii_hexdigit());
    let mut result = String::new();
    for piece in text.split_inclusive(|it| !is_in_word(it)) {
        let word = piece.trim_end_matches(|it| !is_in_word(it));
        let replacement = if word.starts_with("evt-") {
            "EVENT"
        } else if word.split('-').any(is_random) {
            "ID"
        } else if is_number(word) && word.len() == 5 && result.ends_with(':') {
            "PORT"
        } else {
            word
        };
        result.extend([replacement, &piece[word.len()..]]);
    }
    result.replace("127.0.0.26", "127.0.0.1")
}

/// Splits the page into the text up to a section's rows, those rows, and the rest.
fn split<'a>(page: &'a str, section: &str) -> [&'a str; 3] {
    let heading = page.find(&format!("\n## {section}\n")).unwrap();
    let start = heading + page[heading..].find(HEAD).unwrap() + HEAD.len();
    let lines = page[start..].split_inclusive('\n');
    let rows = lines.take_while(|line| line.starts_with('|'));
    let end = start + rows.map(str::len).sum::<usize>();
    [&page[..start], &page[start..end], &page[end..]]
}

fn read() -> String {
    let _lock = lock(PAGE);
    fs::read_to_string(root().join(PAGE)).unwrap()
}

fn table(rows: &[Row]) -> String {
    rows.iter().map(|row| row.0.as_str()).collect()
}

pub fn is_rewritten() -> bool {
    std::env::var_os(WRITE).is_some()
}

pub fn write(section: &str, rows: &[Row]) {
    let _lock = lock(PAGE);
    let path = root().join(PAGE);
    let page = fs::read_to_string(&path).unwrap();
    let [before, _, after] = split(&page, section);
    fs::write(path, [before, &table(rows), after].concat()).unwrap();
}

pub fn compare(section: &str, rows: &[Row]) {
    let page = read();
    let table = table(rows);
    let [_, found, _] = split(&page, section);
    let update = format!("run with {WRITE}=1 to update {PAGE}");
    for (found, real) in found.lines().zip(table.lines()) {
        assert_eq!(found, real, "{update}");
    }
    assert_eq!(found, table, "{update}");
}

#[test]
fn the_page_has_a_row_for_each_mistake_and_no_other() {
    let page = read();
    assert_eq!(page.matches(HEAD).count(), SECTIONS.len());
    for (section, count) in SECTIONS {
        assert_eq!(split(&page, section)[1].lines().count(), count, "{section}");
    }
    assert!(SECTIONS.iter().map(|(_, count)| count).sum::<usize>() >= 40);
}
