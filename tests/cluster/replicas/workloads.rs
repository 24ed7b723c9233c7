//! The pods of the scenario. They mount the SDKs from the node's virtual environments.

use std::path::PathBuf;
use std::process::Command;

use kgents_tests::python::python;
use kgents_tests::root;
use serde_json::{Value, json};

use crate::cluster::{Cluster, kubectl};
use crate::manifests::{policy, resource};
use crate::process::{eventually, has, run, succeed};

pub const REPLICAS: usize = 3;
const IMAGE: &str = "docker.io/library/python:3-slim";

/// Installs the A2A and the MCP SDK, and returns their folders. The first call needs PyPI.
pub fn packages() -> Result<[PathBuf; 2], String> {
    let folder =
        "import sys; print('lib/python%d.%d/site-packages' % sys.version_info[:2], end='')";
    let folder = run(Command::new("/usr/bin/python3").args(["-c", folder]), "")?;
    let install = |requirements: &str| {
        let python = python(&root().join("tests/clients").join(requirements))?;
        let packages = python.ancestors().nth(2).unwrap().join(&folder);
        let differs = "`python3` and the image's /usr/bin/python3 differ in version";
        packages
            .is_dir()
            .then_some(packages)
            .ok_or(differs.to_owned())
    };
    Ok([
        install("requirements.txt")?,
        install("requirements-mcp.txt")?,
    ])
}

/// A namespace with the two agents and the pod `caller`.
pub struct Workloads<'a> {
    cluster: &'a Cluster,
    pub namespace: &'static str,
    /// Where the caller reaches the mesh.
    pub mesh: &'static str,
    /// The A2A agent and the MCP server.
    pub agents: [String; 2],
}

impl<'a> Workloads<'a> {
    pub fn deploy(cluster: &'a Cluster, has_sidecars: bool) -> Self {
        let packages = packages().unwrap();
        let folder = root().join("tests/cluster");
        succeed(Command::new(folder.join("python-image.sh")).args(&packages));
        let (namespace, mesh, port) = if has_sidecars {
            ("injected", "127.0.0.1:8422", "kgents-mtls")
        } else {
            ("plain", "kgents.kgents:8420", "http")
        };
        cluster.namespace(namespace);
        if has_sidecars {
            cluster.kubectl(&format!(
                "label namespace {namespace} kgents.io/inject=enabled"
            ));
            let probe = format!("-n {namespace} run probe --image none --dry-run=server -o yaml");
            eventually(|| has(run(&mut kubectl(&probe), "")?, "kgents-sidecar"));
        }
        let mut code = kubectl(&format!(
            "-n {namespace} create configmap code --from-file serve.py,load.py"
        ));
        succeed(code.current_dir(folder.join("replicas")));
        let agents = ["tasks", "tools"].map(|role| format!("{namespace}-{role}"));
        let cedar = format!(
            r#"permit (principal in Group::"namespace.{namespace}", action in Action::"use", resource);"#
        );
        let mut all = policy("use", &cedar);
        let cards = [
            json!({ "description": "Keeps tasks" }),
            json!({ "description": "Keeps sessions", "protocols": ["mcp"] }),
        ];
        for ((name, packages), card) in agents.iter().zip(&packages).zip(cards) {
            let ports = json!([{ "port": 80, "targetPort": port }]);
            let service = json!({ "selector": { "app": name }, "ports": ports });
            for object in [
                json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": name } }),
                json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": name }, "spec": service }),
                deployment(name, &json!({ "path": packages })),
            ] {
                all += &format!("---\n{object}\n");
            }
            all += &resource("AgentCard", name, &card);
        }
        cluster.apply(namespace, &format!("{all}---\n{}\n", caller()));
        let workloads = Self {
            cluster,
            namespace,
            mesh,
            agents,
        };
        workloads.wait_until_available();
        workloads.kubectl("wait --for condition=Ready --timeout 2m pod/caller policy/use");
        workloads
    }

    #[track_caller]
    pub fn kubectl(&self, words: &str) -> String {
        self.cluster
            .kubectl(&format!("-n {} {words}", self.namespace))
    }

    /// The names of an agent's pods, terminating ones included.
    pub fn pods(&self, agent: &str) -> Vec<String> {
        let names = self.kubectl(&format!(
            "get pods -l app={agent} -o jsonpath={{.items[*].metadata.name}}"
        ));
        names.split_whitespace().map(str::to_owned).collect()
    }

    pub fn wait_until_available(&self) {
        self.kubectl("rollout status deployment --timeout 5m");
    }
}

fn deployment(name: &str, packages: &Value) -> Value {
    let container = json!({
        "name": "app", "image": IMAGE,
        "command": ["python3", "/code/serve.py", name.rsplit('-').next()],
        "env": [{ "name": "PYTHONPATH", "value": "/packages" }],
        "ports": [{ "name": "http", "containerPort": 8080 }],
        "readinessProbe": { "tcpSocket": { "port": 8080 }, "periodSeconds": 1 },
        // As with any Service, the pod keeps listening until its callers know that it terminates.
        "lifecycle": { "preStop": { "sleep": { "seconds": 5 } } },
        "volumeMounts": [
            { "name": "code", "mountPath": "/code" },
            { "name": "packages", "mountPath": "/packages", "readOnly": true },
        ],
    });
    let volumes = json!([
        { "name": "code", "configMap": { "name": "code" } },
        { "name": "packages", "hostPath": packages },
    ]);
    let upstream = json!({ "kgents.io/upstream": "http://127.0.0.1:8080" });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name },
        "spec": {
            "replicas": REPLICAS,
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name }, "annotations": upstream },
                "spec": { "serviceAccountName": name, "containers": [container], "volumes": volumes },
            },
        },
    })
}

fn caller() -> Value {
    let token = json!({ "serviceAccountToken": { "audience": "kgents", "path": "token" } });
    let container = json!({
        "name": "app", "image": IMAGE,
        "command": ["python3", "-c", "import signal; signal.pause()"],
        "volumeMounts": [
            { "name": "code", "mountPath": "/code" },
            { "name": "token", "mountPath": "/token" },
        ],
    });
    let volumes = json!([
        { "name": "code", "configMap": { "name": "code" } },
        { "name": "token", "projected": { "sources": [token] } },
    ]);
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "caller" },
        "spec": { "terminationGracePeriodSeconds": 5, "containers": [container], "volumes": volumes },
    })
}
