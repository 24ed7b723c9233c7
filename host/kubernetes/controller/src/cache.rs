//! The controller's cache of Kubernetes objects.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kgents_client::sync::{Key, Kind};
use kgents_kubernetes_api::kinds;
use kube::api::DynamicObject;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// A namespace and a name.
pub(crate) type Name = (String, String);

/// The label of AgentCards that the controller made from a Service.
pub(crate) const DISCOVERED: &str = "kgents.io/discovered";

/// The objects of one kind.
pub(crate) struct Watched<T> {
    pub items: BTreeMap<Name, Arc<T>>,
    /// Whether the watch is running and its first list is complete.
    pub is_current: bool,
}

impl<T> Default for Watched<T> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            is_current: false,
        }
    }
}

#[derive(Default)]
pub(crate) struct Cache {
    pub kinds: BTreeMap<Kind, Watched<Item>>,
    pub services: Watched<ServiceItem>,
    pub slices: Watched<SliceItem>,
}

impl Cache {
    /// The objects of a kind, if they are current.
    pub fn current(&self, kind: Kind) -> Option<&BTreeMap<Name, Arc<Item>>> {
        let watched = self.kinds.get(&kind).filter(|one| one.is_current)?;
        Some(&watched.items)
    }

    /// A Service, with each named target port replaced by its number if a pod has that port.
    pub fn service(&self, name: &Name) -> Option<Arc<ServiceItem>> {
        let stored = self.services.items.get(name)?;
        let mut service = Arc::clone(stored);
        let targets = stored.target_ports.iter();
        for (port, _) in targets.filter(|(_, target)| matches!(target, IntOrString::String(_))) {
            let slices = self.slices.items.range((name.0.clone(), String::new())..);
            let numbers = slices
                .take_while(|((namespace, _), _)| *namespace == name.0)
                .filter(|(_, slice)| slice.service == name.1)
                .filter_map(|(_, slice)| {
                    let is_ready = slice.pods.iter().any(|pod| pod.is_ready);
                    Some((is_ready, *slice.ports.get(port)?))
                });
            // During a rollout the pods can differ, and ready ones decide.
            if let Some((_, number)) = numbers.max() {
                let targets = &mut Arc::make_mut(&mut service).target_ports;
                targets.insert(port.clone(), IntOrString::Int(number.into()));
            }
        }
        Some(service)
    }
}

/// A resource of kgents.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub key: Key,
    pub uid: String,
    pub generation: i64,
    pub created_ms: u64,
    /// The resource as a mesh folder would have it.
    pub document: Value,
    /// The digest of its uid and document.
    pub digest: String,
    /// The uids of its owners.
    pub owners: Vec<String>,
    pub status: Status,
}

/// The `status` of every kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub observed_generation: i64,
    pub conditions: Vec<Condition>,
    #[serde(flatten)]
    pub details: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    pub reason: String,
    pub message: String,
    pub observed_generation: i64,
    pub last_transition_time: String,
}

impl Item {
    pub fn of(kind: Kind, object: DynamicObject) -> Self {
        let metadata = object.metadata;
        let resource = kinds::resource(kind);
        let key = Key {
            kind,
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name.unwrap_or_default(),
        };
        let document = json!({
            "apiVersion": resource.api_version,
            "kind": resource.kind,
            "metadata": { "name": key.name, "labels": metadata.labels.unwrap_or_default() },
            "spec": object.data.get("spec"),
        });
        let uid = metadata.uid.unwrap_or_default();
        let owners = metadata.owner_references.into_iter().flatten();
        let created = metadata.creation_timestamp.map(|at| at.0.as_millisecond());
        let status = object.data.get("status").map(Status::deserialize);
        Self {
            digest: digest(&format!("{uid}{document}")),
            key,
            uid,
            owners: owners.map(|owner| owner.uid).collect(),
            generation: metadata.generation.unwrap_or_default(),
            created_ms: created.and_then(|ms| ms.try_into().ok()).unwrap_or(0),
            document,
            // An unreadable status is overwritten.
            status: status.and_then(Result::ok).unwrap_or_default(),
        }
    }

    pub fn name(&self) -> Name {
        (self.key.namespace.clone(), self.key.name.clone())
    }

    pub fn spec(&self, field: &str) -> Option<&Value> {
        self.document.get("spec")?.get(field)
    }

    pub fn is_discovered(&self) -> bool {
        let labels = self.document.pointer("/metadata/labels");
        labels.is_some_and(|labels| labels.get(DISCOVERED).is_some())
    }
}

/// A Service.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ServiceItem {
    pub uid: String,
    /// Port names and numbers; empty for an ExternalName Service, which may point anywhere.
    pub ports: Vec<(String, i32)>,
    /// Whether a selector confines it to pods of its own namespace.
    pub has_selector: bool,
    pub is_headless: bool,
    /// The `targetPort` of each port by name, if the Service is headless.
    pub target_ports: BTreeMap<String, IntOrString>,
    /// Whether its primary IP family is IPv6.
    pub is_ipv6: bool,
    /// Its `kgents.io/` annotations, without that prefix.
    pub annotations: BTreeMap<String, String>,
    /// Its labels, if it is annotated.
    pub labels: BTreeMap<String, String>,
}

impl ServiceItem {
    pub fn of(service: Service) -> Self {
        let spec = service.spec.filter(|spec| spec.external_name.is_none());
        let selector = spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let has_selector = selector.is_some_and(|labels| !labels.is_empty());
        let cluster_ip = spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
        let is_headless = cluster_ip == Some("None");
        let families = spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
        let is_ipv6 = families
            .and_then(|all| all.first())
            .is_some_and(|first| first == "IPv6");
        let ports = spec.and_then(|spec| spec.ports).unwrap_or_default();
        let target_ports = ports
            .iter()
            .filter(|_| is_headless)
            .filter_map(|port| {
                Some((
                    port.name.clone().unwrap_or_default(),
                    port.target_port.clone()?,
                ))
            })
            .collect();
        let ours = |(key, value): (String, String)| {
            Some((key.strip_prefix("kgents.io/")?.to_owned(), value))
        };
        let annotations = service.metadata.annotations.into_iter().flatten();
        let annotations: BTreeMap<String, String> = annotations.filter_map(ours).collect();
        let labels = service.metadata.labels.filter(|_| !annotations.is_empty());
        Self {
            uid: service.metadata.uid.unwrap_or_default(),
            ports: ports
                .into_iter()
                .map(|port| (port.name.unwrap_or_default(), port.port))
                .collect(),
            has_selector,
            is_headless,
            target_ports,
            is_ipv6,
            labels: labels.unwrap_or_default(),
            annotations,
        }
    }
}

/// An EndpointSlice.
pub(crate) struct SliceItem {
    /// The name of its Service.
    pub service: String,
    /// The pods' TCP ports, by the name of the Service's port.
    pub ports: BTreeMap<String, u16>,
    pub pods: Vec<PodItem>,
}

/// An endpoint of a slice.
pub(crate) struct PodItem {
    pub ip: IpAddr,
    pub uid: Option<String>,
    /// Whether it is a pod of the slice's namespace.
    pub is_local: bool,
    pub is_ready: bool,
    pub is_terminating: bool,
}

/// 128 bits of the SHA-256, in hexadecimal.
pub(crate) fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text).get(..16).unwrap_or_default())
}
