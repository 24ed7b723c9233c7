//! Reads the API key of the embeddings endpoint from a file that only its owner may access. The
//! file is read for each request, since keys are rotated in place. The key is never logged.

use crate::encode::EncodeError;
use http::HeaderValue;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The maximum size of the key file, far more than any key needs.
const FILE_BYTES_MAX: u64 = 16 * 1024;

/// Builds the `Authorization` header from a key file.
///
/// # Errors
/// [`EncodeError::Key`] if the file is missing, not a regular file, accessible to other users,
/// too large, empty, or invalid in a header.
pub(super) fn bearer(path: &Path) -> Result<HeaderValue, EncodeError> {
    let shown = path.display();
    let key_error = |problem: String| EncodeError::Key(format!("`{shown}` {problem}"));
    let unreadable = |error: std::io::Error| key_error(format!("cannot be read: {error}"));
    // Check before opening: opening a pipe could block forever.
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err(key_error("is not a regular file".to_owned()));
    }
    let file = File::open(path).map_err(unreadable)?;
    let mode = mode(&file.metadata().map_err(unreadable)?);
    // A Kubernetes Secret is mounted read-only for the pod's group, with mode 0440.
    if mode & 0o077 != 0 && mode != 0o440 {
        let problem =
            format!("is accessible to other users (mode {mode:03o}); run `chmod 600 {shown}`");
        return Err(key_error(problem));
    }
    let mut text = String::new();
    file.take(FILE_BYTES_MAX + 1)
        .read_to_string(&mut text)
        .map_err(unreadable)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(key_error(format!("is larger than {FILE_BYTES_MAX} bytes")));
    }
    let key = text.trim();
    if key.is_empty() {
        return Err(key_error("is empty".to_owned()));
    }
    let mut header = HeaderValue::try_from(format!("Bearer {key}")).map_err(|_| {
        key_error("contains characters that are invalid in an HTTP header".to_owned())
    })?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(unix)]
fn mode(metadata: &std::fs::Metadata) -> u32 {
    std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o777
}

/// Without Unix modes, the administrator manages access lists.
#[cfg(not(unix))]
fn mode(_metadata: &std::fs::Metadata) -> u32 {
    0o600
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const SECRET: &str = "sk-do-not-tell";

    /// Writes a key file with this content and mode, and loads it.
    fn load_key(text: &[u8], mode: u32) -> Result<HeaderValue, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        bearer(&path).map_err(|error| error.to_string())
    }

    #[test]
    fn a_key_is_a_sensitive_header() {
        let header = load_key(format!(" {SECRET}\n").as_bytes(), 0o600).unwrap();
        assert_eq!(header, format!("Bearer {SECRET}"));
        assert!(header.is_sensitive() && !format!("{header:?}").contains(SECRET));
    }

    #[test]
    fn key_errors_do_not_reveal_the_key() {
        let cases: [(&[u8], u32, &str); 6] = [
            (b"sk-do-not-tell", 0o640, "chmod 600"),
            (b"sk-do-not-tell", 0o604, "chmod 600"),
            (b" \n", 0o600, "is empty"),
            (b"sk-do-not-tell\nmore", 0o600, "characters"),
            (b"sk-do-not-tell\xff", 0o600, "cannot be read"),
            (&[b'k'; 16 * 1024 + 1], 0o600, "larger than"),
        ];
        for (text, mode, word) in cases {
            let message = load_key(text, mode).unwrap_err();
            assert!(
                message.contains(word) && !message.contains(SECRET),
                "{message}"
            );
        }
    }

    #[test]
    fn directories_and_pipes_are_rejected_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        assert!(bearer(&dir.path().join("gone")).is_err());
        let message = bearer(dir.path()).unwrap_err().to_string();
        assert!(message.contains("regular file"), "{message}");
        let pipe = dir.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        assert!(
            bearer(&pipe)
                .unwrap_err()
                .to_string()
                .contains("regular file")
        );
    }
}
