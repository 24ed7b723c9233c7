//! Writes the Spin and SpinKube manifests. Names are RFC 1123 labels, so none needs quoting.

use std::fmt::Write as _;

use kgents_engine::reflexes::Manifest;

use super::{FACE, component_file};

/// The interface that each reflex exports. The adapter imports it under numbered names.
const EXPORT: &str = "kgents:reflex/react@0.1.0";

/// Writes `spin.toml`. The reflexes' manifests are in the order of the adapter's imports, which is
/// how the adapter maps names to imports.
pub(super) fn manifest(name: &str, reflexes: &[Manifest]) -> String {
    let mut dependencies = String::new();
    for (number, reflex) in (1..).zip(reflexes) {
        let file = component_file(&reflex.name);
        // Writing into a String cannot fail.
        let _ = writeln!(
            dependencies,
            "\"reflex:n{number:02}/react@0.1.0\" = {{ path = \"{file}\", export = \"{EXPORT}\" }}"
        );
    }
    let listed: Vec<String> = reflexes.iter().map(listed).collect();
    let listed = listed.join(",\n");
    format!(
        r#"# Reflexes of an agent mesh over HTTP, made by `kgents reflex build --spin`. They decide
# and do nothing: `POST /reflexes/NAME` with a stimulus is answered with what should be done.
# Who may connect may ask, so keep it inside the cluster.
spin_manifest_version = 2

[application]
name = "{name}"
version = "0.1.0"

[[trigger.http]]
route = "/reflexes/..."
component = "reflexes"

[component.reflexes]
source = "{FACE}"

# What the reflexes say of themselves, in the order of the dependencies.
[component.reflexes.environment]
REFLEXES = '''[
{listed}
]'''

[component.reflexes.dependencies]
{dependencies}
# Only `kgents up -f` reads this. A reflex keeps nothing, so an instance may serve the next.
[component.reflexes.tool.kgents]
reuse = 1000
timeout = "5s"
"#
    )
}

/// Serializes a manifest as JSON that is safe in a TOML literal string. Both escaped characters
/// occur only inside JSON strings.
fn listed(reflex: &Manifest) -> String {
    // Every field has a JSON form.
    let json = serde_json::to_string(reflex).unwrap_or_default();
    json.replace('\'', "\\u0027").replace('\x7f', "\\u007f")
}

/// Writes the SpinApp resource that runs the application in a cluster.
pub(super) fn spinapp(name: &str, image: Option<&str>) -> String {
    let example = format!("registry.example/{name}:0.1.0");
    let (image, note) = match image {
        Some(image) => (image, ""),
        None => (
            example.as_str(),
            "  # Where `kgents app push REGISTRY/NAME:TAG` put it.\n",
        ),
    };
    format!(
        r#"# Reflexes of an agent mesh; `kgents reflex build --spin` made this.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: {name}
  labels:
    app.kubernetes.io/part-of: kgents
spec:
{note}  image: {image}
  executor: containerd-shim-spin
  replicas: 1
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
    # The face answers, and with it its reflexes.
    readiness:
      httpGet:
        path: /reflexes
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 512Mi
"#
    )
}
