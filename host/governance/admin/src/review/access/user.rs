//! Finds the names of a user who is to be removed, and the policies that name her.

use std::collections::BTreeSet;

use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::caller::{
    ANONYMOUS, CallerId, CallerName, CallerRef, PrincipalKind, display_name, is_same_person,
    removal_id, shell_word,
};

use super::change::target;
use super::report::callers_in;
use super::viewer::{Viewer, not_a_user, require_user_name, unusable_name};
use super::{Caller, Grant};
use crate::review::ReviewService;
use crate::review::sources::Listed;
use crate::review::user_names::UserNames;

/// The claims that have an email address.
const ADDRESS_CLAIMS: [&str; 3] = ["email", "preferred_username", "upn"];

/// A person's names, and the policies that have one of them.
pub(crate) struct UserPolicies {
    /// Her SPIFFE IDs, each as a [`removal_id`]. The anonymous user has none.
    pub ids: Vec<CallerId>,
    /// The other names under which she may log in, if the mesh has such users.
    pub doubts: Vec<String>,
    /// The grants that the mesh wrote, and so can revoke.
    grants: Vec<(Grant, Listed)>,
    /// The files or resources of all other policies that name her.
    pub others: Vec<String>,
}

impl UserPolicies {
    /// The IDs of her grants.
    pub fn grant_ids(&self) -> Vec<String> {
        Vec::from_iter(self.grants.iter().map(|(grant, _)| grant.id.clone()))
    }
}

impl ReviewService {
    /// Resolves a name as `kgents access grant --user` does. An email address is one person, so it
    /// stands for her names at every source of users, in every case that the mesh knows. `holders`
    /// are the SPIFFE IDs that have keys or connections.
    pub(crate) fn user_policies(
        &self,
        principal: &Principal,
        name: &str,
        holders: &[String],
    ) -> Result<UserPolicies, Failure> {
        let viewer = Viewer::new(&self.handles, principal)?;
        let name = &viewer.without_kind(name)?;
        let sources = viewer.sources()?;
        let mut ids = viewer.person(name, viewer.stored_names(&sources, holders))?;
        let logins = self.handles.api_keys.addresses.users(name);
        for login in &logins {
            let id = removal_id(login.as_str()).parse().ok();
            ids.extend(id.filter(|id| !ids.contains(id)));
        }
        let doubt = |other| {
            format!("`{other}` is another user; if she logs in under that name, remove it too")
        };
        let mut doubts: Vec<String> = viewer
            .namesakes(name, &ids)
            .into_iter()
            .map(doubt)
            .collect();
        let oauth = self.handles.oauth.iter().filter(|_| logins.is_empty());
        let oauth =
            oauth.filter(|oauth| name.contains('@') && !ADDRESS_CLAIMS.contains(&&*oauth.subject));
        doubts.extend(oauth.map(|oauth| {
            format!(
                "tokens with this address are refused, but single sign-on names users by the claim \
                 `{}`; to cover her other tokens, grants and connections, look it up at the issuer \
                 and remove `{}VALUE` too",
                oauth.subject, oauth.prefix
            )
        }));
        let is_her = |caller: &Caller| match caller {
            Caller::User(name) => ids.iter().any(|id| is_same_person(id.name(), name)),
            _ => false,
        };
        let mut grants = Vec::new();
        let mut others = Vec::new();
        for source in sources {
            let grant = Grant::in_source(&source).filter(|grant| {
                self.is_own_source(&source, &target(&grant.id, grant.namespace.clone()))
            });
            let text = source.text.as_deref().unwrap_or_default();
            match grant {
                Some(grant) if is_her(&grant.caller) => grants.push((grant, source)),
                _ if callers_in(text).iter().any(is_her) => others.push(source.name),
                _ => {}
            }
        }
        Ok(UserPolicies {
            ids,
            doubts,
            grants,
            others,
        })
    }

    /// Revokes all her grants that it can. Returns the ID and the failure of each other one.
    pub(crate) async fn revoke_all(&self, user: &UserPolicies) -> Vec<(String, Failure)> {
        let mut failures = Vec::new();
        for (grant, source) in &user.grants {
            let target = target(&grant.id, grant.namespace.clone());
            let written = self.write_grant(target, source.text.clone(), None).await;
            failures.extend(written.err().map(|failure| (grant.id.clone(), failure)));
        }
        failures
    }
}

/// The names in policies that an email address can have, as typed and in lower case.
fn names_of_address(users: &UserNames<'_>, address: &str) -> Option<Vec<String>> {
    let name: CallerName = address.parse().ok()?;
    let ids = name.ids(users.trust_domain, &users.prefixes).ok()?;
    Some(ids.iter().map(|id| id.name().to_owned()).collect())
}

impl Viewer {
    /// The ID of the local user with this name in policies.
    fn user_id(&self, name: &str) -> Option<CallerId> {
        let home = self.handles.context.trust_domain();
        CallerId::new(home, PrincipalKind::User, name).ok()
    }

    /// Reduces a local user's SPIFFE ID to its last segment. An email address stays one.
    fn without_kind(&self, text: &str) -> Result<String, Failure> {
        require_user_name(text)?;
        let name: CallerName = text.parse().map_err(|_| unusable_name(text))?;
        if name.kind().is_none() {
            return Ok(text.to_owned());
        }
        let user = self.user_names().exact(&name);
        let user = user.map_err(|error| not_a_user(text, error))?;
        if text.contains('@') {
            Ok(user.display_name().into_owned())
        } else {
            Ok(user.name().to_owned())
        }
    }

    /// The names in policies of the removed users, and of the users in `sources` and `holders`.
    fn stored_names(&self, sources: &[Listed], holders: &[String]) -> Vec<String> {
        let mut names = self.removed_users();
        let texts = sources.iter().filter_map(|source| source.text.as_deref());
        for caller in texts.flat_map(callers_in) {
            if let Caller::User(name) = caller {
                names.push(name);
            }
        }
        let holders = holders.iter().filter_map(|id| CallerRef::of(id));
        let users = holders.filter(|holder| holder.kind() == PrincipalKind::User);
        names.extend(users.map(|user| user.name().to_owned()));
        names
    }

    /// The IDs under which the person with this name is removed: as typed, in lower case, and as
    /// `stored` and the known users have it. Sidecars compare only these.
    fn person(&self, text: &str, stored: Vec<String>) -> Result<Vec<CallerId>, Failure> {
        if text == ANONYMOUS {
            return Ok(Vec::new());
        }
        let mut users = self.user_names();
        let mut spellings = std::mem::take(&mut users.known);
        spellings.extend(stored);
        let typed = if text.contains('@') && !users.has_prefix(text) {
            names_of_address(&users, text).ok_or_else(|| unusable_name(text))?
        } else {
            let name = users
                .resolve(text)
                .map_err(|error| not_a_user(text, error))?;
            spellings.extend(names_of_address(&users, &display_name(&name)).unwrap_or_default());
            vec![name]
        };
        spellings.retain(|other| typed.iter().any(|name| is_same_person(name, other)));
        let names = typed.iter().chain(&spellings);
        let names: BTreeSet<_> = names.map(|name| removal_id(name)).collect();
        Ok(names.iter().filter_map(|name| self.user_id(name)).collect())
    }

    /// The display names of the users who have this name at an issuer, and are not among `ids`.
    fn namesakes(&self, name: &str, ids: &[CallerId]) -> Vec<String> {
        let users = self.user_names();
        if users.has_prefix(name) {
            return Vec::new();
        }
        let subject = display_name(name);
        let is_removed =
            |other: &CallerId| ids.iter().any(|id| is_same_person(id.name(), other.name()));
        users
            .prefixes
            .iter()
            .filter_map(|prefix| CallerId::external_user(users.trust_domain, prefix, &subject).ok())
            .filter(|other| !is_removed(other))
            .map(|other| other.display_name().into_owned())
            .collect()
    }

    /// Like [`Self::user`], for a report. The email address of an unknown user takes the case that
    /// it has in a grant.
    pub(super) fn grantee(&self, text: &str) -> Result<Caller, Failure> {
        require_user_name(text)?;
        let users = self.user_names();
        let name = users.resolve_for_report(text);
        let name = name.map_err(|error| not_a_user(text, error))?;
        let user = Caller::User(name.clone());
        if users.known.contains(&name) {
            return Ok(user);
        }
        let sources = self.sources()?;
        let grantees = sources.iter().filter_map(Grant::in_source);
        let same = grantees
            .map(|grant| grant.caller)
            .filter(|other| matches!(other, Caller::User(other) if is_same_person(other, &name)));
        let closest = same.min_by_key(|other| *other != user);
        Ok(closest.unwrap_or(user))
    }

    /// The names in policies of the removed users, if the viewer is an administrator.
    pub(super) fn removed_users(&self) -> Vec<String> {
        if !self.is_administrator {
            return Vec::new();
        }
        let home = self.handles.context.trust_domain();
        let removed = self.handles.api_keys.removed_users.since(0);
        removed
            .iter()
            .filter_map(|(id, _)| CallerRef::of(id))
            .filter(|user| user.kind() == PrincipalKind::User && user.trust_domain() == home)
            .map(|user| user.name().to_owned())
            .collect()
    }

    /// Tells an administrator that a caller is removed.
    pub(super) fn removal_note(&self, caller: &Caller) -> Option<String> {
        let Caller::User(name) = caller else {
            return None;
        };
        let user = self.user_id(name).filter(|_| self.is_administrator)?;
        self.handles
            .api_keys
            .removed_users
            .removed_ms(user.parts())?;
        let name = user.display_name();
        Some(format!(
            "`{name}` is removed, and has no access until `kgents access readmit-user {}`",
            shell_word(&name)
        ))
    }
}
