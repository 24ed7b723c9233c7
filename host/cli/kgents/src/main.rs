//! The `kgents` binary: parses the arguments, runs a command and sets the exit code.
//!
//! The arguments are defined in `kgents-cli-args`. Commands are implemented in `commands`,
//! `kgents-agent-commands` and `kgents-demo`, and all of them build on `kgents-cli-base`.

// `println!` panics on a closed pipe, as with `| head`. `output` does not.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod commands;
mod up;

use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue};
use kgents_cli_args as cli;
use kgents_cli_base::given_token::TOKEN_VARIABLE;
use kgents_cli_base::{client, clock, exit, output, remote};
use kgents_config::{self as config, templates};

use crate::cli::{Cli, Command, Global, InitArgs, LogFormat, UpArgs};
use crate::commands::Context;
use crate::config::{Config, Environment, Start};
use crate::exit::{Exit, Failure};
use crate::output::{Colour, Format, Output, Style, cut};

/// How many columns of an invalid argument an error message repeats.
const REPEATED_MAX: usize = 80;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let environment = Environment::read();
    let cli = match Cli::from_args() {
        Ok(cli) => cli,
        Err(error) => return usage(&truncate_argument(error), &environment).into(),
    };
    let output = output(&cli.global, &environment);
    let data_dir = match environment.data_dir(cli.data_dir()) {
        Ok(data_dir) => data_dir,
        Err(error) => {
            let failure = Failure::new(Exit::Failed, "NO_DATA_DIR", error.to_string())
                .hint("choose a folder with --data or KGENTS_DATA");
            return output.fail(&failure).into();
        }
    };
    let context = Context {
        output,
        data_dir,
        environment,
        remote: None,
    };
    let variable = |name: &str| {
        let value = std::env::var_os(name)?.to_string_lossy().into_owned();
        (!value.is_empty() || name == TOKEN_VARIABLE).then_some(value)
    };
    let selection = match commands::target::select(&cli.command, &cli.remote, variable, &context) {
        Ok(selection) => selection,
        Err(failure) => return output.fail(&failure).into(),
    };
    if let Command::Controller(args) = cli.command {
        let ended = commands::controller::run(args, &context, cli.global.verbose);
        return ended.unwrap_or_else(|error| failed_to_start(error, &context));
    }
    if let Command::Sidecar(args) = &cli.command {
        let ended = commands::sidecars::run(args, &cli.global, &context);
        return ended.unwrap_or_else(|failure| output.fail(&failure)).into();
    }
    if let Command::Up(args) = cli.command {
        let ended = match &args.spin.from {
            Some(app) => commands::spin_up::run(&args, app, &context, cli.global.verbose),
            None => return up(&args, &cli.global, &context),
        };
        return ended.unwrap_or_else(|error| failed_to_start(error, &context));
    }
    if cli.global.verbose > 0 {
        let is_coloured = output.error_style.is_coloured();
        up::logs::start(LogFormat::Text, cli.global.verbose, is_coloured);
    }
    let ended = block_on(commands::run(cli.command, context, selection));
    ended.unwrap_or_else(|failure| output.fail(&failure)).into()
}

/// Starts the mesh, which sets up its own runtime and signal handlers.
fn up(args: &UpArgs, global: &Global, context: &Context) -> ExitCode {
    if let Some(dir) = args.mesh_dir.clone().filter(|_| args.init) {
        let init = InitArgs {
            dir,
            force: false,
            no_encoder: args.no_encoder,
        };
        if let Err(failure) = block_on(commands::init::create_if_missing(&init, context)) {
            return context.output.fail(&failure).into();
        }
    }
    let start = Start {
        data_dir: context.data_dir.clone(),
        mesh_dir: args.mesh_dir.clone(),
        verbosity: global.verbose,
    };
    let has_database = args.state.state.is_some() && args.state.state_key.is_some();
    let read = |dir: &_| kgents_mesh::read_folder(dir, &context.data_dir, has_database);
    let mut config = match Config::load_with(&context.environment, start, read) {
        Ok(config) => config,
        Err(problems) => return context.output.fail(&commands::failure_of(&problems)).into(),
    };
    if let Some(listen) = args.listen {
        config.mesh.listen = listen;
    }
    if let Some(admin) = args.admin {
        config.mesh.admin = admin;
    }
    up::run(args, config, context.output).unwrap_or_else(|error| failed_to_start(error, context))
}

fn failed_to_start(error: anyhow::Error, context: &Context) -> ExitCode {
    let failure = error.downcast::<Failure>().unwrap_or_else(|error| {
        Failure::new(Exit::Failed, "UP", format!("{error:#}")).hint("run `kgents check`")
    });
    context.output.fail(&failure).into()
}

/// Runs any other command on a small runtime; Ctrl-C ends it at once.
fn block_on<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Exit::Failed, "RUNTIME", error.to_string()))?;
    let ended = runtime.block_on(command);
    // Do not wait for a pending DNS lookup or connection attempt.
    runtime.shutdown_background();
    ended
}

/// Truncates a long invalid argument in a clap error.
fn truncate_argument(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(given)) = error.get(ContextKind::InvalidValue) {
        let given = ContextValue::String(cut(given, REPEATED_MAX));
        error.insert(ContextKind::InvalidValue, given);
    }
    error
}

/// Shows help, the version, or what is wrong with the arguments.
fn usage(error: &clap::Error, environment: &Environment) -> Exit {
    let _ = error.print();
    if !error.use_stderr() {
        return Exit::Done;
    }
    // Parsing failed, so look for `--output` by hand: a caller that asked for JSON must get the
    // error as JSON.
    let words: Vec<String> = std::env::args_os()
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    if let Some(format) = format_in(&words) {
        let global = Global {
            output: format,
            data: None,
            verbose: 0,
            color: Colour::Never,
        };
        let message = error.render().to_string();
        let first = message.lines().next().unwrap_or_default();
        let failure = Failure::new(Exit::Usage, "USAGE", first.trim_start_matches("error: "));
        output(&global, environment)
            .show(&serde_json::json!({ "error": failure }), |_| String::new());
    }
    Exit::Usage
}

fn format_in(words: &[String]) -> Option<Format> {
    let value = words
        .iter()
        .zip(words.iter().skip(1))
        .find_map(|(word, next)| {
            let inline = next
                .strip_prefix("--output=")
                .or_else(|| next.strip_prefix("-o="));
            inline.or(matches!(word.as_str(), "--output" | "-o").then_some(next.as_str()))
        });
    match value {
        Some("json") => Some(Format::Json),
        Some("yaml") => Some(Format::Yaml),
        _ => None,
    }
}

fn output(global: &Global, environment: &Environment) -> Output {
    let coloured = |terminal: bool| match global.color {
        Colour::Always => true,
        Colour::Never => false,
        Colour::Auto => terminal && !environment.no_color,
    };
    let terminal = std::io::stdout().is_terminal();
    let columns = terminal_size::terminal_size().filter(|_| terminal);
    Output {
        format: global.output,
        style: Style::new(coloured(terminal)),
        error_style: Style::new(coloured(std::io::stderr().is_terminal())),
        columns: columns.map(|(width, _)| usize::from(width.0)),
    }
}

/// The command line, for completions.
fn command_line() -> clap::Command {
    Cli::command()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[test]
    fn an_example_that_is_too_long_is_not_repeated_in_full() {
        let example = "rent me a bike ".repeat(10_000);
        let line = ["kgents", "router", "teach", "planner", example.as_str()];
        let message = truncate_argument(Cli::try_parse_from(line).err().unwrap()).to_string();
        assert!(
            message.contains("rent me a bike") && message.contains("bytes"),
            "{message}"
        );
        assert!(message.len() < 500, "{message}");
    }

    #[test]
    fn the_output_format_is_found_in_an_invalid_command_line() {
        let check = |line: &str, expected: Option<Format>| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(format_in(&words), expected, "{line}");
        };
        check("kgents nonsense --output json", Some(Format::Json));
        check("kgents --output=yaml nonsense", Some(Format::Yaml));
        check("kgents -o json", Some(Format::Json));
        check("kgents nonsense", None);
        check("kgents --output", None);
    }
}
