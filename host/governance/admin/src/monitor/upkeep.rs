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
/// Time to hand out a new key, also over a holiday.
const KEY_NOTICE_MS: u64 = 14 * DAY_MS;
/// Time to get a certificate from a CA.
const CERTIFICATE_NOTICE_MS: u64 = 30 * DAY_MS;
/// A notice is at most one part in this many of a lifetime. cert-manager and ACME clients renew
/// with a third left, so they raise no warning while they work.
const LIFETIME_PARTS: u64 = 4;
/// A key that was used within this time is in use, which includes monthly jobs.
const IN_USE_MS: u64 = 31 * DAY_MS;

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
    let keys = keys.iter().filter_map(|key| of_key(key, now_ms));

    let database = state
        .database()
        .map(|database| database.certificate_files());
    let database = database.unwrap_or_default();
    let chains = handles.certificates.listener.iter().chain(&database.client);
    // A chain ends with its first certificate to expire.
    let chains = chains.filter_map(|path| {
        let all = kgents_svid::files::validities(path).ok()?;
        of_certificate(
            path,
            all.into_iter().min_by_key(|validity| validity.end)?,
            now_ms,
        )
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
        of_certificate(
            path,
            all.into_iter().max_by_key(|validity| validity.end)?,
            now_ms,
        )
    });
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
        .chain(keys)
        .chain(chains)
        .chain(bundles)
        .collect()
}

/// The free bytes below which a disk is nearly full.
fn low_bytes(space: Space) -> u64 {
    (space.total_bytes.saturating_mul(FREE_PERCENT_MIN) / 100).min(FREE_BYTES_ENOUGH)
}

/// The unused part of `audit.capacity`, if that is set and the trail can be measured. Blocks.
fn capacity_space(handles: &Handles) -> Option<Space> {
    let total_bytes = handles.capacity_bytes?;
    let mut sealed = handles.sealed_bytes.lock();
    let mut free_bytes = total_bytes;
    for segment in handles.log.segments() {
        let measure = || {
            handles
                .log
                .disk()
                .find(&file_name(segment.number, Part::Log))
                .ok()
        };
        let bytes = sealed
            .get(&segment.number)
            .copied()
            .or_else(|| Some(measure()?.length))?;
        sealed.extend(segment.end.map(|_| (segment.number, bytes)));
        free_bytes = free_bytes.saturating_sub(bytes);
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

fn of_key(key: &ApiKey, now_ms: u64) -> Option<Warning> {
    let is_in_use =
        key.status == Status::Active && now_ms.saturating_sub(key.last_used_ms?) < IN_USE_MS;
    (is_in_use && is_ending(key.created_ms..key.expires_ms, KEY_NOTICE_MS, now_ms)).then(|| Warning {
        cause: Cause::Key,
        subject: key.id.clone(),
        message: format!("the API key {} is in use, and expires at {}", key.id, timestamp(key.expires_ms)),
        fix: "find its holder with `kgents keys list`, give them a new key, and revoke this one",
    })
}

fn of_certificate(path: &Path, validity: Range<u64>, now_ms: u64) -> Option<Warning> {
    let verb = if now_ms < validity.end {
        "expires"
    } else {
        "expired"
    };
    is_ending(validity.clone(), CERTIFICATE_NOTICE_MS, now_ms).then(|| Warning {
        cause: Cause::Certificate,
        subject: path.display().to_string(),
        message: format!(
            "the certificate in `{}` {verb} at {}",
            path.display(),
            timestamp(validity.end)
        ),
        fix: "replace the file with a renewed certificate",
    })
}

fn is_ending(validity: Range<u64>, notice_ms_max: u64, now_ms: u64) -> bool {
    let lifetime_ms = validity.end.saturating_sub(validity.start);
    validity.end.saturating_sub(now_ms) <= notice_ms_max.min(lifetime_ms / LIFETIME_PARTS)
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

    #[test]
    fn a_key_warns_near_its_end_and_only_while_it_is_in_use() {
        for (lifetime, used, today, status, warns) in [
            (90, Some(75), 75, Status::Active, false),
            (90, Some(75), 77, Status::Active, true),
            (90, None, 77, Status::Active, false),
            (90, Some(40), 77, Status::Active, false),
            (90, Some(75), 77, Status::Revoked, false),
            (90, Some(89), 91, Status::Expired, false),
            (8, Some(5), 5, Status::Active, false),
            (8, Some(5), 7, Status::Active, true),
        ] {
            let key = ApiKey {
                id: String::new(),
                subject: String::new(),
                groups: Vec::new(),
                description: String::new(),
                status,
                created_by: String::new(),
                created_ms: 0,
                expires_ms: lifetime * DAY_MS,
                last_used_ms: used.map(|day| day * DAY_MS),
                revoked_ms: None,
            };
            assert_eq!(
                of_key(&key, today * DAY_MS).is_some(),
                warns,
                "{lifetime} {used:?} {today}"
            );
        }
    }

    #[test]
    fn a_certificate_warns_once_its_renewal_is_overdue_and_after_its_end() {
        for (lifetime, today, warns) in [
            (90, 61, false),
            (90, 70, true),
            (90, 99, true),
            (365, 330, false),
            (365, 340, true),
        ] {
            let warning =
                of_certificate(Path::new("tls.crt"), 0..lifetime * DAY_MS, today * DAY_MS);
            assert_eq!(warning.is_some(), warns, "{lifetime} {today}");
        }
    }
}
