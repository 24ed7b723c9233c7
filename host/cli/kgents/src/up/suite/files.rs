//! Writes the files of the embedded Spin application.

use std::path::Path;

use kgents_mesh::suite::Replacement;

use crate::exit::{Exit, Failure};

/// Writes the embedded application, and returns its files. Unless `force` is set, it writes nothing
/// if a file exists with other contents.
pub fn write_suite(
    dir: &Path,
    replacements: &[Replacement],
    force: bool,
) -> Result<Vec<String>, Failure> {
    let files = kgents_mesh::suite::files(replacements);
    let mut outdated = Vec::new();
    for (name, bytes) in &files {
        let path = dir.join(name);
        match std::fs::read(&path) {
            Ok(existing) if existing == **bytes => {}
            Ok(existing) if name == ".gitignore" => {
                outdated.extend(with_missing_lines(existing, bytes).map(|all| (path, all.into())));
            }
            Ok(_) if !force => {
                let message = format!("`{}` exists with other contents", path.display());
                return Err(Failure::new(Exit::Failed, "EXISTS", message)
                    .hint("choose another folder, or overwrite the file with --force"));
            }
            _ => outdated.push((path, bytes.clone())),
        }
    }
    for (path, bytes) in outdated {
        let written = kgents_atomic_file::write(&path, &bytes, kgents_atomic_file::ORDINARY);
        written.map_err(|error| {
            let message = format!("cannot write `{}`: {error}", path.display());
            Failure::new(Exit::Failed, "APP_EXPORT", message).hint("choose a writable folder")
        })?;
    }
    Ok(files.into_iter().map(|(name, _)| name).collect())
}

/// Appends the lines of `wanted` that `file` lacks; `None` if it has them all.
fn with_missing_lines(mut file: Vec<u8>, wanted: &[u8]) -> Option<Vec<u8>> {
    let text = String::from_utf8_lossy(&file);
    let wanted = String::from_utf8_lossy(wanted);
    let is_missing = |line: &&str| !text.lines().any(|present| present.trim() == *line);
    let missing: Vec<_> = wanted.lines().filter(is_missing).collect();
    if missing.is_empty() {
        return None;
    }
    if file.last().is_some_and(|last| *last != b'\n') {
        file.push(b'\n');
    }
    file.extend(format!("{}\n", missing.join("\n")).bytes());
    Some(file)
}
