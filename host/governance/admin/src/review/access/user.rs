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

/// How long a cluster's refusal or warning is listed. This cluster may never learn that it was
/// resolved there.
const REFUSAL_SHOWN_MS: u64 = 30 * 24 * 3600 * 1000;

/// A person's names, and the policies that have one of them.
#[derive(Default)]
pub(crate) struct UserPolicies {
    /// Her SPIFFE IDs, each as a [`removal_id`]. The anonymous user has none.
    pub ids: Vec<CallerId>,
    /// Her email address, if she was named by it. Only then is she the same person in other clusters.
    pub address: Option<String>,
    /// The IDs that her address can have in the other clusters.
    pub foreign_ids: Vec<CallerId>,
    /// The logins that are, or are to be, removed only for having her address.
    pub logins: Vec<CallerId>,
    /// Notes on the other names under which she may log in, if the mesh has such users.
    pub doubts: Vec<String>,
    /// The grants that the mesh wrote, and so can revoke.
    grants: Vec<(Grant, Listed)>,
    /// The files or resources of all other policies that name her.
    pub others: Vec<String>,
}

impl UserPolicies {
    /// Whether this is one of her SPIFFE IDs, here or in another cluster.
    pub fn has_id(&self, svid: &str) -> bool {
        let mut ids = self.ids.iter().chain(&self.foreign_ids);
        ids.any(|id| is_same_person(id.as_str(), svid))
    }

    /// Whether this is one of her names in the policies of the trust domain `home`.
    pub fn has_name(&self, name: &str, home: &str) -> bool {
        let mut ids = self.ids.iter().chain(&self.foreign_ids);
        ids.any(|id| is_same_person(id.parts().cedar_id(home), name))
    }

    /// The IDs of her grants.
    pub fn grant_ids(&self) -> Vec<String> {
        Vec::from_iter(self.grants.iter().map(|(grant, _)| grant.id.clone()))
    }
}

impl ReviewService {
    /// Resolves a name as `kgents access grant --user` does. An email address is one person, so it
    /// stands for her names at every source of users, in every case that the mesh knows. `holders`
    /// are the SPIFFE IDs that have keys or connections. The caller has an administrator's rights.
    pub(crate) fn user_policies(
        &self,
        principal: &Principal,
        name: &str,
        holders: &[String],
        is_removal: bool,
    ) -> Result<UserPolicies, Failure> {
        let viewer = Viewer::with_role(&self.handles, principal, true);
        let sources = viewer.sources()?;
        let mut user = match viewer.foreign_user(name)? {
            Some(id) => UserPolicies {
                ids: vec![id],
                ..UserPolicies::default()
            },
            None => {
                let stored = viewer.stored_names(&sources, holders);
                self.local_user(&viewer, name, stored, is_removal)?
            }
        };
        let home = self.handles.context.trust_domain();
        for source in sources {
            let is_her =
                |caller: &Caller| matches!(caller, Caller::User(name) if user.has_name(name, home));
            let grant = Grant::in_source(&source).filter(|grant| {
                self.is_own_source(&source, &target(&grant.id, grant.namespace.clone()))
            });
            let text = source.text.as_deref().unwrap_or_default();
            match grant {
                Some(grant) if is_her(&grant.caller) => user.grants.push((grant, source)),
                _ if callers_in(text).iter().any(is_her) => user.others.push(source.name),
                _ => {}
            }
        }
        Ok(user)
    }

    /// The names of a user of this cluster, without her policies.
    fn local_user(
        &self,
        viewer: &Viewer,
        name: &str,
        stored: Vec<String>,
        is_removal: bool,
    ) -> Result<UserPolicies, Failure> {
        let name = &viewer.without_kind(name)?;
        let mut ids = viewer.person(name, stored)?;
        let address = bare_address(&viewer.user_names(), name);
        let removed = &self.handles.api_keys.removed_users;
        let mut logins = address.map_or_else(Vec::new, |address| removed.removed_with(address));
        let linked = self.handles.api_keys.addresses.users(name);
        let has_login = !linked.is_empty();
        let mut others: Vec<CallerId> = linked
            .iter()
            .filter_map(|login| removal_id(login.as_str()).parse().ok())
            .filter(|id| !ids.contains(id) && !logins.contains(id))
            .collect();
        ids.extend(logins.iter().cloned());
        let is_removed = |id: &CallerId| removed.removed_ms(id.parts()).is_some();
        let doubts = if is_removal {
            ids.extend(others.iter().cloned());
            logins.extend(others.into_iter().filter(|id| !is_removed(id)));
            self.doubts(viewer, name, &ids, has_login)
        } else {
            // A user can choose the addresses in her tokens, so they must not readmit her.
            others.retain(is_removed);
            others.iter().map(stays_removed).collect()
        };
        let mut foreign_ids = Vec::new();
        if let Some(address) = address {
            for trust_domain in self.handles.context.peer_trust_domains() {
                foreign_ids.extend(removed.addresses.ids_in(&trust_domain, address));
            }
        }
        Ok(UserPolicies {
            ids,
            address: address.map(str::to_owned),
            foreign_ids,
            logins,
            doubts,
            ..UserPolicies::default()
        })
    }

    /// Describes the names that may be hers, and that the removal of `ids` does not cover.
    fn doubts(
        &self,
        viewer: &Viewer,
        name: &str,
        ids: &[CallerId],
        has_login: bool,
    ) -> Vec<String> {
        let doubt = |other| {
            format!("`{other}` is another user; if she logs in under that name, remove it too")
        };
        let mut doubts: Vec<String> = viewer.namesakes(name, ids).into_iter().map(doubt).collect();
        let oauth = self.handles.oauth.iter().filter(|_| !has_login);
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
        doubts
    }

    /// The failures that [`Self::revoke_all`] would have. It changes nothing.
    pub(crate) async fn check_revoke_all(&self, user: &UserPolicies) -> Vec<(String, Failure)> {
        let mut failures = Vec::new();
        for (grant, _) in &user.grants {
            let checked = self.check_deletion(target(&grant.id, grant.namespace.clone()));
            failures.extend(
                checked
                    .await
                    .err()
                    .map(|failure| (grant.id.clone(), failure)),
            );
        }
        failures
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

fn stays_removed(login: &CallerId) -> String {
    let name = login.display_name();
    format!(
        "`{name}` has had this address, but was removed separately and stays so; if that login is \
         hers, run `kgents access readmit-user {}`",
        shell_word(&name)
    )
}

/// The text, if it is an email address without an issuer's prefix.
fn bare_address<'a>(users: &UserNames<'_>, text: &'a str) -> Option<&'a str> {
    (text.contains('@') && !users.has_prefix(text)).then_some(text)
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

    /// The [`removal_id`] of a user of another trust domain, if the text is her SPIFFE ID.
    fn foreign_user(&self, text: &str) -> Result<Option<CallerId>, Failure> {
        require_user_name(text)?;
        let home = self.handles.context.trust_domain();
        let name: Option<CallerName> = text.parse().ok();
        let id = name.and_then(|name| name.id(home, &[]).ok());
        let id = id.filter(|id| id.kind() == PrincipalKind::User);
        let id = id.filter(|id| id.parts().trust_domain() != home);
        Ok(id.and_then(|id| removal_id(id.as_str()).parse().ok()))
    }

    /// Reduces a local user's SPIFFE ID to its last segment. An email address stays one.
    fn without_kind(&self, text: &str) -> Result<String, Failure> {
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
        let typed = if bare_address(&users, text).is_some() {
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

    /// The users of a report: both of an email address that has logged in and has an API key.
    pub(super) fn grantees(&self, text: &str) -> Result<Vec<Caller>, Failure> {
        let users = self.user_names();
        match users.with_key(text) {
            Some((external, local)) if users.known.contains(&external) => {
                Ok(vec![Caller::User(external), Caller::User(local)])
            }
            _ => Ok(vec![self.grantee(text)?]),
        }
    }

    /// Like [`Self::user`], for a report. The email address of an unknown user takes the case that
    /// it has in a grant.
    fn grantee(&self, text: &str) -> Result<Caller, Failure> {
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
        let removed = self.handles.api_keys.removed_users.list();
        removed
            .iter()
            .filter(|user| user.kind() == PrincipalKind::User)
            .map(|user| user.parts().cedar_id(home).to_owned())
            .collect()
    }

    /// Tells an administrator of the members that have not applied a removal or a readmission, and of
    /// the warnings of those that did so late.
    pub(super) fn unfinished_removals(&self) -> Vec<String> {
        if !self.is_administrator {
            return Vec::new();
        }
        let members = self.handles.context.peer_names();
        let mut notes = Vec::new();
        for change in self.handles.api_keys.removed_users.unfinished() {
            let now_ms = self.handles.context.now_ms();
            let age_ms = now_ms.saturating_sub(change.applied_ms);
            let address = change.address;
            let verb = if change.is_removed {
                "removed"
            } else {
                "readmitted"
            };
            for (at_ms, note) in change.notes {
                if now_ms.saturating_sub(at_ms) <= REFUSAL_SHOWN_MS {
                    notes.push(format!("`{address}` was {verb} late; {note}"));
                }
            }
            for (cluster, unreached) in change.unreached {
                let why = unreached.error.as_deref().unwrap_or("it is being asked");
                let is_outdated = unreached.is_refused && age_ms > REFUSAL_SHOWN_MS;
                if members.contains(&cluster) && !is_outdated {
                    notes.push(format!("`{address}` was not {verb} in `{cluster}`: {why}"));
                }
            }
        }
        notes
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
