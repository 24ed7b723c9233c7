//! Keeps the mesh's newest private keys, so that a restore puts no retired key back into use.
//!
//! INVARIANT: a damaged or older key of the data folder never replaces the backup's.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use kgents_audit::keys::{NEXT_SIGNER_FILE, SIGNER_FILE};
use kgents_audit::{FsDisk, Keyring, Keys};
use kgents_card_signing::PrivateKey;
use kgents_replication::gossip::{Identity, Node};
use kgents_storage_api::Documents;
use kgents_svid::{Authorities, KeyRequest, Subject};
use kgents_types::caller::nucleus_id;
use serde_json::Value;

use super::{CLUSTERS, KeptChanges, Times};
use crate::archive::FEDERATION_KEYS;
use crate::undone::{Folders, Outcome, RevertedChanges};

pub(super) const IDENTITY: &str = "identity";
pub(super) const CA: &str = "ca.json";
const FORMER_CAS: &str = "former-cas.json";
/// How the names of the files in `identity/` start that rotate together. Not the audit key's.
const GROUPS: [&str; 8] = [
    CA,
    "cards-",
    "notifications-",
    "authority.p8",
    "mesh-key.json",
    "audit-input.key",
    "approvals.key",
    "connections.key",
];

/// A file with a seed of the audit log, and its public key.
struct Seed {
    file: Vec<u8>,
    key: String,
}

impl Folders<'_> {
    /// Takes each group of keys in `identity/` from the data folder, if they are newer there.
    pub(super) fn keep_identity_keys(
        &self,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        let [present, backup] = self.documents(IDENTITY);
        for group in GROUPS {
            let new = read_group(&present, group)?;
            let old = read_group(&backup, group)?;
            if new.is_empty() || new == old {
                continue;
            }
            let Some(new_ms) = newest_ms(&present, &new, times.now_ms) else {
                let name = group.trim_end_matches('-');
                undone.note_unknown(Some(format!(
                    "the key `{name}` is damaged; the backup's is used, so replace it if it was retired"
                )));
                continue;
            };
            let old_ms = newest_ms(&backup, &old, times.now_ms);
            let is_newer = undone.trail.continues_backup
                || old_ms.is_none_or(|old_ms| {
                    new_ms > old_ms || (new_ms == old_ms && undone.is_present_newer)
                });
            if !is_newer {
                undone.ca_rotations = usize::from(group == CA).max(undone.ca_rotations);
                undone
                    .key_rotations
                    .extend(new.into_keys().filter(|name| name != CA));
                continue;
            }
            for name in old.keys().filter(|name| !new.contains_key(*name)) {
                backup.remove(name)?;
                kept.key_rotations.insert(name.clone());
            }
            for (name, key) in new {
                backup.write(&name, &key)?;
                if old.get(&name).is_some_and(|old| *old != key) {
                    kept.key_rotations.insert(name);
                }
            }
            if group == CA
                && let Some(former) = present.read(FORMER_CAS)?
            {
                backup.write(FORMER_CAS, &former)?;
            }
        }
        Ok(())
    }

    /// Rotates the backup's log to the data folder's signing key, and keeps a requested rotation.
    pub(super) fn keep_audit_key(
        &self,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        let [present, backup] = self.documents(IDENTITY);
        let known = keyring(self.backup)?;
        let origin = known.current.name();
        let read = |name| -> Outcome<Option<Seed>> {
            let file = present.read(name)?.unwrap_or_default();
            let key = Keys::public_key(&file, origin);
            Ok(key.map(|key| Seed {
                key: key.to_string(),
                file,
            }))
        };
        let signer = read(SIGNER_FILE)?;
        let next = read(NEXT_SIGNER_FILE)?;
        // The log has the last word, since a damaged seed can be a valid one.
        let logged = keyring(self.present)
            .ok()
            .filter(|keys| keys.current.name() == origin);
        let current = logged.map(|keys| keys.current.to_string());
        let Some(current) = current.or_else(|| Some(signer.as_ref()?.key.clone())) else {
            return Ok(());
        };
        let seed = signer.iter().chain(&next).find(|seed| seed.key == current);
        if let Some(seed) = seed.filter(|_| current == known.current.to_string()) {
            // A backup from the middle of a rotation still has the retired seed.
            backup.write(SIGNER_FILE, &seed.file)?;
        } else if !known.allows(&current, 0)
            && (seed.is_some() || !kept.key_rotations.contains(SIGNER_FILE))
        {
            self.retire_audit_key(seed.map(|seed| &*seed.file), kept, undone, times)?;
        }
        let known = keyring(self.backup)?;
        if let Some(next) = next.filter(|next| !known.allows(&next.key, 0)) {
            backup.write(NEXT_SIGNER_FILE, &next.file)?;
            kept.key_rotations.insert(SIGNER_FILE.to_owned());
        }
        Ok(())
    }

    /// Retires the backup's audit key, if it precedes the key that an export names.
    pub(super) fn keep_exported_audit_key(
        &self,
        key: &str,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        if kept.key_rotations.contains(SIGNER_FILE) || keyring(self.backup)?.allows(key, 0) {
            return Ok(());
        }
        self.retire_audit_key(None, kept, undone, times)
    }

    /// Rotates the backup's log to `seed`, or to a new key if that is lost.
    fn retire_audit_key(
        &self,
        seed: Option<&[u8]>,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        // First, since the log may still be signed with the backup's next key.
        let log = self.backup_log(times);
        let keys = Documents::from(self.backup).folder(IDENTITY);
        // If the log cannot be rotated, this has the mesh do so once it starts.
        keys.remove(NEXT_SIGNER_FILE)?;
        seed.map(|seed| keys.write(NEXT_SIGNER_FILE, seed))
            .transpose()?;
        let key = Keys::request_rotation(&keys, keyring(self.backup)?.current.name())?;
        if seed.is_none() {
            undone.warnings.push(format!(
                "the audit key of the last rotation is lost, so the log has a new one; give your auditors `{key}`"
            ));
        }
        kept.key_rotations.insert(SIGNER_FILE.to_owned());
        Ok(log?.rotate()?)
    }

    /// Keeps the federation's key after `rotate-key` or `leave`, with the members that know it.
    pub(super) fn keep_federation_key(
        &self,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
    ) -> Outcome {
        let [present, backup] = [self.present, self.backup].map(Documents::from);
        let [new, mut old] = self.read::<Value>(FEDERATION_KEYS)?;
        let (Some(new_key), Some(old_key)) = (new.get("identity"), old.get("identity")) else {
            return Ok(());
        };
        if new_key == old_key {
            // Otherwise a used invitation would admit a second cluster.
            if undone.is_present_newer
                && let Some((new, old)) = new.get("invited").zip(old.get_mut("invited"))
            {
                old.clone_from(new);
            }
            return Ok(backup.write(FEDERATION_KEYS, &serde_json::to_vec(&old)?)?);
        }
        let rotations = |key: &Value| key.get("rotations").and_then(Value::as_array).map(Vec::len);
        let is_newer = if new_key.get("id") == old_key.get("id") {
            rotations(new_key) > rotations(old_key)
        } else {
            undone.is_present_newer
        };
        if !is_newer {
            undone.key_rotations.insert(FEDERATION_KEYS.to_owned());
            return Ok(());
        }
        let identity: Identity = serde_json::from_value(new_key.clone())
            .map_err(|_| format!("`{FEDERATION_KEYS}` is damaged"))?;
        let table = present.read_existing(CLUSTERS)?;
        Node::restore(identity, postcard::from_bytes(&table)?)?;
        backup.write(CLUSTERS, &table)?;
        backup.write(FEDERATION_KEYS, &serde_json::to_vec(&new)?)?;
        kept.key_rotations.insert(FEDERATION_KEYS.to_owned());
        undone.clusters.clear();
        Ok(())
    }
}

pub(crate) fn keyring(data_dir: &Path) -> Result<Keyring, kgents_audit::Error> {
    Keyring::read(&FsDisk::read_only(&data_dir.join("audit")))
}

fn read_group(dir: &Documents, group: &str) -> Outcome<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    // An operator may have renamed a damaged key, as the mesh advises.
    let is_key = |name: &String| name == group || (group.ends_with('-') && name.ends_with(".p8"));
    for name in dir
        .list()?
        .into_iter()
        .filter(|name| name.starts_with(group) && is_key(name))
    {
        files.insert(name.clone(), dir.read_existing(&name)?);
    }
    Ok(files)
}

/// A time that orders the versions of a group: 0 if its keys have none, and `None` if one is damaged.
fn newest_ms(dir: &Documents, files: &BTreeMap<String, Vec<u8>>, now_ms: u64) -> Option<u64> {
    let time_ms = |(name, key): (&String, &Vec<u8>)| match name.rsplit_once('.')? {
        ("ca", _) => signing_since_ms(&Authorities::load(dir).ok()??, now_ms),
        (stem, "p8") => {
            PrivateKey::of_pkcs8(key).ok()?;
            let created = stem.rsplit_once('-').map(|(_, time)| time.parse().ok());
            created.unwrap_or(Some(0))
        }
        (_, "json") => serde_json::from_slice::<[u8; 32]>(key).ok().map(|_| 0),
        // These keys have 32 bytes, raw or in base64.
        _ => matches!(key.len(), 32 | 44 | 45).then_some(0),
    };
    let times: Option<Vec<u64>> = files.iter().map(time_ms).collect();
    times?.into_iter().max()
}

/// When the signing CA began to sign; `None` if it cannot issue a certificate.
fn signing_since_ms(authorities: &Authorities, now_ms: u64) -> Option<u64> {
    let subject = Subject {
        id: &nucleus_id(authorities.trust_domain()),
        hosts: &[],
        ttl: Duration::from_secs(1),
    };
    let request = KeyRequest::generate().ok()?.request;
    authorities.issue(&request, subject, now_ms).ok()?;
    let bundle = authorities.bundle(Duration::ZERO, now_ms);
    Some(bundle.first().map_or(0, |signing| signing.signs_from_ms))
}
