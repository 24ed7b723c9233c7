//! Builds the card signing and verification settings from mesh.yaml.

use crate::Failure;
use kgents_card_signing::KeySet;
use kgents_config::mesh_file::Cards;
use kgents_config::values::KeySource;
use kgents_config::{Config, MESH_FILE};
use kgents_directory::MESH;
use kgents_registry::cards::Settings;
use kgents_registry::trust::{Signer, SignerKeys};
use std::net::SocketAddr;
use std::path::Path;

/// Builds the card settings of a mesh that listens at `listen`.
pub(crate) fn settings(config: &Config, listen: SocketAddr) -> Result<Settings, Failure> {
    let cards = &config.mesh.cards;
    Ok(Settings {
        signers: trusted_signers(cards, config.mesh_dir.as_deref())?,
        issuers: cards.issuers.iter().map(ToString::to_string).collect(),
        required: cards.required,
        omit_legacy: cards.omit_legacy,
        addresses: base_urls(config, listen),
    })
}

/// Returns the mesh's base URLs, without a trailing slash: `public_url`, or else the listener's.
pub(crate) fn base_urls(config: &Config, listen: SocketAddr) -> Vec<String> {
    match &config.mesh.public_url {
        Some(url) => vec![url.get().trim_end_matches('/').to_owned()],
        None if config.mesh.tls.is_required() => {
            [addresses("http", listen), addresses("https", listen)].concat()
        }
        None => addresses("http", listen),
    }
}

/// Returns the trusted signers of a mesh.yaml, and reads their key files relative to `mesh_dir`.
pub fn trusted_signers(cards: &Cards, mesh_dir: Option<&Path>) -> Result<Vec<Signer>, Failure> {
    let signer = |(name, source): (&_, &KeySource)| {
        let name: String = ToString::to_string(name);
        let refused = |why: String| {
            let message = format!("{MESH_FILE}: `cards.signers.{name}`: {why}");
            Failure::new("CARDS", message)
        };
        if name == MESH {
            return Err(
                refused("this name is reserved for the mesh".to_owned()).hint("take another")
            );
        }
        let keys = match source {
            KeySource::Url(url) => SignerKeys::At(url.get().to_owned()),
            KeySource::File(file) => {
                let path = mesh_dir.unwrap_or(Path::new(".")).join(file);
                let shown = path.display();
                let text = kgents_upstream::dial::secret_file(&path).map_err(|error| {
                    refused(format!("cannot read `{shown}`: {error}"))
                        .hint("give a file with the signer's public key, or the URL of its JWKS")
                })?;
                let keys = KeySet::read(text.as_bytes()).map_err(|error| {
                    refused(format!("no public key in `{shown}`: {error}"))
                        .hint("use a JWK, a JWKS or a PEM file for ES256, EdDSA or RS256")
                })?;
                SignerKeys::Known(keys)
            }
        };
        Ok(Signer { name, keys })
    };
    cards.signers.iter().map(signer).collect()
}

/// Returns the listener's URL and its loopback aliases. Any other host name must be set as
/// `public_url`, since a caller can forge the `Host` header.
fn addresses(scheme: &str, listen: SocketAddr) -> Vec<String> {
    let port = listen.port();
    let mut addresses = vec![format!("{scheme}://{listen}")];
    if listen.ip().is_loopback() || listen.ip().is_unspecified() {
        addresses.extend(
            ["127.0.0.1", "localhost", "[::1]"].map(|host| format!("{scheme}://{host}:{port}")),
        );
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_config::MeshFile;
    use kgents_config::read::parse;

    #[test]
    fn keys_that_cannot_be_used_are_refused_by_their_field() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.pem"), "no key").unwrap();
        for (signers, message) in [
            (
                "acme: gone.pem",
                "mesh.yaml: `cards.signers.acme`: cannot read `",
            ),
            ("acme: a.pem", "expected a JWK, a JWKS or PEM"),
            ("mesh: a.pem", "reserved for the mesh"),
        ] {
            let file = parse::<MeshFile>(&format!("cards: {{signers: {{{signers}}}}}\n")).unwrap();
            let failure = trusted_signers(&file.cards, Some(dir.path())).unwrap_err();
            assert!(
                failure.message.contains(message) && failure.hint.is_some(),
                "{failure}"
            );
        }
    }

    #[test]
    fn cards_are_signed_for_no_address_that_a_caller_made_up() {
        let of = |listen: &str| addresses("http", listen.parse().unwrap());
        assert!(of("127.0.0.1:1").contains(&"http://localhost:1".to_owned()));
        assert!(of("0.0.0.0:1").contains(&"http://127.0.0.1:1".to_owned()));
        assert_eq!(of("10.0.0.1:1"), ["http://10.0.0.1:1"]);
    }
}
