//! `kgents reflex run`: a REPL that reads one input per line and prints the reflex's actions.
//! With `--watch`, saving the file rebuilds it and reruns the last input.

use std::io::BufRead as _;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use kgents_engine::reflexes::call::Reaction;
use kgents_engine::reflexes::{Ask, AskAboutCall, Entry, Error, Fault, Reflex, to_wire_json};
use kgents_reflex_compiler::examples::{ActionView, Given, parse_given};
use notify::{RecursiveMode, Watcher as _};
use serde::Serialize;
use serde_json::Value;

use super::build_env::BuildEnv;
use super::rule::{Code, Rule};
use super::{ReflexFile, colour_diagnostic};
use crate::cli::ReflexRunArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, print_stderr, safe};

/// Editors save in several steps, which are debounced into one.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// An event of the REPL's loop.
enum Input {
    /// A line was typed.
    Line(String),
    /// A file in the reflex's folder changed.
    Saved,
    /// Stdin was closed.
    End,
}

/// One input and its result, in the request and response format of a Spin reflex application.
#[derive(Serialize)]
struct RunRecord {
    #[serde(rename = "asked")]
    input: Value,
    #[serde(rename = "answered")]
    result: Value,
}

/// The reflex's file as last read.
#[derive(Default)]
struct Source {
    text: String,
    /// The error from the last read, if it failed.
    read_error: Option<Failure>,
}

/// The result of rereading the file.
enum SourceChange {
    /// The file is unchanged.
    Unchanged,
    /// The file is readable again, with the same text.
    Restored,
    /// The text has changed.
    Changed(ReflexFile),
}

impl Source {
    /// Rereads the file. A read error is returned only once, because a change to any file in the
    /// folder triggers a reread.
    fn reload(&mut self, file: &Path, context: &Context) -> Result<SourceChange, Failure> {
        let rule = match ReflexFile::read(file, context) {
            Ok(rule) => rule,
            Err(failure) if self.read_error.as_ref() == Some(&failure) => {
                return Ok(SourceChange::Unchanged);
            }
            Err(failure) => {
                self.read_error = Some(failure.clone());
                return Err(failure);
            }
        };
        let was_unreadable = self.read_error.take().is_some();
        if rule.text != self.text {
            self.text.clone_from(&rule.text);
            return Ok(SourceChange::Changed(rule));
        }
        Ok(if was_unreadable {
            SourceChange::Restored
        } else {
            SourceChange::Unchanged
        })
    }
}

/// The current reflex and its state.
struct Repl<'a> {
    build_env: BuildEnv,
    context: &'a Context,
    source: Source,
    rule: Option<(Rule, Reflex)>,
    memory: Vec<Entry>,
    /// Becomes `Failed` after any invalid input.
    exit: Exit,
}

pub fn run(args: &ReflexRunArgs, context: &Context) -> Result<Exit, Failure> {
    let mut repl = Repl {
        build_env: BuildEnv::open(context)?,
        context,
        source: Source::default(),
        rule: None,
        memory: Vec::new(),
        exit: Exit::Done,
    };
    repl.load(&args.file)?;
    let is_rust = |(rule, _): &(Rule, _)| matches!(rule.code, Code::Rust(_));
    if args.watch && repl.rule.as_ref().is_some_and(is_rust) {
        let message = "--watch needs a YAML rule; run a Rust reflex again after changing it";
        return Err(Failure::new(Exit::Usage, "REFLEX_WATCH", message));
    }
    context.output.note(
        "enter one input per line, in the format of an example's `given`; {} uses the \
             defaults, Ctrl-D exits",
    );
    let (input, inputs) = channel();
    // Dropping the watcher would stop it.
    let _watcher = if args.watch {
        Some(watch(&args.file, context, input.clone())?)
    } else {
        None
    };
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if input.send(Input::Line(line)).is_err() {
                return;
            }
        }
        let _ = input.send(Input::End);
    });
    Ok(repl.event_loop(&args.file, &inputs))
}

fn watch(file: &Path, context: &Context, input: Sender<Input>) -> Result<impl Sized, Failure> {
    let failed = |error: notify::Error| {
        let message = format!("cannot watch `{}`: {error}", file.display());
        Failure::new(Exit::Failed, "REFLEX_WATCH", message)
    };
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        if event.is_ok_and(|event| !event.kind.is_access()) {
            let _ = input.send(Input::Saved);
        }
    })
    .map_err(failed)?;
    // Watch the folder, because editors save by replacing the file.
    let path = context.environment.current_dir.join(file);
    let folder = path.parent().unwrap_or(&path);
    watcher
        .watch(folder, RecursiveMode::NonRecursive)
        .map_err(failed)?;
    Ok(watcher)
}

impl Repl<'_> {
    /// Rebuilds the reflex if its source changed. Returns whether it did.
    fn load(&mut self, file: &Path) -> Result<bool, Failure> {
        let rule = match self.source.reload(file, self.context)? {
            SourceChange::Changed(rule) => rule,
            SourceChange::Unchanged => return Ok(false),
            SourceChange::Restored => {
                self.context
                    .output
                    .note("the file is readable again and unchanged");
                return Ok(false);
            }
        };
        let checked = rule.checked(self.context)?;
        let (_, reflex) = self.build_env.build(&checked)?;
        // As in a mesh, keep the state cells whose name and type are unchanged.
        let cells = self
            .rule
            .as_ref()
            .map(|(before, _)| before.manifest.memory.clone());
        let same = |entry: &Entry| {
            let cell = |cells: &[kgents_engine::reflexes::Cell]| {
                cells.iter().find(|cell| cell.name == entry.name).cloned()
            };
            cells.as_deref().and_then(cell) == cell(&checked.manifest.memory)
        };
        self.memory.retain(same);
        self.rule = Some((checked, reflex));
        Ok(true)
    }

    fn event_loop(&mut self, file: &Path, inputs: &Receiver<Input>) -> Exit {
        let mut last = None;
        // Input that arrived during the debounce.
        let mut ready = std::collections::VecDeque::new();
        while let Some(input) = ready.pop_front().or_else(|| inputs.recv().ok()) {
            match input {
                Input::End => break,
                Input::Line(line) if line.trim().is_empty() => {}
                Input::Line(line) => {
                    self.evaluate(&line);
                    last = Some(line);
                }
                Input::Saved => {
                    std::thread::sleep(DEBOUNCE);
                    let typed = inputs.try_iter();
                    ready.extend(typed.filter(|input| !matches!(input, Input::Saved)));
                    match self.load(file) {
                        Ok(true) => {
                            self.context.output.note("rebuilt");
                            last.iter().for_each(|line| self.evaluate(line));
                        }
                        Ok(false) => {}
                        // Keep the last working reflex.
                        Err(failure) => drop(self.context.output.fail(&failure)),
                    }
                }
            }
        }
        self.exit
    }

    /// Runs the reflex on one input, and prints its actions.
    fn evaluate(&mut self, line: &str) {
        let output = &self.context.output;
        let Some((checked, reflex)) = &self.rule else {
            return;
        };
        let mut given = match parse_given(line, &checked.manifest) {
            Ok(read) => read,
            Err(mistakes) => {
                self.exit = Exit::Failed;
                for mistake in mistakes {
                    let shown = mistake.shown("<stdin>", line);
                    print_stderr(&colour_diagnostic(&shown, &output.error_style));
                }
                return;
            }
        };
        if let Some(memory) = given.memory.take() {
            self.memory = memory;
        }
        let (record, result) = match run_once(reflex, &given, &self.memory) {
            Ok(result) => result,
            Err(error) => {
                let failure = Failure::new(Exit::Failed, "REFLEX_STOPPED", error.to_string());
                self.exit = output.fail(&failure);
                return;
            }
        };
        let content = given.call.as_ref().map_or("", |call| &call.text);
        output.show_next(&record, |style| text(&result, content, style));
        if let Ok(Reaction {
            memory: Some(memory),
            ..
        }) = result
        {
            self.memory = memory;
        }
    }
}

/// Runs a reflex of either world.
fn run_once(
    reflex: &Reflex,
    given: &Given,
    memory: &[Entry],
) -> Result<(RunRecord, Result<Reaction, Fault>), Error> {
    let (input, result, reaction) = if let Some(call) = &given.call {
        let reaction = reflex.inspect(call, memory)?;
        let input = to_wire_json(&AskAboutCall { call, memory });
        (input, to_wire_json(&reaction), reaction)
    } else {
        let reaction = reflex.react(&given.stimulus, memory)?;
        let input = to_wire_json(&Ask::new(&given.stimulus, memory));
        (input, to_wire_json(&reaction), reaction.map(Reaction::from))
    };
    Ok((RunRecord { input, result }, reaction))
}

/// Describes a result. `content` is the text that its redactions refer to.
fn text(result: &Result<Reaction, Fault>, content: &str, style: &Style) -> String {
    let reaction = match result {
        Ok(reaction) if reaction.fired => reaction,
        Ok(_) => return style.dim("not fired: the condition is false"),
        Err(fault) => {
            let what = format!("`{}` has no value: {}", fault.place, fault.reason);
            return style.yellow(&safe(&what));
        }
    };
    let memory = reaction.memory.as_deref().map(ActionView::memory);
    let done: Vec<String> = ActionView::all(reaction, content)
        .into_iter()
        .chain(memory)
        .map(|seen| safe(&seen.to_string()))
        .collect();
    if done.is_empty() {
        return style.green("fired, with no visible effect");
    }
    done.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Environment;
    use crate::output::{Format, Output};
    use kgents_engine::reflexes::Action;

    #[test]
    fn a_deleted_and_a_restored_file_are_each_reported_once() {
        let folder = tempfile::tempdir().unwrap();
        let context = Context {
            remote: None,
            output: Output {
                format: Format::Text,
                style: Style::plain(),
                error_style: Style::plain(),
                columns: None,
            },
            data_dir: folder.path().to_owned(),
            environment: Environment {
                current_dir: folder.path().to_owned(),
                ..Environment::default()
            },
        };
        let file = Path::new("a.yaml");
        let write = |text: &str| std::fs::write(folder.path().join(file), text).unwrap();
        let mut source = Source::default();
        let mut reload = || source.reload(file, &context);
        write("a: 1\n");
        assert!(matches!(reload(), Ok(SourceChange::Changed(_))));
        std::fs::remove_file(folder.path().join(file)).unwrap();
        assert!(reload().is_err());
        assert!(matches!(reload(), Ok(SourceChange::Unchanged)));
        write("a: 1\n");
        assert!(matches!(reload(), Ok(SourceChange::Restored)));
        assert!(matches!(reload(), Ok(SourceChange::Unchanged)));
        write("a: 2\n");
        assert!(matches!(reload(), Ok(SourceChange::Changed(_))));
    }

    #[test]
    fn each_result_is_described_as_text() {
        let reaction = |fired, actions| {
            Ok(Reaction {
                fired,
                actions,
                ..Reaction::default()
            })
        };
        let fault = Err(Fault {
            place: "when".into(),
            reason: "no such key".into(),
        });
        for (result, expected) in [
            (
                reaction(false, Vec::new()),
                "not fired: the condition is false",
            ),
            (reaction(true, Vec::new()), "fired, with no visible effect"),
            (
                reaction(true, vec![Action::Allow, Action::Deny("busy".into())]),
                "allow\ndeny with reason `busy`",
            ),
            (fault, "`when` has no value: no such key"),
        ] {
            assert_eq!(text(&result, "", &Style::plain()), expected);
        }
    }
}
