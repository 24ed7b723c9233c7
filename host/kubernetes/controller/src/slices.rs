//! Finds the pods behind the Services that AgentCards name, in EndpointSlices. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kgents_client::sync::{Key, Observed};
use kgents_upstream::dial::ServicePods;
use url::Url;

use crate::cache::{Cache, Name, PodItem, ServiceItem, SliceItem};
use crate::tenancy::MeshLocation;

/// The label that ties a slice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Keeps what is needed of a slice. Slices of host names have no pods.
pub(crate) fn convert(slice: EndpointSlice) -> SliceItem {
    let namespace = slice.metadata.namespace.as_deref();
    let ports = slice.ports.into_iter().flatten();
    let ports = ports.filter(|port| port.protocol.as_deref().is_none_or(|name| name == "TCP"));
    let pod = |endpoint: Endpoint| {
        let conditions = endpoint.conditions.unwrap_or_default();
        let target = endpoint.target_ref.unwrap_or_default();
        let is_terminating = conditions.terminating == Some(true);
        Some(PodItem {
            // Further addresses have no defined meaning.
            ip: endpoint.addresses.first()?.parse().ok()?,
            is_local: target.kind.as_deref() == Some("Pod")
                && target.namespace.as_deref() == namespace,
            uid: target.uid,
            // With `publishNotReadyAddresses`, `ready` is always true.
            is_ready: conditions.ready != Some(false)
                && conditions.serving != Some(false)
                && !is_terminating,
            is_terminating,
        })
    };
    let mut labels = slice.metadata.labels.unwrap_or_default();
    SliceItem {
        service: labels.remove(SERVICE_NAME).unwrap_or_default(),
        ports: ports
            .filter_map(|port| Some((port.name.unwrap_or_default(), port.port?.try_into().ok()?)))
            .collect(),
        pods: slice.endpoints.into_iter().filter_map(pod).collect(),
    }
}

/// The pods of each active AgentCard that has any. `None` while Services or slices are not known.
pub(crate) fn pods_of_cards(
    cache: &Cache,
    observed: &BTreeMap<Key, Observed>,
    mesh: MeshLocation<'_>,
) -> Option<Vec<(Key, Vec<ServicePods>)>> {
    if !cache.services.is_current || !cache.slices.is_current {
        return None;
    }
    let index = Index::new(cache, mesh);
    let of_card = |(key, card): (&Key, &Observed)| {
        let urls = card.urls.iter();
        let mut services: Vec<_> = urls.filter_map(|url| index.pods(key, url)).collect();
        services.sort_by(|left, right| left.authority.cmp(&right.authority));
        services.dedup();
        (!services.is_empty()).then(|| (key.clone(), services))
    };
    let active = observed.iter().filter(|(_, card)| card.is_active);
    Some(active.filter_map(of_card).collect())
}

struct Index<'a> {
    cache: &'a Cache,
    mesh: MeshLocation<'a>,
    /// By namespace and Service.
    slices: HashMap<(&'a str, &'a str), Vec<&'a SliceItem>>,
    /// The pods that are not terminating, with their slices.
    live: HashMap<IpAddr, Vec<(&'a PodItem, &'a SliceItem)>>,
}

impl<'a> Index<'a> {
    fn new(cache: &'a Cache, mesh: MeshLocation<'a>) -> Self {
        let mut slices: HashMap<_, Vec<_>> = HashMap::new();
        let mut live: HashMap<_, Vec<_>> = HashMap::new();
        for ((namespace, _), slice) in &cache.slices.items {
            let service = (namespace.as_str(), slice.service.as_str());
            slices.entry(service).or_default().push(&**slice);
            for pod in slice.pods.iter().filter(|pod| !pod.is_terminating) {
                live.entry(pod.ip).or_default().push((pod, &**slice));
            }
        }
        Self {
            cache,
            mesh,
            slices,
            live,
        }
    }

    /// The pods behind a URL of a card, if the URL names a Service that the card may use.
    fn pods(&self, card: &Key, url: &str) -> Option<ServicePods> {
        let parsed = Url::parse(url).ok()?;
        let name = service_name(parsed.domain()?, self.mesh.domain)?;
        let service = self.cache.services.items.get(&name)?;
        let is_tenant = self.mesh.is_tenant(&card.namespace);
        if is_tenant && (name.0 != card.namespace || !service.has_selector) {
            return None;
        }
        let port = parsed.port_or_known_default()?;
        let mut ready = BTreeSet::new();
        let mut not_ready = BTreeSet::new();
        let slices = self.slices.get(&(name.0.as_str(), name.1.as_str()))?;
        let names = port_names(service, slices, port);
        // A headless Service need not list its pods' ports.
        let unlisted = (service.is_headless && names.is_empty()).then_some(port);
        for slice in slices {
            let listed = names
                .iter()
                .find_map(|name| slice.ports.get(*name).copied());
            let Some(port) = listed.or(unlisted) else {
                continue;
            };
            // A dual-stack Service has each pod in two slices.
            let pods = slice.pods.iter();
            let pods = pods.filter(|pod| pod.ip.is_ipv6() == service.is_ipv6);
            for pod in pods.filter(|pod| pod.is_local || !is_tenant) {
                let address = SocketAddr::new(pod.ip, port);
                if pod.is_ready {
                    ready.insert(address);
                } else if !self.is_replaced(pod, port) {
                    not_ready.insert(address);
                }
            }
        }
        let (_, rest) = url.split_once("://")?;
        let pods = ServicePods {
            authority: rest.split(['/', '?', '#']).next()?.to_owned(),
            // A pod that moves between slices is briefly in both.
            ready: ready.difference(&not_ready).copied().collect(),
            not_ready: not_ready.into_iter().collect(),
        };
        (!pods.ready.is_empty() || !pods.not_ready.is_empty()).then_some(pods)
    }

    /// Whether another pod has the address of this terminating one, as after the loss of a node.
    fn is_replaced(&self, pod: &PodItem, port: u16) -> bool {
        let mut others = self.live.get(&pod.ip).into_iter().flatten();
        pod.is_terminating
            && others.any(|(other, slice)| {
                other.uid != pod.uid && slice.ports.values().any(|number| *number == port)
            })
    }
}

/// The Service of `NAME.NAMESPACE.svc.DOMAIN` or `NAME.NAMESPACE`. A single pod's name has none.
fn service_name(host: &str, domain: &str) -> Option<Name> {
    let local = host.trim_end_matches('.');
    let local = local.strip_suffix(&format!(".svc.{domain}"));
    let (name, namespace) = local.unwrap_or(host).split_once('.')?;
    (!namespace.contains('.')).then(|| (namespace.to_owned(), name.to_owned()))
}

/// The names of the Service's ports that `port` in a URL stands for. The URL of a headless Service
/// may have the pods' own port, which goes first.
fn port_names<'a>(service: &'a ServiceItem, slices: &[&SliceItem], port: u16) -> Vec<&'a String> {
    let is_of_pods = |name: &String| {
        slices
            .iter()
            .any(|slice| slice.ports.get(name) == Some(&port))
    };
    let ports = service.ports.iter();
    let of_pods = ports
        .clone()
        .find(|(name, _)| service.is_headless && is_of_pods(name));
    let of_service = ports.filter(|(_, number)| of_pods.is_none() && *number == i32::from(port));
    of_service.chain(of_pods).map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_client::sync::Kind;
    use serde_json::{Value, json};

    const MESH: MeshLocation<'static> = MeshLocation {
        namespace: "mesh",
        domain: "c",
    };
    const URL: &str = "http://calc.a.svc.c:80/rpc";

    fn pod(uid: &str, ip: &str, conditions: &Value) -> Value {
        let target = json!({"kind": "Pod", "namespace": "a", "uid": uid});
        json!({"addresses": [ip], "conditions": conditions, "targetRef": target})
    }

    fn ready(uid: &str, ip: &str) -> Value {
        pod(uid, ip, &json!({"ready": true}))
    }

    fn terminating(uid: &str, ip: &str) -> Value {
        pod(uid, ip, &json!({"ready": false, "terminating": true}))
    }

    /// A slice of the Service `a/calc`.
    fn slice(port: u16, endpoints: &[Value]) -> Value {
        json!({
            "metadata": {"namespace": "a", "labels": {SERVICE_NAME: "calc"}},
            "addressType": "IPv4",
            "ports": [{"name": "metrics", "port": 9}, {"name": "a2a", "port": port}],
            "endpoints": endpoints,
        })
    }

    /// A cache with the Service `a/calc`, whose spec has these further fields.
    fn cache(fields: &Value, slices: &[Value]) -> Cache {
        let ports = json!([{"name": "metrics", "port": 9}, {"name": "a2a", "port": 80}]);
        let mut spec = json!({"selector": {"app": "calc"}, "ports": ports});
        let fields = fields.as_object().unwrap().clone();
        spec.as_object_mut().unwrap().extend(fields);
        let service = ServiceItem::of(serde_json::from_value(json!({"spec": spec})).unwrap());
        let mut cache = Cache::default();
        let name = ("a".to_owned(), "calc".to_owned());
        cache.services.items.insert(name, service.into());
        for (number, slice) in slices.iter().enumerate() {
            let namespace = slice["metadata"]["namespace"].as_str().unwrap().to_owned();
            let slice = convert(serde_json::from_value(slice.clone()).unwrap());
            let name = (namespace, number.to_string());
            cache.slices.items.insert(name, slice.into());
        }
        cache.services.is_current = true;
        cache.slices.is_current = true;
        cache
    }

    fn card(namespace: &str, url: &str) -> BTreeMap<Key, Observed> {
        let key = Key {
            kind: Kind::AgentCard,
            namespace: namespace.to_owned(),
            name: "calc".to_owned(),
        };
        let observed = Observed {
            is_active: true,
            urls: vec![url.to_owned(), url.to_owned()],
            ..Observed::default()
        };
        BTreeMap::from([(key, observed)])
    }

    /// `AUTHORITY [READY] [NOT READY]` for each Service of the card.
    fn found(cache: &Cache, card: &BTreeMap<Key, Observed>) -> String {
        let cards = pods_of_cards(cache, card, MESH).unwrap();
        let services = cards.into_iter().flat_map(|(_, services)| services);
        services
            .map(|one| format!("{} {:?} {:?}", one.authority, one.ready, one.not_ready))
            .collect()
    }

    #[test]
    fn each_pod_of_a_service_has_one_address() {
        let one = ready("1", "10.0.0.1");
        let two = ready("2", "10.0.0.2");
        let dual_stack = vec![
            slice(81, std::slice::from_ref(&one)),
            slice(81, &[ready("1", "fd00::1")]),
        ];
        let states = [
            pod("1", "10.0.0.1", &json!({})),
            terminating("2", "10.0.0.2"),
            pod("3", "10.0.0.3", &json!({"ready": false})),
            pod("4", "10.0.0.4", &json!({"ready": true, "serving": false})),
            ready("5", "calc.example.com"),
        ];
        for (spec, slices, expected) in [
            (
                json!({}),
                vec![slice(81, &states)],
                "[10.0.0.1:81] [10.0.0.2:81, 10.0.0.3:81, 10.0.0.4:81]",
            ),
            // A named target port that differs between pods.
            (
                json!({}),
                vec![slice(82, &[two]), slice(81, std::slice::from_ref(&one))],
                "[10.0.0.1:81, 10.0.0.2:82] []",
            ),
            (
                json!({"ipFamilies": ["IPv4", "IPv6"]}),
                dual_stack.clone(),
                "[10.0.0.1:81] []",
            ),
            (
                json!({"ipFamilies": ["IPv6", "IPv4"]}),
                dual_stack.clone(),
                "[[fd00::1]:81] []",
            ),
            (json!({"clusterIP": "None"}), dual_stack, "[10.0.0.1:81] []"),
            // One pod in two slices.
            (
                json!({}),
                vec![
                    slice(81, &[terminating("1", "10.0.0.1")]),
                    slice(81, &[one]),
                ],
                "[] [10.0.0.1:81]",
            ),
        ] {
            let found = found(&cache(&spec, &slices), &card("a", URL));
            assert_eq!(found, format!("calc.a.svc.c:80 {expected}"));
        }
    }

    #[test]
    fn a_terminating_pod_loses_an_address_that_another_pod_has_taken() {
        let old = slice(81, &[terminating("old", "10.0.0.1")]);
        let mut new = slice(81, &[ready("new", "10.0.0.1")]);
        let pods = |new: &Value| {
            let cache = cache(&json!({}), &[old.clone(), new.clone()]);
            found(&cache, &card("a", URL))
        };
        assert_eq!(pods(&new), "calc.a.svc.c:80 [10.0.0.1:81] []");
        new["metadata"]["namespace"] = json!("b");
        assert_eq!(pods(&new), "");
    }

    #[test]
    fn a_tenants_card_gets_only_pods_of_its_namespace() {
        let mut foreign = ready("2", "10.0.0.2");
        foreign["targetRef"]["namespace"] = json!("b");
        let manual = json!({"addresses": ["10.0.0.3"]});
        let slices = [slice(81, &[ready("1", "10.0.0.1"), foreign, manual])];
        let selected = cache(&json!({}), &slices);
        let unselected = cache(&json!({"selector": null}), &slices);
        let all = "[10.0.0.1:81, 10.0.0.2:81, 10.0.0.3:81] []";
        let own = found(&selected, &card("a", URL));
        assert_eq!(own, "calc.a.svc.c:80 [10.0.0.1:81] []");
        assert_eq!(found(&selected, &card("b", URL)), "");
        assert_eq!(found(&unselected, &card("a", URL)), "");
        let operators = found(&unselected, &card("mesh", "http://calc.a"));
        assert_eq!(operators, format!("calc.a {all}"));
    }

    #[test]
    fn other_urls_have_no_pods_and_a_stale_watch_confirms_none() {
        let mut cache = cache(&json!({}), &[slice(81, &[ready("1", "10.0.0.1")])]);
        for url in [
            "http://calc.a.svc.c:81/",
            "http://calc-0.calc.a.svc.c/",
            "http://calc.a./",
            "https://calc.a.example.com/",
        ] {
            assert_eq!(found(&cache, &card("mesh", url)), "", "{url}");
        }
        cache.slices.is_current = false;
        assert_eq!(pods_of_cards(&cache, &card("a", URL), MESH), None);
    }

    #[test]
    fn a_headless_service_is_called_at_the_port_of_each_pod() {
        let slices = [
            slice(81, &[ready("1", "10.0.0.1")]),
            slice(82, &[terminating("2", "10.0.0.2")]),
        ];
        let headless = |target: Value, slices: &[Value]| {
            let ports = json!([{"name": "a2a", "port": 80, "targetPort": target}]);
            cache(&json!({"clusterIP": "None", "ports": ports}), slices)
        };
        let name = ("a".to_owned(), "calc".to_owned());
        let url = |cache: &Cache| {
            crate::endpoint::service_url(&name, &cache.service(&name).unwrap(), false, "c")
        };
        let named = headless(json!("web"), &slices);
        assert_eq!(url(&named).unwrap(), "http://calc.a.svc.c:81/");
        assert_eq!(url(&headless(json!(81), &[])), url(&named));
        assert!(
            url(&headless(json!("web"), &[]))
                .unwrap_err()
                .to_string()
                .contains("a port named `web`")
        );
        for (port, first, second) in [(80, 81, 82), (81, 81, 82), (82, 81, 82), (7, 7, 7)] {
            assert_eq!(
                found(&named, &card("a", &format!("http://calc.a:{port}"))),
                format!("calc.a:{port} [10.0.0.1:{first}] [10.0.0.2:{second}]")
            );
        }
    }
}
