//! Prevents a tenant's AgentCard from reaching another namespace through a Service
//! (CVE-2021-25740). The nucleus checks the rest of a URL, which needs no knowledge of Services.

use std::collections::BTreeMap;
use std::sync::Arc;

use url::Url;

use crate::cache::{Name, ServiceItem};
use crate::endpoint;

/// Why a tenant may not use a Service.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Forbidden {
    #[error(
        "the Service `{service}` is an ExternalName or has no selector, so it can lead out of the \
         namespace; give it a selector, or register the agent in the namespace `{mesh_namespace}`"
    )]
    NoSelector {
        service: String,
        mesh_namespace: String,
    },
    #[error(
        "spec.interfaces: `{url}` is not a Service of the namespace `{namespace}`; register it in \
         the namespace `{mesh_namespace}` instead"
    )]
    OtherNamespace {
        url: String,
        namespace: String,
        mesh_namespace: String,
    },
}

/// The mesh's namespace, and the cluster's DNS domain.
#[derive(Clone, Copy)]
pub(crate) struct MeshLocation<'a> {
    pub namespace: &'a str,
    pub domain: &'a str,
}

impl MeshLocation<'_> {
    pub fn is_tenant(self, namespace: &str) -> bool {
        namespace != self.namespace
    }

    /// A tenant's Service must select pods. An ExternalName or hand-written endpoints can lead
    /// anywhere.
    pub fn check_service(
        self,
        (namespace, name): &Name,
        service: &ServiceItem,
    ) -> Result<(), Forbidden> {
        if service.has_selector || !self.is_tenant(namespace) {
            return Ok(());
        }
        Err(Forbidden::NoSelector {
            service: name.clone(),
            mesh_namespace: self.namespace.to_owned(),
        })
    }

    /// Checks the Service that `url`, in a card of `namespace`, resolves to in the nucleus's pod.
    /// A Service that does not exist leads nowhere.
    pub fn check_url(
        self,
        namespace: &str,
        url: &str,
        services: &BTreeMap<Name, Arc<ServiceItem>>,
    ) -> Result<(), Forbidden> {
        let qualified = endpoint::qualify(url, namespace, self.domain);
        let parsed = Url::parse(qualified.as_deref().unwrap_or(url)).ok();
        let host = parsed.as_ref().and_then(Url::domain);
        let Some(host) = host.filter(|_| self.is_tenant(namespace)) else {
            return Ok(());
        };
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        // The pod's DNS search list completes a name without this suffix.
        let local = host.strip_suffix(&format!(".svc.{}", self.domain));
        let mut labels = local.unwrap_or(&host).rsplit('.');
        let last = labels.next().unwrap_or_default();
        let second_last = labels.next().unwrap_or_default();
        let find = |namespace: &str, name: &str| {
            services.get_key_value(&(namespace.to_owned(), name.to_owned()))
        };
        let in_mesh = || find(self.namespace, last).filter(|_| local.is_none());
        match find(last, second_last).or_else(in_mesh) {
            Some((name, service)) if name.0 == namespace => self.check_service(name, service),
            // The nucleus refuses a full name of another namespace, whether or not it exists.
            Some(_) if local.is_none() => Err(Forbidden::OtherNamespace {
                url: url.to_owned(),
                namespace: namespace.to_owned(),
                mesh_namespace: self.namespace.to_owned(),
            }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_tenants_card_leads_only_to_pods_of_its_namespace() {
        let pods = json!({"selector": {"app": "x"}});
        let services = [
            ("a", "own", pods.clone()),
            (
                "a",
                "alias",
                json!({"externalName": "private.b.svc.c", "selector": {"app": "x"}}),
            ),
            ("a", "manual", json!({"ports": [{"port": 80}]})),
            ("a", "empty", json!({"selector": {}})),
            ("b", "private", pods.clone()),
            ("mesh", "kgents", pods),
            ("mesh", "alias", json!({"externalName": "example.com"})),
        ];
        let services = BTreeMap::from(services.map(|(namespace, name, spec)| {
            let service = ServiceItem::of(serde_json::from_value(json!({"spec": spec})).unwrap());
            ((namespace.to_owned(), name.to_owned()), Arc::new(service))
        }));
        let namespace = "mesh";
        let domain = "c";
        let mesh = MeshLocation { namespace, domain };
        for (namespace, url, is_allowed) in [
            ("a", "http://own:8080/", true),
            ("a", "http://own-0.own.a.svc.c/", true),
            ("a", "http://absent/", true),
            ("a", "https://agents.example.com/", true),
            ("a", "http://alias/", false),
            ("a", "https://alias.a/", false),
            ("a", "http://alias.a.svc/", false),
            ("a", "http://ALIAS.a.svc.c.:80/", false),
            ("a", "http://any.alias.a.svc.c/", false),
            ("a", "http://manual/", false),
            ("a", "http://empty/", false),
            ("a", "https://private.b/", false),
            ("a", "https://private-0.private.b/", false),
            ("a", "https://kgents.mesh/", false),
            ("a", "https://kgents-0.kgents/", false),
            ("mesh", "http://alias/", true),
            ("mesh", "https://private.b/", true),
        ] {
            let checked = mesh.check_url(namespace, url, &services);
            assert_eq!(checked.is_ok(), is_allowed, "{url}: {checked:?}");
        }
    }
}
