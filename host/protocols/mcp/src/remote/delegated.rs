//! The upstream sessions that one client session has for its original callers.
//!
//! The exchange writes their keys as `CALLER/~ORIGIN/ID`, and each further hop may add a prefix. So
//! the pool keeps them apart like any other clients, and this module finds those of one session.

use std::sync::Arc;
use std::time::SystemTime;

use serde::de::{DeserializeOwned, IgnoredAny};

use super::Wire;
use super::session::Sessions;
use crate::session_files::{SessionFile, SessionFiles};

/// Precedes the original caller in a key.
const ORIGIN: &str = "/~";
/// The caller's sidecar, the nucleus and the server's sidecar.
const HOPS_MAX: usize = 3;

/// Whether a key names an original caller.
pub(super) fn is_delegated(key: &str) -> bool {
    key.contains(ORIGIN)
}

/// Whether a key's original caller is anonymous.
pub(super) fn has_anonymous_origin(key: &str) -> bool {
    key.contains("/~/")
}

/// The id of the client's own session.
pub(super) fn id(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or_default()
}

/// Whether `key` ends with the client session `ended`, whose key has no original caller. Only the
/// start is compared, because a relayed call passes fewer hops than a direct one.
pub(super) fn ends_with(key: &str, ended: &str) -> bool {
    let rest = key.split_once(ORIGIN);
    let rest = rest.and_then(|(caller, _)| ended.strip_prefix(caller));
    key == ended || (id(key) == id(ended) && rest.is_some_and(|rest| rest.starts_with('/')))
}

/// Loads a key's file. Earlier releases saved it with the caller's prefix once for each hop.
pub(super) fn find_saved<T: DeserializeOwned>(
    files: &SessionFiles,
    key: &str,
) -> Option<(SessionFile, T)> {
    let caller = key.strip_suffix(id(key))?;
    (0..HOPS_MAX).find_map(|extra| {
        let file = files.file(&(caller.repeat(extra) + key));
        let record = file.load(SystemTime::now())?;
        Some((file, record))
    })
}

/// The saved keys of one client session, for the next process. It exists once a key is delegated.
pub(super) struct Index {
    file: SessionFile,
    keys: Vec<String>,
}

impl Index {
    /// Loads the index of the client session that `key` belongs to.
    pub fn load(files: &SessionFiles, key: &str) -> Self {
        let file = files.scoped("index").file(id(key));
        let keys = file.load(SystemTime::now()).unwrap_or_default();
        Self { file, keys }
    }

    /// Adds a key, and keeps the latest `keys_max`. Returns the file, if there is one.
    pub fn add(mut self, key: &str, keys_max: usize) -> Option<SessionFile> {
        if self.keys.iter().any(|known| known == key) {
            return Some(self.file);
        }
        if self.keys.is_empty() && !is_delegated(key) {
            return None;
        }
        self.keys.insert(0, key.to_owned());
        self.keys.truncate(keys_max);
        self.file.save(&self.keys)
    }
}

impl Sessions {
    /// Whether a key has had no upstream session, though its client has had one for another original
    /// caller or for itself. It then has lost nothing.
    pub fn is_new_origin(&self, key: &str) -> bool {
        let Some(files) = &self.files else {
            return false;
        };
        let has_own = |(caller, _)| {
            find_saved::<IgnoredAny>(files, &format!("{caller}/{}", id(key))).is_some()
        };
        let keys = Index::load(files, key).keys;
        let has_others = !keys.is_empty() || key.split_once(ORIGIN).is_some_and(has_own);
        has_others && !keys.iter().any(|known| known == key)
    }

    /// Ends the sessions of a client that are only in their files, as after a restart.
    pub fn release_saved(&self, wire: &Arc<dyn Wire>, ended: &str) {
        // Dropping a session ends it.
        drop(self.load(wire, ended));
        let index = self.files.as_ref().map(|files| Index::load(files, ended));
        if let Some(Index { file, keys }) = index.filter(|index| !index.keys.is_empty()) {
            let own = keys.iter().filter(|key| ends_with(key, ended));
            own.for_each(|key| drop(self.load(wire, key)));
            file.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_was_saved_with_a_prefix_for_each_hop_is_found() {
        let data = tempfile::tempdir().unwrap();
        let files = SessionFiles::in_data_folder(data.path());
        for hops in 1..=3 {
            let key = format!("{}{hops}", "agent/a/".repeat(hops));
            files.file(&key).save(&hops).unwrap();
            let find = |caller| find_saved::<usize>(&files, &format!("agent/{caller}/{hops}"));
            assert_eq!(find("a").unwrap().1, hops);
            assert!(find("b").is_none());
        }
    }

    #[test]
    fn a_session_ends_only_the_keys_of_its_caller_and_id() {
        for (key, ended, expected) in [
            ("agent/a/1", "agent/a/1", true),
            ("agent/a/~ada/1", "agent/a/1", true),
            ("agent/a/~ada/1", "agent/a/agent/a/1", true),
            ("agent/b/~ada/agent/a/~ada/1", "agent/b/agent/a/1", true),
            ("agent/a/~ada/1", "agent/a/11", false),
            ("agent/a/~ada/", "agent/a/1", false),
            ("agent/a/~ada/1", "agent/ab/1", false),
            ("agent/a/~ada/1", "agent/b/agent/a/1", false),
        ] {
            assert_eq!(ends_with(key, ended), expected, "{key} {ended}");
        }
    }
}
