//! Spin's artefact layout: a manifest, a placeholder image configuration and layers. Pure.

use std::collections::BTreeMap;

use kgents_spin_app::{Digest, lock};
use serde::{Deserialize, Serialize};

use crate::error::{OciError, quoted};
use crate::reference::Reference;

/// Media type of the manifest.
pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// The `Accept` header for manifests. It includes unsupported types, so that they get a clear
/// error instead of a 404.
pub(crate) const ACCEPTED_MANIFESTS: &str = "application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json";
/// The image configuration.
pub(crate) const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// A component.
pub(crate) const WASM: &str = "application/vnd.wasm.content.layer.v1+wasm";
/// A component, as other tools label it.
pub(crate) const WASM_PLAIN: &str = "application/wasm";
/// A file.
pub(crate) const DATA: &str = "application/vnd.wasm.content.layer.v1+data";
/// A tar.gz of files.
pub(crate) const ARCHIVE: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";
/// The locked application.
pub(crate) const APPLICATION: &str = lock::MEDIA_TYPE;
/// The image label that holds the lock's digest. It makes each application's configuration
/// unique, so container runtimes treat them as different images.
const APPLICATION_LABEL: &str = "com.fermyon.spin.lockedAppDigest";

/// Limit on the layers of a pulled manifest. Spin writes at most 500.
const LAYERS_MAX: usize = 1000;
/// Size limit of a layer. The largest language runtimes give components of about 50 MB.
pub(crate) const LAYER_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Largest image configuration, bytes.
const CONFIG_BYTES_MAX: u64 = 1024 * 1024;

/// A parsed and validated manifest.
#[derive(Debug)]
pub(crate) struct Manifest {
    /// The image configuration.
    pub(crate) config: Part,
    /// The layers, in order.
    pub(crate) layers: Vec<Part>,
}

/// A validated blob descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    /// Describes the blob in errors: `layer 2 (TYPE, DIGEST)`.
    pub(crate) what: String,
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    /// Bytes.
    pub(crate) size: u64,
}

/// A blob descriptor as it appears in a manifest's JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub(crate) media_type: String,
    pub(crate) digest: String,
    pub(crate) size: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ManifestOut<'a> {
    schema_version: u8,
    media_type: &'a str,
    config: Descriptor,
    layers: Vec<Descriptor>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: &'a BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestIn {
    schema_version: u64,
    media_type: Option<String>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Serialize, Deserialize)]
struct Image {
    architecture: String,
    os: String,
    #[serde(default)]
    config: ImageConfig,
    #[serde(default)]
    rootfs: RootFs,
}

#[derive(Default, Serialize, Deserialize)]
struct ImageConfig {
    #[serde(rename = "Labels", default)]
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Default, Serialize, Deserialize)]
struct RootFs {
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(default)]
    diff_ids: Vec<String>,
}

/// Builds the image configuration, labelled with the lock's digest.
pub(crate) fn image(application: Digest) -> Result<Vec<u8>, OciError> {
    let label = (APPLICATION_LABEL.to_owned(), application.to_string());
    let image = Image {
        architecture: "wasm".to_owned(),
        os: "wasip1".to_owned(),
        config: ImageConfig {
            labels: Some(BTreeMap::from([label])),
        },
        rootfs: RootFs {
            kind: "layers".to_owned(),
            diff_ids: Vec::new(),
        },
    };
    json("the image configuration", &image)
}

/// Rejects an image configuration whose label names a different lock.
pub(crate) fn check_image(what: &str, bytes: &[u8], application: Digest) -> Result<(), OciError> {
    let image: Image = serde_json::from_slice(bytes)
        .map_err(|error| OciError::artefact(what, error.to_string()))?;
    let labels = image.config.labels.unwrap_or_default();
    match labels.get(APPLICATION_LABEL) {
        Some(named) if *named != application.to_string() => Err(OciError::artefact(
            what,
            format!(
                "it refers to the application {}, but the manifest contains {application}",
                quoted(named, 80)
            ),
        )),
        _ => Ok(()),
    }
}

/// Serializes a manifest.
pub(crate) fn write(
    config: Descriptor,
    layers: Vec<Descriptor>,
    annotations: &BTreeMap<String, String>,
) -> Result<Vec<u8>, OciError> {
    let written = ManifestOut {
        schema_version: 2,
        media_type: MANIFEST,
        config,
        layers,
        annotations,
    };
    json("the manifest", &written)
}

fn json(what: &str, value: &impl Serialize) -> Result<Vec<u8>, OciError> {
    serde_json::to_vec(value).map_err(|error| OciError::artefact(what, error.to_string()))
}

impl Manifest {
    /// Parses and validates a manifest. `content_type` is the fallback for a missing `mediaType`.
    pub(crate) fn read(
        reference: &Reference,
        content_type: &str,
        bytes: &[u8],
    ) -> Result<Self, OciError> {
        let what = format!("the manifest of `{reference}`");
        let invalid = |problem: String| OciError::artefact(what.clone(), problem);
        let parsed: ManifestIn =
            serde_json::from_slice(bytes).map_err(|error| invalid(error.to_string()))?;
        let media_type = parsed.media_type.as_deref().unwrap_or(content_type);
        if media_type.contains("image.index") || media_type.contains("manifest.list") {
            return Err(invalid(
                "it is a multi-platform image index; a Spin application has one manifest for \
                 all platforms"
                    .to_owned(),
            ));
        }
        if media_type != MANIFEST {
            let found = quoted(media_type, 100);
            return Err(invalid(format!(
                "its media type is `{found}`, not `{MANIFEST}`"
            )));
        }
        if parsed.schema_version != 2 {
            return Err(invalid(format!(
                "its schemaVersion is {}, not 2",
                parsed.schema_version
            )));
        }
        let config = parsed
            .config
            .ok_or_else(|| invalid("`config` is missing".to_owned()))?;
        let layers = parsed
            .layers
            .ok_or_else(|| invalid("`layers` is missing".to_owned()))?;
        if layers.len() > LAYERS_MAX {
            let count = layers.len();
            return Err(invalid(format!(
                "too many layers ({count}, limit {LAYERS_MAX})"
            )));
        }
        let config = Part::of("the image configuration", config, CONFIG_BYTES_MAX)?;
        let layers = (1..).zip(layers).map(|(number, layer)| {
            let bytes_max = if layer.media_type == APPLICATION {
                lock::BYTES_MAX
            } else {
                LAYER_BYTES_MAX
            };
            Part::of(&format!("layer {number}"), layer, bytes_max)
        });
        Ok(Self {
            config,
            layers: layers.collect::<Result<_, _>>()?,
        })
    }

    /// Finds the blob with the lock: a layer or, as in early Spin versions, the configuration.
    pub(crate) fn application(&self, reference: &Reference) -> Result<&Part, OciError> {
        let mut found = self
            .layers
            .iter()
            .filter(|layer| layer.media_type == APPLICATION);
        match (found.next(), found.next()) {
            (Some(layer), None) => Ok(layer),
            (Some(_), Some(second)) => Err(OciError::artefact(
                second.what.as_str(),
                "it is a second application; an artefact may contain only one",
            )),
            (None, _) if self.config.media_type == APPLICATION => Ok(&self.config),
            (None, _) => Err(OciError::artefact(
                format!("`{reference}`"),
                self.describe_other_artefact(),
            )),
        }
    }

    /// Finds the layer of a single component. Tools differ in its media type, so the only layer
    /// may have any.
    pub(crate) fn component(
        &self,
        reference: &Reference,
        bytes_max: u64,
    ) -> Result<&Part, OciError> {
        let problem = match self.layers.as_slice() {
            [layer] if layer.size <= bytes_max => return Ok(layer),
            [layer] => format!("its layer has {} bytes, limit {bytes_max}", layer.size),
            layers => format!(
                "it has {} layers; push the .wasm file alone, for example with `oras push`",
                layers.len()
            ),
        };
        Err(OciError::artefact(format!("`{reference}`"), problem))
    }

    /// Explains why an artefact is not a Spin application.
    fn describe_other_artefact(&self) -> String {
        let is_single_component = match self.layers.as_slice() {
            [layer] => layer.media_type == WASM_PLAIN || layer.media_type == WASM,
            _ => false,
        };
        if is_single_component {
            return "it contains a single component, not an application; write a spin.toml for it \
                 and push that"
                .to_owned();
        }
        format!("no layer is a Spin application (`{APPLICATION}`); is it a container image?")
    }
}

impl Part {
    fn of(name: &str, written: Descriptor, bytes_max: u64) -> Result<Self, OciError> {
        let media_type = quoted(&written.media_type, 100);
        let shown = quoted(&written.digest, 80);
        let what = format!("{name} ({media_type}, {shown})");
        let digest = written
            .digest
            .parse()
            .map_err(|_| OciError::artefact(what.as_str(), "its digest is not SHA-256"))?;
        if written.size > bytes_max {
            return Err(OciError::TooLarge { what, bytes_max });
        }
        Ok(Self {
            what,
            media_type: written.media_type,
            digest,
            size: written.size,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    const DIGEST: &str = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    fn reference() -> Reference {
        "ghcr.io/acme/shop:1".parse().unwrap()
    }

    fn layer(media_type: &str) -> Value {
        json!({"mediaType": media_type, "digest": DIGEST, "size": 3})
    }

    fn manifest(change: impl FnOnce(&mut Value)) -> Result<Manifest, String> {
        let mut value = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": layer(CONFIG),
            "layers": [layer(WASM), layer(APPLICATION)],
        });
        change(&mut value);
        let read = Manifest::read(&reference(), "", value.to_string().as_bytes());
        read.map_err(|error| error.to_string())
    }

    #[test]
    fn a_manifest_is_read_with_a_name_for_each_layer() {
        let read = manifest(|_| {}).unwrap();
        let application = read.application(&reference()).unwrap();
        assert_eq!(
            application.what,
            format!("layer 2 ({APPLICATION}, {DIGEST})")
        );
        assert_eq!(application.size, 3);
        // Without `mediaType`, the `Content-Type` header is used.
        let bare = json!({"schemaVersion": 2, "config": layer(CONFIG), "layers": []});
        assert!(Manifest::read(&reference(), MANIFEST, bare.to_string().as_bytes()).is_ok());
    }

    #[test]
    fn an_invalid_manifest_explains_the_problem() {
        type Change = fn(&mut Value);
        let cases: [(&str, Change); 8] = [
            ("schemaVersion is 1", |m| m["schemaVersion"] = json!(1)),
            ("image index", |m| {
                m["mediaType"] = json!("application/vnd.oci.image.index.v1+json")
            }),
            ("media type is `text/html`", |m| {
                m["mediaType"] = json!("text/html")
            }),
            ("`config` is missing", |m| m["config"] = json!(null)),
            ("`layers` is missing", |m| m["layers"] = json!(null)),
            ("digest is not SHA-256", |m| {
                m["layers"][0]["digest"] = json!("md5:1")
            }),
            ("layer 1", |m| m["layers"][0]["size"] = json!(u64::MAX)),
            ("limit 1000", |m| {
                m["layers"] = json!(vec![layer(DATA); LAYERS_MAX + 1])
            }),
        ];
        for (expected, change) in cases {
            let error = manifest(change).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn other_kinds_of_artefact_are_identified() {
        let application = |change: fn(&mut Value)| {
            let read = manifest(change).unwrap();
            let found = read.application(&reference()).map(|part| part.what.clone());
            found.map_err(|error| error.to_string())
        };
        let error = application(|m| m["layers"] = json!([layer("x/tar")])).unwrap_err();
        assert!(error.contains("is it a container image?"), "{error}");
        let error = application(|m| m["layers"] = json!([layer(WASM_PLAIN)])).unwrap_err();
        assert!(error.contains("write a spin.toml for it"), "{error}");
        let error = application(|m| m["layers"] = json!([layer(APPLICATION), layer(APPLICATION)]));
        assert!(error.unwrap_err().contains("layer 2"));
        let old = application(|m| {
            m["config"] = layer(APPLICATION);
            m["layers"] = json!([layer(WASM)]);
        });
        assert!(old.unwrap().starts_with("the image configuration"));
    }

    #[test]
    fn the_configuration_names_its_application() {
        let one = Digest::of(b"one");
        let two = Digest::of(b"two");
        let bytes = image(one).unwrap();
        assert!(check_image("c", &bytes, one).is_ok());
        let error = check_image("c", &bytes, two).unwrap_err().to_string();
        assert!(error.contains("it refers to the application"), "{error}");
        assert!(check_image("c", br#"{"architecture":"wasm","os":"x"}"#, two).is_ok());
        assert!(check_image("c", b"{}", two).is_err());
        let value: Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(
            value,
            json!({
                "architecture": "wasm",
                "os": "wasip1",
                "config": {"Labels": {"com.fermyon.spin.lockedAppDigest": one.to_string()}},
                "rootfs": {"type": "layers", "diff_ids": []},
            })
        );
    }

    proptest! {
        #[test]
        fn a_manifest_with_any_value_replaced_is_read_or_refused(
            at in "/schemaVersion|/mediaType|/layers|/(config|layers/[01])(/mediaType|/digest|/size)?",
            value in prop_oneof![
                any::<i64>().prop_map(Value::from),
                "(sha256:)?\\PC{0,70}".prop_map(Value::from),
                prop::sample::select(vec![json!(null), json!([]), json!(APPLICATION), layer(WASM)]),
            ],
        ) {
            if let Ok(read) = manifest(|manifest| *manifest.pointer_mut(&at).unwrap() = value) {
                let _ = read.application(&reference());
            }
        }
    }
}
