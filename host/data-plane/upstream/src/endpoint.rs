//! Resolves the endpoints of a card that cannot be called as written (missing, relative, or on a
//! wildcard address) against the card's own URL, and applies an endpoint given by the user.

use kgents_types::Payload;
use serde_json::json;
use url::Url;

/// Where a card is looked for below an agent's base URL, in order. The second is from A2A 0.2.
const WELL_KNOWN: [&str; 2] = [".well-known/agent-card.json", ".well-known/agent.json"];
/// Members of a card that list interfaces.
const LISTS: [&str; 3] = [
    "supportedInterfaces",
    "supported_interfaces",
    "additionalInterfaces",
];

/// The URLs at which to look for a card, given its own URL or its agent's base URL.
pub fn card_urls(given: &str) -> Vec<String> {
    let mut urls = vec![given.to_owned()];
    let Ok(url) = Url::parse(given) else {
        return urls;
    };
    if url.path().ends_with(".json") && !url.path().contains("/.well-known/") {
        return urls;
    }
    for path in WELL_KNOWN {
        let Ok(mut candidate) = base(&url).join(path) else {
            continue;
        };
        candidate.set_query(url.query());
        if candidate != url {
            urls.push(candidate.into());
        }
    }
    urls
}

/// Whether a JSON document is meant as a card, unlike a status page at an agent's base URL.
pub fn is_card(document: &Payload) -> bool {
    let has = |name: &&str| document.member(name).is_some();
    let marks = ["url", "skills", "capabilities", "protocolVersion"];
    (has(&"name") && marks.iter().chain(&LISTS).any(has)) || has(&"spec")
}

/// Whether two URLs have the same scheme, host and port.
pub fn is_same_origin(one: &str, other: &str) -> bool {
    let origin = |url| Url::parse(url).map(|url| url.origin());
    matches!((origin(one), origin(other)), (Ok(one), Ok(other)) if one == other)
}

/// The card with endpoints that can be called. `source` is the URL it was fetched by. With
/// `endpoint`, the card keeps its preferred HTTP interface only, at that URL.
///
/// A card that changes loses its signatures: its signer did not vouch for the new endpoint.
pub fn resolve(card: Payload, source: Option<&str>, endpoint: Option<&str>) -> Payload {
    let source = source.and_then(|source| Url::parse(source).ok());
    let changed = match (endpoint, source) {
        (Some(endpoint), _) => replaced(&card, endpoint),
        (None, Some(source)) if card.member("apiVersion").is_none() => resolved(&card, &source),
        _ => return card,
    };
    if changed == card {
        return card;
    }
    changed.amended(&[("signatures", None)])
}

fn replaced(card: &Payload, endpoint: &str) -> Payload {
    let at_endpoint = |interface: &Payload| with_url(interface, endpoint);
    let first = |list: Payload| {
        let interfaces = list.elements();
        let preferred = interfaces
            .iter()
            .find(|interface| !is_grpc(interface))
            .or(interfaces.first());
        preferred.map(|interface| Payload::of(&[at_endpoint(interface)]))
    };
    if let Some(spec) = card
        .member("spec")
        .filter(|_| card.member("apiVersion").is_some())
    {
        let protocols = spec.member("protocols").map(|all| all.elements());
        let protocol = protocols.unwrap_or_default().first().and_then(text);
        let is_mcp = protocol.is_some_and(|name| name.to_ascii_lowercase().starts_with("mcp"));
        let binding = if is_mcp { "MCP" } else { "JSONRPC" };
        let new = || Payload::of(&json!([{ "url": endpoint, "binding": binding }]));
        let interfaces = spec
            .member("interfaces")
            .and_then(first)
            .unwrap_or_else(new);
        let spec = spec.amended(&[("interfaces", Some(interfaces))]);
        return card.amended(&[("spec", Some(spec))]);
    }
    let [current, snake_case, additional] = LISTS;
    at_endpoint(card).amended(&[
        (current, card.member(current).and_then(first)),
        (snake_case, card.member(snake_case).and_then(first)),
        (additional, None),
    ])
}

fn resolved(card: &Payload, source: &Url) -> Payload {
    let resolve_one = |interface: &Payload| {
        let written = interface.member("url").as_ref().and_then(text);
        match resolve_url(&written.unwrap_or_default(), source, is_grpc(interface)) {
            Some(url) => with_url(interface, url.as_str()),
            None => interface.clone(),
        }
    };
    let list = |name| {
        card.member(name)
            .map(|all| all.elements())
            .unwrap_or_default()
    };
    let [current, snake_case, _] = LISTS;
    let is_old = list(current).is_empty() && list(snake_case).is_empty();
    let mut card = if is_old {
        resolve_one(card)
    } else {
        card.clone()
    };
    for name in LISTS {
        let written = list(name);
        let interfaces: Vec<Payload> = written.iter().map(resolve_one).collect();
        if interfaces != written {
            card = card.amended(&[(name, Some(Payload::of(&interfaces)))]);
        }
    }
    card
}

/// Resolves an endpoint in a card fetched from `source`; `None` to keep it as written.
fn resolve_url(written: &str, source: &Url, is_grpc: bool) -> Option<Url> {
    let authority = written.split('/').next().unwrap_or_default();
    let port = authority
        .rsplit_once(':')
        .map(|(_, port)| port.parse::<u16>());
    let lacks_scheme = matches!(port, Some(Ok(_)));
    let mut url = match Url::parse(written) {
        _ if lacks_scheme => Url::parse(&format!("http://{written}")).ok()?,
        Ok(url) => url,
        Err(_) if is_grpc => return None,
        Err(_) => return base(source).join(written).ok(),
    };
    let is_wildcard = match url.host()? {
        url::Host::Ipv4(address) => address.is_unspecified(),
        url::Host::Ipv6(address) => address.is_unspecified(),
        url::Host::Domain(_) => false,
    };
    if !is_wildcard {
        return (lacks_scheme && !is_grpc).then_some(url);
    }
    url.set_host(source.host_str()).ok()?;
    // The card came from the same server, perhaps through a mapped port or a TLS proxy.
    // gRPC is served on a port of its own.
    if !is_grpc {
        url.set_scheme(source.scheme()).ok()?;
        url.set_port(source.port()).ok()?;
    }
    Some(url)
}

/// The agent's base URL, ending in a slash, from that URL or from the URL of its card.
fn base(url: &Url) -> Url {
    let path = url.path();
    let prefix = match path.split_once("/.well-known/") {
        Some((prefix, _)) => prefix,
        None if path.ends_with(".json") => path.rsplit_once('/').map_or("", |(folder, _)| folder),
        None => path.trim_end_matches('/'),
    };
    let mut base = url.clone();
    base.set_path(&format!("{prefix}/"));
    base.set_query(None);
    base.set_fragment(None);
    base
}

fn is_grpc(interface: &Payload) -> bool {
    let names = [
        "protocolBinding",
        "preferredTransport",
        "transport",
        "binding",
    ];
    let mut bindings = names
        .iter()
        .filter_map(|name| text(&interface.member(name)?));
    bindings.any(|binding| binding.eq_ignore_ascii_case("grpc"))
}

fn with_url(interface: &Payload, url: &str) -> Payload {
    interface.amended(&[("url", Some(Payload::of(&url)))])
}

fn text(value: &Payload) -> Option<String> {
    serde_json::from_slice(value.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_codecs::Card;

    const SOURCE: &str = "https://a.example:8443/team/.well-known/agent-card.json";

    fn urls(card: &serde_json::Value, endpoint: Option<&str>) -> Vec<String> {
        let card = Card::parse(resolve(Payload::of(card), Some(SOURCE), endpoint)).unwrap();
        card.interfaces
            .into_iter()
            .map(|interface| interface.url)
            .collect()
    }

    #[test]
    fn an_endpoint_that_cannot_be_called_is_resolved_against_the_cards_url() {
        for (written, expected) in [
            (None, "https://a.example:8443/team/"),
            (Some(""), "https://a.example:8443/team/"),
            (Some("/rpc"), "https://a.example:8443/rpc"),
            (Some("rpc"), "https://a.example:8443/team/rpc"),
            (
                Some("http://0.0.0.0:9999/rpc"),
                "https://a.example:8443/rpc",
            ),
            (Some("http://[::]:9999"), "https://a.example:8443/"),
            (Some("b.example:81/rpc"), "http://b.example:81/rpc"),
            (Some("http://b.example"), "http://b.example"),
        ] {
            let old = json!({"name": "a", "url": written});
            let current = json!({"name": "a", "supportedInterfaces": [{"url": written}]});
            assert_eq!(urls(&old, None), [expected]);
            assert_eq!(urls(&current, None), [expected]);
        }
        let grpc = json!({"url": "0.0.0.0:50051", "protocolBinding": "GRPC"});
        let card = json!({"name": "a", "supportedInterfaces": [grpc]});
        assert_eq!(urls(&card, None), ["http://a.example:50051/"]);
    }

    #[test]
    fn a_given_endpoint_replaces_all_others() {
        let wrong = "http://localhost:8000/";
        let right = "http://b.example/";
        let more = json!([{"url": wrong, "transport": "HTTP+JSON"}]);
        let head = json!({"name": "a"});
        for card in [
            json!({"name": "a", "url": wrong, "additionalInterfaces": more}),
            json!({"name": "a", "supportedInterfaces": [{"url": wrong}, {"url": wrong}]}),
            json!({"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": head, "spec": {"description": ""}}),
        ] {
            assert_eq!(urls(&card, Some(right)), [right]);
        }
    }

    #[test]
    fn only_a_card_that_changes_loses_its_signatures() {
        let card = |url| Payload::of(&json!({"name": "a", "url": url, "signatures": [{}]}));
        let absolute = card("http://b.example");
        assert_eq!(resolve(absolute.clone(), Some(SOURCE), None), absolute);
        for changed in [
            resolve(card("/"), Some(SOURCE), None),
            resolve(absolute, None, Some(SOURCE)),
        ] {
            assert_eq!(changed.member("signatures"), None);
        }
    }

    #[test]
    fn a_card_is_looked_for_below_the_path_prefix() {
        let old = "https://a.example:8443/team/.well-known/agent.json";
        let base = "https://a.example:8443/team";
        assert_eq!(card_urls(base), [base, SOURCE, old]);
        assert_eq!(card_urls(SOURCE), [SOURCE, old]);
        assert_eq!(
            card_urls("http://a/cards/a.json"),
            ["http://a/cards/a.json"]
        );
    }
}
