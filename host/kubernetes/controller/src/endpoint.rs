//! Turns Services and short host names into URLs that the nucleus can call from its namespace.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};
use url::Url;

use crate::cache::{Name, ServiceItem};

/// Why a Service has no port for an agent.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PortError {
    #[error("the Service `{service}` has no port `{port}`; correct `kgents.io/port`")]
    NotFound { service: String, port: String },
    #[error("the Service `{service}` has no port, or is an ExternalName")]
    NoPorts { service: String },
    #[error(
        "found no pod of the headless Service `{service}` with a port named `{port}`; start one, \
         or set `targetPort` to a number"
    )]
    UnresolvedTarget { service: String, port: String },
}

/// The URL of a Service as an agent. The annotations `kgents.io/port` and `kgents.io/path`
/// choose; else it is the port named after the protocol, `http`, or the first.
pub(crate) fn service_url(
    (namespace, name): &Name,
    service: &ServiceItem,
    is_mcp: bool,
    domain: &str,
) -> Result<String, PortError> {
    let (protocol, path) = if is_mcp {
        ("mcp", "/mcp")
    } else {
        ("a2a", "/")
    };
    let find = |wanted: &str| {
        let mut ports = service.ports.iter();
        ports.find(|(name, number)| name == wanted || number.to_string() == wanted)
    };
    let port = match service.annotations.get("port") {
        Some(wanted) => find(wanted).ok_or_else(|| PortError::NotFound {
            service: name.clone(),
            port: wanted.clone(),
        })?,
        None => find(protocol)
            .or_else(|| find("http"))
            .or(service.ports.first())
            .ok_or_else(|| PortError::NoPorts {
                service: name.clone(),
            })?,
    };
    // DNS returns the pods of a headless Service, and nothing translates the port.
    let port = match service.target_ports.get(&port.0) {
        None => port.1,
        Some(IntOrString::Int(number)) => *number,
        Some(IntOrString::String(target)) => {
            return Err(PortError::UnresolvedTarget {
                service: name.clone(),
                port: target.clone(),
            });
        }
    };
    let path = service.annotations.get("path").map_or(path, String::as_str);
    let path = path.trim_start_matches('/');
    Ok(format!(
        "http://{name}.{namespace}.svc.{domain}:{port}/{path}"
    ))
}

/// Whether an AgentCard's `protocols` start with MCP.
pub(crate) fn is_mcp(protocols: Option<&Value>) -> bool {
    let first = protocols.and_then(|all| all.get(0)?.as_str());
    first.is_some_and(|name| name.to_ascii_lowercase().starts_with("mcp"))
}

/// The `interfaces` of an AgentCard that is reached at this URL.
pub(crate) fn interfaces(url: &str, is_mcp: bool) -> Value {
    json!([{ "url": url, "binding": if is_mcp { "MCP" } else { "JSONRPC" } }])
}

/// Completes the host names `NAME`, `NAME.NAMESPACE` and `NAME.ANY.svc` as a pod of `namespace`
/// would. `None` for any other URL.
pub(crate) fn qualify(url: &str, namespace: &str, domain: &str) -> Option<String> {
    let mut url = Url::parse(url).ok()?;
    let host = url.domain()?;
    let host = match host.split('.').collect::<Vec<_>>()[..] {
        [name] => format!("{name}.{namespace}.svc.{domain}"),
        [_, second] if second == namespace => format!("{host}.svc.{domain}"),
        [_, _, "svc"] => format!("{host}.{domain}"),
        _ => return None,
    };
    url.set_host(Some(&host)).ok()?;
    Some(url.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_host_is_one_of_the_resources_namespace() {
        for (written, expected) in [
            ("http://calc:80/a", Some("http://calc.team.svc.c.local/a")),
            (
                "http://calc.team:81",
                Some("http://calc.team.svc.c.local:81/"),
            ),
            (
                "http://calc.other.svc/",
                Some("http://calc.other.svc.c.local/"),
            ),
            ("https://example.com/", None),
            ("http://10.0.0.1/", None),
        ] {
            assert_eq!(qualify(written, "team", "c.local").as_deref(), expected);
        }
    }

    #[test]
    fn a_port_is_chosen_by_annotation_then_by_name() {
        let mut service = ServiceItem {
            ports: vec![
                ("metrics".into(), 9),
                ("http".into(), 80),
                ("mcp".into(), 81),
            ],
            ..ServiceItem::default()
        };
        let name = ("t".to_owned(), "s".to_owned());
        let url = |service: &ServiceItem, is_mcp| service_url(&name, service, is_mcp, "c");
        assert_eq!(url(&service, false).unwrap(), "http://s.t.svc.c:80/");
        assert_eq!(url(&service, true).unwrap(), "http://s.t.svc.c:81/mcp");
        service.annotations.insert("port".into(), "9".into());
        service.annotations.insert("path".into(), "@evil".into());
        assert_eq!(url(&service, false).unwrap(), "http://s.t.svc.c:9/@evil");
        service.annotations.insert("port".into(), "grpc".into());
        assert!(
            url(&service, false)
                .unwrap_err()
                .to_string()
                .contains("no port `grpc`")
        );
    }
}
