//! Compares the cluster's resources with the nucleus's. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kgents_client::sync::{Changes, Content, Desired, Key, Kind, Observed, Problem};
use kgents_kubernetes::kinds;
use serde_json::Value;

use crate::cache::{Cache, Item, digest};
use crate::endpoint;

/// Resources in one request: each is one commit and one rebuild of the directory.
const BATCH: usize = 500;
/// A batch is closed beyond this size, well below what the nucleus reads.
const BATCH_BYTES: usize = 8 << 20;

/// A resource as it should be in the nucleus.
pub(crate) struct Wanted<'a> {
    item: &'a Item,
    pub digest: Cow<'a, str>,
    /// For an AgentCard without interfaces: the URL of its Service.
    service: Option<Result<String, String>>,
}

/// `None` while that depends on Services and they are not known.
pub(crate) fn wanted<'a>(item: &'a Item, cache: &Cache, domain: &str) -> Option<Wanted<'a>> {
    let interfaces = item.spec("interfaces").and_then(Value::as_array);
    let has_endpoint =
        interfaces.is_some_and(|all| !all.is_empty()) || item.spec("program").is_some();
    if item.key.kind != Kind::AgentCard || has_endpoint {
        let (digest, service) = (Cow::from(&item.digest), None);
        return Some(Wanted {
            item,
            digest,
            service,
        });
    }
    if !cache.services.is_current {
        return None;
    }
    let name = item.name();
    let url = match cache.services.items.get(&name) {
        Some(service) => {
            let is_mcp = endpoint::is_mcp(item.spec("protocols"));
            endpoint::service_url(&name, service, is_mcp, domain)
        }
        None => Err(format!(
            "there is no Service `{}` in this namespace; create it, or set `spec.interfaces`",
            item.key.name
        )),
    };
    Some(Wanted {
        item,
        digest: digest(&format!("{}{url:?}", item.digest)).into(),
        service: Some(url),
    })
}

impl Wanted<'_> {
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
        let content = content.map_err(|why| Problem::new("ServiceNotFound", why));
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

/// The next batch of changes; empty when the nucleus is up to date.
pub(crate) fn next(
    cache: &Cache,
    built: &BTreeMap<Key, Desired>,
    observed: &BTreeMap<Key, Observed>,
    domain: &str,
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
    let has = |key: &Key, digest: &str| observed.get(key).is_some_and(|one| one.digest == digest);
    let mut bytes = 0;
    for kind in kinds::ALL {
        let items = cache.current(kind).into_iter().flat_map(BTreeMap::values);
        let mut stale: Vec<Wanted<'_>> = items
            .filter_map(|item| wanted(item, cache, domain))
            .filter(|wanted| !has(&wanted.item.key, &wanted.digest))
            .collect();
        // The oldest claim to a name must arrive first.
        stale.sort_by_key(|wanted| wanted.item.created_ms);
        for wanted in stale {
            if changes.apply.len() >= BATCH || bytes > BATCH_BYTES {
                return changes;
            }
            let desired = match kind {
                Kind::Reflex => built
                    .get(&wanted.item.key)
                    .filter(|one| one.digest.starts_with(&*wanted.digest))
                    .filter(|one| !has(&one.key, &one.digest))
                    .cloned(),
                _ => Some(wanted.desired(domain)),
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
        let object = json!({"metadata": {"name": "calc", "namespace": "a", "uid": "1"},
            "spec": {"description": "adds"}});
        let item = Item::of(Kind::AgentCard, serde_json::from_value(object).unwrap());
        let (mut cache, key) = (Cache::default(), item.key.clone());
        let cards = cache.kinds.entry(Kind::AgentCard).or_default();
        cards.items.insert(item.name(), item.into());
        cards.is_current = true;
        (cache, key)
    }

    fn plan(cache: &Cache, observed: &BTreeMap<Key, Observed>) -> Changes {
        next(cache, &BTreeMap::new(), observed, "c")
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
    fn nothing_is_deleted_while_its_watch_is_down() {
        let (mut cache, key) = cache_with_card();
        let observed = BTreeMap::from([(key.clone(), Observed::default())]);
        cache.kinds.get_mut(&Kind::AgentCard).unwrap().items.clear();
        assert_eq!(plan(&cache, &observed).delete, [key]);
        cache.kinds.get_mut(&Kind::AgentCard).unwrap().is_current = false;
        assert_eq!(plan(&cache, &observed), Changes::default());
    }
}
