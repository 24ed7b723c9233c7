//! Signs reports and recomputes them; proves that a trail includes an event.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kgents_audit::keyring::{Keyring, Rotation};
use kgents_audit::merkle::{Hash, leaf};
use kgents_audit::{Head, Keys, Position, Record, VerifierKey, consistency, note_at};
use kgents_engine::Agents;
use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::Error;
use crate::report::{Report, Settings, VERSION};
use crate::trails::{Checkpoint, Trails};

/// The first line of a report's signed note. It cannot be mistaken for a checkpoint, whose origin
/// has no spaces.
const PURPOSE: &str = "kgents compliance report v1";

impl Report {
    /// Signs the report with the first trail's key, if it is in `keys`. Returns whether it signed.
    ///
    /// # Errors
    /// When the key cannot be read.
    pub fn sign(&mut self, keys: &Documents) -> Result<bool, Error> {
        let Some(first) = self.proof.checkpoints.first() else {
            return Ok(false);
        };
        let signer = Keys::note_signer(keys, &first.origin)?
            .filter(|signer| signer.verifier().to_string() == first.key);
        self.proof.signature = signer
            .map(|signer| String::from_utf8_lossy(&signer.sign(&self.signed_text())).into_owned());
        Ok(self.proof.signature.is_some())
    }

    /// Returns the text to sign, derived from the report's compact JSON without the signature.
    fn signed_text(&self) -> String {
        format!(
            "{PURPOSE}\n{}\n",
            BASE64.encode(leaf(&serde_json::to_vec(self).unwrap_or_default()))
        )
    }
}

/// Recomputes a report in JSON. Returns the key that signed it, if it is signed.
///
/// # Errors
/// [`Error::Unproven`], which names the first figure that differs or another problem.
pub fn verify_report(
    given: &Value,
    trails: &Trails,
    decider: &Agents,
) -> Result<Option<String>, Error> {
    #[derive(Deserialize)]
    struct Claims {
        version: u32,
        settings: Settings,
        proof: Proof,
    }
    #[derive(Deserialize)]
    struct Proof {
        checkpoints: Vec<Checkpoint>,
        #[serde(default)]
        verified_earlier: u64,
        decider: Option<String>,
        signature: Option<String>,
    }
    let Claims {
        version,
        settings,
        proof,
    } = Claims::deserialize(given).map_err(|error| {
        Error::Usage(format!(
            "this is not a report from `--output json`: {error}"
        ))
    })?;
    let first = proof
        .checkpoints
        .first()
        .ok_or_else(|| Error::Unproven("the report names no checkpoint".to_owned()))?;
    if let Some(digest) = &proof.decider
        && proof.decider != decider.detecting_replacement()
    {
        return Err(Error::Unproven(format!(
            "the anomalies were judged by a replacement of the decider `agents`, `{digest}`, which \
             is not in force here; verify the report without `--server` or `--context`, in the \
             folder of a mesh that runs this component as `deciders.agents`"
        )));
    }
    let mut report = Report::compute_as(
        version.clamp(1, VERSION),
        &trails.until(&proof.checkpoints, proof.signature.is_some())?,
        settings,
        decider,
    )?;
    report.proof.verified_earlier = proof.verified_earlier;
    let text = report.signed_text();
    report.proof.signature.clone_from(&proof.signature);
    if let Some(difference) = difference(
        "",
        given,
        &serde_json::to_value(&report).unwrap_or_default(),
    ) {
        return Err(Error::Unproven(difference));
    }
    let is_signed = |note: &String| {
        VerifierKey::parse(&first.key).is_ok_and(|key| key.open(note.as_bytes()) == Ok(&text))
    };
    match &proof.signature {
        Some(note) if !is_signed(note) => Err(Error::Unproven(
            "the figures hold, but the signature is not of this report".to_owned(),
        )),
        signature => Ok(signature.as_ref().map(|_| first.key.clone())),
    }
}

fn difference(path: &str, given: &Value, computed: &Value) -> Option<String> {
    let child = |key: &str, given: Option<&Value>, computed: Option<&Value>| {
        let path = if path.is_empty() {
            key.to_owned()
        } else {
            format!("{path}.{key}")
        };
        match given.zip(computed) {
            Some((given, computed)) => difference(&path, given, computed),
            None if given.is_some() => {
                Some(format!("`{path}` is in the report, but not in the trail"))
            }
            None => Some(format!("`{path}` is missing from the report")),
        }
    };
    match (given, computed) {
        (Value::Object(a), Value::Object(b)) => b
            .keys()
            .chain(a.keys().filter(|key| !b.contains_key(*key)))
            .find_map(|key| child(key, a.get(key), b.get(key))),
        (Value::Array(a), Value::Array(b)) => (0..a.len().max(b.len()))
            .find_map(|index| child(&index.to_string(), a.get(index), b.get(index))),
        _ => (given != computed)
            .then(|| format!("`{path}` is {given} in the report, but {computed} in the trail")),
    }
}

/// An RFC 6962 inclusion proof.
#[derive(Debug, Serialize, Deserialize)]
pub struct Inclusion {
    /// The event's name.
    pub event: String,
    /// The zero-based index of its record.
    pub index: u64,
    /// The record, exactly as it is hashed.
    pub record: String,
    /// The sibling hashes from the leaf up, in base64.
    pub path: Vec<String>,
    /// The signed checkpoint that they lead to.
    pub checkpoint: String,
    /// Its verifier key.
    pub key: String,
    /// The signed notes that lead from the trail's first key to that one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rotations: Vec<String>,
}

impl Inclusion {
    /// The proof for an event of the first trail.
    ///
    /// # Errors
    /// When no checkpoint covers such an event.
    pub fn prove(trails: &Trails, event: &str) -> Result<Self, Error> {
        let absent = || {
            Error::Unproven(format!(
                "the trail has no signed event `{event}`; a new one is signed within a second, and an old one may have expired"
            ))
        };
        let (trail, checkpoint) = trails.0.first().ok_or_else(absent)?;
        let disk = trail.disk();
        let mut records = trail.replay(Position::START)?;
        let is_requested_event =
            |record: &Record| matches!(record, Record::Outcome(_)) && record.event() == event;
        let (position, record) = records
            .find(|item| {
                item.as_ref()
                    .map_or(true, |(_, record)| is_requested_event(record))
            })
            .ok_or_else(absent)??;
        let mut bytes = Vec::new();
        record.encode(&mut bytes)?;
        let path = consistency::prove_inclusion(disk, position.index(), checkpoint.size)?
            .ok_or_else(absent)?;
        let keys = Keyring::read(disk)?;
        let is_earlier = |rotation: &&Rotation| rotation.head.size < checkpoint.size;
        let (earlier, later): (Vec<_>, Vec<_>) = keys.rotations.iter().partition(is_earlier);
        let proof = Self {
            event: event.to_owned(),
            index: position.index(),
            record: String::from_utf8_lossy(&bytes).into_owned(),
            path: path.iter().map(|hash| BASE64.encode(hash)).collect(),
            checkpoint: note_at(disk, checkpoint.size)?.ok_or_else(absent)?,
            key: later
                .first()
                .map_or(&keys.current, |it| &it.old)
                .to_string(),
            rotations: earlier.iter().map(|it| it.note.clone()).collect(),
        };
        proof.verify(None).map(|_| proof)
    }

    /// Verifies the proof without the trail, using the `trusted` key or its successor if one is given.
    /// Returns the key that signed it.
    ///
    /// # Errors
    /// [`Error::Unproven`].
    pub fn verify(&self, trusted: Option<&VerifierKey>) -> Result<VerifierKey, Error> {
        let unproven = |why: &dyn std::fmt::Display| {
            Error::Unproven(format!("the proof does not hold: {why}"))
        };
        let key = VerifierKey::parse(&self.key).map_err(|error| unproven(&error))?;
        let follow =
            |key: VerifierKey, note: &String| Rotation::open(&key, note).map_or(key, |it| it.new);
        let key = trusted.map_or(key, |trusted| {
            self.rotations.iter().fold(trusted.clone(), follow)
        });
        let head = key
            .open(self.checkpoint.as_bytes())
            .and_then(Head::parse)
            .map_err(|error| unproven(&error))?;
        let path: Option<Vec<Hash>> = self
            .path
            .iter()
            .map(|hash| BASE64.decode(hash).ok()?.try_into().ok())
            .collect();
        let is_included = |path: Vec<Hash>| {
            consistency::is_included(
                (self.index, leaf(self.record.as_bytes())),
                (head.size, head.root),
                &path,
            )
        };
        let is_event =
            Record::decode(self.record.as_bytes()).is_ok_and(|record| record.event() == self.event);
        (is_event && path.is_some_and(is_included))
            .then_some(key)
            .ok_or_else(|| unproven(&"the checkpoint does not include this record"))
    }
}
