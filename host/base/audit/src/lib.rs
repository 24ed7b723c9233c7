//! The audit log: a tamper-evident record of the mesh's interactions that loses no acknowledged
//! record in a crash.
//!
//! Records go into append-only **segments**, which are the source of truth. Everything else is
//! derived from them and can be rebuilt: a leaf hash for each record, and a history of
//! **heads**, each an Ed25519-signed RFC 6962 Merkle root in the C2SP checkpoint format. One
//! writer thread commits all pending records (a **group**) with one write and one `fdatasync`.
//!
//! In reading order:
//! - [`event`], [`groups`] and [`record`]: the entries;
//! - [`frame`], [`segment`] and [`compression`]: the file format;
//! - [`merkle`], [`note`], [`keys`] and [`keyring`]: hashing, signing and key rotation;
//! - [`disk`], `store`, `queue` and [`log`]: the write path;
//! - `recovery`, [`replay`](mod@replay), [`Trail`], [`verify`](mod@verify) and `unsigned`: reading
//!   and verification;
//! - `following` and `recent`: the reader that follows the log, and the newest records in memory;
//! - [`Sealed`]: caches of what was read from sealed segments;
//! - [`consistency`] and [`witness`]: cosigning by other clusters;
//! - [`retention`], [`subjects`] and [`erased`]: expiry and erasure;
//! - [`ClosedLog`]: what a restore changes;
//! - [`anchor`], [`repair`] and [`gaps`]: how a loss is noticed, survived and shown;
//! - `simulation`: a fault-injecting disk for tests, behind the feature of that name.
//!
//! INVARIANT: once [`Log::durable`] resolves `Ok` for a position, that record survives any
//! crash at that position. Every head covers only durable records.
//!
//! Design:
//! - An auditor must be able to verify and cosign the log without kgents. So it is plain files in
//!   standard formats.
//! - A plain hash of a short text can be guessed, so inputs are recorded as keyed hashes.
//! - Routing history is a separate log: it needs scores, may lose a moment, and expires.
//! - Records are JSON: a sync costs far more than encoding, and a damaged file stays readable
//!   with `jq`, after `zstdcat` if it is compressed.
//! - A group wakes one waiter, which wakes the rest, because a wake from outside the runtime is a
//!   system call.
//! - Under load a group waits up to 2 ms for as many callers as the last one had. The sync is most
//!   of a group's cost, and the check that the segment is in place about 1 %.
//! - Records older than a minute without a signed head count as damage. Otherwise deleting the
//!   heads would make any rewrite verify.
//! - Signed notes are written here, since the `signed_note` crate would add a second Ed25519.

pub mod anchor;
pub mod calls;
mod chain;
mod closed;
pub mod compression;
pub mod config;
pub mod consistency;
mod derived_file;
mod discard;
pub mod disk;
pub mod erased;
mod error;
pub mod event;
mod following;
pub mod frame;
pub mod gaps;
mod group;
pub mod groups;
mod heads;
mod integrity;
pub mod keyring;
pub mod keys;
pub mod log;
pub mod merkle;
pub mod note;
mod open_intents;
pub mod pairs;
mod parties;
mod position;
mod queue;
mod recent;
pub mod record;
mod recovery;
pub mod repair;
pub mod replay;
pub mod retention;
mod scan;
mod sealed;
pub mod segment;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod store;
pub mod subjects;
mod tail;
#[cfg(test)]
mod tests;
mod threads;
mod trail;
mod unsigned;
pub mod verify;
pub mod witness;
mod writer;

pub use closed::ClosedLog;
pub use compression::SegmentFile;
pub use config::{Clock, Config};
pub use disk::{Disk, DiskFile, FsDisk};
pub use error::{Damage, Error, Failure};
pub use event::{
    Action, Agent, AgentAuditEvent, Cause, Chain, Decision, DecisionOutcome, Inference, Processing,
    ReflexMatch, Routing, Shadow, Trace, event_name, timestamp,
};
pub use following::Following;
pub use heads::{last_head, note_at};
pub use keyring::Keyring;
pub use keys::Keys;
pub use kgents_types::audit::{ActionType, Method, Reason, RoutingMethod};
pub use log::Log;
pub use merkle::to_hex;
pub use note::{Head, NoteError, VerifierKey};
pub use position::Position;
pub use record::needs_escaping;
pub use record::{Intent, IntentDetails, Outcome, Record};
pub use recovery::Recovery;
pub use replay::{Bookmark, Replay, replay};
pub use sealed::Sealed;
pub use trail::{Cursor, Trail};
pub use verify::{FirstBad, Report, verify, verify_disk, verify_from};
