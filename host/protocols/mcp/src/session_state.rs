//! The part of a client's session that survives a restart, including the servers that it has used.
//!
//! Invariant: a resumed session either continues its upstream sessions or ends. Its requests to a
//! previously used server carry `Client::must_continue` until that server has responded. Every
//! request also names the upstream sessions that have the client's state; see `remote::continuity`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::client_lists::ClientLists;
use crate::object::{Object, Raw};
use crate::session_files::{IDLE, SessionFile};

/// The limit of upstream sessions that are remembered for one server, which has no more.
const UPSTREAM_SESSIONS_MAX: usize = 1024;
/// The size limit of an [`UpstreamSession`]'s digests, which a server could forge.
const DIGESTS_BYTES_MAX: usize = 64;

/// The content of a session's file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The caller that opened the session.
    pub owner: String,
    /// The server that the session's path addresses; `None` for the mesh's own endpoint.
    pub agent: Option<String>,
    /// The negotiated revision.
    pub version: String,
    pub capabilities: Object,
    pub info: Option<Raw>,
    pub log_level: Option<Raw>,
    /// The servers that have answered in this session.
    pub servers: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening: Option<Opening>,
    /// The upstream sessions that have the client's state, by server and [`UpstreamSession::user`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upstream: BTreeMap<String, BTreeMap<String, UsedSession>>,
}

/// Names the upstream session in which a request ran.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UpstreamSession {
    /// A digest of the client and its original caller.
    pub user: String,
    /// A digest of the server's session id.
    pub id: String,
    /// Whether an agent has it for one of its users.
    pub is_delegated: bool,
}

/// A remembered upstream session.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UsedSession {
    id: String,
    /// Set for the session of an agent's user. Like any session it ends when idle, and a user who
    /// returns later must not end the session that the agent has for all its users.
    expires: Option<SystemTime>,
}

impl UsedSession {
    fn is_live(&self, now: SystemTime) -> bool {
        self.expires.is_none_or(|expires| now < expires)
    }
}

/// The chain in the `baggage` header of a session's `initialize`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Opening {
    /// Its token.
    pub chain: String,
    /// When the session was opened, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the client may be sending it with the calls of other requests too.
    pub is_suspect: bool,
}

/// The durable state of a client's session.
#[derive(Debug)]
pub struct SessionState(Mutex<State>);

#[derive(Debug)]
struct State {
    record: Record,
    file: Option<SessionFile>,
    /// The servers that have not answered since the restart.
    unconfirmed: BTreeSet<String>,
    lists: Arc<ClientLists>,
    has_ended: bool,
}

impl State {
    fn save(&mut self) {
        self.file = self.file.take().and_then(|file| file.save(&self.record));
    }
}

impl SessionState {
    /// A new session without a file, or a resumed one with the file that held `record`.
    pub(crate) fn new(record: Record, file: Option<SessionFile>) -> Self {
        Self(Mutex::new(State {
            unconfirmed: record.servers.clone(),
            lists: Arc::new(ClientLists::of_called(&record.owner, &record.servers)),
            record,
            file,
            has_ended: false,
        }))
    }

    /// Keeps the state in this file from now on.
    pub(crate) fn save_in(&self, file: SessionFile) {
        let mut state = self.0.lock();
        state.file = file.save(&state.record);
    }

    pub(crate) fn is_saved(&self) -> bool {
        self.0.lock().file.is_some()
    }

    pub(crate) fn touch(&self) {
        self.0.lock().file.iter().for_each(SessionFile::touch);
    }

    pub(crate) fn log_level(&self) -> Option<Raw> {
        self.0.lock().record.log_level.clone()
    }

    pub(crate) fn set_log_level(&self, level: Raw) {
        let mut state = self.0.lock();
        state.record.log_level = Some(level);
        state.save();
    }

    /// The server that the session's path addresses; `None` for the mesh's own endpoint.
    pub fn server(&self) -> Option<String> {
        self.0.lock().record.agent.clone()
    }

    /// The chain that the session was opened with.
    pub fn opening(&self) -> Option<Opening> {
        self.0.lock().record.opening.clone()
    }

    /// Sets the chain that the session was opened with.
    pub fn set_opening(&self, opening: Opening) {
        let mut state = self.0.lock();
        state.record.opening = Some(opening);
        state.save();
    }

    /// Clears [`Opening::is_suspect`], and returns whether it was set.
    pub fn clear_suspicion(&self) -> bool {
        let mut state = self.0.lock();
        let opening = state.record.opening.as_mut();
        let was_set = opening.is_some_and(|opening| std::mem::take(&mut opening.is_suspect));
        if was_set {
            state.save();
        }
        was_set
    }

    pub(crate) fn servers(&self) -> Vec<String> {
        self.0.lock().record.servers.iter().cloned().collect()
    }

    /// Whether the server was used before the restart, and has not answered since.
    pub(crate) fn must_continue(&self, server: &str) -> bool {
        self.0.lock().unconfirmed.contains(server)
    }

    /// Records that a server has answered in this session.
    pub(crate) fn note_answer(&self, server: &str) {
        let mut state = self.0.lock();
        state.unconfirmed.remove(server);
        if !state.record.servers.contains(server) {
            state.record.servers.insert(server.to_owned());
            state.save();
        }
    }

    /// Whether a server has answered in this session.
    pub(crate) fn has_used(&self, server: &str) -> bool {
        self.0.lock().record.servers.contains(server)
    }

    pub(crate) fn lists(&self) -> Arc<ClientLists> {
        Arc::clone(&self.0.lock().lists)
    }

    /// The value of [`crate::Client::upstream_sessions`] for a request to this server.
    pub(crate) fn upstream_sessions(&self, server: &str) -> BTreeMap<String, String> {
        let now = SystemTime::now();
        let state = self.0.lock();
        let sessions = state.record.upstream.get(server).into_iter().flatten();
        sessions
            .filter(|(_, session)| session.is_live(now))
            .map(|(user, session)| (user.clone(), session.id.clone()))
            .collect()
    }

    /// Records that a request may have left state in an upstream session.
    pub(crate) fn note_upstream(&self, server: &str, session: UpstreamSession, now: SystemTime) {
        if session.user.len() + session.id.len() > DIGESTS_BYTES_MAX {
            return;
        }
        let used = UsedSession {
            id: session.id.clone(),
            expires: session.is_delegated.then(|| now + IDLE),
        };
        let mut state = self.0.lock();
        let sessions = state.record.upstream.entry(server.to_owned()).or_default();
        let before = sessions.insert(session.user, used);
        if before.is_some_and(|before| before.id == session.id) {
            return;
        }
        sessions.retain(|_, session| session.is_live(now));
        if sessions.len() > UPSTREAM_SESSIONS_MAX {
            let by_age = |(_, used): &(_, &UsedSession)| (used.expires.is_none(), used.expires);
            let oldest = sessions.iter().min_by_key(by_age);
            let oldest = oldest.map(|(user, _)| user.clone());
            oldest.and_then(|user| sessions.remove(&user));
        }
        state.save();
    }

    /// Ends the session permanently.
    pub(crate) fn end(&self) {
        let mut state = self.0.lock();
        state.has_ended = true;
        if let Some(file) = state.file.take() {
            file.remove();
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.lock().has_ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_session_of_an_agents_user_is_forgotten_when_idle() {
        let state = SessionState::new(Record::default(), None);
        for (user, is_delegated, at) in [
            ("own", false, SystemTime::UNIX_EPOCH),
            ("recent", true, SystemTime::now()),
            ("idle", true, SystemTime::now() - IDLE),
        ] {
            let session = UpstreamSession {
                user: user.to_owned(),
                id: "1".to_owned(),
                is_delegated,
            };
            state.note_upstream("db", session, at);
        }
        let users = state.upstream_sessions("db").into_keys();
        assert_eq!(users.collect::<Vec<_>>(), ["own", "recent"]);
        assert!(state.upstream_sessions("other").is_empty());
    }
}
