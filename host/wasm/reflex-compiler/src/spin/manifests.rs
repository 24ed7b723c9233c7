//! Writes the Spin and SpinKube manifests. Names are RFC 1123 labels, so none needs escaping.

use std::fmt;

use kgents_engine::reflexes::Manifest;

use super::{World, component_file};

/// The executor whose node pulls the application. With `kgents`, the pod pulls it.
const SHIM: &str = "containerd-shim-spin";

/// Writes `spin.toml`, with one component for each reflex. The first also lists all reflexes, and
/// has the wildcard route. The others have exact routes, which Spin prefers.
pub(super) fn manifest(name: &str, reflexes: &[Manifest]) -> String {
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
    for (number, reflex) in (1..).zip(reflexes) {
        text += &component(number, reflex, (number == 1).then_some(reflexes));
    }
    text
}

/// Writes a reflex's trigger and component. The component is named by `number`, because Spin refuses
/// names such as `limit-10`.
fn component(number: usize, reflex: &Manifest, list: Option<&[Manifest]>) -> String {
    let name = &reflex.name;
    let World { package, file } = World::of(reflex);
    let path = component_file(name);
    let (route, list) = match list {
        None => (name.as_str(), String::new()),
        Some(list) => {
            let listed: Vec<String> = list.iter().map(listed).collect();
            let listed = listed.join(",\n");
            ("...", format!("REFLEXES = '''[\n{listed}\n]'''\n"))
        }
    };
    format!(
        r#"
[[trigger.http]]
route = "/reflexes/{route}"
component = "reflex{number}"

[component.reflex{number}]
source = "{file}"
dependencies = {{ "{package}" = {{ path = "{path}" }} }}
tool.kgents = {{ reuse = 1000, timeout = "5s" }}

[component.reflex{number}.environment]
REFLEX = "{name}"
{list}"#
    )
}

/// Serializes a manifest as JSON that is safe in a TOML literal string. Both escaped characters
/// occur only inside JSON strings.
fn listed(reflex: &Manifest) -> String {
    // Every field has a JSON form.
    let json = serde_json::to_string(reflex).unwrap_or_default();
    json.replace('\'', "\\u0027").replace('\x7f', "\\u007f")
}

/// The SpinApp resource that runs an application in a cluster. It displays as YAML.
#[derive(Clone, Copy, Debug)]
pub struct SpinApp<'a> {
    /// The name of the SpinApp and of its Service.
    pub name: &'a str,
    /// The application's OCI reference. Without one, the YAML has a placeholder.
    pub image: Option<&'a str>,
    /// The name of a SpinAppExecutor.
    pub executor: &'a str,
    /// The Secret with the registry's login, of type `kubernetes.io/dockerconfigjson`.
    pub pull_secret: Option<&'a str>,
}

impl SpinApp<'_> {
    /// Returns the application's URL for a mesh in the same namespace.
    pub fn url(&self) -> String {
        format!("http://{}", self.name)
    }

    /// Returns the line of mesh.yaml that makes a mesh use the application.
    pub fn mesh_line(&self) -> String {
        format!("reflexes: {{elsewhere: [\"{}\"]}}", self.url())
    }

    /// Writes the fields of `spec` that give the registry's login to the node and to the pod.
    fn write_login(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(secret) = self.pull_secret else {
            return Ok(());
        };
        writeln!(f, "  imagePullSecrets:\n    - name: \"{secret}\"")?;
        if self.executor == SHIM {
            return Ok(());
        }
        write!(
            f,
            r#"  volumes:
    - name: registry-login
      secret:
        secretName: "{secret}"
        items: [{{key: .dockerconfigjson, path: config.json}}]
  volumeMounts:
    - {{name: registry-login, mountPath: /var/lib/kgents/.docker, readOnly: true}}
"#
        )
    }
}

impl fmt::Display for SpinApp<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, executor, .. } = self;
        let image = match self.image {
            Some(image) => format!("\"{image}\""),
            None => format!("registry.example/{name}:0.1.0 # Replace it, or build with --image."),
        };
        let mesh_line = self.mesh_line();
        write!(
            f,
            r#"# Reflexes of an agent mesh; `kgents reflex build --spin` made this.
# Apply it in the mesh's namespace. When its pods are ready, add to mesh.yaml:
#   {mesh_line}
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: "{name}"
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: {image}
  executor: "{executor}"
  replicas: 2
  # The chart's NetworkPolicy lets only the nucleus call pods with these labels.
  podLabels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/component: reflex
  # Without `httpHeaders`, spin-operator refuses the SpinApp.
  checks:
    liveness:
      httpGet: {{path: /.well-known/spin/health, httpHeaders: []}}
      # A new pod may compile the application first.
      initialDelaySeconds: 300
    readiness:
      httpGet: {{path: /reflexes, httpHeaders: []}}
      initialDelaySeconds: 1
      periodSeconds: 2
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    limits:
      memory: 1Gi
"#
        )?;
        self.write_login(f)
    }
}
