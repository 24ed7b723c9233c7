//! Reads configuration files up to a size limit, and attaches the file name to errors.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use kgents_config_yaml::Mistake;

use crate::walk::{files_below, has_extension};

/// The maximum file size. It exceeds the limits of the policy decider and of fetched cards.
pub(super) const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// A mistake and the file it is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError {
    /// Relative to the mesh folder.
    pub file: PathBuf,
    /// The error and its position.
    pub mistake: Mistake,
}

impl std::fmt::Display for FileError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}: {}", self.file.display(), self.mistake)
    }
}

/// Names the files and keys of mistakes, without the parser's messages, which can quote a secret.
pub fn name_mistakes(errors: &[FileError]) -> String {
    let name = |error: &FileError| {
        let file = error.file.display();
        match (error.mistake.path.as_str(), error.mistake.line) {
            ("", 0) => format!("{file} does not load"),
            ("", line) => format!("{file} has a mistake in line {line}"),
            (key, _) => format!("{file}: `{key}` is invalid"),
        }
    };
    let names: Vec<String> = errors.iter().map(name).collect();
    format!("{}; run `kgents check` there", names.join(", "))
}

/// Calls `read` on each file in a subfolder that has one of the extensions, in path order.
/// Hidden files are skipped.
pub(super) fn each<T>(
    dir: &Path,
    subfolder: &str,
    endings: &[&str],
    read: impl FnMut(&Path, String) -> Result<T, Vec<Mistake>>,
) -> Result<Vec<T>, Vec<FileError>> {
    let (values, mistakes) = each_valid(dir, subfolder, endings, read)?;
    if mistakes.is_empty() {
        Ok(values)
    } else {
        Err(mistakes)
    }
}

/// Like [`each`], but returns the values of the valid files beside the errors of the others. Fails
/// only if the subfolder cannot be listed.
pub(super) fn each_valid<T>(
    dir: &Path,
    subfolder: &str,
    endings: &[&str],
    mut read: impl FnMut(&Path, String) -> Result<T, Vec<Mistake>>,
) -> Result<(Vec<T>, Vec<FileError>), Vec<FileError>> {
    let mut values = Vec::new();
    let mut mistakes = Vec::new();
    for file in files(dir, subfolder, endings)? {
        let found = text_of(dir, &file)
            .and_then(|text| read(&file, text).map_err(|found| placed(&file, found)));
        match found {
            Ok(value) => values.push(value),
            Err(found) => mistakes.extend(found),
        }
    }
    Ok((values, mistakes))
}

/// Lists the files with one of the extensions at any depth of a subfolder, sorted by path.
pub(super) fn files(
    dir: &Path,
    subfolder: &str,
    endings: &[&str],
) -> Result<Vec<PathBuf>, Vec<FileError>> {
    let root = dir.join(subfolder);
    if root
        .symlink_metadata()
        .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    {
        return Ok(Vec::new());
    }
    let in_subfolder = |file: &Path| Path::new(subfolder).iter().chain(file).collect::<PathBuf>();
    let files = files_below(&root, |_| true)
        .map_err(|(folder, error)| unreadable(&in_subfolder(&folder), &error))?;
    let read = files.iter().filter(|file| has_extension(file, endings));
    Ok(read.map(|file| in_subfolder(file)).collect())
}

/// Reads a regular file of at most 1 MiB. On failure, returns one error whose message is
/// worded to follow the file name.
pub fn bytes_of(dir: &Path, file: &Path) -> Result<Vec<u8>, Vec<FileError>> {
    bytes_up_to(dir, file, FILE_BYTES_MAX)
}

/// Like [`bytes_of`], with another limit.
pub(crate) fn bytes_up_to(
    dir: &Path,
    file: &Path,
    bytes_max: u64,
) -> Result<Vec<u8>, Vec<FileError>> {
    let path = dir.join(file);
    let unreadable = |error| unreadable(file, &error);
    // Reading a pipe or a device might never end.
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err(file_error(file, "is not a regular file".to_owned()));
    }
    let mut bytes = Vec::new();
    let opened = File::open(&path).map_err(unreadable)?;
    opened
        .take(bytes_max + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > bytes_max {
        let message = format!("is larger than the limit of {bytes_max} bytes");
        return Err(file_error(file, message));
    }
    Ok(bytes)
}

/// Reads and decodes a text file; see [`kgents_config_yaml::decode`].
pub fn text_of(dir: &Path, file: &Path) -> Result<String, Vec<FileError>> {
    let bytes = bytes_of(dir, file)?;
    let text = kgents_config_yaml::decode(&bytes).map_err(|mistake| placed(file, vec![mistake]))?;
    Ok(text.into_owned())
}

fn unreadable(file: &Path, error: &std::io::Error) -> Vec<FileError> {
    file_error(file, format!("cannot be read: {error}"))
}

/// Creates an error that has no position in the file.
pub(crate) fn file_error(file: &Path, message: String) -> Vec<FileError> {
    placed(file, vec![Mistake::whole("", message)])
}

pub(super) fn placed(file: &Path, mistakes: Vec<Mistake>) -> Vec<FileError> {
    mistakes
        .into_iter()
        .map(|mistake| FileError {
            file: file.to_owned(),
            mistake,
        })
        .collect()
}

pub(super) fn keep<T: Default>(
    read: Result<T, Vec<FileError>>,
    mistakes: &mut Vec<FileError>,
) -> T {
    read.unwrap_or_else(|found| {
        mistakes.extend(found);
        T::default()
    })
}
