//! The sidecar's data folder: its identity, its audit log, and how much of the log is shipped.

use crate::args::Args;
use crate::lease_file::LeaseFile;
use anyhow::{Context as _, bail, ensure};
use kgents_audit::anchor::Anchor;
use kgents_audit::{Config, FsDisk, Keys, Log};
use kgents_peer::join::JoinGrant;
use kgents_ports::clock::{Clock as _, SystemClock};
use kgents_ports::principal::Principal;
use kgents_replication::signing::PublicKey;
use kgents_svid::files;
use kgents_types::caller::is_segment;
use serde::{Deserialize, Serialize};
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const STATE: &str = "sidecar.json";
const SHIPPED: &str = "shipped.json";
const LEASE: &str = "lease.json";
const AUDIT: &str = "audit";

#[derive(Default, Serialize, Deserialize)]
struct State {
    mesh_key: String,
    secret: String,
    /// Set with the first SVID.
    svid: Option<String>,
    id: Option<String>,
}

/// The folder, locked for as long as this lives.
pub struct Folder {
    pub path: PathBuf,
    state: State,
    pub mesh_key: PublicKey,
    /// The number of intents without an outcome that its log had when it was opened.
    pub interrupted: usize,
    /// Shows a loss of the log.
    pub anchor: Arc<Anchor>,
    _lock: File,
}

/// Random bytes in hexadecimal.
pub fn random_hex<const BYTES: usize>() -> anyhow::Result<String> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|error| anyhow::anyhow!("no random numbers: {error}"))?;
    Ok(hex::encode(bytes))
}

impl Folder {
    pub fn open(path: &Path, args: &Args) -> anyhow::Result<Self> {
        let shown = path.display();
        // Check this before the join token is consumed.
        if let Some(((_, grant), agent)) = args
            .join
            .as_deref()
            .and_then(JoinGrant::read)
            .zip(args.agent.as_ref())
        {
            ensure!(
                grant.agent == *agent,
                "this token's identity is `{}`, not `{agent}`; use a token for that agent",
                grant.agent
            );
        }
        let given = match &args.join {
            Some(token) => Some(
                JoinGrant::read(token)
                    .context(
                        "`--join` is not a join token; make one with `kgents identity join AGENT`",
                    )?
                    .0,
            ),
            None => args.mesh_key,
        };
        let stored: Option<State> = files::read_json(&path.join(STATE))?;
        if stored.is_none() && given.is_none() {
            bail!(
                "`{shown}` has no identity yet; pass --join with a token from `kgents identity join AGENT`"
            );
        }
        ensure!(
            !path.join("state.redb").exists(),
            "`{shown}` is the data folder of a nucleus; choose another with --data"
        );
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .with_context(|| format!("cannot create `{shown}`"))?;
        let lock = File::create(path.join("lock"))
            .with_context(|| format!("cannot write to `{shown}`"))?;
        ensure!(
            lock.try_lock().is_ok(),
            "another sidecar is running on `{shown}`; choose another folder with --data"
        );
        let mut state = stored.unwrap_or_default();
        if let Some(key) = given
            .map(|key| key.to_string())
            .filter(|key| *key != state.mesh_key)
        {
            ensure!(
                state.svid.is_none(),
                "`{shown}` belongs to another mesh; choose another folder with --data"
            );
            // Stored before it is sent, so that a lost response does not use the token up.
            state = State {
                mesh_key: key,
                secret: random_hex::<32>()?,
                ..State::default()
            };
            files::write_json(&path.join(STATE), &state)?;
        }
        Ok(Self {
            path: path.to_owned(),
            mesh_key: state.mesh_key.parse()?,
            state,
            interrupted: 0,
            anchor: Arc::new(Anchor::load(path.into())?),
            _lock: lock,
        })
    }

    /// Returns the secret that proves this sidecar's identity once it has joined.
    pub fn secret(&self) -> &str {
        &self.state.secret
    }

    /// The file that names the budget lease whose calls are in `log`.
    pub fn lease_file(&self, log: Log) -> anyhow::Result<LeaseFile> {
        let state = self.path.join(STATE);
        LeaseFile::new(self.path.join(LEASE), &state, log)
            .with_context(|| format!("cannot read `{}`", state.display()))
    }

    /// Replaces a secret that was revoked.
    pub fn replace_secret(&mut self) -> anyhow::Result<()> {
        self.state.secret = random_hex::<32>()?;
        Ok(files::write_json(&self.path.join(STATE), &self.state)?)
    }

    /// Opens the log of `principal`, and returns the sidecar's id too. A new log gets a new id.
    pub fn open_log(&mut self, principal: &Principal) -> anyhow::Result<(String, Log)> {
        let shown = self.path.display();
        if let Some(other) = self
            .state
            .svid
            .as_ref()
            .filter(|svid| *svid != principal.svid())
        {
            bail!("`{shown}` belongs to `{other}`; choose another folder with --data");
        }
        let id = match self
            .state
            .id
            .clone()
            .filter(|_| self.path.join(AUDIT).exists())
        {
            Some(id) => id,
            None => {
                let id = format!("{}-{}", principal.name(), random_hex::<4>()?);
                ensure!(
                    is_segment(&id),
                    "`{}` is too long for a sidecar; use an agent name, or a ServiceAccount and namespace, of at most 119 characters",
                    principal.name()
                );
                self.state.svid = Some(principal.svid().to_owned());
                self.state.id = Some(id.clone());
                files::write_json(&self.path.join(SHIPPED), &0)?;
                files::write_json(&self.path.join(STATE), &self.state)?;
                id
            }
        };
        let open = || {
            let keys = Keys::load_or_create(&self.path.join("identity"))?;
            let disk = Arc::new(FsDisk::open(&self.path.join(AUDIT))?);
            self.anchor.open_log(
                disk,
                Config::new("sidecar", Arc::new(|| SystemClock.now_ms())),
                keys,
            )
        };
        let (log, recovery) = open().map_err(|error| {
            let fix = if error.is_damage() {
                format!(" (move `{shown}/{AUDIT}` away to begin a new one, with a GAP)")
            } else {
                String::new()
            };
            anyhow::Error::new(error)
                .context(format!("cannot open the audit log in `{shown}`{fix}"))
        })?;
        self.interrupted = recovery.open_intents.len();
        Ok((id, log))
    }

    /// The file with the number of shipped records. It may lag behind the nucleus's count.
    pub fn shipped_file(&self) -> PathBuf {
        self.path.join(SHIPPED)
    }
}
