//! `kgents reflex run`: a REPL that reads one input per line and prints the reflex's actions.
//! With `--watch`, saving the file rebuilds it and reruns the last input.

use std::io::BufRead as _;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use kgents_engine::reflexes::{Ask, Entry, Fault, Reaction, Reflex, worded};
use kgents_reflex_compiler::Checked;
use kgents_reflex_compiler::examples::{Seen, situation};
use notify::{RecursiveMode, Watcher as _};
use serde::Serialize;
use serde_json::Value;

use super::build_env::BuildEnv;
use super::{Rule, painted};
use crate::cli::ReflexRunArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe, tell};

/// Editors save in several steps; they are taken for one.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// What the loop waits for.
enum Input {
    /// A line was typed.
    Line(String),
    /// Something in the rule's folder changed.
    Saved,
    /// Nothing more will be typed.
    End,
}

/// A situation and what came of it, in the words in which a Spin application of reflexes
/// is asked and answers.
#[derive(Serialize)]
struct RunRecord {
    asked: Value,
    answered: Value,
}

/// The rule's file as it was when it was last looked at.
#[derive(Default)]
struct Source {
    text: String,
    /// Why it could not be read, if it could not.
    unread: Option<Failure>,
}

/// What a look at the rule's file shows.
enum SourceChange {
    /// Nothing new.
    Unchanged,
    /// It can be read again, and says what it said.
    Restored,
    /// Another text.
    Changed(Rule),
}

impl Source {
    /// Reads the file again. That it cannot be read is an error once: each change of another
    /// file in its folder leads here.
    fn look(&mut self, file: &Path, context: &Context) -> Result<SourceChange, Failure> {
        let rule = match Rule::read(file, context) {
            Ok(rule) => rule,
            Err(failure) if self.unread.as_ref() == Some(&failure) => {
                return Ok(SourceChange::Unchanged);
            }
            Err(failure) => {
                self.unread = Some(failure.clone());
                return Err(failure);
            }
        };
        let was_unread = self.unread.take().is_some();
        if rule.text != self.text {
            self.text.clone_from(&rule.text);
            return Ok(SourceChange::Changed(rule));
        }
        Ok(if was_unread {
            SourceChange::Restored
        } else {
            SourceChange::Unchanged
        })
    }
}

/// The rule as it is now, and what it remembers.
struct Repl<'a> {
    build_env: BuildEnv,
    context: &'a Context,
    source: Source,
    rule: Option<(Checked, Reflex)>,
    memory: Vec<Entry>,
    /// Failed once something that was said made no sense.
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
    context.output.note(
        "enter one input per line, in the format of an example's `given`; {} uses the \
             defaults, Ctrl-D exits",
    );
    let (input, inputs) = channel();
    // Dropping it would end the watching.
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
    // The folder: editors put a new file in the old one's place.
    let path = context.environment.current_dir.join(file);
    let folder = path.parent().unwrap_or(&path);
    watcher
        .watch(folder, RecursiveMode::NonRecursive)
        .map_err(failed)?;
    Ok(watcher)
}

impl Repl<'_> {
    /// Reads and builds the rule, if it is another than before.
    fn load(&mut self, file: &Path) -> Result<bool, Failure> {
        let rule = match self.source.look(file, self.context)? {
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
        // What it remembers stays, as in a mesh, where name and type are the same.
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
        // What was typed while a change settled.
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
                        // The rule that worked stays.
                        Err(failure) => drop(self.context.output.fail(&failure)),
                    }
                }
            }
        }
        self.exit
    }

    /// Lets the rule react to a situation, and shows what it does.
    fn evaluate(&mut self, line: &str) {
        let output = &self.context.output;
        let Some((checked, reflex)) = &self.rule else {
            return;
        };
        let (stimulus, memory) = match situation(line, &checked.program) {
            Ok(read) => read,
            Err(mistakes) => {
                self.exit = Exit::Failed;
                for mistake in mistakes {
                    let shown = mistake.shown("<stdin>", line);
                    tell(&painted(&shown, &output.error_style));
                }
                return;
            }
        };
        if let Some(memory) = memory {
            self.memory = memory;
        }
        let came = match reflex.react(&stimulus, &self.memory) {
            Ok(came) => came,
            Err(error) => {
                let failure = Failure::new(Exit::Failed, "REFLEX_STOPPED", error.to_string());
                self.exit = output.fail(&failure);
                return;
            }
        };
        let said = RunRecord {
            asked: worded(&Ask::new(&stimulus, &self.memory)),
            answered: worded(&came),
        };
        output.show_next(&said, |style| text(&came, style));
        if let Ok(Reaction {
            memory: Some(memory),
            ..
        }) = came
        {
            self.memory = memory;
        }
    }
}

fn text(came: &Result<Reaction, Fault>, style: &Style) -> String {
    let reaction = match came {
        Ok(reaction) if reaction.fired => reaction,
        Ok(_) => return style.dim("not fired: the condition is false"),
        Err(fault) => {
            let what = format!("`{}` has no value: {}", fault.place, fault.reason);
            return style.yellow(&safe(&what));
        }
    };
    let memory = reaction.memory.as_deref().map(Seen::memory);
    let done: Vec<String> = reaction
        .actions
        .iter()
        .map(Seen::from)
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
    fn a_file_that_is_gone_is_told_once_and_so_is_its_return() {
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
        let mut look = || source.look(file, &context);
        write("a: 1\n");
        assert!(matches!(look(), Ok(SourceChange::Changed(_))));
        std::fs::remove_file(folder.path().join(file)).unwrap();
        assert!(look().is_err());
        assert!(matches!(look(), Ok(SourceChange::Unchanged)));
        write("a: 1\n");
        assert!(matches!(look(), Ok(SourceChange::Restored)));
        assert!(matches!(look(), Ok(SourceChange::Unchanged)));
        write("a: 2\n");
        assert!(matches!(look(), Ok(SourceChange::Changed(_))));
    }

    #[test]
    fn what_came_of_a_situation_is_told_in_words() {
        let reaction = |fired, actions| {
            Ok(Reaction {
                fired,
                actions,
                memory: None,
            })
        };
        let fault = Err(Fault {
            place: "when".into(),
            reason: "no such key".into(),
        });
        for (came, expected) in [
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
            assert_eq!(text(&came, &Style::plain()), expected);
        }
    }
}
