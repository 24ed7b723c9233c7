//! Writes the Spin and SpinKube manifests. Names are RFC 1123 labels, so none needs quoting.

use std::fmt::Write as _;

use kgents_engine::reflexes::Manifest;

use super::{Face, World, component_file};

/// Writes `spin.toml`. The first adapter lists all reflexes and has the wildcard route. A second
/// one has an exact route for each of its reflexes, which Spin prefers.
pub(super) fn manifest(name: &str, reflexes: &[Manifest], faces: &[Face<'_>]) -> String {
    let mut text = format!(
        r#"# Reflexes of an agent mesh over HTTP, made by `kgents reflex build --spin`. They decide
# and do nothing: `POST /reflexes/NAME` with a stimulus is answered with what should be done.
# Who may connect may ask, so keep it inside the cluster.
spin_manifest_version = 2

[application]
name = "{name}"
version = "0.1.0"
"#
    );
    if let Some((first, others)) = faces.split_first() {
        text += &route("...", first.world);
        text += &component(first, reflexes.iter());
        for face in others {
            text.extend(face.reflexes.iter().map(|one| route(&one.name, face.world)));
            text += &component(face, face.reflexes.iter().copied());
        }
    }
    text
}

fn route(suffix: &str, World { component, .. }: &World) -> String {
    format!("\n[[trigger.http]]\nroute = \"/reflexes/{suffix}\"\ncomponent = \"{component}\"\n")
}

/// Writes an adapter's tables. Its own reflexes are among `known` in the order of its imports,
/// which is how it maps names to imports.
fn component<'a>(face: &Face<'_>, known: impl Iterator<Item = &'a Manifest>) -> String {
    let World {
        package,
        interface,
        component,
        file: source,
        ..
    } = face.world;
    let mut dependencies = String::new();
    for (number, reflex) in (1..).zip(&face.reflexes) {
        let file = component_file(&reflex.name);
        // Writing into a String cannot fail.
        let _ = writeln!(
            dependencies,
            "\"reflex:n{number:02}/{interface}\" = \
             {{ path = \"{file}\", export = \"{package}/{interface}\" }}"
        );
    }
    let listed: Vec<String> = known.map(listed).collect();
    let listed = listed.join(",\n");
    format!(
        r#"
[component.{component}]
source = "{source}"

# What the reflexes say of themselves, in the order of the dependencies.
[component.{component}.environment]
REFLEXES = '''[
{listed}
]'''

[component.{component}.dependencies]
{dependencies}
# Only `kgents up -f` reads this. A reflex keeps nothing, so an instance may serve the next.
[component.{component}.tool.kgents]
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
