//! A real audit log with random traffic, a counter beside it, and a plain list of the calls.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use fastrand::Rng;
use kgents_audit::groups::Deduplicator;
use kgents_audit::{AgentAuditEvent, Config, FsDisk, Keys, Log, Position, Record, timestamp};
use kgents_stats::Counter;
use kgents_storage_api::{DocumentStore, Documents, MemoryStore};
use serde_json::{Value, json};
use tempfile::TempDir;

/// 1 December 2025, 00:00 UTC.
pub const START_MS: u64 = 1_764_547_200_000;
pub const MINUTE_MS: u64 = 60_000;
pub const USERS: [&str; 4] = ["ada", "bob_40example.com", "cy", "planner"];
pub const AGENTS: [&str; 3] = ["planner", "hr", "files"];
pub const SUBJECT: &str = "pseudonym-of-a-customer";

/// What a call should count as.
#[derive(Clone, Debug)]
pub struct Call {
    pub event: String,
    pub at_ms: u64,
    pub caller: &'static str,
    pub user: &'static str,
    pub is_delegated: bool,
    pub agent: Option<&'static str>,
    pub tool: Option<&'static str>,
    pub model: Option<&'static str>,
    pub outcome: &'static str,
    pub tokens: u64,
    pub cost_micros: u64,
}

/// The groups of a user. Those of `cy` are too many to be in every event.
pub fn groups(user: &str) -> Vec<String> {
    match user {
        "ada" => vec!["eng".into(), "sales".into()],
        "cy" => Vec::from_iter(
            (0..200)
                .map(|it| format!("g{it:03}"))
                .chain(["sales".into()]),
        ),
        _ => Vec::new(),
    }
}

/// Fails every write after `writes_left`, as a crash does.
#[derive(Default)]
pub struct Store {
    memory: MemoryStore,
    pub writes_left: AtomicI64,
}

impl DocumentStore for Store {
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.memory.read(path)
    }
    fn write(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        if self.writes_left.fetch_sub(1, Relaxed) > 0 {
            self.memory.write(path, bytes)
        } else {
            Err(io::ErrorKind::StorageFull.into())
        }
    }
    fn create(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.memory.create(path, bytes)
    }
    fn remove(&self, path: &str) -> io::Result<bool> {
        self.memory.remove(path)
    }
    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        self.memory.list(prefix)
    }
    fn place(&self, path: &str) -> String {
        path.to_owned()
    }
}

pub struct World {
    pub folder: TempDir,
    pub log: Log,
    pub store: Arc<Store>,
    pub counter: Counter,
    pub calls: Vec<Call>,
    pub now_ms: u64,
    pub rng: Rng,
    lists: Deduplicator,
    /// The records of sidecars that have not been shipped.
    unshipped: Vec<Value>,
    last: Position,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::default());
        store.writes_left.store(i64::MAX, Relaxed);
        let mut config = Config::new("eu", Arc::new(|| START_MS));
        config.segment_bytes = 128 << 10;
        let disk = Arc::new(FsDisk::open(folder.path()).unwrap());
        let (log, _) = Log::open(disk, config, Keys::from_secrets([1; 32], &[2; 32])).unwrap();
        Self {
            counter: Counter::new(log.clone(), "eu", Documents::new(store.clone())),
            folder,
            log,
            store,
            calls: Vec::new(),
            now_ms: START_MS,
            rng: Rng::with_seed(seed),
            lists: Deduplicator::default(),
            unshipped: Vec::new(),
            last: Position::START,
        }
    }

    pub fn documents(&self) -> Documents {
        Documents::new(self.store.clone())
    }

    pub fn restart(&mut self) {
        self.store.writes_left.store(i64::MAX, Relaxed);
        self.counter = Counter::new(self.log.clone(), "eu", self.documents());
    }

    /// Counts all records, and saves.
    pub fn save(&mut self) {
        self.now_ms += 5 * MINUTE_MS;
        while self.counter.update(self.now_ms).unwrap() {}
    }

    /// Makes calls, and offers their records if `is_followed`.
    pub fn traffic(&mut self, count: usize, is_followed: bool) {
        let first = self.log.records();
        self.ship();
        for _ in 0..count {
            self.now_ms += self.rng.u64(..40_000);
            self.call();
        }
        self.sync();
        let mut records = self.log.replay(Position::at(first));
        while let Some((position, record)) =
            records.next().filter(|_| is_followed).map(Result::unwrap)
        {
            self.counter
                .offer(position.index(), &record, records.bookmark(), self.now_ms);
        }
    }

    pub fn ship(&mut self) {
        for event in std::mem::take(&mut self.unshipped) {
            self.append(event);
        }
        self.sync();
    }

    fn sync(&self) {
        if self.last != Position::START {
            block_on(self.log.durable(self.last)).unwrap();
        }
    }

    pub fn append(&mut self, event: Value) {
        let mut event: AgentAuditEvent = serde_json::from_value(event).unwrap();
        self.lists.shorten(&mut event, self.now_ms);
        self.last = self.log.append(Record::outcome(event, None)).unwrap();
    }

    fn call(&mut self) {
        let rng = &mut self.rng;
        let user = rng.choice(USERS).unwrap();
        let is_delegated = rng.u8(..4) == 0;
        let model = (rng.u8(..3) == 0).then(|| rng.choice(["small", "large"]).unwrap());
        let agent = rng.choice(AGENTS).filter(|_| model.is_none());
        let outcome = rng
            .choice(["ALLOWED", "ALLOWED", "FAILED", "DENIED"])
            .unwrap();
        let tokens = rng.u64(..5000) * u64::from(outcome != "DENIED");
        // A long call is recorded after others that began later, at times on the next day.
        let latency_ms = rng.u64(..).checked_shr(rng.u32(41..60)).unwrap_or(0);
        let call = Call {
            event: format!("evt-{:x}", rng.u64(..)),
            at_ms: (self.now_ms - latency_ms).max(START_MS),
            caller: if is_delegated { "planner" } else { user },
            user,
            is_delegated,
            agent,
            tool: rng
                .choice(["read", "=<b>"])
                .filter(|_| agent == Some("files")),
            model,
            outcome,
            tokens,
            cost_micros: model.map_or(0, |_| tokens * 7),
        };
        let mut event = event_of(&call, latency_ms);
        if rng.u8(..5) == 0 {
            // The caller's sidecar relayed it, and ships its own record later.
            let mut relayed = event.clone();
            let name = format!("{}-at-sidecar", call.event);
            event["metadata"]["callerEvent"] = name.clone().into();
            relayed["metadata"]["name"] = name.into();
            relayed["metadata"]["recordedBy"] = "sidecar".into();
            relayed["spec"]["processing"]["inference"] = Value::Null;
            self.unshipped.push(relayed);
        }
        if self.rng.u8(..10) == 0 {
            let mut read = event_of(&call, 1);
            read["metadata"]["name"] = format!("{}-read", call.event).into();
            read["spec"]["action"]["type"] = "OBSERVE".into();
            read["spec"]["processing"] = json!({});
            self.append(read);
        }
        self.append(event);
        self.calls.push(call);
    }
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.unwrap().block_on(future)
}

pub fn svid(kind: &str, name: &str) -> String {
    format!("spiffe://mesh.local/{kind}/{name}")
}

pub fn event_of(call: &Call, latency_ms: u64) -> Value {
    let identity = |kind, name| json!({ "name": name, "svid": svid(kind, name), "cluster": "eu" });
    let user = identity("users", call.user);
    let groups = groups(call.user);
    let (caller, metadata) = if call.is_delegated {
        (
            identity("agents", call.caller),
            json!({ "name": call.event, "groupCount": 0, "chain": { "request": "evt-first", "onBehalfOf": user, "originGroups": groups } }),
        )
    } else {
        (
            user,
            json!({ "name": call.event, "groupCount": groups.len(), "groups": groups }),
        )
    };
    let (kind, target) = match call.model {
        Some(model) => ("INFER", format!("model:{model}")),
        None => ("INVOKE", call.agent.unwrap().to_owned()),
    };
    let inference = call
        .model
        .map(|it| json!({ "model": it, "cost_micros": call.cost_micros }));
    json!({
        "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent", "metadata": metadata,
        "spec": {
            "timestamp": timestamp(call.at_ms),
            "agent": caller,
            "action": { "type": kind, "target": target, "method": "SendMessage", "tool": call.tool, "input_hash": "" },
            "decision": { "outcome": call.outcome, "policy": "", "policies_checked": [], "latency_ms": latency_ms },
            "trace": { "trace_id": "", "span_id": "" },
            "processing": { "tokens": call.tokens, "inference": inference, "subject": SUBJECT },
        },
    })
}
