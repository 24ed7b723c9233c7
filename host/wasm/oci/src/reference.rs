//! Parses artefact references: `REGISTRY/NAME:TAG` or `REGISTRY/NAME@DIGEST`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use kgents_spin_app::Digest;

use crate::error::{OciError, ReferenceError};

/// Docker Hub's name in references.
const DOCKER: &str = "docker.io";
/// Docker Hub's API host.
const DOCKER_HOST: &str = "registry-1.docker.io";
/// The default tag.
const LATEST: &str = "latest";
/// Longest name, from the distribution specification.
const NAME_BYTES_MAX: usize = 255;
/// Longest tag, from the distribution specification.
const TAG_BYTES_MAX: usize = 128;

/// Identifies an artefact in a registry. As in Docker, the first segment is a registry only if it
/// has a dot or a port, or is `localhost`. Otherwise the registry is Docker Hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    registry: String,
    repository: String,
    tag: Option<String>,
    digest: Option<Digest>,
}

impl Reference {
    /// Host and port, as written: `ghcr.io`, `localhost:5000`, `docker.io`.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Returns the host and port to connect to.
    pub fn host(&self) -> &str {
        if self.registry == DOCKER {
            DOCKER_HOST
        } else {
            &self.registry
        }
    }

    /// Name within the registry: `acme/shop`.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// The tag; `latest` when neither tag nor digest was given.
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// The digest, if given. It takes precedence over the tag.
    pub fn digest(&self) -> Option<Digest> {
        self.digest
    }

    /// Whether the registry is on loopback, where plain HTTP is safe.
    pub fn is_loopback(&self) -> bool {
        let host = match self.registry.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
            _ => &self.registry,
        };
        let address = host.trim_start_matches('[').trim_end_matches(']');
        host == "localhost" || address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Guesses whether `text`, which is not an existing path, is meant as a reference: it must parse
    /// and name its registry.
    pub fn is_likely(text: &str) -> bool {
        let names_registry = text
            .split_once('/')
            .is_some_and(|(first, _)| is_registry(first));
        names_registry && !text.ends_with(".toml") && text.parse::<Self>().is_ok()
    }

    /// Returns the tag or digest for the `manifests/` URL.
    pub(crate) fn manifest(&self) -> String {
        match (&self.digest, &self.tag) {
            (Some(digest), _) => digest.to_string(),
            (None, Some(tag)) => tag.clone(),
            (None, None) => LATEST.to_owned(),
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

impl FromStr for Reference {
    type Err = OciError;

    fn from_str(text: &str) -> Result<Self, OciError> {
        parse(text).map_err(|problem| OciError::Reference {
            text: crate::error::quoted(text, 200),
            problem,
        })
    }
}

fn parse(text: &str) -> Result<Reference, ReferenceError> {
    if text.contains("://") {
        return Err(ReferenceError::Scheme);
    }
    let (rest, digest) = match text.split_once('@') {
        Some((rest, digest)) => (rest, Some(digest.parse::<Digest>()?)),
        None => (text, None),
    };
    if !rest.contains('/') && is_host(rest) {
        return Err(ReferenceError::NoRepository);
    }
    let (registry, rest) = match rest.split_once('/') {
        Some((first, rest)) if is_registry(first) => (first, rest),
        _ => (DOCKER, rest),
    };
    check_registry(registry)?;
    let (name, tag) = match rest.rsplit_once(':') {
        Some((name, tag)) => (name, Some(tag)),
        None => (rest, None),
    };
    if let Some(tag) = tag {
        check_tag(tag)?;
    }
    let repository = if registry == DOCKER && !name.contains('/') {
        format!("library/{name}")
    } else {
        name.to_owned()
    };
    check_name(&repository)?;
    let tag = tag.or_else(|| digest.is_none().then_some(LATEST));
    Ok(Reference {
        registry: registry.to_owned(),
        repository,
        tag: tag.map(str::to_owned),
        digest,
    })
}

/// Whether the first segment of a reference is a registry.
fn is_registry(first: &str) -> bool {
    first == "localhost" || first.contains(['.', ':'])
}

/// Whether text without a slash is a registry host. Docker Hub's official names have no dots.
fn is_host(text: &str) -> bool {
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    host == "localhost" || host.contains('.') || host.starts_with('[')
}

fn check_registry(registry: &str) -> Result<(), ReferenceError> {
    let invalid_host = || ReferenceError::Host(registry.to_owned());
    // The colons inside a bracketed IPv6 address do not start a port.
    let (host, port) = match registry.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (registry, None),
    };
    if port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err(ReferenceError::Port(registry.to_owned()));
    }
    if let Some(address) = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        return address
            .parse::<std::net::Ipv6Addr>()
            .map(|_| ())
            .map_err(|_| invalid_host());
    }
    let label = |label: &str| {
        let inner = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
        !label.is_empty()
            && label.bytes().all(inner)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    if host.split('.').all(label) {
        Ok(())
    } else {
        Err(invalid_host())
    }
}

fn check_name(name: &str) -> Result<(), ReferenceError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(ReferenceError::NameTooLong {
            bytes_max: NAME_BYTES_MAX,
        });
    }
    for part in name.split('/') {
        if !is_name_part(part) {
            return Err(ReferenceError::NameSegment(part.to_owned()));
        }
    }
    Ok(())
}

/// `[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*`
fn is_name_part(part: &str) -> bool {
    let is_word_byte = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let mut separator = String::new();
    let mut seen = false;
    for c in part.chars() {
        if u8::try_from(c).is_ok_and(is_word_byte) {
            let is_valid_separator = matches!(separator.as_str(), "." | "_" | "__")
                || separator.chars().all(|c| c == '-');
            if !is_valid_separator || (!seen && !separator.is_empty()) {
                return false;
            }
            separator.clear();
            seen = true;
        } else {
            separator.push(c);
        }
    }
    seen && separator.is_empty()
}

fn check_tag(tag: &str) -> Result<(), ReferenceError> {
    let is_word_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    let first = tag.bytes().next().is_some_and(is_word_byte);
    let rest = tag
        .bytes()
        .all(|b| is_word_byte(b) || b == b'.' || b == b'-');
    if first && rest && tag.len() <= TAG_BYTES_MAX {
        return Ok(());
    }
    Err(ReferenceError::Tag {
        tag: tag.to_owned(),
        bytes_max: TAG_BYTES_MAX,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEX: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    fn check(text: &str, registry: &str, repository: &str, written: &str) {
        let reference: Reference = text.parse().unwrap();
        assert_eq!(reference.registry(), registry, "{text}");
        assert_eq!(reference.repository(), repository, "{text}");
        assert_eq!(reference.to_string(), written);
        assert_eq!(written.parse::<Reference>().unwrap(), reference);
    }

    #[test]
    fn references_are_read_as_docker_reads_them() {
        check(
            "ghcr.io/acme/shop:1.2",
            "ghcr.io",
            "acme/shop",
            "ghcr.io/acme/shop:1.2",
        );
        check(
            "localhost:5000/shop",
            "localhost:5000",
            "shop",
            "localhost:5000/shop:latest",
        );
        check(
            "127.0.0.1:5000/a/b/c:x",
            "127.0.0.1:5000",
            "a/b/c",
            "127.0.0.1:5000/a/b/c:x",
        );
        check(
            "[::1]:5000/shop:1",
            "[::1]:5000",
            "shop",
            "[::1]:5000/shop:1",
        );
        check(
            "acme/shop:1",
            "docker.io",
            "acme/shop",
            "docker.io/acme/shop:1",
        );
        check(
            "shop",
            "docker.io",
            "library/shop",
            "docker.io/library/shop:latest",
        );
        check(
            "a.b/c__d.e--f:_1.-",
            "a.b",
            "c__d.e--f",
            "a.b/c__d.e--f:_1.-",
        );
        let pinned = format!("ghcr.io/acme/shop@sha256:{HEX}");
        check(&pinned, "ghcr.io", "acme/shop", &pinned);
        let both = format!("ghcr.io/acme/shop:1@sha256:{HEX}");
        check(&both, "ghcr.io", "acme/shop", &both);
        let reference: Reference = both.parse().unwrap();
        assert_eq!(reference.manifest(), format!("sha256:{HEX}"));
    }

    #[test]
    fn docker_hub_uses_its_api_host() {
        let reference: Reference = "acme/shop".parse().unwrap();
        assert_eq!(reference.host(), "registry-1.docker.io");
    }

    #[test]
    fn an_invalid_reference_explains_the_problem() {
        for (text, expected) in [
            ("https://ghcr.io/acme/shop", "remove the scheme"),
            ("", "not a valid name segment"),
            ("ghcr.io/", "not a valid name segment"),
            ("127.0.0.1:28500", "no repository"),
            ("localhost:5000", "no repository"),
            ("[::1]:5000", "no repository"),
            ("ghcr.io", "no repository"),
            ("ghcr.io/Acme/shop", "lowercase letters"),
            ("ghcr.io/acme//shop", "not a valid name segment"),
            ("ghcr.io/a___b", "not a valid name segment"),
            ("ghcr.io/acme/shop:", "not a valid tag"),
            ("ghcr.io/acme/shop:.x", "not a valid tag"),
            ("ghcr.io:70000/acme/shop", "invalid port"),
            ("ghcr..io/acme/shop", "not a valid host"),
            ("../apps/shop", "not a valid host"),
            ("[::zz]:1/shop", "not a valid host"),
            ("ghcr.io/acme/shop@md5:1", "invalid digest"),
            ("ghcr.io/acme/shop@sha256:12", "invalid digest"),
        ] {
            let error = text.parse::<Reference>().unwrap_err();
            assert!(error.to_string().contains(expected), "{text}: {error}");
            assert_eq!(error.code(), "invalid-reference");
        }
        let long = format!("ghcr.io/{}", "a".repeat(300));
        assert!(long.parse::<Reference>().is_err());
        let long = format!("ghcr.io/a:{}", "b".repeat(129));
        assert!(long.parse::<Reference>().is_err());
    }

    #[test]
    fn loopback_registries_are_recognized() {
        for (text, loopback) in [
            ("localhost/a", true),
            ("localhost:5000/a", true),
            ("127.9.9.9/a", true),
            ("[::1]:5000/a", true),
            ("ghcr.io/a", false),
            ("localhost.example.com/a", false),
            ("10.0.0.1:5000/a", false),
            ("a", false),
        ] {
            let reference: Reference = text.parse().unwrap();
            assert_eq!(reference.is_loopback(), loopback, "{text}");
        }
    }

    #[test]
    fn paths_are_distinguished_from_references() {
        for (text, likely) in [
            ("ghcr.io/acme/shop:1", true),
            ("localhost:5000/shop", true),
            ("registry.local/shop", true),
            ("apps/shop", false),
            ("shop", false),
            ("./shop", false),
            ("../shop.d/x", false),
            ("my.app/spin.toml", false),
            ("/srv/shop", false),
        ] {
            assert_eq!(Reference::is_likely(text), likely, "{text}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics_and_round_trips(
            text in "\\PC{0,60}|[a-z0-9.:/@_-]{0,40}"
        ) {
            let _ = Reference::is_likely(&text);
            if let Ok(reference) = text.parse::<Reference>() {
                let again: Reference = reference.to_string().parse().unwrap();
                prop_assert_eq!(again, reference);
            }
        }
    }
}
