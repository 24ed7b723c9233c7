//! Finds the names of a user who is to be removed, and the policies that name her.

use std::collections::BTreeSet;

use kgents_ports::principal::{Principal, escape_name, local_user, removal_id};
use kgents_types::Failure;

use super::change::target;
use super::report::callers_in;
use super::viewer::{Viewer, require_plain};
use super::{Caller, Grant};
use crate::review::ReviewService;
use crate::review::sources::Listed;

/// The claims that have an email address.
const ADDRESS_CLAIMS: [&str; 3] = ["email", "preferred_username", "upn"];

/// A person's names, and the policies that have one of them.
pub(crate) struct UserPolicies {
    /// Her SPIFFE IDs, each as a [`removal_id`].
    pub svids: Vec<String>,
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
    /// stands for her names at every source of users.
    pub(crate) fn user_policies(
        &self,
        principal: &Principal,
        name: &str,
    ) -> Result<UserPolicies, Failure> {
        let viewer = Viewer::new(&self.handles, principal)?;
        let name = name.strip_prefix(&viewer.user_id("")).unwrap_or(name);
        require_plain(name)?;
        let mut prefixes = viewer.prefixes().filter(|prefix| !prefix.is_empty());
        let has_prefix = prefixes.any(|prefix| name.starts_with(prefix));
        let prefixed =
            || (viewer.prefixes()).map(|prefix| format!("{prefix}{}", escape_name(name)));
        let names: BTreeSet<String> = if !has_prefix && name.contains('@') {
            prefixed().chain([local_user(name)]).collect()
        } else {
            [viewer.user(name)?.entity().1.to_owned()].into()
        };
        let mut svids = Vec::new();
        for name in &names {
            let user = viewer.principal_of(&Caller::User(name.clone()), &[])?;
            svids.push(removal_id(user.svid()).into_owned());
        }
        let logins = self.handles.api_keys.addresses.users(name);
        for svid in logins.iter().map(|svid| removal_id(svid).into_owned()) {
            svids.extend((!svids.contains(&svid)).then_some(svid));
        }
        let others = prefixed().filter(|other| !has_prefix && !names.contains(other));
        let mut doubts = Vec::from_iter(others.map(|other| {
            format!("`{other}` is another user; if she logs in under that name, remove it too")
        }));
        let oauth = self.handles.oauth.iter().filter(|_| logins.is_empty());
        let oauth =
            oauth.filter(|it| name.contains('@') && !ADDRESS_CLAIMS.contains(&&*it.subject));
        doubts.extend(oauth.map(|oauth| {
            format!(
                "tokens with this address are refused, but single sign-on names users by the claim \
                 `{}`; to cover her other tokens, grants and connections, look it up at the issuer \
                 and remove `{}VALUE` too",
                oauth.subject, oauth.prefix
            )
        }));
        let is_her = |caller: &Caller| match caller {
            Caller::User(name) => svids
                .iter()
                .any(|it| *it == removal_id(&viewer.user_id(name))),
            _ => false,
        };
        let mut grants = Vec::new();
        let mut others = Vec::new();
        for source in viewer.sources()? {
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
            svids,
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

impl Viewer {
    fn user_id(&self, name: &str) -> String {
        let domain = self.handles.context.trust_domain();
        format!("spiffe://{domain}/users/{name}")
    }

    /// The names of the removed users, if the viewer is an administrator.
    pub(super) fn removed_users(&self) -> impl Iterator<Item = String> {
        let removed = &self.handles.api_keys.removed_users;
        let prefix = self.user_id("");
        let users = removed.since(0).into_iter();
        let users = users.filter(|_| self.is_administrator);
        users.filter_map(move |(user, _)| Some(user.strip_prefix(&prefix)?.to_owned()))
    }

    /// Tells an administrator that a caller is removed.
    pub(super) fn removal_note(&self, caller: &Caller) -> Option<String> {
        let Caller::User(name) = caller else {
            return None;
        };
        let removed = &self.handles.api_keys.removed_users;
        let removed_ms = removed.removed_ms(&self.user_id(name));
        (removed_ms.is_some() && self.is_administrator).then(|| {
            format!(
                "`{name}` is removed, and has no access until `kgents access readmit-user {name}`"
            )
        })
    }
}
