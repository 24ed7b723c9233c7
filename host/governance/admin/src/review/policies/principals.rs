//! Parses the callers that a question names.

use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::caller::{ANONYMOUS, CallerId, CallerName, PrincipalKind, is_spiffe_id};
use kgents_types::json::clip;
use kgents_types::validate::invalid;

use super::Context;
use crate::review::access::ambiguous_user;
use crate::review::user_names::{Error, UserNames};

impl Context<'_> {
    /// Parses `KIND:NAME`, `anonymous`, or any form of a [`CallerName`]. A name without a kind is
    /// an agent's if the mesh has that agent, and otherwise a user's.
    pub(crate) fn principal(&self, text: &str) -> Result<Principal, Failure> {
        self.principal_among(text, Vec::new())
    }

    /// Like [`Self::principal`], given the names in policies of the users that are known to exist.
    pub(crate) fn principal_among(
        &self,
        text: &str,
        known: Vec<String>,
    ) -> Result<Principal, Failure> {
        let home = self.trust_domain;
        if text == ANONYMOUS {
            return Ok(Principal::anonymous(home));
        }
        kgents_api_keys::check_address(text)?;
        let users = UserNames {
            trust_domain: home,
            prefixes: self.user_prefixes.iter().map(String::as_str).collect(),
            known,
        };
        match self.caller_id(text, &users) {
            Ok(id) => Ok(Principal::new(id.parts(), home)),
            Err(Error::Ambiguous(names)) => Err(ambiguous_user(text, &names)),
            Err(Error::Invalid(_) | Error::NotLocalUser) => {
                Err(invalid(format!("`{}` is not a principal", clip(text, 128)))
                    .hint("write user:NAME, agent:NAME, reflex:NAME, a SPIFFE ID or anonymous"))
            }
        }
    }

    fn caller_id(&self, text: &str, users: &UserNames<'_>) -> Result<CallerId, Error> {
        let typed: CallerName = text.parse()?;
        let kind = match typed.kind() {
            Some(PrincipalKind::User) if !is_spiffe_id(typed.as_str()) => PrincipalKind::User,
            Some(_) => return Ok(typed.id(self.trust_domain, &users.prefixes)?),
            // An issuer's subject can have a colon.
            None if text.contains(':') && !users.has_prefix(text) => {
                return Err(Error::NotLocalUser);
            }
            None if (self.agents)(text).is_some() => PrincipalKind::Agent,
            None => PrincipalKind::User,
        };
        let name = match kind {
            PrincipalKind::User => users.resolve_for_report(text)?,
            _ => text.to_owned(),
        };
        Ok(CallerId::new(self.trust_domain, kind, &name)?)
    }
}
