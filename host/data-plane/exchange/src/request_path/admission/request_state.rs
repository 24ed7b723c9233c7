//! Binds an MCP `requestState` to its caller. A server resumes a call for anyone who presents
//! the state, and cannot tell the mesh's callers apart. So the mesh adds a keyed hash of
//! caller, server and state, and checks it on the way back. Nothing is stored, so a state
//! survives a restart. The sealed state also names the replica that issued it.

use kgents_directory::Agent;
use kgents_ports::affinity::ReplicaId;
use kgents_ports::ownership::{caller, session};
use kgents_ports::principal::Principal;
use kgents_ports::{Audit, bug};
use kgents_types::{Call, Failure, FailureKind, McpCall, Operation, Payload};

const STATE: &str = "requestState";
/// Separates the hash, which never contains it, from the server's state.
const SEPARATOR: char = '.';
/// Separates the hash from the replica id. The id is not signed, because it can only select among
/// the same server's replicas.
const REPLICA_SEPARATOR: char = '~';

/// Returns an MCP request as its server gets it: with the server's own `requestState`, and a
/// session key that includes the caller. Also returns the replica that issued the state. `audit` has
/// the key of the hash.
pub(super) fn open(
    audit: &dyn Audit,
    principal: &Principal,
    server: &Agent,
    call: &Call,
) -> Result<(Call, Option<ReplicaId>), Failure> {
    let Operation::Mcp(request) = &call.operation else {
        return Err(bug());
    };
    let mut seal = seal_of(audit, principal, server, None);
    let operation = Operation::Mcp(McpCall {
        params: seal.open(&request.params)?,
        session: session(principal, &request.session),
        ..request.clone()
    });
    Ok((
        Call {
            operation,
            ..call.clone()
        },
        seal.replica,
    ))
}

/// Signs the `requestState` in a message from a replica of `server`, if it has one.
pub(crate) fn close(
    audit: &dyn Audit,
    principal: &Principal,
    server: &Agent,
    replica: Option<ReplicaId>,
    message: Payload,
) -> Payload {
    // Avoids parsing the many messages that have no state.
    if std::str::from_utf8(message.as_bytes()).is_ok_and(|text| text.contains(STATE)) {
        seal_of(audit, principal, server, replica).close(message)
    } else {
        message
    }
}

fn seal_of(
    audit: &dyn Audit,
    principal: &Principal,
    server: &Agent,
    replica: Option<ReplicaId>,
) -> Seal<impl Fn(&[u8]) -> String> {
    Seal {
        caller: caller(principal),
        server: server.name.clone(),
        replica,
        hash: |bytes: &[u8]| audit.input_hash(bytes).into(),
    }
}

/// Signs and verifies the states of one caller at one server.
struct Seal<H> {
    caller: String,
    server: String,
    /// The replica that issued the state.
    replica: Option<ReplicaId>,
    /// A keyed hash.
    hash: H,
}

impl<H: Fn(&[u8]) -> String> Seal<H> {
    /// Signs the `requestState` in a message from the server, if it has one.
    fn close(&self, message: Payload) -> Payload {
        let closed = || {
            let result = message.member("result")?;
            let state: String = serde_json::from_slice(result.member(STATE)?.as_bytes()).ok()?;
            let replica = self
                .replica
                .map(|id| format!("{REPLICA_SEPARATOR}{}", id.0));
            let tag = self.tag(&state);
            let replica = replica.unwrap_or_default();
            let sealed = Payload::of(&format!("{tag}{replica}{SEPARATOR}{state}"));
            let result = result.amended(&[(STATE, Some(sealed))]);
            Some(message.amended(&[("result", Some(result))]))
        };
        closed().unwrap_or(message)
    }

    /// Verifies and strips the signature of the `requestState` in `params`, and notes its replica.
    /// Fails with `InvalidParams` if this server did not issue the state to this caller.
    fn open(&mut self, params: &Payload) -> Result<Payload, Failure> {
        let given = params.member(STATE);
        let Some(given) = given.filter(|given| given.as_bytes() != "null") else {
            return Ok(params.clone());
        };
        let sealed: String = serde_json::from_slice(given.as_bytes()).unwrap_or_default();
        let (tag, state) = sealed.split_once(SEPARATOR).unwrap_or_default();
        let (tag, replica) = tag.split_once(REPLICA_SEPARATOR).unwrap_or((tag, ""));
        self.replica = replica.parse().ok().map(ReplicaId);
        // Comparing hashes of the tags prevents a timing attack.
        if (self.hash)(tag.as_bytes()) != (self.hash)(self.tag(state).as_bytes()) {
            let message = format!("`{STATE}` was not issued to you by `{}`", self.server);
            return Err(Failure::new(FailureKind::InvalidParams, message)
                .hint("send it unchanged, or start again without it"));
        }
        Ok(params.amended(&[(STATE, Some(Payload::of(&state)))]))
    }

    fn tag(&self, state: &str) -> String {
        // 0xff never occurs in UTF-8, so these bytes cannot collide with an audited input.
        let parts = [STATE, &self.caller, &self.server, state].map(str::as_bytes);
        (self.hash)(&parts.join(&0xff))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use serde_json::json;

    fn seal(caller: &str, server: &str) -> Seal<fn(&[u8]) -> String> {
        Seal {
            caller: caller.into(),
            server: server.into(),
            replica: None,
            hash: |bytes| hex::encode(bytes),
        }
    }

    #[test]
    fn a_state_is_accepted_only_from_its_caller_and_for_its_server() {
        let params = json!({ "requestState": "a.b", "x": 1 });
        let mut ada = seal("ada", "bank");
        ada.replica = Some(ReplicaId(7));
        let message = ada.close(Payload::of(&json!({ "result": params })));
        let sealed = message.member("result").unwrap();
        ada.replica = None;
        assert_eq!(ada.open(&sealed).unwrap(), Payload::of(&params));
        assert_eq!(ada.replica, Some(ReplicaId(7)));
        for (mut seal, params) in [
            (seal("eve", "bank"), sealed.clone()),
            (seal("ada", "shop"), sealed),
            (seal("ada", "bank"), Payload::of(&params)),
            (ada, Payload::of(&json!({ "requestState": 1 }))),
        ] {
            assert_eq!(
                seal.open(&params).unwrap_err().kind,
                FailureKind::InvalidParams
            );
        }
    }

    #[test]
    fn a_message_without_state_is_unchanged() {
        let mut seal = seal("ada", "bank");
        for plain in [
            json!({ "result": { "text": "requestState" } }),
            json!({ "requestState": null }),
        ] {
            let plain = Payload::of(&plain);
            let closed = seal.close(plain.clone());
            assert_eq!(seal.open(&closed).unwrap(), plain);
        }
    }

    #[test]
    fn a_call_passes_without_a_state_or_with_its_callers_own() {
        let audit = FakeAudit::default();
        let response = Payload::of(&json!({ "result": { "requestState": "s" } }));
        let response = close(&audit, &ada(), &agent(), None, response);
        let sealed = serde_json::from_slice(response.member("result").unwrap().as_bytes()).unwrap();
        let passes =
            |principal, params| open(&audit, &principal, &agent(), &call_tool(params)).is_ok();
        let stateless = json!({});
        assert!(passes(user("eve"), &stateless));
        assert!(passes(ada(), &sealed));
        assert!(!passes(user("eve"), &sealed));
    }
}
