//! Joins the image archives of several architectures, so that one tag serves all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{IMAGES, json_blob, media_type};
use crate::workspace::{VERSION, read, write};

/// The annotation that holds an image's tag.
const TAG: &str = "org.opencontainers.image.ref.name";

/// A temporary OCI layout in which each tag is an index of images.
pub struct Layout {
    folder: TempDir,
    /// The architectures, as OCI names them.
    pub architectures: BTreeSet<String>,
}

impl Layout {
    /// Unpacks archives of `cargo xtask image` into one layout below `parent`.
    ///
    /// # Errors
    /// When an archive is damaged, is of another version, or repeats an architecture.
    pub fn join(parent: &Path, archives: &[PathBuf]) -> Result<Self> {
        let folder = tempfile::tempdir_in(parent)
            .with_context(|| format!("cannot write to `{}`", parent.display()))?;
        let layout = folder.path();
        let mut by_architecture = BTreeMap::new();
        for archive in archives {
            let (architecture, images) = unpack(archive, layout)
                .with_context(|| format!("cannot use the images in `{}`", archive.display()))?;
            ensure!(
                by_architecture
                    .insert(architecture.clone(), images)
                    .is_none(),
                "two archives have images for {architecture}; name only one of them"
            );
        }
        let mut indexes = Vec::new();
        for tag in Self::tags() {
            let images = by_architecture.values().filter_map(|all| all.get(&tag));
            let kind = "index.v1+json";
            let manifests: Vec<&Value> = images.collect();
            let index = json!({ "schemaVersion": 2, "mediaType": media_type(kind), "manifests": manifests });
            let descriptor = json_blob(layout, &index, kind)?;
            indexes.push(extended(&descriptor, "annotations", &json!({ TAG: tag })));
        }
        let index = json!({ "schemaVersion": 2, "manifests": indexes });
        write(&layout.join("index.json"), index.to_string().as_bytes())?;
        let architectures = by_architecture.into_keys().collect();
        Ok(Self {
            folder,
            architectures,
        })
    }

    /// The tags of the images.
    pub fn tags() -> [String; 3] {
        IMAGES.map(|(suffix, ..)| format!("{VERSION}{suffix}"))
    }

    /// The layout's folder.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

/// Adds an archive's blobs to the layout. Returns its architecture, and each tag's entry for an index.
fn unpack(archive: &Path, layout: &Path) -> Result<(String, BTreeMap<String, Value>)> {
    tar::Archive::new(File::open(archive)?).unpack(layout)?;
    let index: Value = serde_json::from_slice(&read(&layout.join("index.json"))?)?;
    let listed = index.get("manifests").and_then(Value::as_array);
    let mut architecture = String::new();
    let mut images = BTreeMap::new();
    for tag in Layout::tags() {
        let pointer = format!("/annotations/{TAG}");
        let has_tag = |entry: &&Value| entry.pointer(&pointer).is_some_and(|name| *name == *tag);
        let entry = listed.into_iter().flatten().find(has_tag);
        let entry =
            entry.with_context(|| format!("no image has the tag {tag}; build them again"))?;
        let manifest = content(layout, entry)?;
        let config = content(layout, manifest.get("config").unwrap_or_default())?;
        let named = config.get("architecture").and_then(Value::as_str);
        architecture = named.context("an image names no architecture")?.to_owned();
        let platform = json!({ "os": "linux", "architecture": architecture });
        images.insert(tag, extended(entry, "platform", &platform));
    }
    Ok((architecture, images))
}

/// Reads the JSON blob of a descriptor.
fn content(layout: &Path, descriptor: &Value) -> Result<Value> {
    let digest = descriptor.get("digest").and_then(Value::as_str);
    let file = digest
        .context("a descriptor has no digest")?
        .replace(':', "/");
    Ok(serde_json::from_slice(&read(
        &layout.join("blobs").join(file),
    )?)?)
}

/// A descriptor's required fields, and one more.
fn extended(descriptor: &Value, key: &str, value: &Value) -> Value {
    let [kind, digest, size] = ["mediaType", "digest", "size"].map(|name| descriptor.get(name));
    json!({ "mediaType": kind, "digest": digest, "size": size, key: value })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;
    use crate::image::layer::Layer;
    use crate::workspace::{output, succeeds};

    /// Writes an archive of images without layers.
    fn archive(folder: &Path, architecture: &str, tags: &[String]) -> PathBuf {
        let layout = folder.join(architecture);
        fs::create_dir_all(layout.join("blobs/sha256")).unwrap();
        let entry = |tag: &String| {
            let config = json!({ "os": "linux", "architecture": architecture, "author": tag });
            let config = json_blob(&layout, &config, "config.v1+json").unwrap();
            let manifest = json!({ "schemaVersion": 2, "config": config, "layers": [] });
            let descriptor = json_blob(&layout, &manifest, "manifest.v1+json").unwrap();
            extended(&descriptor, "annotations", &json!({ TAG: tag }))
        };
        let index = json!({ "manifests": tags.iter().map(entry).collect::<Vec<_>>() });
        fs::write(layout.join("index.json"), index.to_string()).unwrap();
        let path = layout.with_extension("tar");
        let mut archive = Layer::create(&path).unwrap();
        archive.copy("", &layout, 0o644).unwrap();
        archive.finish().unwrap();
        path
    }

    #[test]
    fn each_architecture_gets_its_own_image_from_one_tag() {
        if !succeeds(Command::new("skopeo").arg("--version")) {
            return println!("skipped: skopeo: not installed");
        }
        let folder = tempfile::tempdir().unwrap();
        let architectures = ["amd64", "arm64"];
        let archives = architectures.map(|name| archive(folder.path(), name, &Layout::tags()));
        let layout = Layout::join(folder.path(), &archives).unwrap();
        for tag in Layout::tags() {
            for architecture in architectures {
                let mut skopeo = Command::new("skopeo");
                skopeo.args(["--override-os=linux", "--override-arch", architecture]);
                skopeo.args(["inspect", "--config"]);
                let config = output(skopeo.arg(format!("oci:{}:{tag}", layout.path().display())));
                let config: Value = serde_json::from_str(&config.unwrap()).unwrap();
                assert_eq!(config["architecture"], architecture);
                assert_eq!(config["author"], tag);
            }
        }
    }

    #[test]
    fn images_of_another_version_and_a_repeated_architecture_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let current = archive(folder.path(), "amd64", &Layout::tags());
        let old = archive(folder.path(), "arm64", &["0.0.0".to_owned()]);
        for (second, expected) in [(&old, "no image has the tag"), (&current, "two archives")] {
            let joined = Layout::join(folder.path(), &[current.clone(), second.clone()]);
            let error = format!("{:#}", joined.err().unwrap());
            assert!(error.contains(expected), "{error}");
        }
    }
}
