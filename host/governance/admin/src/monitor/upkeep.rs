//! Warns of a disk that is nearly full, and of API keys and certificates that are about to expire.
//!
//! The mesh renews its own CA, SVIDs and tokens, so only what an operator supplies is checked.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kgents_api_keys::{ApiKey, Status};
use kgents_audit::segment::{Part, file_name};
use kgents_audit::timestamp;
use kgents_engine::deciders::agents::alerting::{Credential, CredentialKind};
use kgents_ports::blocking;
use kgents_records::journal::Room;
use kgents_status::AlertName;
use kgents_storage_backend::space::{self, Space};
use parking_lot::Mutex;

use crate::monitor::Handles;
use crate::monitor::alerts::Condition;

const SAMPLE_EVERY: Duration = Duration::from_secs(5);
const DAY_MS: u64 = 24 * 3_600_000;
/// Above the 10 % at which a kubelet evicts pods.
const FREE_PERCENT_MIN: u64 = 15;
/// A large disk with this much room holds millions of further calls.
const FREE_BYTES_ENOUGH: u64 = 10 << 30;

/// The certificate files that mesh.yaml names.
#[derive(Debug, Default)]
pub struct Certificates {
    /// `tls.certificate`.
    pub listener: Option<PathBuf>,
    /// `sidecars.trust`.
    pub trust: Vec<PathBuf>,
}

/// The cause of a [`Warning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The data folder's disk, or `audit.capacity`, is nearly full.
    Disk,
    /// An API key that is in use expires soon.
    Key,
    /// A certificate expires soon, or has expired.
    Certificate,
    /// The decider failed, so keys and certificates are not checked.
    Decider,
}

/// A condition that will stop calls unless an operator acts.
#[derive(Clone, Debug)]
pub struct Warning {
    /// Its cause.
    pub cause: Cause,
    /// The folder, setting, namespace, key or file.
    pub subject: String,
    /// Names the folder, key or file, so it is not for every viewer of the status.
    pub message: String,
    /// How to end it.
    pub fix: &'static str,
}

/// Returns the present warnings. Blocks.
pub(crate) fn warnings(handles: &Handles) -> Vec<Warning> {
    let state = &handles.context.state;
    let now_ms = handles.context.now_ms();
    let space = Space::of(state.data_dir()).ok();
    let disk = space.and_then(|space| of_disk(state.data_dir(), space));
    let keys = handles.api_keys.list(now_ms);
    let keys = keys.iter().filter(|key| key.status == Status::Active);

    let database = state
        .database()
        .map(|database| database.certificate_files());
    let database = database.unwrap_or_default();
    let chains = handles.certificates.listener.iter().chain(&database.client);
    // A chain ends with its first certificate to expire.
    let chains = chains.filter_map(|path| {
        let all = kgents_svid::files::validities(path).ok()?;
        let validity = all.into_iter().min_by_key(|validity| validity.end)?;
        Some(Expiring::Certificate(path, validity))
    });
    let directory = handles.registry.directory();
    let of_agents = directory.agents().filter(|agent| !agent.is_remote());
    let of_agents = of_agents.filter_map(|agent| agent.card.call_settings.ca_file.as_deref());
    let bundles = handles.certificates.trust.iter().chain(&database.roots);
    let bundles = bundles
        .map(PathBuf::as_path)
        .chain(of_agents.map(Path::new));
    // A bundle keeps an old CA beside its successor, so it ends with its last.
    let bundles = BTreeSet::from_iter(bundles).into_iter().filter_map(|path| {
        let all = kgents_svid::files::validities(path).ok()?;
        let validity = all.into_iter().max_by_key(|validity| validity.end)?;
        Some(Expiring::Certificate(path, validity))
    });
    let credentials: Vec<_> = keys
        .map(Expiring::Key)
        .chain(chains)
        .chain(bundles)
        .collect();
    disk.into_iter()
        .chain(capacity_space(handles).and_then(of_capacity))
        .chain(
            handles
                .journal
                .disk_shares
                .refused()
                .iter()
                .map(|tenant| of_tenant(tenant)),
        )
        .chain(of_credentials(handles, &credentials, now_ms))
        .collect()
}

/// The free bytes below which a disk is nearly full.
fn low_bytes(space: Space) -> u64 {
    (space.total_bytes.saturating_mul(FREE_PERCENT_MIN) / 100).min(FREE_BYTES_ENOUGH)
}

/// The unused part of `audit.capacity`, if that is set. Blocks.
fn capacity_space(handles: &Handles) -> Option<Space> {
    let total_bytes = handles.capacity_bytes?;
    let mut free_bytes = total_bytes;
    for segment in handles.log.segments() {
        // Measure finished segments again, since they shrink when they are compressed.
        for part in Part::ALL {
            let file = handles.log.disk().find(&file_name(segment.number, part));
            free_bytes = free_bytes.saturating_sub(file.map_or(0, |file| file.length));
        }
    }
    Some(Space {
        free_bytes,
        total_bytes,
    })
}

/// The room for the trail, on its disk or within `audit.capacity`, whichever is less. Blocks.
fn room(handles: &Handles) -> Option<Room> {
    let state = &handles.context.state;
    let disk = Space::of(state.data_dir()).ok();
    // Some network file systems report no size.
    let disk = disk.filter(|space| space.total_bytes > 0 && state.database().is_none());
    let spaces = disk.into_iter().chain(capacity_space(handles));
    let space = spaces.min_by_key(|space| space.free_bytes)?;
    Some(Room {
        free_bytes: space.free_bytes,
        low_bytes: low_bytes(space),
    })
}

fn of_capacity(space: Space) -> Option<Warning> {
    (space.free_bytes < low_bytes(space)).then(|| Warning {
        cause: Cause::Disk,
        subject: "audit.capacity".to_owned(),
        message: format!("less than {FREE_PERCENT_MIN} % of `audit.capacity` is free"),
        fix: "add space and raise it, or shorten `audit.retention`",
    })
}

fn of_tenant(tenant: &str) -> Warning {
    Warning {
        cause: Cause::Disk,
        subject: format!("namespace {tenant}"),
        message: format!(
            "the namespace `{tenant}` has used its share of the audit trail's last space"
        ),
        fix: "its requests are refused until you add space, or shorten `audit.retention`",
    }
}

fn of_disk(data_dir: &Path, space: Space) -> Option<Warning> {
    (space.free_bytes < low_bytes(space)).then(|| Warning {
        cause: Cause::Disk,
        subject: data_dir.display().to_string(),
        message: format!(
            "the disk of `{}` has less than {FREE_PERCENT_MIN} % free",
            data_dir.display()
        ),
        fix: "free or add space, or shorten `audit.retention`; calls are refused on a full disk",
    })
}

/// A credential that expires at some time.
enum Expiring<'a> {
    Key(&'a ApiKey),
    Certificate(&'a Path, Range<u64>),
}

impl Expiring<'_> {
    fn credential(&self) -> Credential {
        match self {
            Self::Key(key) => Credential {
                kind: CredentialKind::ApiKey(key.last_used_ms),
                start_ms: key.created_ms,
                end_ms: key.expires_ms,
            },
            Self::Certificate(_, validity) => Credential {
                kind: CredentialKind::Certificate,
                start_ms: validity.start,
                end_ms: validity.end,
            },
        }
    }

    fn warning(&self, now_ms: u64) -> Warning {
        match self {
            Self::Key(key) => Warning {
                cause: Cause::Key,
                subject: key.id.clone(),
                message: format!(
                    "the API key {} is in use, and expires at {}",
                    key.id,
                    timestamp(key.expires_ms)
                ),
                fix: "find its holder with `kgents keys list`, give them a new key, and revoke this one",
            },
            Self::Certificate(path, validity) => Warning {
                cause: Cause::Certificate,
                subject: path.display().to_string(),
                message: format!(
                    "the certificate in `{}` {} at {}",
                    path.display(),
                    if now_ms < validity.end {
                        "expires"
                    } else {
                        "expired"
                    },
                    timestamp(validity.end)
                ),
                fix: "replace the file with a renewed certificate",
            },
        }
    }
}

/// Warns of the credentials whose renewal the decider finds due.
fn of_credentials(handles: &Handles, all: &[Expiring<'_>], now_ms: u64) -> Vec<Warning> {
    let credentials: Vec<_> = all.iter().map(Expiring::credential).collect();
    match handles.decider.find_expiring(&credentials, now_ms) {
        Ok(due) => {
            let due = due.into_iter().filter_map(|index| all.get(index as usize));
            due.map(|credential| credential.warning(now_ms)).collect()
        }
        Err(error) => vec![Warning {
            cause: Cause::Decider,
            subject: "agents".to_owned(),
            message: format!("cannot check when API keys and certificates expire: {error}"),
            fix: "correct or remove `deciders.agents` in mesh.yaml",
        }],
    }
}

/// Keeps `latest` current, and logs each warning when it begins and then daily. Never returns.
pub(crate) async fn sample(handles: &Arc<Handles>, latest: &Mutex<Vec<Warning>>) {
    let mut logged_ms = HashMap::<String, u64>::new();
    loop {
        let shared = Arc::clone(handles);
        let sampling = blocking(move || {
            // The next sample tries again.
            let _ = space::top_up(shared.context.state.data_dir());
            if let Some(room) = room(&shared) {
                shared.journal.disk_shares.update(room);
            }
            Ok(warnings(&shared))
        });
        if let Ok(found) = sampling.await {
            let now_ms = handles.context.now_ms();
            logged_ms.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < DAY_MS);
            for Warning { message, fix, .. } in &found {
                if !logged_ms.contains_key(message) {
                    tracing::warn!("{message}; {fix}");
                    logged_ms.insert(message.clone(), now_ms);
                }
            }
            *latest.lock() = found;
        }
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}

/// The alerts about these warnings.
pub(crate) fn alerts(warnings: &[Warning]) -> [Condition; 2] {
    let subjects = |cause| -> Vec<String> {
        let found = warnings.iter().filter(|warning| warning.cause == cause);
        found.map(|warning| warning.subject.clone()).collect()
    };
    let keys = subjects(Cause::Key);
    let certificates = subjects(Cause::Certificate);
    [
        Condition::about(
            AlertName::CredentialsExpiring,
            format!(
                "API keys: {}, certificates: {}; see `kgents check`",
                keys.len(),
                certificates.len()
            ),
            [keys, certificates].concat(),
        ),
        Condition::about(
            AlertName::DiskFilling,
            format!(
                "the data folder's disk, or `audit.capacity`, has less than {FREE_PERCENT_MIN} % free"
            ),
            subjects(Cause::Disk),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_warns_below_a_share_unless_it_has_much_room() {
        for (free_gib, total_gib, warns) in [
            (2, 10, false),
            (1, 10, true),
            (50, 1000, false),
            (9, 1000, true),
            (0, 0, false),
        ] {
            let space = Space {
                free_bytes: free_gib << 30,
                total_bytes: total_gib << 30,
            };
            assert_eq!(
                of_disk(Path::new("/data"), space).is_some(),
                warns,
                "{space:?}"
            );
        }
    }
}
