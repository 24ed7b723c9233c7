//! The login of `kgents login`: one private file in the data folder, which commands refresh in turn.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use kgents_client::{Client, Error};
use kgents_config::paths::{STATE_FILE, make_data_dir};
use kgents_storage_backend::LINK_FILE;
use kgents_types::FailureKind;
use kgents_types::login::{Refresh, Session};
use serde::{Deserialize, Serialize};

use crate::clock::now_ms;
use crate::exit::{Exit, Failure};

/// The dot keeps both files out of backups and imports.
const FILE: &str = ".login.json";
const LOCK_FILE: &str = ".login.lock";

/// A user's tokens for one mesh.
#[derive(Serialize, Deserialize)]
pub struct SavedLogin {
    /// The mesh's URL, without a trailing slash.
    pub server: String,
    /// The tokens.
    pub session: Session,
    /// When they were requested, in milliseconds since the epoch.
    pub issued_ms: u64,
}

/// Whether commands use the saved login without `--server`. They do not if the folder has a mesh of
/// its own, even a stopped one.
pub fn is_default(data_dir: &Path) -> bool {
    ![STATE_FILE, LINK_FILE]
        .iter()
        .any(|name| data_dir.join(name).exists())
}

impl SavedLogin {
    /// Reads the login, if there is one.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, Failure> {
        if !data_dir.join(FILE).exists() {
            return Ok(None);
        }
        let bytes = fs::read(data_dir.join(FILE)).map_err(|error| unusable(data_dir, &error))?;
        serde_json::from_slice(&bytes).map_err(|_| unusable(data_dir, &"it is damaged"))
    }

    /// Saves this login in place of an earlier one.
    pub fn save(&self, data_dir: &Path) -> Result<(), Failure> {
        let _lock = lock(data_dir)?;
        self.write(data_dir)
    }

    /// Deletes the login, and returns it unless there was none or it was damaged.
    pub fn remove(data_dir: &Path) -> Result<Option<Self>, Failure> {
        if !data_dir.join(FILE).exists() {
            return Ok(None);
        }
        let _lock = lock(data_dir)?;
        let login = Self::read(data_dir).unwrap_or_default();
        fs::remove_file(data_dir.join(FILE)).map_err(|error| unusable(data_dir, &error))?;
        Ok(login)
    }

    /// Returns the token for `server`. Blocks while this or another command refreshes it.
    pub(crate) fn token(data_dir: &Path, server: &str) -> Result<String, Failure> {
        let ended = |message: &str| {
            Failure::new(Exit::Denied, "LOGIN", message)
                .hint(format!("run `kgents login {server}`"))
        };
        let _lock = lock(data_dir)?;
        let login = Self::read(data_dir)?.filter(|login| login.server == server);
        let mut login = login.ok_or_else(|| ended("you have logged out"))?;
        let age_ms = now_ms().abs_diff(login.issued_ms);
        let due_ms = login.session.refresh_in_ms;
        if let Some(refresh_token) = login
            .session
            .refresh_token
            .clone()
            .filter(|_| age_ms >= due_ms)
        {
            login.issued_ms = now_ms();
            login.session = match refresh(server, &Refresh { refresh_token })? {
                Err(Error::Refused(refusal))
                    if refusal.kind() == Some(FailureKind::Unauthenticated) =>
                {
                    return Err(ended(&refusal.message));
                }
                // The refresh is due after three quarters of the token's lifetime.
                Err(_) if age_ms < due_ms / 3 * 4 => return Ok(login.session.token),
                refreshed => refreshed?,
            };
            login.write(data_dir)?;
        }
        Ok(login.session.token)
    }

    fn write(&self, data_dir: &Path) -> Result<(), Failure> {
        let json = serde_json::to_vec(self).unwrap_or_default();
        kgents_atomic_file::write(&data_dir.join(FILE), &json, kgents_atomic_file::PRIVATE)
            .map_err(|error| unusable(data_dir, &error))
    }
}

/// Uses a thread of its own, because commands get their token outside `async` functions.
fn refresh(server: &str, request: &Refresh) -> Result<Result<Session, Error>, Failure> {
    let body = serde_json::to_vec(request).unwrap_or_default();
    let post = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .ok()?;
        Some(runtime.block_on(async { Client::new(server)?.post("/login/refresh", body).await }))
    };
    let result = std::thread::scope(|scope| scope.spawn(post).join().ok().flatten());
    result.ok_or_else(|| Failure::new(Exit::Failed, "RUNTIME", "cannot start to refresh the login"))
}

fn lock(data_dir: &Path) -> Result<File, Failure> {
    let open = || -> io::Result<File> {
        make_data_dir(data_dir)?;
        let file = File::create(data_dir.join(LOCK_FILE))?;
        file.lock().map(|()| file)
    };
    open().map_err(|error| unusable(data_dir, &error))
}

fn unusable(data_dir: &Path, why: &dyn std::fmt::Display) -> Failure {
    let message = format!(
        "cannot use the login in `{}`: {why}",
        data_dir.join(FILE).display()
    );
    Failure::new(Exit::Failed, "LOGIN", message).hint("run `kgents logout`, and log in again")
}
