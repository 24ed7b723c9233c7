//! The part of a client's session that survives a restart, including the servers that it has used.
//!
//! Invariant: a resumed session either continues its upstream sessions or ends. Its requests to a
//! previously used server carry `Client::must_continue` until that server has responded.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::object::{Object, Raw};
use crate::session_files::SessionFile;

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
