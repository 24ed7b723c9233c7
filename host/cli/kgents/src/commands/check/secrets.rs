//! Checks that the credential files named by agent cards are usable.

use std::path::Path;

use super::Finding;
use crate::config::{Card, secrets};

/// Reports each credential file that is unreadable or cannot be sent in a header.
pub fn unusable(cards: &[Card]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for card in cards {
        if let Card::File { path, json } = card {
            findings.extend(
                secrets::files(json)
                    .iter()
                    .filter_map(|file| check_file(path, file)),
            );
        }
    }
    findings
}

fn check_file(path: &Path, file: &Path) -> Option<Finding> {
    let why = match kgents_upstream::dial::secret_file(file) {
        Ok(secret) => flaw(secret.trim())?.to_owned(),
        Err(error) => format!("cannot be read: {error}"),
    };
    let path = path.display();
    let file = file.display();
    Some(Finding::fail(
        "secrets",
        format!("{path}: `{file}` {why}"),
        "put only the secret in that file, or correct `credentials`; until then the agent \
         cannot be called",
    ))
}

/// Returns why a secret cannot be an HTTP header value.
fn flaw(secret: &str) -> Option<&'static str> {
    if secret.is_empty() {
        return Some("is empty");
    }
    let is_invalid = |c: char| c.is_ascii_control() && c != '\t';
    secret
        .contains(is_invalid)
        .then_some("has several lines, or characters that are invalid in an HTTP header")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::folder;

    #[test]
    fn an_unusable_secret_is_reported_with_its_card() {
        let dir = tempfile::tempdir().unwrap();
        let mesh = "mcp: {tickets: {url: 'http://127.0.0.1:1/', credentials: {bearerFile: k}}}\n";
        std::fs::write(dir.path().join("mesh.yaml"), mesh).unwrap();
        let cards = folder::read(dir.path()).unwrap().cards;
        let findings = unusable(&cards);
        let file = dir.path().join("k");
        let expected = format!("mesh.yaml: `{}` cannot be read", file.display());
        assert_eq!(findings.len(), 1);
        assert!(findings[0].message.starts_with(&expected), "{findings:?}");
        for (secret, flaw) in [("\n", "is empty"), ("one\ntwo\n", "has several lines")] {
            std::fs::write(&file, secret).unwrap();
            let findings = unusable(&cards);
            assert!(findings[0].message.contains(flaw), "{findings:?}");
        }
        std::fs::write(file, "secret\n").unwrap();
        assert!(unusable(&cards).is_empty());
    }
}
