//! Converts the `--help` output of `kgents` and all its subcommands to man pages.
//!
//! Reading the help keeps a man page generator out of the binary.

use anyhow::{Context, Result};

/// Deepest indentation of a line that starts an entry; clap indents descriptions further.
const ENTRY_INDENT_MAX: usize = 6;

/// The name and roff source of every page. `kgents` runs the binary and returns what it printed.
///
/// # Errors
/// When a help cannot be printed or has no usage line.
pub fn pages(kgents: &dyn Fn(&[&str]) -> Result<String>) -> Result<Vec<(String, String)>> {
    let mut pages = Vec::new();
    let mut pending = vec![Vec::<String>::new()];
    while let Some(path) = pending.pop() {
        let words: Vec<&str> = path.iter().map(String::as_str).collect();
        let help = kgents(&[&words[..], &["--help"]].concat())?;
        let name = [&["kgents"], &words[..]].concat().join("-");
        for subcommand in subcommands(&help) {
            pending.push([&path[..], &[subcommand.to_owned()]].concat());
        }
        let page = page(&name, &help).with_context(|| format!("no usage line for `{name}`"))?;
        pages.push((name, page));
    }
    Ok(pages)
}

/// The names under every heading such as "Commands:" or "Agent commands:".
fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    help.split("\n\n")
        .skip_while(|section| !section.starts_with("Usage: "))
        .filter_map(|section| section.split_once(":\n"))
        .filter(|(title, _)| title.to_uppercase().ends_with("COMMANDS"))
        .flat_map(|(_, entries)| entries.lines())
        .filter(|line| indent(line) <= ENTRY_INDENT_MAX)
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
}

fn page(name: &str, help: &str) -> Option<String> {
    let (about, rest) = help.split_once("Usage: ")?;
    let (usage, rest) = rest.split_once("\n\n").unwrap_or((rest, ""));
    let summary = about.split("\n\n").next().unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    let mut roff = vec![
        format!(".TH {} 1 \"\" \"kgents {version}\"", name.to_uppercase()),
        ".nh\n.ad l\n.SH NAME".to_owned(),
        escape(&format!("{name} - {}", summary.replace('\n', " "))),
        ".SH SYNOPSIS".to_owned(),
    ];
    for line in usage.lines() {
        roff.push(format!("{}\n.br", escape(line.trim())));
    }
    roff.push(".SH DESCRIPTION".to_owned());
    roff.extend(about.trim().lines().map(|line| match line {
        "" => ".PP".to_owned(),
        text => escape(text),
    }));
    sections(rest, &mut roff);
    let see_also: Vec<_> = subcommands(help)
        .map(|subcommand| format!("{name}-{subcommand}"))
        .chain((name != "kgents").then(|| "kgents".to_owned()))
        .map(|page| format!("\\fB{}\\fR(1)", escape(&page)))
        .collect();
    roff.push(format!(".fi\n.SH SEE ALSO\n{}\n", see_also.join(",\n")));
    Some(roff.join("\n"))
}

/// Commands, arguments and options become tagged paragraphs. Other text keeps its layout.
fn sections(text: &str, roff: &mut Vec<String>) {
    let mut is_list = false;
    let mut follows_blank = true;
    for line in text.lines() {
        let text = line.trim();
        if text.is_empty() {
            follows_blank = true;
            continue;
        }
        let starts_section = follows_blank && indent(line) == 0;
        if let Some(title) = text.strip_suffix(':').filter(|_| starts_section) {
            let title = title.to_uppercase();
            is_list = ["COMMANDS", "ARGUMENTS", "OPTIONS"]
                .iter()
                .any(|kind| title.ends_with(kind));
            let mode = if is_list { ".fi" } else { ".nf" };
            roff.push(format!(".SH {}\n{mode}", escape(&title)));
        } else if starts_section {
            is_list = false;
            roff.push(format!(".SH NOTES\n.nf\n{}", escape(line)));
        } else if !is_list {
            roff.extend(follows_blank.then(|| ".PP".to_owned()));
            roff.push(escape(line.strip_prefix("  ").unwrap_or(line)));
        } else if indent(line) <= ENTRY_INDENT_MAX {
            let (tag, description) = text.split_once("  ").unwrap_or((text, ""));
            roff.push(format!(".TP\n\\fB{}\\fR", escape(tag)));
            roff.extend((!description.is_empty()).then(|| escape(description.trim())));
        } else {
            roff.extend(follows_blank.then(|| ".IP".to_owned()));
            roff.extend(text.starts_with("- ").then(|| ".br".to_owned()));
            roff.push(escape(text));
        }
        follows_blank = false;
    }
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Escapes a line so that roff prints it verbatim, and examples can be pasted into a shell.
fn escape(text: &str) -> String {
    let mut escaped = String::from(if text.starts_with('.') { "\\&" } else { "" });
    for character in text.chars() {
        match character {
            '\\' => escaped.push_str("\\e"),
            '-' => escaped.push_str("\\-"),
            '\'' => escaped.push_str("\\(aq"),
            '`' => escaped.push_str("\\(ga"),
            '~' => escaped.push_str("\\(ti"),
            '^' => escaped.push_str("\\(ha"),
            ascii if ascii.is_ascii() => escaped.push(ascii),
            other => escaped.push_str(&format!("\\[u{:04X}]", u32::from(other))),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "A mesh

Usage: kgents <COMMAND>

Setup commands:
  init    Create a mesh

Agent commands:
  agents  Register agents, with a description that
          wraps
  help    Print this message

Exit codes: 0 done
";
    const AGENTS: &str = "Register agents

Usage: kgents agents [OPTIONS]

Options:
      --data <DIR>
          The data folder

          [default: none]

Examples:
  ./kgents agents 'a\\b'
";

    #[test]
    fn every_subcommand_but_help_gets_a_page() {
        let pages = pages(&|arguments| match arguments {
            ["--help"] => Ok(ROOT.to_owned()),
            ["agents" | "init", "--help"] => Ok(AGENTS.to_owned()),
            other => panic!("{other:?}"),
        })
        .unwrap();
        let names: Vec<_> = pages.iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["kgents", "kgents-agents", "kgents-init"]);
    }

    #[test]
    fn the_help_becomes_sections_and_tagged_paragraphs() {
        for (help, expected) in [
            (ROOT, ".SH NAME\nkgents \\- A mesh\n"),
            (
                ROOT,
                "\\fBagents\\fR\nRegister agents, with a description that\nwraps\n",
            ),
            (ROOT, ".SH NOTES\n.nf\nExit codes: 0 done\n"),
            (
                ROOT,
                ".SH SEE ALSO\n\\fBkgents\\-init\\fR(1),\n\\fBkgents\\-agents\\fR(1)\n",
            ),
            (
                AGENTS,
                ".TP\n\\fB\\-\\-data <DIR>\\fR\nThe data folder\n.IP\n[default: none]\n",
            ),
            (
                AGENTS,
                ".SH EXAMPLES\n.nf\n\\&./kgents agents \\(aqa\\eb\\(aq\n",
            ),
        ] {
            let page = page("kgents", help).unwrap();
            assert!(page.contains(expected), "{expected}\n{page}");
        }
    }
}
