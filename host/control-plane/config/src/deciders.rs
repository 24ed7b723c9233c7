//! The key `deciders` of mesh.yaml, and the files that it names.

use std::path::{Component, Path};
use std::str::FromStr;

use kgents_config_yaml::{Mistake, Node, Value};
use kgents_engine::checksummed::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::files::{FileError, bytes_up_to, file_error};
use crate::resources::written_as_text;
use crate::values::{HttpUrl, ValueError};
use crate::walk::has_extension;

/// The usual folder of replacements.
pub const FOLDER: &str = "deciders";
/// Size limit of a replacement: five times the largest built-in decider.
pub const COMPONENT_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Each decider's name, and the path of its replacement in a [snapshot](crate::snapshot).
pub const DECIDERS: [(&str, &str); 5] = [
    ("router", "deciders.router"),
    ("policy", "deciders.policy"),
    ("pheromone", "deciders.pheromone"),
    ("health", "deciders.health"),
    ("agents", "deciders.agents"),
];

/// The deciders that are not the built-in ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "RemoteDeciders")]
pub enum DecidersFile {
    /// The URL of an application that serves the router, policy, pheromone and health deciders.
    All(HttpUrl),
    /// A file, an OCI reference or a URL for each; the others stay built in.
    Each(Box<DeciderSources>),
}

/// The source of each decider that is not the built-in one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "DeciderUrls")]
pub struct DeciderSources {
    /// The decider that chooses the agent for a request.
    pub router: Option<DeciderSource>,
    /// The decider that evaluates Cedar policies.
    pub policy: Option<DeciderSource>,
    /// The decider that validates and senses pheromones.
    pub pheromone: Option<DeciderSource>,
    /// The decider that judges agents and model providers by their probes and calls.
    pub health: Option<DeciderSource>,
    /// The decider behind the built-in agents, anomalies and alerts. It cannot have a URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agents: Option<ComponentSource>,
}

/// A `.wasm` file in the mesh folder, an OCI reference with a digest, or an `http(s)://` URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-decider", "examples" = ["deciders/health.wasm", "http://deciders.example"]))]
pub enum DeciderSource {
    /// A remote decider.
    Url(HttpUrl),
    /// A replacement that the mesh runs itself.
    Component(ComponentSource),
}

/// A `.wasm` file in the mesh folder, or an OCI reference with a digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-component", "examples" = ["deciders/agents.wasm"]))]
pub enum ComponentSource {
    /// Relative to the mesh folder; never outside it.
    File(String),
    /// `REGISTRY/NAME@sha256:HEX`.
    Oci(String),
}

/// A replacement as the mesh folder describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configured {
    /// The value in mesh.yaml.
    pub source: ComponentSource,
    /// The contents of the file; empty for an OCI reference.
    pub wasm: Vec<u8>,
}

/// Finds the keys in and of `deciders` that have no value, as a template with an unset variable leaves
/// them. Taking one for the built-in decider would lift a replacement.
pub(crate) fn keys_without_value(mesh: &Node) -> Vec<Mistake> {
    let Some(deciders) = mesh.get("deciders") else {
        return Vec::new();
    };
    let each = DECIDERS.map(|(name, path)| (deciders.get(name), path));
    let mistake = |(node, path): (Option<&Node>, &str)| {
        let node = node.filter(|node| node.value == Value::Null)?;
        let message = "has no value; give it one, or remove the key to use the built-in decider";
        Some(Mistake::at(node, path, message))
    };
    let all = [(Some(deciders), "deciders")].into_iter().chain(each);
    all.filter_map(mistake).collect()
}

impl DecidersFile {
    /// Returns the name and URL of each remote decider.
    pub fn urls(&self) -> impl Iterator<Item = (&'static str, &str)> {
        DECIDERS.into_iter().filter_map(|(name, _)| {
            let url = match self {
                Self::All(url) => (name != "agents").then_some(url),
                Self::Each(each) => match each.get(name)? {
                    DeciderSource::Url(url) => Some(url),
                    DeciderSource::Component(_) => None,
                },
            };
            Some((name, url?.get()))
        })
    }

    /// Returns the replacement of one decider.
    pub fn replacement(&self, name: &str) -> Option<&ComponentSource> {
        match self {
            Self::All(_) => None,
            Self::Each(each) if name == "agents" => each.agents.as_ref(),
            Self::Each(each) => match each.get(name)? {
                DeciderSource::Component(source) => Some(source),
                DeciderSource::Url(_) => None,
            },
        }
    }

    /// Returns the name and source of each replacement.
    pub fn replacements(&self) -> impl Iterator<Item = (&'static str, &ComponentSource)> {
        let replacement = |(name, _)| Some((name, self.replacement(name)?));
        DECIDERS.into_iter().filter_map(replacement)
    }
}

impl DeciderSources {
    fn get(&self, name: &str) -> Option<&DeciderSource> {
        match name {
            "router" => self.router.as_ref(),
            "policy" => self.policy.as_ref(),
            "pheromone" => self.pheromone.as_ref(),
            "health" => self.health.as_ref(),
            _ => None,
        }
    }
}

impl ComponentSource {
    /// Returns the file's path or the reference.
    pub fn as_str(&self) -> &str {
        let (Self::File(text) | Self::Oci(text)) = self;
        text
    }

    /// Returns the file's path, relative to the mesh folder.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::File(file) => Some(Path::new(file)),
            Self::Oci(_) => None,
        }
    }
}

impl FromStr for DeciderSource {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.contains("://") && !text.starts_with("oci://") {
            text.parse().map(Self::Url)
        } else {
            text.parse().map(Self::Component)
        }
    }
}

impl FromStr for ComponentSource {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let reference = text.strip_prefix("oci://").unwrap_or(text);
        let is_plain = !reference.contains("://") && !text.contains(char::is_control);
        if let Some((name, digest)) = reference.split_once("@sha256:")
            && is_plain
            && name.contains('/')
            && digest.parse::<Digest>().is_ok()
        {
            return Ok(Self::Oci(reference.to_owned()));
        }
        let path = Path::new(text);
        let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
        if is_plain
            && reference == text
            && path.components().all(is_inside)
            && has_extension(path, &["wasm"])
        {
            return Ok(Self::File(text.to_owned()));
        }
        // The text is not quoted: it may be a URL with a password.
        Err(ValueError::ComponentSource)
    }
}

written_as_text! {
    ComponentSource => |source| source.as_str().to_owned();
    DeciderSource => |source| match source {
        DeciderSource::Url(url) => url.get().to_owned(),
        DeciderSource::Component(source) => source.as_str().to_owned(),
    };
}

impl Configured {
    /// Reads the file that `source` names in the mesh folder `dir`.
    ///
    /// # Errors
    /// If the file is unreadable or too large.
    pub fn read(dir: &Path, source: &ComponentSource) -> Result<Self, Vec<FileError>> {
        let read = |file| bytes_up_to(dir, file, COMPONENT_BYTES_MAX);
        Ok(Self {
            wasm: source.file().map(read).transpose()?.unwrap_or_default(),
            source: source.clone(),
        })
    }

    /// Encodes it for a snapshot: the source in one line, then the component.
    pub(crate) fn to_entry(&self) -> Vec<u8> {
        [self.source.as_str().as_bytes(), b"\n", &self.wasm].concat()
    }

    /// Reads an entry of [`DECIDERS`] from the copy of a snapshot; `None` for a built-in decider.
    ///
    /// # Errors
    /// If the replica that made the snapshot could not read mesh.yaml or the file.
    pub fn read_copy(copy: &Path, entry: &str) -> Result<Option<Self>, Vec<FileError>> {
        let is_absent = |error: std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
        if copy.join(entry).symlink_metadata().is_err_and(is_absent) {
            return Ok(None);
        }
        let bytes = bytes_up_to(copy, entry.as_ref(), 2 * COMPONENT_BYTES_MAX)?;
        let invalid = |error: ValueError| file_error(entry.as_ref(), error.to_string());
        Self::from_entry(&bytes).map(Some).map_err(invalid)
    }

    /// Decodes an entry of a snapshot.
    ///
    /// # Errors
    /// If its first line is no source.
    pub fn from_entry(bytes: &[u8]) -> Result<Self, ValueError> {
        let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
        Ok(Self {
            source: String::from_utf8_lossy(parts.next().unwrap_or_default()).parse()?,
            wasm: parts.next().unwrap_or_default().to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_a_url_a_file_inside_the_folder_or_a_reference_with_a_digest() {
        let digest = "ab".repeat(32);
        let pinned = format!("registry.example/acme/health:1@sha256:{digest}");
        let kind = |text: &str| match text.parse() {
            Ok(DeciderSource::Url(_)) => "url",
            Ok(DeciderSource::Component(ComponentSource::File(_))) => "file",
            Ok(DeciderSource::Component(ComponentSource::Oci(found))) if found == pinned => "oci",
            _ => "invalid",
        };
        for (text, expected) in [
            ("http://deciders.example/health.wasm", "url"),
            ("deciders/health.wasm", "file"),
            ("./Health Rule.WASM", "file"),
            (&pinned, "oci"),
            (&format!("oci://{pinned}"), "oci"),
            ("registry.example/acme/health:1", "invalid"),
            ("registry.example/acme/health@sha256:ab", "invalid"),
            ("oci://registry.example/health.wasm", "invalid"),
            ("../health.wasm", "invalid"),
            ("/etc/health.wasm", "invalid"),
            ("file:///health.wasm", "invalid"),
            ("a\nb.wasm", "invalid"),
            ("", "invalid"),
        ] {
            assert_eq!(kind(text), expected, "{text}");
        }
    }

    #[test]
    fn a_key_without_a_value_is_a_mistake() {
        for (yaml, expected) in [
            ("deciders: {policy: }", vec!["deciders.policy"]),
            ("deciders:\n  health: null\n", vec!["deciders.health"]),
            ("deciders:\n", vec!["deciders"]),
            ("deciders: {}", vec![]),
            ("deciders: {policy: deciders/policy.wasm}", vec![]),
        ] {
            let mistakes = keys_without_value(&Node::parse(yaml).unwrap());
            let paths: Vec<_> = mistakes.iter().map(|mistake| &*mistake.path).collect();
            assert_eq!(paths, expected, "{yaml}");
        }
    }

    #[test]
    fn an_entry_of_a_snapshot_reads_back() {
        let copy = tempfile::tempdir().unwrap();
        let read = || Configured::read_copy(copy.path(), "deciders.health");
        assert_eq!(read(), Ok(None));
        let configured = Configured {
            source: "deciders/health.wasm".parse().unwrap(),
            wasm: b"\0asm\n\n".to_vec(),
        };
        let entry = copy.path().join("deciders.health");
        std::fs::write(&entry, configured.to_entry()).unwrap();
        assert_eq!(read(), Ok(Some(configured)));
        std::fs::remove_file(&entry).unwrap();
        std::os::unix::fs::symlink("unreadable", &entry).unwrap();
        assert!(read().is_err());
    }
}
