//! Ends the identity of a removed agent's sidecars.

use crate::joins::unavailable;
use crate::sidecars::Sidecars;
use kgents_peer::identity;
use kgents_svid::Error;
use kgents_types::Failure;
use kgents_types::caller::{CallerId, PrincipalKind};

impl Sidecars {
    /// Whether `name`, an agent or a pod's `ACCOUNT.NAMESPACE`, has a join token or a listed sidecar
    /// that is not revoked. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the state cannot be read.
    pub fn has_identity(&self, name: &str) -> Result<bool, Failure> {
        self.has_valid_grant(name)
            .map_err(|error| unavailable(&error))
    }

    /// Durably revokes the tokens and SVIDs of `name`, which this process refuses from then on.
    /// Returns the time up to which its tokens are void. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the state cannot be read or written.
    pub fn revoke_identity(&self, name: &str) -> Result<u64, Failure> {
        let now_ms = self.services.clock.now_ms();
        let keys = &self.certificates.keys;
        let revoked_ms = keys
            .revoke(name, now_ms)
            .and_then(|revoked_ms| self.certificates.read_revoked().map(|()| revoked_ms))
            .map_err(|error| unavailable(&error))?;
        let id = self.agent_id(name);
        let domain = &self.settings().trust_domain;
        if let Some(principal) = id.and_then(|id| identity::principal(id.as_str(), domain)) {
            self.detour.forget_offer(principal.agent_name());
        }
        self.wake.notify_one();
        Ok(revoked_ms)
    }

    /// The SPIFFE IDs of the listed sidecars whose agent's card was deleted.
    pub(crate) fn of_deleted_agents(&self) -> Vec<String> {
        let domain = &self.settings().trust_domain;
        let is_deleted = |svid: &&String| {
            let caller = identity::principal(svid, domain);
            caller.is_some_and(|caller| self.services.registry.is_deleted_agent(caller.name()))
        };
        let members = self.members.lock();
        let all = members.all.values().map(|member| &member.svid);
        all.filter(is_deleted).cloned().collect()
    }

    fn agent_id(&self, name: &str) -> Option<CallerId> {
        CallerId::new(&self.settings().trust_domain, PrincipalKind::Agent, name).ok()
    }

    fn has_valid_grant(&self, name: &str) -> Result<bool, Error> {
        let Some(id) = self.agent_id(name) else {
            return Ok(false);
        };
        let keys = &self.certificates.keys;
        let issued_ms = keys.issued()?.get(name).copied();
        let joined_ms = self.joins.lock().latest_issue_ms(name);
        if issued_ms.max(joined_ms) > keys.revoked()?.get(name).copied() {
            return Ok(true);
        }
        // A pod's token, or an SVID of another CA, is known only from its sidecar.
        self.certificates.read_revoked()?;
        let revoked = self.revoked();
        let members = self.members.lock();
        let mut own = members.all.values().filter(|one| one.svid == id.as_str());
        Ok(own.any(|member| !member.is_revoked(&revoked)))
    }
}
