//! Builds the command that starts an MCP server, reads its lines, and keeps what explains a failed start.

use super::variables::{UnsetInEnvironment, expand, from_environment};
use crate::masking::Secrets;
use kgents_types::resources::secret_reference::is_added_value;
use kgents_types::resources::{EnvValue, Program};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _};
use tokio::process::Command;

/// The environment variables that a child process inherits from the mesh.
const INHERITED: [&str; 5] = ["PATH", "HOME", "LANG", "SYSTEMROOT", "TZ"];
/// Lines of standard error that are kept: enough for the message above a Node.js stack trace.
const LINES_MAX: usize = 20;
/// The most characters of them that a failure keeps.
const TAIL_CHARS_MAX: usize = 1800;

/// Why a program cannot be started. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// `command` is empty.
    #[error("no command is configured")]
    NoCommand,
    /// A variable of `env` refers to one that is not set.
    #[error("`env.{name}`")]
    Variable {
        /// The key in `env`.
        name: String,
        /// The variable that it refers to.
        source: UnsetInEnvironment,
    },
    /// The file of a variable of `env` cannot be read.
    #[error("`env.{name}`: cannot read `{file}`")]
    File {
        /// The key in `env`.
        name: String,
        /// The file's path.
        file: String,
        /// The cause.
        source: std::io::Error,
    },
    /// `cwd` is not a directory.
    #[error("`cwd`: `{0}` is not a directory")]
    NotADirectory(String),
    /// The executable does not exist.
    #[error("`command`: cannot find `{0}`")]
    NotFound(PathBuf),
}

/// The command, and the values of its configured variables, in the order of `env`.
pub(super) fn command(program: &Program) -> Result<(Command, Vec<String>), ProgramError> {
    let (name, arguments) = program
        .command
        .split_first()
        .ok_or(ProgramError::NoCommand)?;
    let mut command = Command::new(name);
    command.args(arguments).env_clear();
    let inherited = INHERITED.iter();
    command.envs(inherited.filter_map(|name| Some((*name, std::env::var_os(name)?))));
    let mut values = Vec::new();
    for (name, value) in &program.env {
        let value = resolve(name, value)?;
        command.env(name, &value);
        values.push(value);
    }
    if let Some(cwd) = &program.cwd {
        if !Path::new(cwd).is_dir() {
            return Err(ProgramError::NotADirectory(cwd.clone()));
        }
        command.current_dir(cwd);
    }
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok((command, values))
}

/// Checks that this process could start `program`, without starting it.
///
/// # Errors
/// Why it could not, without any secret.
pub fn check_program(program: &Program) -> Result<(), ProgramError> {
    let (command, _) = command(program)?;
    let command = command.as_std();
    let name = Path::new(command.get_program());
    let cwd = command.get_current_dir().unwrap_or(Path::new("."));
    let is_found = if name.components().count() > 1 {
        cwd.join(name).is_file()
    } else {
        let path = command.get_envs().find(|(variable, _)| *variable == "PATH");
        // Without the variable, the system searches folders of its own choice.
        path.and_then(|(_, value)| value).is_none_or(|path| {
            std::env::split_paths(path).any(|folder| cwd.join(folder).join(name).is_file())
        })
    };
    if is_found {
        Ok(())
    } else {
        Err(ProgramError::NotFound(name.to_owned()))
    }
}

/// The credentials among a program's arguments, and among the `values` of its variables.
pub(super) fn credentials(program: &Program, values: &[String]) -> Secrets {
    let secrets = RefCell::new(Secrets::default());
    let add = |name: &str, value: &str| secrets.borrow_mut().add_setting(name, value);
    for ((name, source), value) in program.env.iter().zip(values) {
        add(name, value);
        // The source can have the more telling name.
        match source {
            EnvValue::File { file } if is_added_value(file) => {}
            EnvValue::File { .. } => add("secret", value),
            EnvValue::Env { env } => add(env, value),
            EnvValue::Text(text) => {
                let _ = expand(text, |name| {
                    std::env::var(name).ok().inspect(|value| add(name, value))
                });
            }
        }
    }
    let mut secrets = secrets.into_inner();
    secrets.add_arguments(program.command.get(1..).unwrap_or_default());
    secrets
}

/// The contents of the files that a program's variables come from. `None` while one is missing or
/// empty, as it is for a moment when it is rewritten.
pub(super) fn file_values(program: &Program) -> Option<Vec<String>> {
    program
        .env
        .iter()
        .filter(|(_, value)| matches!(value, EnvValue::File { .. }))
        .map(|(name, file)| resolve(name, file).ok().filter(|text| !text.is_empty()))
        .collect()
}

fn resolve(name: &str, value: &EnvValue) -> Result<String, ProgramError> {
    let unset = |source| ProgramError::Variable {
        name: name.to_owned(),
        source,
    };
    match value {
        EnvValue::Text(text) => from_environment(text).map_err(unset),
        EnvValue::Env { env } => from_environment(&format!("${{{env}}}")).map_err(unset),
        EnvValue::File { file } => {
            super::secrets::secret_file(file).map_err(|source| ProgramError::File {
                name: name.to_owned(),
                file: file.clone(),
                source,
            })
        }
    }
}

/// Reads the next non-blank line, truncated to `max` bytes; `None` at the end.
pub(super) async fn next_line(
    output: &mut (impl AsyncBufRead + Unpin),
    max: usize,
) -> Option<Vec<u8>> {
    let mut line = Vec::new();
    loop {
        let piece = output.fill_buf().await.ok()?;
        if piece.is_empty() {
            return None;
        }
        let end = piece.iter().position(|byte| *byte == b'\n');
        let taken = end.map_or(piece.len(), |end| end + 1);
        let fits = end.unwrap_or(taken).min(max.saturating_sub(line.len()));
        line.extend_from_slice(piece.get(..fits).unwrap_or_default());
        output.consume(taken);
        if end.is_some() {
            if !line.trim_ascii().is_empty() {
                return Some(line);
            }
            line.clear();
        }
    }
}

/// Why a program could not be started, or what it last wrote to standard error.
#[derive(Debug, Default)]
pub(super) struct LastOutput(Mutex<VecDeque<String>>);

impl LastOutput {
    /// Adds a line. The first of a process replaces those of the process before it.
    pub fn push(&self, line: String, is_first: bool) {
        let mut lines = self.0.lock();
        if is_first {
            lines.clear();
        } else if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// Forgets all lines.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// The end of the lines, as one text.
    pub fn tail(&self) -> String {
        let text = self.lines().join("\n");
        let excess = text.chars().count().saturating_sub(TAIL_CHARS_MAX);
        text.chars().skip(excess).collect()
    }

    /// The lines, oldest first.
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_added_value_is_a_credential_only_by_its_name_or_form() {
        for (name, file, is_masked) in [
            ("REGION", "/mesh/secrets/agents/a/REGION", false),
            ("API_KEY", "/mesh/secrets/agents/a/API_KEY", true),
            ("REGION", "/mesh/secrets/region", true),
        ] {
            let file = file.to_owned();
            let program = Program {
                env: [(name.to_owned(), EnvValue::File { file })].into(),
                ..Program::default()
            };
            let value = "eu-central-1-frankfurt";
            let masked = credentials(&program, &[value.to_owned()]).mask_text(value);
            assert_eq!(masked != value, is_masked, "{name}");
        }
    }
}
