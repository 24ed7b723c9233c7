//! cli.md, from the binary's `--help` and the comments of `Exit`.

use std::process::Command;

use kgents_tests::binary;

use super::markdown::{code_list, description, row, table};
use super::{generate, read};

/// The output of `--help`, which has one line for each paragraph.
struct Help {
    about: String,
    usage: String,
    /// Each heading, with the indented lines below it.
    sections: Vec<(String, Vec<String>)>,
}

impl Help {
    fn of(name: &str) -> Self {
        let mut command = Command::new(binary());
        command.args(name.split(' ').skip(1)).arg("--help");
        let output = command.env_clear().env("COLUMNS", "9999").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let (about, rest) = text.split_once("\n\nUsage: ").unwrap();
        let (usage, rest) = rest.split_once("\n\n").unwrap();
        let mut sections: Vec<(String, Vec<String>)> = Vec::new();
        for line in rest.lines().filter(|line| !line.trim().is_empty()) {
            match line.strip_prefix("  ") {
                Some(line) => sections.last_mut().unwrap().1.push(line.to_owned()),
                None => sections.push((line.trim_end_matches(':').to_owned(), Vec::new())),
            }
        }
        Self {
            about: about.to_owned(),
            usage: usage.replace("\n       ", "\n"),
            sections,
        }
    }

    fn lines(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let sections = self.sections.iter().filter(|(it, _)| is_wanted(it));
        sections.flat_map(|(_, lines)| lines.clone()).collect()
    }
}

/// Puts flags and variables in backticks, since mdBook would turn `--` into a dash.
fn prose(item: &str, help: &str) -> String {
    let mut is_code = false;
    let words = help.split_whitespace().map(|word| {
        let bare = word.trim_end_matches(['.', ',', ';', ':', ')']);
        let is_name = !is_code && (bare.starts_with("--") || bare.contains(['_', '@', '/']));
        is_code ^= word.matches('`').count() % 2 == 1;
        if is_name && !bare.contains(['`', '(']) {
            return word.replacen(bare, &format!("`{bare}`"), 1);
        }
        word.to_owned()
    });
    description(item, &words.collect::<Vec<_>>().join(" "))
}

/// Turns a line of clap's notation, such as `Text [env: A] [default: b]`, into sentences.
fn sentences(line: &str) -> Vec<String> {
    if let Some((value, meaning)) = line.strip_prefix("- ").and_then(|it| it.split_once(':')) {
        return vec![format!("`{value}`: {meaning}")];
    }
    let mut rest = line;
    let mut sentences = Vec::new();
    while let Some((before, note)) = rest.strip_suffix(']').and_then(|it| it.rsplit_once('[')) {
        let sentence = match note.split_once(": ") {
            Some(("env", names)) => format!("Environment: {}", names.trim_end_matches('=')),
            Some(("default", value)) if !value.contains(' ') => format!("Default: `{value}`"),
            Some(("default", value)) => format!("Default: {value}"),
            Some(("alias", name)) => format!("Alias: {name}"),
            Some(("possible values", all)) => format!("One of {}", code_list(all.split(", "))),
            _ => break,
        };
        sentences.insert(0, sentence);
        rest = before.trim_end();
    }
    if !["", "Possible values:"].contains(&rest) {
        sentences.insert(0, rest.to_owned());
    }
    sentences
}

/// A table of arguments and options, or nothing if there are none.
fn options(lines: &[String]) -> String {
    let options = lines.chunk_by(|_, next| next.starts_with("        "));
    let rows = options.filter(|it| it[0] != "-h, --help").map(|lines| {
        let name = lines[0].trim();
        assert!(lines.len() > 1, "`{name}` has no description");
        let text = lines[1..].iter().flat_map(|line| sentences(line.trim()));
        let text: Vec<String> = text.map(|sentence| prose(name, &sentence)).collect();
        row(&[format!("`{name}`"), text.join(" ")])
    });
    let rows: Vec<String> = rows.collect();
    if rows.is_empty() {
        return String::new();
    }
    table(&["Option", "Description"], rows) + "\n"
}

/// A table of the listed commands, and then a section for each.
fn commands(parent: &str, lines: &[String]) -> String {
    let listed = lines.iter().map(|line| line.split_once(' ').unwrap());
    let listed = listed.filter(|(name, _)| *name != "help");
    let listed = listed.map(|(name, about)| (format!("{parent} {name}"), about));
    let rows = listed.clone().map(|(name, about)| {
        let link = format!("[`{name}`](#{})", name.replace(' ', "-"));
        row(&[link, prose(&name, about)])
    });
    let sections: String = listed.map(|(name, _)| section(&name)).collect();
    format!("{}\n{sections}", table(&["Command", "Purpose"], rows))
}

fn section(name: &str) -> String {
    let help = Help::of(name);
    let level = "#".repeat(name.split(' ').count() + 1);
    let about: Vec<String> = help.about.split("\n\n").map(|it| prose(name, it)).collect();
    let head = format!("{level} {name}\n\n{}\n\n", about.join("\n\n"));
    let subcommands = help.lines(|heading| heading == "Commands");
    if !subcommands.is_empty() {
        return format!("{head}{}", commands(name, &subcommands));
    }
    let options = options(&help.lines(|it| !["Global options", "Examples"].contains(&it)));
    let examples = help.lines(|heading| heading == "Examples").join("\n");
    let usage = help.usage;
    format!("{head}```text\n{usage}\n```\n\n{options}```sh\n{examples}\n```\n\n")
}

fn exit_codes() -> String {
    let source = read("host/cli/cli-base/src/exit.rs");
    let rows = source.lines().filter_map(|line| {
        let (code, meaning) = line.trim().strip_prefix("/// ")?.split_once(": ")?;
        let code: u8 = code.parse().ok()?;
        let (first, rest) = meaning.split_at(1);
        Some(row(&[code.to_string(), first.to_uppercase() + rest]))
    });
    table(&["Code", "Meaning"], rows)
}

#[test]
fn the_page_of_commands_is_current() {
    let help = Help::of("kgents");
    let groups = help
        .sections
        .iter()
        .filter(|(it, _)| it.ends_with(" commands"));
    let group = |(heading, lines): &(String, Vec<String>)| {
        format!("## {heading}\n\n{}", commands("kgents", lines))
    };
    generate("cli", |slot| match slot {
        ["options", heading] => options(&help.lines(|it| it.starts_with(heading))),
        ["exit-codes"] => exit_codes(),
        ["commands"] => groups.clone().map(group).collect(),
        _ => panic!("unknown slot {slot:?}"),
    });
}
