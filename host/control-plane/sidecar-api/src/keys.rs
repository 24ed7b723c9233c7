//! The files in the data folder's `identity/` that the nucleus and commands both use. The
//! nucleus reads them again every second.

use kgents_replication::signing::Signer;
use kgents_svid::{Authorities, Error, files};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const MESH_KEY: &str = "mesh-key.json";
const REVOKED: &str = "revoked.json";
const LOCK: &str = "lock";

/// The `identity/` folder.
#[derive(Clone, Debug)]
pub struct Keys(PathBuf);

impl Keys {
    /// Locates the folder inside a data folder.
    pub fn in_data_folder(data_dir: &Path) -> Self {
        Self(data_dir.join("identity"))
    }

    /// Loads the key that signs join tokens and replicated state. It is created on first use.
    pub fn signer(&self) -> Result<Signer, Error> {
        let (_lock, path) = (self.lock()?, self.0.join(MESH_KEY));
        let invalid = |why: String| Error::File {
            path: path.clone(),
            cause: io::Error::other(why),
        };
        let seed = match files::read_json::<[u8; 32]>(&path)? {
            Some(seed) => seed,
            None => {
                let mut seed = [0; 32];
                getrandom::fill(&mut seed).map_err(|error| invalid(error.to_string()))?;
                files::write_json(&path, &seed)?;
                seed
            }
        };
        Signer::from_seed(&seed).map_err(|error| invalid(error.to_string()))
    }

    /// Loads the CAs. They are created on first use, and when the trust domain has changed.
    pub fn authorities(&self, trust_domain: &str, now_ms: u64) -> Result<Authorities, Error> {
        let _lock = self.lock()?;
        self.load_or_create(trust_domain, now_ms)
    }

    /// Loads the CAs, if a mesh has created them.
    pub fn stored_authorities(&self) -> Result<Option<Authorities>, Error> {
        Authorities::load(&self.0)
    }

    /// Adds a CA that starts signing after `delay`.
    pub fn rotate(
        &self,
        trust_domain: &str,
        delay: Duration,
        now_ms: u64,
    ) -> Result<Authorities, Error> {
        let _lock = self.lock()?;
        let mut authorities = self.load_or_create(trust_domain, now_ms)?;
        authorities.rotate(delay, now_ms)?;
        authorities.save(&self.0)?;
        Ok(authorities)
    }

    /// Returns, for each revoked agent or `ACCOUNT.NAMESPACE`, the time up to which its tokens are void.
    pub fn revoked(&self) -> Result<BTreeMap<String, u64>, Error> {
        Ok(files::read_json(&self.0.join(REVOKED))?.unwrap_or_default())
    }

    /// Revokes an identity's existing tokens, and the SVIDs that were issued for them.
    pub fn revoke(&self, agent: &str, now_ms: u64) -> Result<(), Error> {
        let _lock = self.lock()?;
        let mut revoked = self.revoked()?;
        // A clock that was set back must not bring tokens back.
        let at_ms = revoked.entry(agent.to_owned()).or_default();
        *at_ms = now_ms.max(*at_ms);
        files::write_json(&self.0.join(REVOKED), &revoked)
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn load_or_create(&self, trust_domain: &str, now_ms: u64) -> Result<Authorities, Error> {
        if let Some(stored) =
            Authorities::load(&self.0)?.filter(|stored| stored.trust_domain() == trust_domain)
        {
            return Ok(stored);
        }
        let authorities = Authorities::generate(trust_domain, now_ms)?;
        authorities.save(&self.0)?;
        Ok(authorities)
    }

    fn lock(&self) -> Result<File, Error> {
        let path = self.0.join(LOCK);
        let lock = || {
            std::fs::create_dir_all(&self.0)?;
            let mut options = File::options();
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            let file = options.create(true).append(true).open(&path)?;
            file.lock().map(|()| file)
        };
        lock().map_err(|cause| Error::File { path, cause })
    }
}
