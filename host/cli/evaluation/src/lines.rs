//! Reads JSON Lines files of labelled questions and agent descriptions. Errors give the file,
//! line, field and fix.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use kgents_codecs::Skill;
use serde::Deserialize as _;
use serde_json::{Map, Value};

/// Maximum file size in bytes, enough for a few million questions.
pub const FILE_BYTES_MAX: u64 = 256 << 20;

/// Maximum number of characters of user input that a message quotes.
const QUOTE_CHARS_MAX: usize = 80;

/// The expected format of a labelled line, for error messages.
const LABELLED: &str = r#"{"query": "…", "route": "NAME"}, with a list if several agents are right, and a null route if none is"#;
/// The expected format of an agent line, for error messages.
const DESCRIBED: &str =
    r#"{"name": "…", "description": "…"}, with "skills" as on a card if it has any"#;

/// A question with its expected route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labelled {
    /// The request text.
    pub query: String,
    /// The right route; `None` if the question is out of scope.
    pub route: Option<String>,
    /// Further routes that are right as well.
    pub also: Vec<String>,
    /// The conversation that the question is the next turn of, if any.
    pub conversation: Option<String>,
    /// The reply of the expected agent, if the data has one.
    pub reply: Option<String>,
    /// Its line in the file, from 1.
    pub line: usize,
}

impl Labelled {
    /// All routes that are right.
    pub fn routes(&self) -> impl Iterator<Item = &String> {
        self.route.iter().chain(&self.also)
    }
}

/// An agent from a line of a descriptions file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Its name; any characters are allowed.
    pub name: String,
    /// What it does.
    pub description: String,
    /// Its skills, if the line has any.
    pub skills: Vec<Skill>,
    /// Its line in the file, from 1.
    pub line: usize,
}

/// Why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError {
    /// The path as given.
    pub file: PathBuf,
    /// From 1; `None` when it is about the whole file.
    pub line: Option<usize>,
    /// What is wrong, naming the field.
    pub problem: String,
    /// What to do about it.
    pub fix: String,
}

impl std::fmt::Display for FileError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`{}`", self.file.display())?;
        if let Some(line) = self.line {
            write!(f, " line {line}")?;
        }
        write!(f, ": {}", self.problem)
    }
}

impl std::error::Error for FileError {}

impl FileError {
    /// A mistake in one line of a file.
    pub fn at(file: &Path, line: usize, problem: String, fix: impl Into<String>) -> Self {
        Self {
            line: Some(line),
            ..Self::whole(file, problem, fix)
        }
    }

    /// A mistake that concerns a whole file.
    pub fn whole(file: &Path, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: None,
            problem: problem.into(),
            fix: fix.into(),
        }
    }
}

/// Truncates user input for quoting in a message.
pub fn clipped(text: &str) -> String {
    match text.char_indices().nth(QUOTE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

/// Reads labelled questions, skipping blank lines.
///
/// # Errors
/// When the file is unreadable or empty, or has an invalid line.
pub fn labelled(file: &Path) -> Result<Vec<Labelled>, FileError> {
    read(file, LABELLED, |line, object| {
        let fields = Fields(object);
        let mut routes = fields.routes()?.into_iter();
        let conversation = match fields.0.get("conversation") {
            Some(Value::Number(number)) => Some(number.to_string()),
            _ => fields.optional_text("conversation")?,
        };
        Ok(Labelled {
            query: fields.text("query")?,
            route: routes.next(),
            also: routes.collect(),
            conversation,
            reply: fields.optional_text("reply")?,
            line,
        })
    })
}

/// Refuses the turns of conversations, where each line must stand for itself. `purpose` names that
/// use of the file.
///
/// # Errors
/// Reports the first such line.
pub fn check_single(file: &Path, lines: &[Labelled], purpose: &str) -> Result<(), FileError> {
    let Some(turn) = lines.iter().find(|line| line.conversation.is_some()) else {
        return Ok(());
    };
    let problem = format!("`conversation`: {purpose} takes only single questions");
    let fix = "remove the conversations, or pass them to `kgents router eval --data`";
    Err(FileError::at(file, turn.line, problem, fix))
}

/// Reads agent descriptions, skipping blank lines.
///
/// # Errors
/// When the file is unreadable or empty, or has an invalid line or a duplicate name.
pub fn described(file: &Path) -> Result<Vec<Described>, FileError> {
    let agents = read(file, DESCRIBED, |line, object| {
        let fields = Fields(object);
        let name = fields.text("name")?;
        if name.trim().is_empty() {
            return Err("`name` is empty".to_owned());
        }
        let skills = match fields.0.get("skills") {
            None => Vec::new(),
            Some(skills) => Vec::<Skill>::deserialize(skills)
                .map_err(|error| format!("`skills`: {}", clipped(&error.to_string())))?,
        };
        Ok(Described {
            name,
            description: fields.text("description")?,
            skills,
            line,
        })
    })?;
    let mut lines = std::collections::HashMap::new();
    for agent in &agents {
        if let Some(first) = lines.insert(agent.name.as_str(), agent.line) {
            let problem = format!(
                "`name`: `{}` is already used on line {first}",
                clipped(&agent.name)
            );
            let fix = "give every agent a unique name";
            return Err(FileError::at(file, agent.line, problem, fix));
        }
    }
    Ok(agents)
}

/// The fields of a line. Unknown ones, such as a column of notes, are ignored.
struct Fields(Map<String, Value>);

impl Fields {
    fn routes(&self) -> Result<Vec<String>, String> {
        let route = |value: &Value| match value {
            Value::String(route) if !route.trim().is_empty() => Ok(route.clone()),
            Value::String(_) => Err("`route` is empty".to_owned()),
            other => Err(format!(
                "`route` must be a string, a list of strings or null, found {}",
                kind(other)
            )),
        };
        match self.0.get("route") {
            None => Err("`route` is missing".to_owned()),
            Some(Value::Null) => Ok(Vec::new()),
            Some(Value::Array(routes)) if routes.is_empty() => Err("`route` is empty".to_owned()),
            Some(Value::Array(routes)) => routes.iter().map(route).collect(),
            Some(one) => Ok(vec![route(one)?]),
        }
    }

    fn optional_text(&self, field: &str) -> Result<Option<String>, String> {
        let is_set = self.0.get(field).is_some_and(|value| !value.is_null());
        is_set.then(|| self.text(field)).transpose()
    }

    fn text(&self, field: &str) -> Result<String, String> {
        match self.0.get(field) {
            Some(Value::String(text)) => Ok(text.clone()),
            Some(other) => Err(format!("`{field}` must be a string, found {}", kind(other))),
            None => Err(format!("`{field}` is missing")),
        }
    }
}

/// Parses every line with `parse`. `form` describes the expected format in errors.
fn read<T>(
    file: &Path,
    form: &str,
    parse: impl Fn(usize, Map<String, Value>) -> Result<T, String>,
) -> Result<Vec<T>, FileError> {
    let text = text_of(file)?;

    let fix = || format!("each line must be {form}");
    let mut read = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        if text.trim().is_empty() {
            continue;
        }
        let at = |problem| FileError::at(file, line, problem, fix());
        let value = serde_json::from_str(text).map_err(|error| {
            // Drop serde's position, which is relative to this line.
            let message = error.to_string();
            let message = message.split(" at line ").next().unwrap_or_default();
            at(format!(
                "invalid JSON at column {}: {message}",
                error.column()
            ))
        })?;
        let Value::Object(object) = value else {
            return Err(at(format!("expected an object, found {}", kind(&value))));
        };
        read.push(parse(line, object).map_err(at)?);
    }
    if read.is_empty() {
        return Err(FileError::whole(file, "has no lines", fix()));
    }
    Ok(read)
}

fn text_of(file: &Path) -> Result<String, FileError> {
    let whole = |problem: String, fix: &str| FileError::whole(file, problem, fix);
    let unreadable = |error: std::io::Error| {
        whole(
            format!("cannot be read: {error}"),
            "pass a readable JSON Lines file",
        )
    };
    // Reading a pipe or a device might never end.
    if !file.metadata().map_err(unreadable)?.is_file() {
        let fix = "pass a file; save input from a pipe or `-` to a file first";
        return Err(whole("is not a regular file".to_owned(), fix));
    }
    let mut bytes = Vec::new();
    File::open(file)
        .map_err(unreadable)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let problem = format!("is too large (limit {FILE_BYTES_MAX} bytes)");
        return Err(whole(problem, "use a sample of its lines"));
    }
    if is_unmarked_utf16(&bytes) {
        let fix = "convert the file: iconv -f UTF-16 -t UTF-8";
        return Err(whole("is UTF-16, expected UTF-8".to_owned(), fix));
    }
    let text = kgents_config_yaml::decode(&bytes).map_err(|mistake| {
        let line = usize::try_from(mistake.line).unwrap_or(usize::MAX);
        let fix = "convert the file: iconv -f ISO-8859-1 -t UTF-8";
        FileError::at(file, line, "is not UTF-8".to_owned(), fix)
    })?;
    Ok(text.into_owned())
}

/// UTF-16 without a byte order mark has a NUL in its first character, which no JSON has.
fn is_unmarked_utf16(bytes: &[u8]) -> bool {
    matches!(bytes, [0, _, ..] | [_, 0, ..])
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(content: &[u8]) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("d.jsonl");
        std::fs::write(&path, content).unwrap();
        (dir, path)
    }

    fn refused<T: std::fmt::Debug>(
        content: &[u8],
        read: fn(&Path) -> Result<Vec<T>, FileError>,
    ) -> (Option<usize>, String) {
        let (_dir, path) = file(content);
        let error = read(&path).unwrap_err();
        assert!(!error.fix.is_empty());
        assert!(error.to_string().contains("d.jsonl"), "{error}");
        (error.line, error.problem)
    }

    #[test]
    fn lines_are_read_with_their_numbers() {
        let text = "\u{feff}{\"query\": \"book it\", \"route\": \"book flight\"}\r\n\n\
                    {\"route\": null, \"query\": \"\"}";
        let (_dir, path) = file(text.as_bytes());
        let lines = labelled(&path).unwrap();
        let line = |query: &str, route: Option<&str>, line| Labelled {
            query: query.to_owned(),
            route: route.map(str::to_owned),
            line,
            ..Labelled::default()
        };
        assert_eq!(
            lines,
            [line("book it", Some("book flight"), 1), line("", None, 3)]
        );
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_field() {
        let good = "{\"query\": \"a\", \"route\": \"b\"}\n";
        for (bad, problem) in [
            ("{\"query\": ", "invalid JSON"),
            ("[1]", "expected an object, found an array"),
            ("{\"route\": \"b\"}", "`query` is missing"),
            (
                "{\"query\": 5, \"route\": \"b\"}",
                "`query` must be a string, found a number",
            ),
            ("{\"query\": \"a\"}", "`route` is missing"),
            (
                "{\"query\": \"a\", \"route\": 7}",
                "`route` must be a string, a list of strings or null, found a number",
            ),
            ("{\"query\": \"a\", \"route\": \" \"}", "`route` is empty"),
            ("{\"query\": \"a\", \"label\": 1}", "`route` is missing"),
        ] {
            let (line, message) = refused(format!("{good}{bad}\n").as_bytes(), labelled);
            assert_eq!(line, Some(2), "{bad}");
            assert!(message.contains(problem), "{bad}: {message}");
        }
    }

    #[test]
    fn invalid_utf_8_is_reported_with_its_line() {
        let (line, message) = refused(b"{}\n\n{\"query\": \"\xff\"}", labelled);
        assert_eq!((line, message.as_str()), (Some(3), "is not UTF-8"));
    }

    #[test]
    fn extra_fields_are_ignored() {
        let (_dir, path) = file(br#"{"query": "a", "route": "b", "remarks": "checked"}"#);
        assert_eq!(labelled(&path).unwrap()[0].route.as_deref(), Some("b"));
    }

    #[test]
    fn utf_16_is_read_only_with_a_byte_order_mark() {
        let line = "{\"query\": \"a\", \"route\": null}\n";
        let little: fn(u16) -> [u8; 2] = u16::to_le_bytes;
        let big: fn(u16) -> [u8; 2] = u16::to_be_bytes;
        for (mark, bytes) in [
            ("\u{feff}", little),
            ("\u{feff}", big),
            ("", little),
            ("", big),
        ] {
            let text = format!("{mark}{line}");
            let content: Vec<u8> = text.encode_utf16().flat_map(bytes).collect();
            let (_dir, path) = file(&content);
            if !mark.is_empty() {
                assert_eq!(labelled(&path).unwrap()[0].query, "a");
                continue;
            }
            let error = labelled(&path).unwrap_err();
            assert_eq!(error.problem, "is UTF-16, expected UTF-8");
            assert!(error.fix.contains("iconv -f UTF-16"), "{}", error.fix);
        }
    }

    #[test]
    fn long_words_are_not_repeated_in_full() {
        let long = "é".repeat(100_000);
        let twice = format!("{{\"name\": \"{long}\", \"description\": \"\"}}\n").repeat(2);
        let skills = format!("{{\"name\": \"a\", \"description\": \"\", \"skills\": \"{long}\"}}");
        let unknown = format!("{{\"{long}\": 1}}");
        for text in [twice, skills, unknown] {
            let (_, message) = refused(text.as_bytes(), described);
            assert!(message.chars().count() < 150, "{message}");
        }
    }

    #[test]
    fn empty_files_folders_and_missing_files_are_reported() {
        for empty in ["", "\n \n"] {
            assert_eq!(refused(empty.as_bytes(), labelled).1, "has no lines");
        }
        let dir = tempfile::tempdir().unwrap();
        let error = labelled(dir.path()).unwrap_err();
        assert_eq!(error.problem, "is not a regular file");
        let error = labelled(&dir.path().join("gone")).unwrap_err();
        assert!(error.problem.starts_with("cannot be read"), "{error}");
    }

    #[test]
    fn a_pipe_is_refused_and_not_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        let error = labelled(&pipe).unwrap_err();
        assert_eq!(error.problem, "is not a regular file");
    }

    #[test]
    fn agents_are_described_with_or_without_skills() {
        let skill = "{\"id\": \"s\", \"name\": \"S\", \"description\": \"d\", \"tags\": []}";
        let text = format!(
            "{{\"name\": \"a b\", \"description\": \"does\"}}\n\
             {{\"name\": \"c\", \"description\": \"\", \"skills\": [{skill}]}}"
        );
        let (_dir, path) = file(text.as_bytes());
        let agents = described(&path).unwrap();
        let message = |n: usize| (agents[n].name.as_str(), agents[n].skills.len());
        assert_eq!([message(0), message(1)], [("a b", 0), ("c", 1)]);
        let twice = "{\"name\": \"a\", \"description\": \"x\"}\n".repeat(2);
        let (line, message) = refused(twice.as_bytes(), described);
        assert_eq!(line, Some(2));
        assert!(message.contains("line 1"), "{message}");
        let (_, message) = refused(b"{\"name\": \"a\"}", described);
        assert_eq!(message, "`description` is missing");
    }
}
