//! The protocol between the controller and the nucleus's admin listener. It is internal: both
//! ends come from one release.
//!
//! The controller reads the [`Inventory`], compares digests with the cluster's resources, and
//! posts the [`Changes`]. Neither side keeps a queue, so a restart at any point converges.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// `GET ?since=VERSION` returns an [`Inventory`]; `POST` takes [`Changes`].
pub const RESOURCES_PATH: &str = "/v1/resources";
/// `POST` takes the pods behind the Services of all AgentCards, as pairs of a [`Key`] and a list.
pub const PODS_PATH: &str = "/v1/pods";
/// `POST` returns a [`Token`] for the gateway.
pub const GATEWAY_TOKEN_PATH: &str = "/v1/gateway-token";
/// `POST` takes a [`LoginRequest`] and returns a [`Login`].
pub const LOGIN_PATH: &str = "/v1/login";
/// The largest request body that the nucleus reads.
pub const BODY_BYTES_MAX: usize = 32 << 20;

/// How the controller connects to the admin listener. The leader publishes it through the API server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdminTrust {
    /// A replica runs a release whose admin listener has no TLS.
    Plaintext,
    /// Every replica presents an X.509-SVID.
    Tls {
        /// Their SPIFFE ID.
        id: String,
        /// The mesh's CAs, in DER.
        bundle: Vec<Vec<u8>>,
    },
}

/// The kinds of resources, in the order in which changes are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are the Kubernetes kinds")]
pub enum Kind {
    Policy,
    Budget,
    AgentCard,
    RoutingExamples,
    Pheromone,
    Reflex,
}

/// Identifies a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// Its kind.
    pub kind: Kind,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {}/{}", self.kind, self.namespace, self.name)
    }
}

/// A Reflex resource has a name that no reflex can have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReflexNameError {
    /// The name contains the separator between a tenant's namespace and name.
    #[error("metadata.name: must not contain `--`")]
    Separator,
    /// The name in the mesh, which can include the namespace, is not a DNS label.
    #[error("metadata.name: `{0}` must be at most 63 characters of a-z, 0-9 and `-`")]
    NotALabel(String),
}

impl Key {
    /// A Reflex's name in a mesh that runs in `mesh_namespace`. Policies grant rights by name,
    /// so a tenant's reflex is `NAMESPACE--NAME`.
    ///
    /// # Errors
    /// When the name cannot be used.
    pub fn reflex_name(&self, mesh_namespace: &str) -> Result<String, ReflexNameError> {
        if self.name.contains("--") {
            return Err(ReflexNameError::Separator);
        }
        let name = if self.namespace == mesh_namespace {
            self.name.clone()
        } else {
            format!("{}--{}", self.namespace, self.name)
        };
        if !kgents_types::is_label(&name) {
            return Err(ReflexNameError::NotALabel(name));
        }
        Ok(name)
    }
}

/// One version of a resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Desired {
    /// Which resource.
    pub key: Key,
    /// Its Kubernetes uid; a recreated resource inherits nothing.
    pub uid: String,
    /// When it was created, in milliseconds since the Unix epoch; the oldest wins a conflict.
    pub created_ms: u64,
    /// Identifies this version.
    pub digest: String,
    /// The content, or why the controller could not prepare it.
    pub content: Result<Content, Problem>,
}

/// The content of a resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    /// The resource, as it would be written in a mesh folder.
    Document(Value),
    /// A compiled Reflex.
    Reflex {
        /// The component, in base64.
        component: String,
        /// The SpinApp that should run it.
        app: Option<App>,
    },
}

/// The SpinApp of a reflex.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// The SpinApp's name, in the mesh's namespace.
    pub name: String,
    /// Its image, by digest.
    pub image: String,
    /// The URL of its Service.
    pub url: String,
}

/// Why a version of a resource was not applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// A condition's reason, in upper camel case.
    pub reason: String,
    /// The cause and the fix.
    pub message: String,
    /// For a Reflex that was not compiled: the `mode`, `trigger` and `then` of its `spec`, which
    /// decide which calls the nucleus holds or refuses meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Box<Value>>,
}

impl Problem {
    /// The reason for a resource that fails validation.
    pub const INVALID: &str = "Invalid";
    /// The reason for a resource that exceeds a tenant's permissions. If the controller reports it
    /// for an AgentCard, the last good version is withdrawn too.
    pub const FORBIDDEN: &str = "Forbidden";
    /// The reason for a Reflex that the controller has seen and not compiled yet.
    pub const BUILDING: &str = "Building";

    /// A problem with this reason.
    pub fn new(reason: &str, message: impl Into<String>) -> Self {
        Self {
            reason: reason.to_owned(),
            message: message.into(),
            spec: None,
        }
    }

    /// A problem with the reason [`Self::INVALID`].
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Self::INVALID, message)
    }
}

/// The URLs of an AgentCard document's interfaces.
pub fn interface_urls(document: &Value) -> impl Iterator<Item = &str> {
    let interfaces = document
        .pointer("/spec/interfaces")
        .and_then(Value::as_array);
    interfaces
        .into_iter()
        .flatten()
        .filter_map(|interface| interface.get("url")?.as_str())
}

/// A batch of changes. It is durable when the nucleus has answered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Changes {
    /// New and changed resources.
    pub apply: Vec<Desired>,
    /// Resources that no longer exist.
    pub delete: Vec<Key>,
}

/// The resources that the nucleus holds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// Changes whenever `resources` may have.
    pub version: String,
    /// The id of the key that signs the mesh's tokens.
    pub key_id: String,
    /// `None` if `version` is the one that the request named.
    pub resources: Option<Vec<(Key, Observed)>>,
}

/// The state of one resource in the nucleus.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Observed {
    /// The digest of the latest version that the nucleus received.
    pub digest: String,
    /// Why that version was not applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    /// Whether that version or an earlier one is active.
    pub is_active: bool,
    /// Fields for the resource's `status`, such as `health`.
    pub details: std::collections::BTreeMap<String, String>,
    /// The endpoints of an AgentCard's last good version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
    /// The SpinApp of the active version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<App>,
}

/// A token of the mesh.
#[derive(Clone, Serialize, Deserialize)]
pub struct Token {
    /// The JWT.
    pub token: String,
    /// Its SPIFFE ID.
    pub subject: String,
    /// When it expires, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

/// Proves that the caller created a login request in the cluster.
#[derive(Serialize, Deserialize)]
pub struct LoginRequest {
    /// The secret whose hash names that request.
    pub secret: String,
}

/// A Kubernetes user's access to the mesh.
#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    /// The user's token.
    pub user: Token,
    /// A gateway's token, if the mesh serves only gateways.
    pub gateway: Option<String>,
    /// The mesh's trust domain.
    pub trust_domain: String,
    /// The version of the nucleus.
    pub version: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_reflexes_get_one_name() {
        let name = |namespace: &str, name: &str| {
            let namespace = namespace.to_owned();
            let name = name.to_owned();
            let kind = Kind::Reflex;
            Key {
                kind,
                namespace,
                name,
            }
            .reflex_name("kgents")
        };
        assert_eq!(name("kgents", "slow").unwrap(), "slow");
        assert_eq!(name("a--b", "c").unwrap(), "a--b--c");
        assert!(name("a", "b--c").is_err());
        assert!(name("kgents", "a--b").is_err());
        assert!(name(&"n".repeat(60), "slow").is_err());
    }
}
