//! Binds an MCP `requestState` to its caller. A server resumes a call for anyone who presents
//! the state, and cannot tell the mesh's callers apart. So the mesh adds a keyed hash of
//! caller, server and state, and checks it on the way back. Nothing is stored, so a state
//! survives a restart.

use kgents_types::{Failure, FailureKind, Payload};

const STATE: &str = "requestState";
/// Stands between the hash, which has none, and the server's state.
const BETWEEN: char = '.';

/// Of one caller at one server.
pub(super) struct Seal<H> {
    pub caller: String,
    pub server: String,
    /// A keyed hash.
    pub hash: H,
}

impl<H: Fn(&[u8]) -> String> Seal<H> {
    /// A piece of the server's answer as the caller gets it.
    pub fn close(&self, piece: Payload) -> Payload {
        let closed = || {
            // Most have none, and are not parsed for it.
            let text = std::str::from_utf8(piece.as_bytes()).ok();
            text.filter(|text| text.contains(STATE))?;
            let result = piece.member("result")?;
            let state: String = serde_json::from_slice(result.member(STATE)?.as_bytes()).ok()?;
            let sealed = Payload::of(&format!("{}{BETWEEN}{state}", self.tag(&state)));
            let result = result.amended(&[(STATE, Some(sealed))]);
            Some(piece.amended(&[("result", Some(result))]))
        };
        closed().unwrap_or(piece)
    }

    /// A request's parameters as the server gets them.
    ///
    /// # Errors
    /// `InvalidParams` for a state that this server did not give to this caller.
    pub fn open(&self, params: &Payload) -> Result<Payload, Failure> {
        let given = params.member(STATE);
        let Some(given) = given.filter(|given| given.as_bytes() != "null") else {
            return Ok(params.clone());
        };
        let sealed: String = serde_json::from_slice(given.as_bytes()).unwrap_or_default();
        let (tag, state) = sealed.split_once(BETWEEN).unwrap_or_default();
        // Hashed once more, so that the time of comparing tells nothing.
        if (self.hash)(tag.as_bytes()) != (self.hash)(self.tag(state).as_bytes()) {
            let message = format!("`{STATE}` was not issued to you by `{}`", self.server);
            return Err(Failure::new(FailureKind::InvalidParams, message)
                .hint("send it unchanged, or start again without it"));
        }
        Ok(params.amended(&[(STATE, Some(Payload::of(&state)))]))
    }

    fn tag(&self, state: &str) -> String {
        // The byte is in no UTF-8, so in no part and in no input whose hash the trail shows.
        let parts = [STATE, &self.caller, &self.server, state].map(str::as_bytes);
        (self.hash)(&parts.join(&0xff))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn seal(caller: &str, server: &str) -> Seal<fn(&[u8]) -> String> {
        Seal {
            caller: caller.into(),
            server: server.into(),
            hash: |bytes| hex::encode(bytes),
        }
    }

    #[test]
    fn a_state_goes_back_only_from_its_caller_to_its_server() {
        let asked = json!({ "requestState": "a.b", "x": 1 });
        let hers = seal("ada", "bank");
        let piece = hers.close(Payload::of(&json!({ "result": asked })));
        let again = piece.member("result").unwrap();
        assert_eq!(hers.open(&again).unwrap(), Payload::of(&asked));
        for (seal, params) in [
            (seal("eve", "bank"), again.clone()),
            (seal("ada", "shop"), again),
            (seal("ada", "bank"), Payload::of(&asked)),
            (hers, Payload::of(&json!({ "requestState": 1 }))),
        ] {
            assert_eq!(
                seal.open(&params).unwrap_err().kind,
                FailureKind::InvalidParams
            );
        }
    }

    #[test]
    fn what_has_no_state_stays_as_it_is() {
        let seal = seal("ada", "bank");
        for plain in [
            json!({ "result": { "text": "requestState" } }),
            json!({ "requestState": null }),
        ] {
            let plain = Payload::of(&plain);
            assert_eq!(seal.open(&seal.close(plain.clone())).unwrap(), plain);
        }
    }
}
