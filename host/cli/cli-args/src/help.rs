//! Groups the commands of `kgents --help` by task, which clap cannot do by itself.

use clap::Command;

/// Each heading with its commands, in the order of the help. clap appends `help` to the last.
// INVARIANT: every heading ends in "commands". The man pages find the commands by that.
const GROUPS: [(&str, &[&str]); 9] = [
    (
        "Setup commands",
        &["demo", "init", "up", "check", "encoder"],
    ),
    (
        "Login commands",
        &["login", "logout", "connect", "disconnect"],
    ),
    (
        "Agent commands",
        &["agents", "card", "ask", "call", "tasks", "requests", "mcp"],
    ),
    (
        "Routing and reflex commands",
        &["route", "router", "reflex", "pheromones"],
    ),
    (
        "Access and budget commands",
        &[
            "token",
            "keys",
            "access",
            "policy",
            "budget",
            "approvals",
            "proposals",
        ],
    ),
    (
        "Monitoring and audit commands",
        &[
            "why",
            "status",
            "stats",
            "log-level",
            "ui",
            "terrarium",
            "audit",
            "compliance",
        ],
    ),
    (
        "Deployment commands",
        &[
            "sidecar",
            "sidecars",
            "identity",
            "inject",
            "controller",
            "federation",
            "app",
        ],
    ),
    ("Storage commands", &["backup", "restore", "state"]),
    ("Other commands", &["schema", "completions"]),
];

/// Gives `root` a help with a heading above each group of commands. Use the result only to show
/// help: its commands are hidden from clap's own list, and so from errors and completions.
pub(crate) fn grouped(root: Command) -> Command {
    // clap renders one list, so that all groups are aligned and wrapped alike.
    let mut list = Command::new("kgents").help_template("{subcommands}");
    let mut headings = Vec::new();
    for (heading, names) in GROUPS {
        let mut heading = Some(heading);
        for &name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            list = list.subcommand(Command::new(name).about(about.cloned().unwrap_or_default()));
            headings.push(heading.take());
        }
    }
    let style = *root.get_styles().get_header();
    let title = |heading: &str| format!("\n{style}{heading}:{style:#}\n");
    let usage = root.clone().render_usage();
    let mut headings = headings.into_iter();
    let mut template = format!("{{about-with-newline}}\n{}\n", usage.ansi());
    let list = list.render_help().ansi().to_string();
    for line in list.lines().filter(|line| !line.is_empty()) {
        // A wrapped description is indented further than a name.
        if !line.starts_with("   ") {
            template.extend(headings.next().flatten().map(title));
        }
        template.extend([line, "\n"]);
    }
    root.mut_subcommands(|command| command.hide(true))
        .help_template(template + "\n{all-args}{after-help}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::CommandFactory as _;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let root = Cli::command();
        let visible = root.get_subcommands().filter(|one| !one.is_hide_set());
        let mut visible: Vec<_> = visible.map(Command::get_name).collect();
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);
    }

    #[test]
    fn the_help_shows_each_command_under_its_heading_and_every_option() {
        let mut root = grouped(Cli::command());
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        for help in [root.render_help(), root.render_long_help()] {
            let help = words(&help.to_string());
            for (heading, names) in GROUPS {
                assert!(heading.ends_with("commands"));
                let entries = names.iter().map(|name| {
                    let about = root.find_subcommand(name).unwrap().get_about().unwrap();
                    format!(" {name} {about}")
                });
                let group = format!("{heading}:{}", entries.collect::<String>());
                assert!(help.contains(&words(&group)), "{group}\n{help}");
            }
            for option in root.get_arguments().filter(|one| !one.is_hide_set()) {
                assert!(help.contains(&format!("--{}", option.get_long().unwrap())));
            }
            assert!(help.contains("<COMMAND>") && help.contains("Start here:"));
            assert!(!help.contains("Commands:"), "{help}");
        }
    }
}
