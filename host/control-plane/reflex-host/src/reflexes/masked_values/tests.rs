use super::*;
use crate::reflexes::probe::Probe;
use kgents_content::{Masking, Masks, Rule};
use kgents_types::{Call, InferenceApi, InferenceCall, Operation, Payload, Target};

const DAY_MS: u64 = 24 * 3600 * 1000;
const ADA: &str = "ada@acme.test";

/// The values of a mesh, and its data folder.
struct Mesh {
    values: MaskedValues,
    folder: tempfile::TempDir,
    now_ms: u64,
}

fn holder(caller: &str) -> MaskHolder {
    MaskHolder {
        rule: "mask".to_owned(),
        caller: caller.to_owned(),
        origin: caller.to_owned(),
    }
}

impl Mesh {
    fn open(folder: tempfile::TempDir) -> Self {
        let store = Store::open(&folder.path().join("state.redb")).unwrap();
        let values = MaskedValues::new(Arc::new(store));
        values.load().unwrap();
        Self {
            values,
            folder,
            now_ms: 0,
        }
    }

    fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    fn restart(self) -> Self {
        self.values.save().unwrap();
        drop(self.values);
        Self::open(self.folder)
    }

    fn store(&self) -> &Store {
        self.values.store.as_ref().unwrap()
    }

    fn count(&self, caller: &str) -> usize {
        self.values.recall(&holder(caller)).count()
    }

    /// Sends words. The rule finds them if `are_named`. Returns whether the request has changed.
    fn send(&self, caller: &str, text: &str, are_named: bool, subject: Option<&str>) -> bool {
        let body = Payload::of(&serde_json::json!({ "input": text }));
        let call = Call {
            target: Target::Mesh,
            tenant: None,
            operation: Operation::Infer(InferenceCall::new(InferenceApi::Responses, body)),
            traceparent: None,
            propagated: Vec::new(),
            extensions: None,
            headers: Vec::new(),
        };
        let masking = Arc::new(Masking {
            rule: "mask".into(),
            category: "secret".into(),
            restore_in: None,
            restore_at: Vec::new(),
        });
        let mut end = 0;
        let matches = text.split(' ').filter(|_| are_named).map(|word| {
            end += word.len() + 1;
            (end - word.len() - 1..end - 1, Arc::clone(&masking))
        });
        let rule = Rule {
            maskings: std::slice::from_ref(&masking),
            recall: &self.values.recall(&holder(caller)),
            model: "",
            version: "1",
            hash: &|value| format!("{caller}{value}"),
            review: &Probe {
                run: &|_| None,
                has_fired: true,
                is_certain: true,
            },
        };
        let masked = Masks::default().apply(&call, (matches.collect(), Vec::new()), &rule);
        let masked = masked.unwrap();
        let sighting = Sighting {
            traces: masked.traces,
            guarded_model: Some("small".to_owned()),
            subject,
            now_ms: self.now_ms,
        };
        self.values.remember(&holder(caller), sighting);
        masked.call.is_some()
    }

    fn name(&self, caller: &str, text: &str) {
        assert!(self.send(caller, text, true, None));
    }

    fn masks(&self, caller: &str, text: &str) -> bool {
        self.send(caller, text, false, None)
    }
}

fn numbered(count: usize) -> String {
    Vec::from_iter((0..count).map(|number| format!("v{number:06}"))).join(" ")
}

#[test]
fn a_value_and_its_guarded_model_outlive_the_process_as_hashes() {
    let mesh = Mesh::new();
    mesh.name(ADA, "Summer2024!x");
    assert!(!mesh.values.is_saved());
    let mesh = mesh.restart();
    assert!(mesh.values.guards(&holder(ADA), "small"));
    assert!(mesh.masks(ADA, "Summer2024!x") && !mesh.masks("eve", "Summer2024!x"));
    assert!(mesh.values.is_saved(), "a known value needs no write");
    let file = std::fs::read(mesh.folder.path().join("state.redb")).unwrap();
    assert!(!file.windows(6).any(|bytes| bytes == b"Summer"));
}

#[test]
fn a_row_of_the_first_release_that_stored_one_finds_its_value() {
    let mesh = Mesh::new();
    let row = r#"{"hash":15401821137017598761,"lead":52934,"length":12,"category":"secret",
        "version":2149090398022791978,"used_ms":0}"#;
    let key = holder(ADA).key("0");
    mesh.store()
        .change_masked_values([(&*key, Some(row.as_bytes()))])
        .unwrap();
    assert!(mesh.restart().masks(ADA, "Summer2024!x"));
}

#[test]
fn an_unreadable_row_fails_the_start() {
    let mesh = Mesh::new();
    let key = holder(ADA).key("0");
    mesh.store()
        .change_masked_values([(&*key, Some(&b"{"[..]))])
        .unwrap();
    assert_eq!(mesh.values.load().unwrap_err().code(), "store-unreadable");
}

#[test]
fn a_flood_of_values_evicts_only_its_senders() {
    let mesh = Mesh::new();
    mesh.name(ADA, &numbered(20));
    mesh.name("eve", &numbered(Recall::VALUES_MAX + 100));
    assert_eq!(mesh.count("eve"), Recall::VALUES_MAX);
    mesh.values.shrink_to(&mut mesh.values.holders.lock(), 100);
    let mesh = mesh.restart();
    assert_eq!((mesh.count(ADA), mesh.count("eve")), (20, 64));
    assert_eq!(mesh.values.holders.lock().values, 84);
    mesh.values.shrink_to(&mut mesh.values.holders.lock(), 0);
    assert!(mesh.values.holders.lock().all.is_empty());
    assert!(mesh.restart().store().masked_values().unwrap().is_empty());
}

#[test]
fn a_value_expires_a_year_after_its_last_use() {
    let mut mesh = Mesh::new();
    mesh.name(ADA, "used-again unused-one");
    mesh.now_ms = 300 * DAY_MS;
    assert!(mesh.masks(ADA, "used-again"));
    let mesh = mesh.restart();
    mesh.values.expire(366 * DAY_MS);
    let mesh = mesh.restart();
    assert!(mesh.masks(ADA, "used-again") && !mesh.masks(ADA, "unused-one"));
}

#[test]
fn a_subject_has_the_values_that_only_its_calls_had() {
    let mesh = Mesh::new();
    mesh.send("support", "kims-address agents-key", true, Some("kim"));
    mesh.send("support", "lees-address agents-key", true, Some("lee"));
    mesh.send("support", "agents-key", true, Some("kim"));
    let mesh = mesh.restart();
    assert_eq!(
        mesh.values
            .forget(|_, trace| trace.subject() == Some("kim")),
        1
    );
    let mesh = mesh.restart();
    let masked =
        ["kims-address", "lees-address", "agents-key"].map(|own| mesh.masks("support", own));
    assert_eq!(masked, [false, true, true]);
}
