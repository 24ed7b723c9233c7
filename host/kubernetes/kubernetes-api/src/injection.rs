//! The ConfigMap with what pods need for their sidecar. The chart writes the container and its
//! volumes, and the nucleus adds the mesh key, there and as the admission policy's parameter. The
//! nucleus also adds the [`AdminTrust`] that the controller needs.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::ConfigMap;
use kgents_client::sync::AdminTrust;
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::runtime::watcher::watch_object;
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::{Error, kinds, request};

const NAME: &str = "kgents-sidecar";
const MESH_KEY: &str = "meshKey";
const ADMIN_TRUST: &str = "adminTrust";
/// How long after a failed watch or write the next attempt starts.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Limits the rate of writes if another client keeps undoing them.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the keys in the ConfigMap and the MeshKey, which a deployment tool may replace. Watches
/// both, and writes one only when it differs. Runs until the future or the sender is dropped.
pub async fn publish_keys(
    client: &Client,
    namespace: &str,
    mesh_key: &str,
    mut admin_trust: watch::Receiver<Option<AdminTrust>>,
    report: impl Fn(Error),
) {
    let keep = async |holder: KeyHolder| loop {
        match holder.reconcile().await {
            // The chart defines the kind MeshKey only together with the admission policy.
            Err(error) if error.reason == Error::NOT_FOUND && holder.is_optional => {}
            Err(error) => report(error),
            Ok(()) => {}
        }
        tokio::time::sleep(RETRY_AFTER).await;
    };
    loop {
        let Ok(Some(trust)) = admin_trust
            .wait_for(Option::is_some)
            .await
            .map(|it| it.clone())
        else {
            return;
        };
        let [config_map, parameter] = KeyHolder::both(client, namespace, mesh_key, &trust);
        tokio::select! {
            _ = join(keep(config_map), keep(parameter)) => {}
            changed = admin_trust.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

/// Passes on each [`AdminTrust`] that the nucleus publishes, and each failure to read one. Runs
/// until the future is dropped.
pub async fn follow_admin_trust(
    client: &Client,
    namespace: &str,
    receive: impl Fn(Result<AdminTrust, Error>),
) {
    let api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    let what = format!("watch the ConfigMap `{NAME}`");
    loop {
        let watching = async {
            let mut states = pin!(watch_object(api.clone(), NAME).peekable());
            request(&what, states.as_mut().peek().map(|_| Ok(()))).await?;
            while let Some(state) = states.next().await {
                let config_map = state.map_err(|error| Error::of_watch(&what, &error))?;
                let data = config_map.and_then(|it| it.data).unwrap_or_default();
                if let Some(trust) = admin_trust(&data).transpose() {
                    receive(trust);
                }
            }
            Ok::<_, Error>(())
        };
        match watching.await {
            Err(error) if error.reason != Error::EXPIRED => receive(Err(error)),
            _ => {}
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// `None` until a nucleus has written to the ConfigMap. An earlier release writes only its mesh key.
fn admin_trust(data: &BTreeMap<String, String>) -> Result<Option<AdminTrust>, Error> {
    let Some(text) = data.get(ADMIN_TRUST) else {
        return Ok(data.contains_key(MESH_KEY).then_some(AdminTrust::Plaintext));
    };
    serde_json::from_str(text).map(Some).map_err(|error| Error {
        reason: "Invalid",
        message: format!("cannot read `{ADMIN_TRUST}` of the ConfigMap `{NAME}`: {error}"),
    })
}

/// An object that holds the mesh key.
struct KeyHolder {
    api: Api<DynamicObject>,
    kind: &'static str,
    is_optional: bool,
    /// The JSON pointer and the value of each field that the patch sets.
    fields: Vec<(String, String)>,
    patch: Patch<Value>,
    params: PatchParams,
}

impl KeyHolder {
    /// The ConfigMap and the MeshKey.
    fn both(client: &Client, namespace: &str, mesh_key: &str, trust: &AdminTrust) -> [Self; 2] {
        // One write has both, since a mesh key alone would make the controller use plain HTTP.
        let data = BTreeMap::from([
            (MESH_KEY, mesh_key.to_owned()),
            (ADMIN_TRUST, json!(trust).to_string()),
        ]);
        let in_data = |(key, value): (&&str, &String)| (format!("/data/{key}"), value.clone());
        let api = |kind| Api::namespaced_with(client.clone(), namespace, kind);
        let config_maps = kinds::named("", "v1", "ConfigMap", "configmaps");
        let keys = kinds::named("injection.kgents.io", "v1", "MeshKey", "meshkeys");
        let key = DynamicObject::new(NAME, &keys).data(json!({ "spec": { "key": mesh_key } }));
        [
            Self {
                api: api(&config_maps),
                kind: "ConfigMap",
                is_optional: false,
                fields: data.iter().map(in_data).collect(),
                patch: Patch::Merge(json!({ "data": data })),
                params: PatchParams::default(),
            },
            Self {
                api: api(&keys),
                kind: "MeshKey",
                is_optional: true,
                fields: vec![("/spec/key".to_owned(), mesh_key.to_owned())],
                patch: Patch::Apply(json!(key)),
                params: PatchParams::apply("kgents").force(),
            },
        ]
    }

    /// Writes the fields whenever the object lacks one, until the watch or a write fails.
    async fn reconcile(&self) -> Result<(), Error> {
        let what = format!("watch the {} `{NAME}`", self.kind);
        let mut states = pin!(watch_object(self.api.clone(), NAME).peekable());
        // The watcher's first request, a list, has no timeout of its own.
        request(&what, states.as_mut().peek().map(|_| Ok(()))).await?;
        while let Some(state) = states.next().await {
            let object = match state.map_err(|error| Error::of_watch(&what, &error)) {
                Ok(object) => object,
                // A role that is not the chart's may allow only writes.
                Err(error) if error.reason == Error::FORBIDDEN => return self.write().await,
                Err(error) if error.reason == Error::EXPIRED => break,
                Err(error) => return Err(error),
            };
            let has = |(pointer, value): &(String, String)| {
                let found = object.as_ref().and_then(|it| it.data.pointer(pointer));
                found.is_some_and(|found| found == value)
            };
            if !self.fields.iter().all(has) {
                self.write().await?;
                tokio::time::sleep(WRITE_PAUSE).await;
            }
        }
        Ok(())
    }

    async fn write(&self) -> Result<(), Error> {
        let what = format!("update the {} `{NAME}`", self.kind);
        let written = self.api.patch(NAME, &self.params, &self.patch);
        request(&what, written).await.map(drop)
    }
}

/// Creates a pod in `namespace` as a dry run, and returns whether it got a sidecar.
///
/// # Errors
/// When the pod is refused.
pub async fn dry_run(client: &Client, namespace: &str) -> Result<bool, Error> {
    let kind = kinds::named("", "v1", "Pod", "pods");
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &kind);
    // Passes the restricted Pod Security Standard, and quotas that require limits.
    let pod = DynamicObject::new("kgents-check", &kind).data(json!({ "spec": { "containers": [{
        "name": "check",
        "image": "kgents-check",
        "resources": { "limits": { "cpu": "100m", "memory": "64Mi" } },
        "securityContext": {
            "runAsNonRoot": true,
            "allowPrivilegeEscalation": false,
            "capabilities": { "drop": ["ALL"] },
            "seccompProfile": { "type": "RuntimeDefault" },
        },
    }] } }));
    let params = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let what = format!("create a pod in `{namespace}` (dry run)");
    let pod = request(&what, api.create(&params, &pod)).await?;
    let containers = pod.data.pointer("/spec/initContainers");
    let mut containers = containers.and_then(Value::as_array).into_iter().flatten();
    Ok(containers.any(|one| one.get("name").is_some_and(|name| name == NAME)))
}

/// The ConfigMap, as JSON.
///
/// # Errors
/// When it is missing or may not be read.
pub async fn read(client: &Client, namespace: &str) -> Result<Value, Error> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    Ok(json!(
        request("read the ConfigMap `kgents-sidecar`", api.get(NAME)).await?
    ))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;

    use super::*;

    /// Reconciles both objects with the key `ours`, and counts the writes. The mock API server lists
    /// an object with the key `listed`, reports a change to each of `changes`, and expires the watch.
    async fn writes(list_status: u16, listed: Option<&str>, changes: &[&str]) -> usize {
        let object = |key: &str| {
            json!({ "metadata": { "name": NAME, "resourceVersion": "1" },
                "data": { "meshKey": key, "adminTrust": r#""plaintext""# }, "spec": { "key": key } })
        };
        let failure = |code: u16| json!({ "kind": "Status", "status": "Failure", "code": code });
        let items = Vec::from_iter(listed.map(object));
        let list = match list_status {
            200 => json!({ "metadata": { "resourceVersion": "1" }, "items": items }),
            code => failure(code),
        };
        let event = |kind, object| format!("{}\n", json!({ "type": kind, "object": object }));
        let events = changes.iter().map(|key| event("MODIFIED", object(key)));
        let events: String = events.chain([event("ERROR", failure(410))]).collect();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (written, writes) = mpsc::channel();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let request = BufReader::new(&stream).lines().next().unwrap().unwrap();
                let (status, body) = if request.starts_with("PATCH") {
                    written.send(()).unwrap();
                    (200, object("ours").to_string())
                } else if request.contains("watch=true") {
                    (200, events.clone())
                } else {
                    (list_status, list.to_string())
                };
                let head = format!("connection: close\r\ncontent-length: {}", body.len());
                write!(stream, "HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}").unwrap();
                // Closing with unread input would reset the connection.
                std::thread::spawn(move || stream.read_to_end(&mut Vec::new()));
            }
        });
        let client = Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap();
        let [config_map, parameter] =
            KeyHolder::both(&client, "kgents", "ours", &AdminTrust::Plaintext);
        let results = join(config_map.reconcile(), parameter.reconcile()).await;
        assert_eq!(results, (Ok(()), Ok(())));
        writes.try_iter().count()
    }

    #[tokio::test]
    async fn the_mesh_key_is_written_only_when_it_differs() {
        assert_eq!(writes(200, Some("ours"), &["ours"]).await, 0);
        assert_eq!(writes(200, None, &["ours"]).await, 2);
        assert_eq!(writes(200, Some("other"), &["ours"]).await, 2);
        assert_eq!(writes(200, Some("ours"), &["other", "ours"]).await, 2);
    }

    #[test]
    fn the_controller_uses_plain_http_only_if_the_nucleus_has_published_no_certificate() {
        let read = |data: Value| admin_trust(&serde_json::from_value(data).unwrap());
        let tls = AdminTrust::Tls {
            id: "spiffe://mesh.local/replica".to_owned(),
            bundle: vec![vec![1, 2]],
        };
        assert_eq!(read(json!({ "container": "{}" })), Ok(None));
        let earlier = read(json!({ "meshKey": "key" }));
        assert_eq!(earlier, Ok(Some(AdminTrust::Plaintext)));
        let published = json!({ "meshKey": "key", "adminTrust": json!(tls).to_string() });
        assert_eq!(read(published), Ok(Some(tls)));
        assert!(read(json!({ "meshKey": "key", "adminTrust": "" })).is_err());
    }

    #[tokio::test]
    async fn the_mesh_key_is_written_if_it_may_not_be_read() {
        assert_eq!(writes(403, None, &[]).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_api_server_that_does_not_answer_is_reported() {
        // The kernel accepts the connection, but nothing reads from it.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap();
        let [config_map, _] = KeyHolder::both(&client, "kgents", "ours", &AdminTrust::Plaintext);
        let error = config_map.reconcile().await.unwrap_err();
        assert!(
            error.message.contains("did not answer"),
            "{}",
            error.message
        );
    }
}
