//! A client that speaks the sidecar protocol itself, with the identity that any pod can get.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};

use kgents_peer::items::RECEIPT_KEY;
use kgents_peer::receipt::ReceiptKey;
use kgents_replication::signing::{PublicKey, Scope};
use kgents_replication::{Cursor, Update};
use kgents_svid::Credentials;
use kgents_tests::{Mesh, Sidecar};
use serde_json::{Value, json};

use super::identity::{authorities, connect, now_ms, post_bytes, post_raw, svid};

pub struct Pod {
    /// The id of its sidecar.
    pub id: String,
    /// Its replica of the mesh state, by key.
    pub items: BTreeMap<String, Vec<u8>>,
    pub credentials: Credentials,
    address: String,
    /// `spiffe://TRUST_DOMAIN`.
    domain: String,
    mesh_key: PublicKey,
    cursor: Cursor,
    shipped: u64,
}

impl Pod {
    /// A sidecar of `ACCOUNT.NAMESPACE` or of an agent, after its first sync.
    pub fn start(mesh: &Mesh, name: &str) -> Self {
        let shown = mesh.json(&["identity", "show"]);
        let domain = format!("spiffe://{}", shown["trust_domain"].as_str().unwrap());
        let id = format!("{domain}/agents/{name}");
        let mut pod = Self {
            id: format!("{name}-00000000"),
            items: BTreeMap::new(),
            credentials: svid(mesh, &authorities(mesh), &id, now_ms()),
            address: mesh.nucleus_url()["http://".len()..].to_owned(),
            domain,
            mesh_key: shown["mesh_key"].as_str().unwrap().parse().unwrap(),
            cursor: Cursor::default(),
            shipped: 0,
        };
        pod.sync();
        pod
    }

    /// Its TLS settings for the server with this path in its SPIFFE ID.
    pub fn client(&self, path: &str) -> rustls::ClientConfig {
        let id = format!("{}/{path}", self.domain);
        self.credentials.client(&id).unwrap()
    }

    /// The name of a new event of this time, with a valid receipt for the agent `callee`.
    pub fn receipt(&self, callee: &str, at_ms: u64) -> String {
        let event = kgents_audit::event_name(at_ms, [(); 5].map(|()| fastrand::u8(..)));
        ReceiptKey::new(&self.items[RECEIPT_KEY]).attach(&event, callee)
    }

    /// The body of an A2A request to the sidecar of `callee`, as an honest sidecar writes it.
    pub fn peer_call(&self, callee: &str, method: &str, params: &Value) -> Value {
        json!({
            "target": { "agent": callee }, "request": { "a2a": [method, params] },
            "context": { "traceparent": "", "propagated": [] }, "headers": [],
            "event": self.receipt(callee, now_ms()),
        })
    }

    /// Posts a [`Self::peer_call`] to a sidecar's port. Returns the whole HTTP response.
    pub fn post_to(&self, sidecar: &Sidecar, call: &Value) -> String {
        let (identity, _) = sidecar.id().rsplit_once('-').unwrap();
        post_bytes(
            self.client(&format!("agents/{identity}")),
            sidecar.inbound(),
            "/v1/sidecar/call",
            call.to_string().as_bytes(),
        )
    }

    /// Calls a sidecar's agent with a valid receipt, but applies no rule and reports no usage.
    pub fn call_directly(&self, sidecar: &Sidecar, method: &str, params: &Value) -> String {
        let (identity, _) = sidecar.id().rsplit_once('-').unwrap();
        let agent = identity.split('.').next().unwrap();
        self.post_to(sidecar, &self.peer_call(agent, method, params))
    }

    /// The status and body of a request to `/v1/sidecar/ROUTE`; 0 if there is no response.
    pub fn post(&self, route: &str, body: &Value) -> (u16, Vec<u8>) {
        let response = post_raw(
            self.client("nucleus"),
            &self.address,
            &format!("/v1/sidecar/{route}"),
            body.to_string().as_bytes(),
        );
        let Some(end) = response.windows(4).position(|window| window == b"\r\n\r\n") else {
            return (0, Vec::new());
        };
        let status = String::from_utf8_lossy(&response[9..12]).parse().unwrap();
        (status, response[end + 4..].to_vec())
    }

    /// The responses to `count` such requests, which are all sent at once on one connection.
    pub fn pipeline(&self, route: &str, body: &Value, count: usize) -> String {
        let body = body.to_string();
        let request = |connection: &str| {
            let head = format!(
                "host: localhost\r\nconnection: {connection}\r\ncontent-length: {}",
                body.len()
            );
            format!("POST /v1/sidecar/{route} HTTP/1.1\r\n{head}\r\n\r\n{body}")
        };
        let requests = request("keep-alive").repeat(count - 1) + request("close").as_str();
        let mut tls = connect(self.client("nucleus"), &self.address);
        tls.write_all(requests.as_bytes()).unwrap();
        let mut responses = Vec::new();
        let _ = tls.read_to_end(&mut responses);
        String::from_utf8_lossy(&responses).into_owned()
    }

    /// The JSON of a request that must succeed.
    pub fn ask(&self, route: &str, body: &Value) -> Value {
        let (status, body) = self.post(route, body);
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
        serde_json::from_slice(&body).unwrap()
    }

    /// Applies the next delta. Blocks for two seconds if nothing changed.
    pub fn sync(&mut self) {
        let status = json!({
            "id": self.id, "version": "1", "address": null, "cursor": self.cursor,
            "records": self.shipped, "nonce": "n", "sends_receipts": true,
        });
        let (code, signed) = self.post("sync", &status);
        assert_eq!(code, 200, "{}", String::from_utf8_lossy(&signed));
        let scope = Scope {
            purpose: "kgents sync v1",
            nonce: "n",
        };
        let update: Update<'_> = self.mesh_key.verify(scope, &signed).unwrap();
        for key in update.removed(self.items.keys().map(String::as_str)) {
            self.items.remove(&key);
        }
        for (key, value) in &update.items {
            self.items
                .extend(value.map(|value| ((*key).to_owned(), value.to_vec())));
        }
        self.cursor = update.cursor;
    }

    /// Replaces the replica with a full snapshot, without blocking.
    pub fn snapshot(&mut self) {
        self.cursor = Cursor::default();
        self.sync();
    }

    /// The keys below `agent/`, `endpoint/`, `policies/` or `reflex/`, without that prefix.
    pub fn names(&self, prefix: &str) -> Vec<&str> {
        let keys = self.items.keys();
        keys.filter_map(|key| key.strip_prefix(prefix)).collect()
    }

    /// The keys of the items that contain `text`, in their key or value.
    pub fn mentions(&self, text: &str) -> Vec<&str> {
        let has = |bytes: &[u8]| {
            bytes
                .windows(text.len())
                .any(|window| window == text.as_bytes())
        };
        let found = self.items.iter();
        let found = found.filter(|(key, value)| key.contains(text) || has(value));
        found.map(|(key, _)| key.as_str()).collect()
    }

    /// Ships audit records, and checks that the nucleus acknowledges all of them.
    pub fn ship(&mut self, records: &[Value]) {
        let numbered: Vec<_> = (self.shipped..).zip(records).collect();
        let batch = json!({ "id": self.id, "from": self.shipped, "records": numbered });
        self.shipped += records.len() as u64;
        assert_eq!(self.ask("audit", &batch), self.shipped);
    }
}

/// The outcome record of a message from the agent `caller` to `target`.
pub fn outcome(event: &str, (caller, target): (&str, &str), outcome: &str) -> Value {
    json!({ "outcome": { "event": {
        "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent", "metadata": { "name": event },
        "spec": {
            "timestamp": kgents_audit::timestamp(now_ms()),
            "agent": { "name": caller, "svid": format!("spiffe://mesh.local/agents/{caller}"), "cluster": "local" },
            "action": { "type": "INVOKE", "target": target, "method": "SendMessage", "input_hash": "" },
            "decision": { "outcome": outcome, "policy": "", "policies_checked": [], "latency_ms": 0 },
            "trace": { "trace_id": "0", "span_id": "0" },
        },
    } } })
}
