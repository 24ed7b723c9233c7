//! Expands the `files` patterns of a manifest.

use std::fs;
use std::path::{Component as PathPart, Path, PathBuf};

use super::{Mount, pattern};
use crate::error::AppError;
use crate::names::quoted;

/// Limit on the directory entries that one component's patterns may scan. It stops a `**` in the
/// wrong folder.
const ENTRIES_MAX: usize = 100_000;
/// Limit on directory nesting.
const DEPTH_MAX: usize = 64;

/// A file's guest path, and whether the manifest named the file explicitly.
pub(super) struct Destination {
    pub path: String,
    pub named: bool,
}

/// Looks for files below the folder of the application.
pub(super) struct Walk {
    /// The application's folder, canonicalized.
    root: PathBuf,
    /// The manifest field, for errors.
    at: String,
    entries: usize,
}

impl Walk {
    /// Starts a walk in `root`, the application's folder.
    pub fn new(root: &Path, at: &str) -> Result<Walk, AppError> {
        let root = root.canonicalize().map_err(|source| AppError::Read {
            at: at.to_owned(),
            path: root.to_owned(),
            source,
        })?;
        Ok(Walk {
            root,
            at: at.to_owned(),
            entries: 0,
        })
    }

    /// Returns a file's path relative to the root, for matching patterns.
    pub fn relative<'p>(&self, file: &'p Path) -> &'p Path {
        file.strip_prefix(&self.root).unwrap_or(file)
    }

    /// Lists a mount's files with their guest paths. Fails if the source does not exist, matches no
    /// file or is outside the root.
    pub fn resolve_mount(
        &mut self,
        mount: &Mount,
    ) -> Result<Vec<(PathBuf, Destination)>, AppError> {
        let (source, destination) = match mount {
            Mount::Pattern(pattern) => (pattern, None),
            Mount::Placed {
                source,
                destination,
            } => (source, Some(destination.as_str())),
        };
        let parts = self.parts(source)?;
        let path: PathBuf = [self.root.as_path()]
            .into_iter()
            .chain(parts.iter().map(Path::new))
            .collect();
        let mut found = Vec::new();
        let base = if path.exists() {
            self.check_inside_root(&path)?;
            if !path.is_dir() {
                let path_inside = destination.map_or_else(|| parts.join("/"), str::to_owned);
                return Ok(vec![(
                    path,
                    Destination {
                        path: path_inside,
                        named: true,
                    },
                )]);
            }
            if parts.is_empty() && destination.is_none() {
                return Err(
                    self.invalid(source, "is the whole directory; write `**/*` to include it")
                );
            }
            self.collect_all(&path, &mut found, 0)?;
            if destination.is_some() {
                path.clone()
            } else {
                self.root.clone()
            }
        } else if destination.is_none() && is_pattern(source) {
            let root = self.root.clone();
            self.expand(&root, &parts, &mut found, 0)?;
            if found.is_empty() {
                return Err(self.invalid(source, "matches no file"));
            }
            root
        } else {
            return Err(self.invalid(source, "does not exist"));
        };
        found.sort();
        found.dedup();
        let mut placed = Vec::with_capacity(found.len());
        for file in found {
            let relative = file.strip_prefix(&base).unwrap_or(&file);
            let Some(relative) = relative.to_str() else {
                return Err(self.invalid(&file.to_string_lossy(), "is not a valid UTF-8 name"));
            };
            let path = format!("{}/{relative}", destination.unwrap_or(""));
            placed.push((file, Destination { path, named: false }));
        }
        Ok(placed)
    }

    fn invalid(&self, path: &str, problem: &str) -> AppError {
        AppError::invalid(&self.at, format!("{} {problem}", quoted(path)))
    }

    /// Splits a relative path into segments. Rejects absolute paths and `..`.
    fn parts<'p>(&self, path: &'p str) -> Result<Vec<&'p str>, AppError> {
        let mut parts = Vec::new();
        for part in Path::new(path).components() {
            match part {
                PathPart::CurDir => {}
                PathPart::Normal(part) => parts.extend(part.to_str()),
                PathPart::ParentDir | PathPart::RootDir | PathPart::Prefix(_) => {
                    return Err(self.invalid(
                        path,
                        "is outside the application's directory; copy the files into it",
                    ));
                }
            }
        }
        if parts.len() > DEPTH_MAX {
            return Err(self.invalid(path, "is nested too deeply"));
        }
        Ok(parts)
    }

    /// Fails if `path` resolves to a location outside the root.
    fn check_inside_root(&self, path: &Path) -> Result<(), AppError> {
        let real = path.canonicalize().map_err(|source| AppError::Read {
            at: self.at.clone(),
            path: path.to_owned(),
            source,
        })?;
        if real.starts_with(&self.root) {
            return Ok(());
        }
        Err(self.invalid(
            &path.display().to_string(),
            "is a symlink out of the application's directory; copy its target instead",
        ))
    }

    /// Lists a folder's entries, sorted by name.
    fn entries(&mut self, folder: &Path) -> Result<Vec<PathBuf>, AppError> {
        let failed = |source| AppError::Read {
            at: self.at.clone(),
            path: folder.to_owned(),
            source,
        };
        let mut paths = Vec::new();
        for entry in fs::read_dir(folder).map_err(failed)? {
            self.entries += 1;
            if self.entries > ENTRIES_MAX {
                return Err(AppError::invalid(
                    &self.at,
                    format!("scans more than {ENTRIES_MAX} files; use a narrower pattern"),
                ));
            }
            paths.push(entry.map_err(failed)?.path());
        }
        paths.sort();
        Ok(paths)
    }

    /// Collects all files under a folder, recursively.
    fn collect_all(
        &mut self,
        folder: &Path,
        found: &mut Vec<PathBuf>,
        depth: usize,
    ) -> Result<(), AppError> {
        if depth > DEPTH_MAX {
            return Err(self.invalid(&folder.display().to_string(), "is nested too deeply"));
        }
        for path in self.entries(folder)? {
            self.check_inside_root(&path)?;
            if path.is_symlink() && path.is_dir() {
                return Err(self.invalid(
                    &path.display().to_string(),
                    "is a symlink to a directory; include the directory itself",
                ));
            }
            if path.is_dir() {
                self.collect_all(&path, found, depth + 1)?;
            } else if path.is_file() {
                found.push(path);
            } else {
                return Err(self.invalid(
                    &path.display().to_string(),
                    "is neither a file nor a directory; exclude it",
                ));
            }
        }
        Ok(())
    }

    /// Collects the files that match a pattern, one segment at a time.
    fn expand(
        &mut self,
        folder: &Path,
        parts: &[&str],
        found: &mut Vec<PathBuf>,
        depth: usize,
    ) -> Result<(), AppError> {
        if depth > DEPTH_MAX {
            return Err(self.invalid(&folder.display().to_string(), "is nested too deeply"));
        }
        let Some((part, rest)) = parts.split_first() else {
            return Ok(());
        };
        if *part == "**" {
            // Unlike in a shell, a trailing `**` matches files and not only folders.
            let rest = if rest.is_empty() { &["*"][..] } else { rest };
            self.expand(folder, rest, found, depth + 1)?;
            for path in self.entries(folder)? {
                if path.is_dir() && !path.is_symlink() {
                    self.expand(&path, parts, found, depth + 1)?;
                }
            }
            return Ok(());
        }
        let matching = pattern(part).map_err(|problem| problem.at(&self.at))?;
        for path in self.entries(folder)? {
            let name = path.file_name().map(|name| name.to_string_lossy());
            if !name.is_some_and(|name| matching.matches(&name)) {
                continue;
            }
            let is_last = rest.is_empty();
            if path.is_dir() && !is_last {
                self.check_inside_root(&path)?;
                self.expand(&path, rest, found, depth + 1)?;
            } else if path.is_file() && is_last {
                self.check_inside_root(&path)?;
                found.push(path);
            }
        }
        Ok(())
    }
}

fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?', '['])
}
