//! An outbox for the commands that change a mesh's documents without its leader.
//!
//! Only the leader writes the audit log. So a command leaves a document, and the leader turns that
//! into an event, from which a restore can repeat the command.
//!
//! INVARIANT: the events have types and methods that earlier releases know, and name no person.

use std::io;

use kgents_audit::{Action, ActionType, Method};
use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The folder with one document for each command that has no event yet.
const FOLDER: &str = "unaudited";
const IDENTITY_PREFIX: &str = "identity:";
const CA: &str = "mesh:ca";
const QUESTIONS: &str = "mesh:questions";

/// A command that has changed the documents. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum Command {
    /// `kgents identity revoke`.
    RevokeIdentity {
        /// The agent, or a pod's `ACCOUNT.NAMESPACE`.
        agent: String,
        /// The time up to which its tokens are void.
        revoked_ms: u64,
    },
    /// `kgents identity rotate`.
    RotateCa(CaRotation),
    /// `kgents router forget`.
    ForgetQuestions {
        /// The input hash of the caller's SPIFFE ID.
        caller: String,
        /// When the command ran.
        at_ms: u64,
    },
}

/// The times of a new CA, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CaRotation {
    /// When it was created.
    pub at_ms: u64,
    /// When it starts to sign.
    pub signs_from_ms: u64,
}

impl Command {
    /// Leaves the command for the running or next leader to audit.
    ///
    /// # Errors
    /// If the document cannot be written.
    pub fn submit(self, root: &Documents, now_ms: u64) -> io::Result<()> {
        let digest = hex::encode(Sha256::digest(serde_json::to_vec(&self)?));
        let entry = Entry {
            name: format!("{now_ms:020}-{digest:.16}.json"),
            command: self,
            from_index: None,
        };
        entry.write(root)
    }

    /// The `action.type` of its event.
    pub const fn kind(&self) -> ActionType {
        match self {
            Self::RevokeIdentity { .. } | Self::RotateCa(_) => ActionType::RevokeKey,
            Self::ForgetQuestions { .. } => ActionType::ErasureDone,
        }
    }

    /// The `action.method` of its event. Reports and replays count no call for these methods.
    pub const fn method(&self) -> Method {
        match self {
            Self::RevokeIdentity { .. } | Self::RotateCa(_) => Method::Sidecar,
            Self::ForgetQuestions { .. } => Method::Retention,
        }
    }

    /// The `action.target` of its event.
    pub fn target(&self) -> String {
        match self {
            Self::RevokeIdentity { agent, .. } => format!("{IDENTITY_PREFIX}{agent}"),
            Self::RotateCa(_) => CA.to_owned(),
            Self::ForgetQuestions { .. } => QUESTIONS.to_owned(),
        }
    }

    /// The `action.operation` of its event.
    pub const fn operation(&self) -> &'static str {
        match self {
            Self::RevokeIdentity { .. } => "identity revoke",
            Self::RotateCa(_) => "identity rotate",
            Self::ForgetQuestions { .. } => "router forget",
        }
    }

    /// Reads the command of an event, whose `action.diff` has it as JSON. `None` for other events.
    pub fn from_action(action: &Action) -> Option<Self> {
        let command: Self = serde_json::from_str(action.diff.as_deref()?).ok()?;
        (action.kind == command.kind()).then_some(command)
    }
}

/// A command in the outbox.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The name of its document.
    #[serde(skip)]
    pub name: String,
    /// The command.
    pub command: Command,
    /// The size of the log before a leader last tried to append the event; `None` if none has tried.
    pub from_index: Option<u64>,
}

/// A document in the outbox that is not an [`Entry`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("`{place}` is damaged; delete it")]
pub struct DamagedEntry {
    /// The document's file, or its place in the database.
    pub place: String,
}

impl Entry {
    /// Reads a mesh's outbox, oldest first. Each damaged entry is an error.
    ///
    /// # Errors
    /// If the documents cannot be read.
    pub fn read_all(root: &Documents) -> io::Result<Vec<Result<Self, DamagedEntry>>> {
        let folder = root.folder(FOLDER);
        let parse = |(name, json): (String, Vec<u8>)| {
            let entry: Self = serde_json::from_slice(&json).map_err(|_| DamagedEntry {
                place: folder.place(&name),
            })?;
            Ok(Self { name, ..entry })
        };
        Ok(folder.read_all()?.into_iter().map(parse).collect())
    }

    /// Stores the entry durably.
    ///
    /// # Errors
    /// If the document cannot be written.
    pub fn write(&self, root: &Documents) -> io::Result<()> {
        root.folder(FOLDER)
            .write(&self.name, &serde_json::to_vec(self)?)
    }

    /// Removes the entry, once its event is durable.
    ///
    /// # Errors
    /// If the document cannot be removed.
    pub fn remove(&self, root: &Documents) -> io::Result<()> {
        root.folder(FOLDER).remove(&self.name).map(drop)
    }
}
