//! Compares the cluster's resources with the nucleus's. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kgents_client::sync::{
    Changes, Content, Desired, Key, Kind, Observed, Problem, interface_urls,
};
use kgents_kubernetes_api::kinds;
use serde_json::Value;

use crate::cache::{Cache, Item, digest};
use crate::endpoint;
use crate::tenancy::{Forbidden, MeshLocation};

/// Resources in one request: each is one commit and one rebuild of the directory.
const BATCH: usize = 500;
/// A batch is closed beyond this size, well below what the nucleus reads.
const BATCH_BYTES: usize = 8 << 20;

/// A resource as it should be in the nucleus.
pub(crate) struct DesiredResource<'a> {
    item: &'a Item,
    pub digest: Cow<'a, str>,
    /// For an AgentCard: the URL of its Service if it has no interfaces, or why it has no
    /// usable endpoint.
    service: Option<Result<String, Problem>>,
}

/// `None` while that depends on Services and they are not known.
pub(crate) fn wanted<'a>(
    item: &'a Item,
    observed: Option<&Observed>,
    cache: &Cache,
    mesh: MeshLocation<'_>,
) -> Option<DesiredResource<'a>> {
    let has_endpoint =
        interface_urls(&item.document).next().is_some() || item.spec("program").is_some();
    let needs_services =
        item.key.kind == Kind::AgentCard && (!has_endpoint || mesh.is_tenant(&item.key.namespace));
    let service = if !needs_services {
        None
    } else if !cache.services.is_current {
        return None;
    } else {
        match check_tenancy(item, observed, cache, mesh) {
            Err(error) => Some(Err(Problem::new(Problem::FORBIDDEN, error.to_string()))),
            Ok(()) if has_endpoint => None,
            Ok(()) => Some(own_service(item, cache, mesh)),
        }
    };
    let digest = match &service {
        None => Cow::from(&item.digest),
        Some(url) => digest(&format!("{}{url:?}", item.digest)).into(),
    };
    Some(DesiredResource {
        item,
        digest,
        service,
    })
}

/// Checks a card's endpoints, and those of its last good version, which stays active if the new
/// version is invalid.
fn check_tenancy(
    item: &Item,
    observed: Option<&Observed>,
    cache: &Cache,
    mesh: MeshLocation<'_>,
) -> Result<(), Forbidden> {
    let in_force = observed.into_iter().flat_map(|observed| &observed.urls);
    interface_urls(&item.document)
        .chain(in_force.map(String::as_str))
        .try_for_each(|url| mesh.check_url(&item.key.namespace, url, &cache.services.items))
}

/// The URL of the Service that has a card's name.
fn own_service(item: &Item, cache: &Cache, mesh: MeshLocation<'_>) -> Result<String, Problem> {
    let name = item.name();
    let not_found = |why| Problem::new("ServiceNotFound", why);
    let service = cache.service(&name).ok_or_else(|| {
        not_found(format!(
            "there is no Service `{}` in this namespace; create it, or set `spec.interfaces`",
            item.key.name
        ))
    })?;
    mesh.check_service(&name, &service)
        .map_err(|error| Problem::new(Problem::FORBIDDEN, error.to_string()))?;
    let is_mcp = endpoint::is_mcp(item.spec("protocols"));
    endpoint::service_url(&name, &service, is_mcp, mesh.domain)
        .map_err(|error| not_found(error.to_string()))
}

impl DesiredResource<'_> {
    fn desired(self, domain: &str) -> Desired {
        let item = self.item;
        let mut document = item.document.clone();
        let written = document.pointer_mut("/spec/interfaces");
        for interface in written.and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(Value::String(url)) = interface.get_mut("url")
                && let Some(full) = endpoint::qualify(url, &item.key.namespace, domain)
            {
                *url = full;
            }
        }
        let content = self.service.transpose().map(|url| {
            if let (Some(url), Some(Value::Object(spec))) = (url, document.get_mut("spec")) {
                let is_mcp = endpoint::is_mcp(spec.get("protocols"));
                spec.insert("interfaces".to_owned(), endpoint::interfaces(&url, is_mcp));
            }
            Content::Document(document)
        });
        desired(item, self.digest.into_owned(), content)
    }
}

pub(crate) fn desired(item: &Item, digest: String, content: Result<Content, Problem>) -> Desired {
    Desired {
        key: item.key.clone(),
        uid: item.uid.clone(),
        created_ms: item.created_ms,
        digest,
        content,
    }
}

/// The result of a Reflex's build. Until there is one, the nucleus learns which calls must wait.
fn reflex(item: &Item, built: Option<&Desired>, observed: Option<&Observed>) -> Option<Desired> {
    let known = observed.map_or("", |observed| &observed.digest);
    match built.filter(|built| built.digest.starts_with(&item.digest)) {
        Some(built) => (built.digest != known).then(|| built.clone()),
        None if known.starts_with(&item.digest) => None,
        None => {
            let problem = Problem::new(Problem::BUILDING, "it is being compiled");
            let problem = with_spec(problem, item);
            let digest = format!("{}-building", item.digest);
            Some(desired(item, digest, Err(problem)))
        }
    }
}

/// Adds the fields from which the nucleus tells which calls the reflex guards.
pub(crate) fn with_spec(problem: Problem, item: &Item) -> Problem {
    let field = |key: &'static str| Some((key.to_owned(), item.spec(key)?.clone()));
    let fields = ["mode", "trigger", "then"].into_iter().filter_map(field);
    Problem {
        spec: Some(Box::new(Value::Object(fields.collect()))),
        ..problem
    }
}

/// The next batch of changes; empty when the nucleus is up to date.
pub(crate) fn next(
    cache: &Cache,
    built: &BTreeMap<Key, Desired>,
    observed: &BTreeMap<Key, Observed>,
    mesh: MeshLocation<'_>,
) -> Changes {
    let is_gone = |key: &&Key| {
        let name = (key.namespace.clone(), key.name.clone());
        cache
            .current(key.kind)
            .is_some_and(|all| !all.contains_key(&name))
    };
    let mut changes = Changes {
        apply: Vec::new(),
        delete: observed
            .keys()
            .filter(is_gone)
            .take(BATCH)
            .cloned()
            .collect(),
    };
    let has = |key: &Key, digest: &str| {
        observed
            .get(key)
            .is_some_and(|observed| observed.digest == digest)
    };
    let mut bytes = 0;
    for kind in kinds::ALL {
        let items = cache.current(kind).into_iter().flat_map(BTreeMap::values);
        let mut stale: Vec<DesiredResource<'_>> = items
            .filter_map(|item| wanted(item, observed.get(&item.key), cache, mesh))
            .filter(|wanted| !has(&wanted.item.key, &wanted.digest))
            .collect();
        // The oldest claim to a name must arrive first.
        stale.sort_by_key(|wanted| wanted.item.created_ms);
        for wanted in stale {
            if changes.apply.len() >= BATCH || bytes > BATCH_BYTES {
                return changes;
            }
            let desired = match kind {
                Kind::Reflex => {
                    let key = &wanted.item.key;
                    reflex(wanted.item, built.get(key), observed.get(key))
                }
                _ => Some(wanted.desired(mesh.domain)),
            };
            bytes += serde_json::to_vec(&desired).map_or(0, |json| json.len());
            changes.apply.extend(desired);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::ServiceItem;
    use serde_json::json;

    fn cache_with_card() -> (Cache, Key) {
        cache_with(&json!({"description": "adds"}))
    }

    fn cache_with(spec: &Value) -> (Cache, Key) {
        let object =
            json!({"metadata": {"name": "calc", "namespace": "a", "uid": "1"}, "spec": spec});
        let item = Item::of(Kind::AgentCard, serde_json::from_value(object).unwrap());
        let mut cache = Cache::default();
        let key = item.key.clone();
        let cards = cache.kinds.entry(Kind::AgentCard).or_default();
        cards.items.insert(item.name(), item.into());
        cards.is_current = true;
        (cache, key)
    }

    fn plan(cache: &Cache, observed: &BTreeMap<Key, Observed>) -> Changes {
        let namespace = "kgents";
        let domain = "c";
        next(
            cache,
            &BTreeMap::new(),
            observed,
            MeshLocation { namespace, domain },
        )
    }

    #[test]
    fn a_card_follows_its_service_and_is_sent_once() {
        let (mut cache, key) = cache_with_card();
        assert_eq!(plan(&cache, &BTreeMap::new()), Changes::default());
        cache.services.is_current = true;
        let missing = plan(&cache, &BTreeMap::new()).apply.remove(0);
        assert_eq!(missing.content.unwrap_err().reason, "ServiceNotFound");
        let observed = Observed {
            digest: missing.digest,
            ..Observed::default()
        };
        let observed = BTreeMap::from([(key, observed)]);
        assert_eq!(plan(&cache, &observed), Changes::default());
        let service = ServiceItem {
            ports: vec![(String::new(), 80)],
            has_selector: true,
            ..ServiceItem::default()
        };
        cache
            .services
            .items
            .insert(("a".into(), "calc".into()), service.into());
        let Ok(Content::Document(card)) = plan(&cache, &observed).apply.remove(0).content else {
            panic!("expected a document");
        };
        assert_eq!(
            card["spec"]["interfaces"][0]["url"],
            "http://calc.a.svc.c:80/"
        );
    }

    #[test]
    fn a_card_is_withdrawn_when_its_service_starts_to_lead_elsewhere() {
        let pods = json!({"selector": {"app": "calc"}, "ports": [{"port": 80}]});
        let alias = json!({"type": "ExternalName", "externalName": "private.b.svc.c"});
        for spec in [
            json!({}),
            json!({"interfaces": [{"url": "https://example.com"}, {"url": "http://calc"}]}),
            // The nucleus rejects this version, and keeps the last good one.
            json!({"interfaces": [{"url": "ftp://example.com"}]}),
        ] {
            let (mut cache, key) = cache_with(&spec);
            let mut serve = |service: &Value, observed: &BTreeMap<Key, Observed>| {
                let service = serde_json::from_value(json!({"spec": service})).unwrap();
                let name = ("a".to_owned(), "calc".to_owned());
                cache
                    .services
                    .items
                    .insert(name, ServiceItem::of(service).into());
                cache.services.is_current = true;
                plan(&cache, observed).apply.pop()
            };
            let accepted = serve(&pods, &BTreeMap::new()).unwrap();
            assert!(accepted.content.is_ok(), "{spec}");
            let observed = Observed {
                digest: accepted.digest,
                urls: vec!["http://calc.a.svc.c/".to_owned()],
                ..Observed::default()
            };
            let observed = BTreeMap::from([(key, observed)]);
            assert_eq!(serve(&pods, &observed), None);
            let refused = serve(&alias, &observed).unwrap().content.unwrap_err();
            assert_eq!(refused.reason, Problem::FORBIDDEN, "{spec}");
        }
    }

    #[test]
    fn a_reflex_is_announced_once_before_its_build_is_sent() {
        let spec = json!({"trigger": {"request": {"to": "calc"}}, "then": [{"deny": {}}]});
        let object =
            json!({"metadata": {"name": "guard", "namespace": "a", "uid": "1"}, "spec": spec});
        let item = Item::of(Kind::Reflex, serde_json::from_value(object).unwrap());
        let earlier = Observed {
            digest: "an earlier version".to_owned(),
            ..Observed::default()
        };
        let announced = reflex(&item, None, None).unwrap();
        assert_eq!(reflex(&item, None, Some(&earlier)), Some(announced.clone()));
        let problem = announced.content.unwrap_err();
        assert_eq!(problem.reason, Problem::BUILDING);
        assert_eq!(problem.spec.as_deref(), Some(&spec));
        let observed = Observed {
            digest: announced.digest,
            ..Observed::default()
        };
        assert_eq!(reflex(&item, None, Some(&observed)), None);
        let built = desired(&item, item.digest.clone(), Ok(Content::Document(spec)));
        assert_eq!(reflex(&item, Some(&built), Some(&observed)), Some(built));
    }

    #[test]
    fn nothing_is_deleted_while_its_watch_is_down() {
        let (mut cache, key) = cache_with_card();
        let observed = BTreeMap::from([(key.clone(), Observed::default())]);
        cache.kinds.get_mut(&Kind::AgentCard).unwrap().items.clear();
        assert_eq!(plan(&cache, &observed).delete, [key]);
        cache.kinds.get_mut(&Kind::AgentCard).unwrap().is_current = false;
        assert_eq!(plan(&cache, &observed), Changes::default());
    }
}
