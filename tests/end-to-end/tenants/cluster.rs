//! A nucleus in Kubernetes mode without a cluster. The test plays the controller, and a scripted
//! API server publishes the key of ServiceAccount tokens and stores what proposals write.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, root};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::governance::{budget, setup};
use crate::sidecars::identity::now_ms;

/// The mesh's own namespace.
pub const MESH: &str = "kgents";
const ISSUER: &str = "https://issuer.example";

/// The API server's objects, by path.
type Objects = Arc<Mutex<BTreeMap<String, Value>>>;

pub struct Cluster {
    pub mesh: Mesh,
    pub operator: Client,
    pub objects: Objects,
    key: EncodingKey,
    pub api_server: Scripted,
}

/// Identifies a resource.
#[derive(Clone, Debug)]
pub struct Key {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
}

impl Key {
    pub fn new(kind: &'static str, namespace: &str, name: &str) -> Self {
        let namespace = namespace.to_owned();
        let name = name.to_owned();
        Self {
            kind,
            namespace,
            name,
        }
    }

    pub fn json(&self) -> Value {
        json!({ "kind": self.kind, "namespace": self.namespace, "name": self.name })
    }

    /// The resource with this spec. A tenant's reflex is named `TENANT--NAME`, as in the mesh.
    pub fn document(&self, spec: &Value) -> Value {
        let group = match self.kind {
            "AgentCard" => "a2a.",
            "Policy" | "Budget" => "policy.",
            "Reflex" => "reflex.",
            "RoutingExamples" => "routing.",
            _ => "",
        };
        let name = match (self.kind, &*self.namespace) {
            ("Reflex", tenant) if tenant != MESH => format!("{tenant}--{}", self.name),
            _ => self.name.clone(),
        };
        json!({
            "apiVersion": format!("{group}kgents.io/v1"), "kind": self.kind,
            "metadata": { "name": name }, "spec": spec,
        })
    }
}

impl Cluster {
    /// `kubernetes` adds keys to that section of mesh.yaml, and `yaml` adds other sections.
    /// Services are `NAME.NAMESPACE.svc.localhost`.
    pub fn start(kubernetes: &str, yaml: &str) -> Self {
        let key =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
        let key = EncodingKey::from_ec_der(key.unwrap().as_ref());
        let mut jwk = Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap();
        jwk.common.key_id = Some("test".to_owned());
        let objects = Objects::default();
        let stored = Arc::clone(&objects);
        let api_server = Scripted::start(move |request, reply| match &*request.path {
            "/.well-known/openid-configuration" => reply.json(&json!({ "issuer": ISSUER })),
            "/openid/v1/jwks" => reply.json(&json!({ "keys": [jwk] })),
            _ => serve_object(&mut stored.lock().unwrap(), request, reply),
        });
        let kubeconfig = json!({
            "current-context": "test",
            "contexts": [{ "name": "test", "context": { "cluster": "test" } }],
            "clusters": [{ "name": "test", "cluster": { "server": api_server.url } }],
        });
        let defaults = root().join("spinkube/chart/files/defaults.cedar");
        let mut setup = setup(
            &format!(
                "kubernetes: {{ namespace: {MESH}, domain: localhost, {kubernetes} }}\n{yaml}"
            ),
            &[
                ("kubeconfig", &kubeconfig.to_string()),
                (
                    "budgets/mesh.yaml",
                    &budget("mesh", "tokens: 1000000, window: total"),
                ),
                (
                    "policies/operator.cedar",
                    &std::fs::read_to_string(defaults).unwrap(),
                ),
            ],
        );
        setup.listen = Some(free_address());
        setup.env = vec![("KUBECONFIG".to_owned(), "mesh/kubeconfig".to_owned())];
        setup.operator = Some("kgents".to_owned());
        let mesh = Mesh::with(setup);
        Self {
            operator: mesh.client(),
            mesh,
            objects,
            key,
            api_server,
        }
    }

    pub fn token(&self, namespace: &str, account: &str) -> String {
        self.token_for("kgents", namespace, account)
    }

    pub fn token_for(&self, audience: &str, namespace: &str, account: &str) -> String {
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some("test".to_owned());
        let claims = json!({
            "iss": ISSUER, "aud": [audience], "exp": now_ms() / 1000 + 3600,
            "sub": format!("system:serviceaccount:{namespace}:{account}"),
        });
        jsonwebtoken::encode(&header, &claims, &self.key).unwrap()
    }

    /// Calls the mesh as a pod with this ServiceAccount.
    pub fn pod(&self, namespace: &str, account: &str) -> Client {
        Client::new(self.mesh.url(), Some(&self.token(namespace, account)))
    }

    pub fn controller(&self) -> Client {
        let token = self.token(MESH, "kgents-controller");
        Client::new(self.mesh.admin_url(), Some(&token))
    }

    fn change(&self, changes: &Value) {
        let answer = self.controller().post("/v1/resources", changes);
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    /// Sends a resource to the nucleus. `content` is from [`Cluster::prepare`].
    pub fn apply(&self, key: &Key, content: &Value, created_ms: u64) {
        let desired = json!({
            "key": key.json(), "uid": key.json().to_string(), "created_ms": created_ms,
            "digest": hex::encode(Sha256::digest(content.to_string())),
            "content": { "Ok": content },
        });
        self.change(&json!({ "apply": [desired], "delete": [] }));
    }

    /// Reports a Reflex that the controller could not compile.
    pub fn fail_build(&self, key: &Key, spec: &Value) {
        let message = "rustc is not on the PATH; install it from https://rustup.rs";
        let problem = json!({ "reason": "BuildFailed", "message": message, "spec": spec });
        self.report(key, &problem);
    }

    /// Reports a Reflex that the controller has seen, and not compiled yet.
    pub fn start_build(&self, key: &Key, spec: &Value) {
        let message = "it is being compiled";
        self.report(
            key,
            &json!({ "reason": "Building", "message": message, "spec": spec }),
        );
    }

    fn report(&self, key: &Key, problem: &Value) {
        let desired = json!({
            "key": key.json(), "uid": key.json().to_string(), "created_ms": 1,
            "digest": problem["reason"], "content": { "Err": problem },
        });
        self.change(&json!({ "apply": [desired], "delete": [] }));
    }

    pub fn delete(&self, key: &Key) {
        self.change(&json!({ "apply": [], "delete": [key.json()] }));
    }

    /// Each resource's key and state.
    pub fn inventory(&self) -> Vec<(Value, Value)> {
        let inventory = self.controller().get("/v1/resources").json();
        serde_json::from_value(inventory["resources"].clone()).unwrap()
    }

    /// The resource as the controller sends it; a reflex is compiled.
    pub fn prepare(&self, key: &Key, spec: &Value) -> Value {
        let document = key.document(spec);
        if key.kind != "Reflex" {
            return json!({ "document": document });
        }
        let scratch = self.mesh.scratch();
        std::fs::write(scratch.join("rule.yaml"), document.to_string()).unwrap();
        let build = ["reflex", "build", "rule.yaml", "-o", "rule.wasm"];
        self.mesh.cli(&build).ended(0);
        let component = STANDARD.encode(std::fs::read(scratch.join("rule.wasm")).unwrap());
        json!({ "reflex": { "component": component, "app": null } })
    }
}

fn serve_object(objects: &mut BTreeMap<String, Value>, request: &Received, reply: &mut Reply) {
    let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
    let mut object = request.json();
    match (&*request.method, objects.get(path)) {
        ("GET", None) if path.ends_with("/proposals") => {
            reply.json(&json!({ "metadata": {}, "items": [] }));
        }
        // The nucleus then writes its keys without reading them.
        ("GET", None) if path.ends_with("/configmaps") => {
            reply.head(403, &[("content-type", "application/json")]);
            let status = json!({ "status": "Failure", "reason": "Forbidden", "code": 403 });
            reply.write(&status.to_string());
        }
        ("GET", Some(object)) => reply.json(object),
        ("DELETE", Some(object)) => {
            reply.json(object);
            if !request.body.contains("dryRun") {
                objects.remove(path);
            }
        }
        ("POST" | "PUT", _) => {
            let path = match &*request.method {
                "POST" => format!("{path}/{}", object["metadata"]["name"].as_str().unwrap()),
                _ => path.to_owned(),
            };
            object["status"] = json!({ "conditions": [{ "type": "InForce", "status": "True" }] });
            reply.json(&object);
            if !query.contains("dryRun") {
                objects.insert(path, object);
            }
        }
        _ => {
            reply.head(404, &[("content-type", "application/json")]);
            let status = json!({ "status": "Failure", "reason": "NotFound", "code": 404 });
            reply.write(&status.to_string());
        }
    }
}
