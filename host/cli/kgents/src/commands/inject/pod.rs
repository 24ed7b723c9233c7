//! The parts of an injection that depend on the pod. The chart's admission policy has the same rules.

use serde_json::{Value, json};

const ADMIN_PORT: u64 = 8424;
/// Kubernetes' default `terminationGracePeriodSeconds`.
const GRACE_SECONDS: u64 = 30;
/// The part of the grace period that is left for sending the last audit records.
const FLUSH_SECONDS: u64 = 5;
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

/// Sets the sidecar's resources, drain time and probes, and makes the matching changes to the pod.
pub fn configure(pod: &mut Value, sidecar: &mut Value, pull_secrets: &[Value]) {
    for resource in ["cpu", "memory"] {
        for bound in ["request", "limit"] {
            if let Some(amount) = annotation(pod, &format!("sidecar-{resource}-{bound}")) {
                set(
                    sidecar,
                    &["resources", &format!("{bound}s"), resource],
                    amount.into(),
                );
            }
        }
    }
    let drain = json!({ "name": "KGENTS_DRAIN_TIMEOUT", "value": drain_timeout(pod) });
    add(sidecar, &["env"], drain);
    for argument in forward_probes(pod) {
        add(sidecar, &["args"], argument.into());
    }
    for secret in pull_secrets {
        add(pod, &["spec", "imagePullSecrets"], secret.clone());
    }
    if let Some(volumes @ Value::Null) = entry(pod, &["metadata", "annotations", SAFE_TO_EVICT]) {
        *volumes = "kgents-data".into();
    }
}

fn drain_timeout(pod: &Value) -> String {
    let grace = pod.pointer("/spec/terminationGracePeriodSeconds");
    let grace = grace.and_then(Value::as_u64).unwrap_or(GRACE_SECONDS);
    let default = || format!("{}s", grace.saturating_sub(FLUSH_SECONDS).max(1));
    annotation(pod, "drain-timeout").map_or_else(default, str::to_owned)
}

/// Redirects the probes to the sidecar, if the pod accepts calls. Returns the sidecar's arguments.
fn forward_probes(pod: &mut Value) -> Vec<String> {
    let is_wanted = annotation(pod, "upstream").is_some_and(|url| !url.is_empty())
        && annotation(pod, "forward-probes") != Some("false");
    let earlier: Vec<String> = items(pod, "/spec/initContainers")
        .filter(|container| text(container, "name") == "kgents-sidecar")
        .flat_map(|container| items(container, "/args"))
        .filter_map(|argument| argument.as_str().map(str::to_owned))
        .collect();
    let mut arguments = Vec::new();
    for kind in ["startup", "readiness", "liveness"] {
        let field = format!("{kind}Probe");
        let containers = pod.pointer_mut("/spec/containers");
        for container in containers
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            let name = format!("{}-{kind}", text(container, "name"));
            let prefix = format!("--probe={name}=");
            let path = format!("/probes/{name}");
            // After an earlier injection, only the sidecar has the probe's original target.
            if container
                .pointer(&format!("/{field}/httpGet/path"))
                .and_then(Value::as_str)
                == Some(&path)
            {
                arguments.extend(earlier.iter().find(|one| one.starts_with(&prefix)).cloned());
            } else if is_wanted
                && let Some(url) = probe_url(container, &field)
                && let Some(probe) = container.get_mut(&field).and_then(Value::as_object_mut)
            {
                probe.remove("tcpSocket");
                probe.insert(
                    "httpGet".to_owned(),
                    json!({ "path": path, "port": ADMIN_PORT }),
                );
                arguments.push(format!("{prefix}{url}"));
            }
        }
    }
    arguments
}

/// The probe's target on loopback, if the sidecar can send the same request.
fn probe_url(container: &Value, field: &str) -> Option<String> {
    let probe = container.get(field)?;
    let http = probe.get("httpGet");
    let action = http.or_else(|| probe.get("tcpSocket"))?;
    let port = action.get("port")?;
    let port = port.as_u64().or_else(|| {
        let named = items(container, "/ports").find(|one| one.get("name") == Some(port));
        named?.get("containerPort")?.as_u64()
    })?;
    let has_headers = items(action, "/httpHeaders").next().is_some();
    if port == ADMIN_PORT || has_headers || !text(action, "host").is_empty() {
        return None;
    }
    if http.is_none() {
        return Some(format!("tcp://127.0.0.1:{port}"));
    }
    let scheme = if text(action, "scheme") == "HTTPS" {
        "https"
    } else {
        "http"
    };
    let path = text(action, "path");
    let path = path.strip_prefix('/').unwrap_or(path);
    Some(format!("{scheme}://127.0.0.1:{port}/{path}"))
}

fn annotation<'a>(pod: &'a Value, name: &str) -> Option<&'a str> {
    pod.pointer(&format!("/metadata/annotations/kgents.io~1{name}"))?
        .as_str()
}

fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn items<'a>(object: &'a Value, pointer: &str) -> std::slice::Iter<'a, Value> {
    let list = object.pointer(pointer).and_then(Value::as_array);
    list.map(|list| list.iter()).unwrap_or_default()
}

/// The value at `path`, created as null if it is missing.
fn entry<'a>(root: &'a mut Value, path: &[&str]) -> Option<&'a mut Value> {
    path.iter().try_fold(root, |parent, key| {
        if parent.is_null() {
            *parent = json!({});
        }
        Some(parent.as_object_mut()?.entry(*key).or_insert(Value::Null))
    })
}

fn set(root: &mut Value, path: &[&str], value: Value) {
    if let Some(place) = entry(root, path) {
        *place = value;
    }
}

/// Appends `item` to the list at `path`, unless it is there.
fn add(root: &mut Value, path: &[&str], item: Value) {
    match entry(root, path) {
        Some(Value::Array(list)) if !list.contains(&item) => list.push(item),
        Some(place @ Value::Null) => *place = Value::Array(vec![item]),
        _ => {}
    }
}
