//! The processes that were started on demand, of all servers: their limit, and their end.

use super::access::{FilePolicy, entries};
use super::choice::{Occupant, Owner, Room, room};
use super::process::{InUse, Process};
use super::spawn::{SecretFiles, Site, USER_FILE};
use futures_util::future::join_all;
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use sha2::{Digest as _, Sha256};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tracing::debug;

/// At about 80 MB for a Node.js server, this many take 10 GB.
pub const PROCESSES_MAX: u32 = 128;
/// Longer than a person's usual pause in a conversation.
pub const PROCESS_IDLE: Duration = Duration::from_secs(30 * 60);
/// A process for lists has no state, and clients list mostly when they connect.
const LISTS_IDLE: Duration = Duration::from_secs(5 * 60);
/// How often each process is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most sessions whose process is remembered.
const SESSIONS_MAX: usize = 65_536;

/// How the programs of MCP servers are run.
#[derive(Clone)]
pub struct ProgramSettings {
    /// The most processes that run on demand.
    pub processes_max: usize,
    /// How long such a process may be unused.
    pub idle: Duration,
    /// Holds the folders that outlast a process. Without it, programs keep nothing.
    pub folders: Option<PathBuf>,
    /// A protected folder for their temporary files.
    pub scratch: Option<PathBuf>,
    /// Names the mesh's own files.
    pub files: Option<Arc<dyn FilePolicy>>,
}

impl Default for ProgramSettings {
    fn default() -> Self {
        Self {
            processes_max: PROCESSES_MAX as usize,
            idle: PROCESS_IDLE,
            folders: None,
            scratch: None,
            files: None,
        }
    }
}

pub(in crate::dial) struct ProcessPool {
    settings: ProgramSettings,
    secret_files: Option<SecretFiles>,
    running: Mutex<Vec<Arc<Process>>>,
    /// The id of the process in which a session has made calls, by server name and session key.
    pub(super) sessions: Cache<(String, String), u64>,
    /// The ids of the sessions that have sent a server anything, with the server's name.
    pub(super) known_sessions: Cache<(String, String), ()>,
    /// Notified when a process is added or removed.
    pub(super) changes: watch::Sender<()>,
    next_id: AtomicU64,
}

/// The running processes, locked.
pub(super) struct Locked<'a> {
    pool: &'a Arc<ProcessPool>,
    running: parking_lot::MutexGuard<'a, Vec<Arc<Process>>>,
}

impl ProcessPool {
    pub fn new(settings: ProgramSettings, secret_files: Option<SecretFiles>) -> Arc<Self> {
        Arc::new(Self {
            settings,
            secret_files,
            running: Mutex::default(),
            sessions: Cache::new(SESSIONS_MAX),
            known_sessions: Cache::new(SESSIONS_MAX),
            changes: watch::Sender::default(),
            next_id: AtomicU64::new(0),
        })
    }

    pub(super) fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// The site of a process of `server` that has the lasting folder `name`, or none.
    pub(super) fn site(&self, server: &str, name: Option<&str>) -> Site {
        let folders = self.settings.folders.as_ref().zip(name);
        Site {
            folder: folders.map(|(folders, name)| folders.join(server).join(name)),
            user: None,
            scratch: self.settings.scratch.clone(),
            files: self.settings.files.clone(),
            secret_files: self.secret_files.clone(),
        }
    }

    pub(super) fn lock(self: &Arc<Self>) -> Locked<'_> {
        let running = self.running.lock();
        Locked {
            pool: self,
            running,
        }
    }

    /// Takes processes out of the pool. Each ends with its last request.
    pub(super) fn remove(&self, condition: impl Fn(&Process) -> bool) -> Vec<Arc<Process>> {
        let mut running = self.running.lock();
        let removed: Vec<_> = running.extract_if(.., |one| condition(one)).collect();
        if !removed.is_empty() {
            self.changes.send_replace(());
        }
        removed
    }

    /// Stops processes, and waits for them to exit.
    pub(super) async fn stop(&self, condition: impl Fn(&Process) -> bool) {
        let removed = self.remove(condition);
        join_all(removed.iter().map(|process| process.remote.close())).await;
    }

    /// Stops all processes, and waits for them to exit.
    pub async fn close(&self) {
        self.stop(|_| true).await;
    }

    /// Forgets what the processes have printed.
    pub fn forget_output(&self) {
        for process in self.running.lock().iter() {
            process.transport.forget_output();
        }
    }

    /// Frees what the processes hold for a session that has ended.
    pub fn release(&self, session: &str) {
        use kgents_mcp::Service as _;
        self.remove(|process| {
            matches!(&process.owner, Owner::Session(key) if key == session)
                || process.rooted_for.get().is_some_and(|key| key == session)
        });
        let running = self.running.lock().clone();
        for process in running {
            process.remote.release(session, &[]);
        }
    }

    /// Stops the processes of each user whose SPIFFE ID passes `is_hers`, and deletes her folders.
    pub async fn erase_user(
        &self,
        is_hers: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> io::Result<()> {
        self.stop(|process| process.owner.user().is_some_and(&is_hers))
            .await;
        let Some(folders) = self.settings.folders.clone() else {
            return Ok(());
        };
        let erase = move || {
            let all = entries(&folders).flat_map(|server| entries(&server));
            let user = |folder: &PathBuf| std::fs::read_to_string(folder.join(USER_FILE));
            all.filter(|folder| user(folder).is_ok_and(|user| is_hers(&user)))
                .try_for_each(std::fs::remove_dir_all)
        };
        tokio::task::spawn_blocking(erase).await?
    }
}

impl Locked<'_> {
    /// The processes of one server that are running or starting.
    pub fn of_server(&self, server: u64) -> impl Iterator<Item = &Arc<Process>> {
        let all = self.running.iter();
        all.filter(move |process| process.server == server && !process.is_lost())
    }

    /// Adds a process that has not started yet. It is stopped if it sends nothing for `timeout`.
    pub fn add(&mut self, process: Process, timeout: Duration) -> Result<InUse, Failure> {
        self.running.retain(|other| !other.is_lost());
        let occupant = |other: &Arc<Process>| Occupant {
            is_own: other.server == process.server && other.owner.is_in_group_of(&process.owner),
            has_state: other.owner.has_state(),
            idle: other.idle(),
        };
        let occupants: Vec<Occupant> = self.running.iter().map(occupant).collect();
        let processes_max = self.pool.settings.processes_max;
        match room(&occupants, processes_max, process.owner != Owner::Lists) {
            Room::Free => {}
            Room::InPlaceOf(index) => {
                debug!("stopping the least recently used MCP process to make room");
                self.running.swap_remove(index);
            }
            Room::Full(limit) => return Err(full(limit, limit == processes_max)),
        }
        let process = Arc::new(process);
        let in_use = InUse::new(&process);
        let watched = Arc::downgrade(&process);
        tokio::spawn(supervise(Arc::downgrade(self.pool), watched, timeout));
        self.running.push(process);
        self.pool.changes.send_replace(());
        Ok(in_use)
    }
}

/// Stops a process when it is idle or hangs, and forgets it when it has ended.
async fn supervise(pool: Weak<ProcessPool>, process: Weak<Process>, timeout: Duration) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some((pool, process)) = pool.upgrade().zip(process.upgrade()) else {
            return;
        };
        process.stop_if_hung(timeout).await;
        let idle_max = match process.owner {
            Owner::Request => Duration::ZERO,
            Owner::Lists => pool.settings.idle.min(LISTS_IDLE),
            _ => pool.settings.idle,
        };
        let is_over = |one: &Process| one.is_lost() || one.idle() >= Some(idle_max);
        // Tested again under the pool's lock, since a request may just be arriving.
        if is_over(&process) {
            debug!("stopping an MCP process that is idle or has ended");
            pool.stop(|one| one.id == process.id && is_over(one)).await;
        }
    }
}

/// The name of a user's folder. A SPIFFE ID can be too long for one.
pub(super) fn folder_name(svid: &str) -> String {
    let digest = Sha256::digest(svid);
    let bytes = digest.iter().take(16);
    bytes.map(|byte| format!("{byte:02x}")).collect()
}

fn full(limit: usize, is_total: bool) -> Failure {
    let (message, hint) = if is_total {
        (
            format!("the mesh already runs {limit} processes of local MCP servers"),
            "try again in a minute, or raise `programs.processes` in mesh.yaml",
        )
    } else {
        (
            format!("{limit} processes of this server are already working for this caller"),
            "try again when one of their calls has ended",
        )
    };
    let failure = Failure::new(FailureKind::RateLimited, message);
    failure.hint(hint).undelivered()
}
