//! `kgents reflex`: dispatches the subcommands, and reads reflex files for them.

mod build;
mod build_env;
mod cargo;
mod check;
mod explain;
mod forget;
mod list;
mod new;
mod replay;
mod rule;
mod run;
mod spin;
mod test;

use std::path::{Path, PathBuf};

use kgents_reflex_compiler::Mistake;
use serde::Serialize;

use self::rule::Rule;
use super::Context;
use crate::cli::ReflexCommand;
use crate::config::bytes_of;
use crate::config::walk::{RUST_REFLEX, files_below, has_extension, is_rust_reflex};
use crate::exit::{Exit, Failure};
use crate::output::{Style, print_stderr, safe};

pub async fn run(command: ReflexCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        ReflexCommand::New(args) => new::run(&args, context),
        ReflexCommand::Check(args) => check::run(&args, context),
        ReflexCommand::Test(args) => test::run(&args, context),
        ReflexCommand::Build(args) => match &args.spin {
            Some(folder) => spin::run(folder, &args, context).await,
            None => build::run(&args, context),
        },
        ReflexCommand::Run(args) => run::run(&args, context),
        ReflexCommand::Replay(args) => replay::run(&args, context),
        ReflexCommand::Explain(args) => explain::run(&args, context).await,
        ReflexCommand::List => list::run(context).await,
        ReflexCommand::Forget(args) => forget::run(&args, context).await,
    }
}

/// The first bytes of a WebAssembly binary.
const WASM_MAGIC: &[u8] = b"\0asm";

/// The source of a reflex.
struct ReflexFile {
    /// The path as given on the command line.
    shown: String,
    /// The contents, with invalid UTF-8 replaced by U+FFFD.
    text: String,
    /// Why the file is unreadable or not text.
    read_error: Option<Mistake>,
}

impl ReflexFile {
    /// Reads a file that the command line names, or the reflex file of a Rust crate.
    fn read(file: &Path, context: &Context) -> Result<Self, Failure> {
        let folder = &context.environment.current_dir;
        let file = &if is_rust_reflex(&folder.join(file)) {
            file.join(RUST_REFLEX)
        } else {
            file.to_owned()
        };
        let shown = file.display().to_string();
        // Read YAML files as the mesh does, which requires a regular file. Other paths may
        // be devices, such as /dev/stdin.
        let read = if is_yaml(file) {
            bytes_of(folder, file).map_err(|mistakes| {
                let why = mistakes.iter().map(|one| one.mistake.to_string());
                why.collect::<Vec<_>>().join("; ")
            })
        } else {
            std::fs::read(folder.join(file)).map_err(|error| format!("cannot be read: {error}"))
        };
        let bytes = read
            .map_err(|why| Failure::new(Exit::Usage, "REFLEX_FILE", format!("`{shown}` {why}")))?;
        let decoded = kgents_config_yaml::decode(&bytes);
        let bytes = decoded.as_deref().map_or(bytes.as_slice(), str::as_bytes);
        let read_error = if bytes.starts_with(WASM_MAGIC) {
            let message = "expected YAML source, found a compiled reflex";
            let mistake = Mistake::from(kgents_config_yaml::Mistake::whole("", message));
            Some(mistake.hint("to run it, put it in reflexes/ in the mesh folder"))
        } else {
            kgents_reflex_compiler::text(bytes).err()
        };
        Ok(Self {
            shown,
            read_error,
            text: String::from_utf8_lossy(bytes).into_owned(),
        })
    }

    /// Splits a multi-document file into one source per reflex.
    fn split(self) -> Vec<Self> {
        let texts = kgents_reflex_compiler::split(self.text.as_bytes());
        let Some(texts) = texts.filter(|texts| texts.len() > 1 && self.read_error.is_none()) else {
            return vec![self];
        };
        let rule = |text| Self {
            shown: self.shown.clone(),
            text,
            read_error: None,
        };
        texts.into_iter().map(rule).collect()
    }

    fn check(&self) -> Result<Rule, Vec<Mistake>> {
        let folder = Path::new(&self.shown).parent().map(Path::to_owned);
        match &self.read_error {
            None => Rule::check(&self.text, folder.unwrap_or_default()),
            Some(mistake) => Err(vec![mistake.clone()]),
        }
    }

    /// Validates the reflex, and prints its errors or warnings on stderr.
    fn check_and_report(&self, context: &Context) -> Result<Rule, Vec<Mistake>> {
        let checked = self.check();
        let style = &context.output.error_style;
        for warning in checked.iter().flat_map(|rule| &rule.warnings) {
            let warning = safe(&format!("{}: {warning}", self.shown));
            print_stderr(&format!("{}  {warning}", style.yellow("warning")));
        }
        checked.inspect_err(|mistakes| {
            for mistake in mistakes {
                print_stderr(&colour_diagnostic(
                    &mistake.shown(&self.shown, &self.text),
                    style,
                ));
            }
        })
    }

    /// Like [`Self::check_and_report`], but converts the errors to a failure.
    fn checked(&self, context: &Context) -> Result<Rule, Failure> {
        self.check_and_report(context).map_err(|mistakes| {
            let message = format!("`{}` has {}", self.shown, counted(mistakes.len(), "error"));
            Failure::new(Exit::Failed, "REFLEX_WRONG", message)
        })
    }
}

/// Reads the reflexes that the command line names. Among several files, an unreadable one becomes
/// an invalid reflex, so that the others are still checked.
fn read_reflexes(named: &[PathBuf], context: &Context) -> Result<Vec<ReflexFile>, Failure> {
    let files = files(named, context)?;
    let read = |file: &PathBuf| match ReflexFile::read(file, context) {
        Err(failure) if files.len() > 1 => Ok(ReflexFile {
            shown: file.display().to_string(),
            text: String::new(),
            read_error: Some(kgents_config_yaml::Mistake::whole("", failure.message).into()),
        }),
        read => read,
    };
    let reflexes: Vec<ReflexFile> = files.iter().map(read).collect::<Result<_, _>>()?;
    Ok(reflexes.into_iter().flat_map(ReflexFile::split).collect())
}

/// Expands each folder on the command line to the YAML files in it.
fn files(named: &[PathBuf], context: &Context) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for name in named {
        let path = context.environment.current_dir.join(name);
        if !path.is_dir() || is_rust_reflex(&path) {
            files.push(name.clone());
            continue;
        }
        let entries = files_below(&path, |_| true).map_err(|(folder, error)| {
            let message = format!("cannot read `{}`: {error}", name.join(folder).display());
            Failure::new(Exit::Usage, "REFLEX_FILE", message)
        })?;
        let before = files.len();
        files.extend(
            entries
                .iter()
                .filter(|file| is_yaml(file))
                .map(|file| name.join(file)),
        );
        if files.len() == before {
            let message = format!("no .yaml files in `{}`", name.display());
            return Err(Failure::new(Exit::Usage, "REFLEX_FILE", message)
                .hint("create a reflex: kgents reflex new"));
        }
    }
    Ok(files)
}

fn is_yaml(file: &Path) -> bool {
    has_extension(file, &["yaml", "yml"])
}

/// Colours a diagnostic: the error, the underline and the hint.
fn colour_diagnostic(shown: &str, style: &Style) -> String {
    let mut lines = Vec::new();
    for line in shown.lines() {
        let line = safe(line);
        let number = line.trim_start();
        lines.push(
            if let Some((word, message)) = line.split_once(": ")
                && lines.is_empty()
            {
                format!("{} {}", style.red(&format!("{word}:")), style.bold(message))
            } else if number.starts_with("= ") {
                style.cyan(&line)
            } else if let Some(underline) = number.strip_prefix("| ")
                && underline.trim().starts_with('^')
            {
                style.red(&line)
            } else {
                line
            },
        );
    }
    lines.join("\n") + "\n"
}

/// `1 error`, `2 errors`
fn counted(count: usize, what: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {what}{plural}")
}

/// The result for one file.
#[derive(Serialize)]
struct FileReport<T> {
    file: String,
    ok: bool,
    #[serde(flatten)]
    details: T,
}
