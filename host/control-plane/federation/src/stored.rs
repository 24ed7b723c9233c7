//! The documents in `federation/`.

use kgents_replication::gossip::{Digest, Id, Identity, Node, Snapshot};
use kgents_storage_api::Documents;
use kgents_svid::documents;
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const SECRETS: &str = "keys.json";
const TABLE: &str = "clusters.bin";
const WITNESSED: &str = "witnessed.json";

/// This cluster's private keys and invitations.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Secrets {
    pub identity: Identity,
    pub witness_seed: [u8; 32],
    /// The invitations that it has made.
    pub invited: Vec<StoredInvitation>,
    /// The digest of the last token of `join_file` that worked.
    pub joined_with: Option<Digest>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StoredInvitation {
    /// The digest of its secret.
    pub digest: Digest,
    pub expires_ms: u64,
    /// The cluster that used it, which may repeat its request.
    pub used_by: Option<Id>,
}

/// The last cosigned checkpoint of each cluster, by its id.
pub(crate) type Checkpoints = BTreeMap<String, String>;

pub(crate) struct Folder(Documents);

impl Secrets {
    pub fn generate() -> Result<Self, Failure> {
        let identity = Identity::new(random()?).map_err(unavailable)?;
        Ok(Self {
            identity,
            witness_seed: random()?,
            invited: Vec::new(),
            joined_with: None,
        })
    }
}

impl Folder {
    pub fn of(root: &Documents) -> Self {
        Self(root.folder("federation"))
    }

    pub fn load(&self) -> Result<(Secrets, Node, Checkpoints), Failure> {
        let stored = documents::read_json(&self.0, SECRETS).map_err(unavailable)?;
        let secrets = stored.map_or_else(Secrets::generate, Ok)?;
        self.save_secrets(&secrets)?;
        let path = self.0.place(TABLE);
        let damaged = |why: &dyn std::fmt::Display| {
            unavailable(format!("`{path}` is unreadable: {why}"))
                .hint("restore it; or delete it, and join again with a new invitation")
        };
        let snapshot = match self.0.read(TABLE) {
            Ok(None) => Snapshot::default(),
            Ok(Some(bytes)) => postcard::from_bytes(&bytes).map_err(|error| damaged(&error))?,
            // Nothing needs repair if the database is only unreachable.
            Err(error) if error.kind() == std::io::ErrorKind::NotConnected => {
                return Err(unavailable(error));
            }
            Err(error) => return Err(damaged(&error)),
        };
        let node = Node::restore(secrets.identity.clone(), snapshot)
            .map_err(|_| damaged(&"an entry is invalid"))?;
        let checkpoints = documents::read_json(&self.0, WITNESSED).map_err(unavailable)?;
        Ok((secrets, node, checkpoints.unwrap_or_default()))
    }

    pub fn save_secrets(&self, secrets: &Secrets) -> Result<(), Failure> {
        documents::write_json(&self.0, SECRETS, secrets).map_err(unavailable)
    }

    pub fn save_table(&self, snapshot: &Snapshot) -> Result<(), Failure> {
        let bytes = postcard::to_vec(snapshot).map_err(unavailable)?;
        let written = self.0.write(TABLE, &bytes);
        written
            .map_err(documents::at(&self.0, TABLE))
            .map_err(unavailable)
    }

    pub fn save_checkpoints(&self, checkpoints: &Checkpoints) -> Result<(), Failure> {
        documents::write_json(&self.0, WITNESSED, checkpoints).map_err(unavailable)
    }
}

pub(crate) fn random<const BYTES: usize>() -> Result<[u8; BYTES], Failure> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes)
        .map(|()| bytes)
        .map_err(unavailable)
}

pub(crate) fn unavailable(error: impl std::fmt::Display) -> Failure {
    Failure::new(FailureKind::Unavailable, error.to_string())
}
