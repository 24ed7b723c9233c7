//! Finds the callers that a data subject's ID stands for.
//!
//! A SPIFFE ID, an email address and a name with an issuer's prefix each identify a person. A plain
//! name does not: the customer `kim` of an agent need not be the user `kim`.

use std::collections::BTreeSet;

use kgents_audit::{Position, Record};
use kgents_types::caller::{
    CallerId, CallerName, CallerRef, PrincipalKind, display_name, is_spiffe_id,
};

use crate::retention::Handles;

/// The SPIFFE IDs of a data subject.
#[derive(Default)]
pub(super) struct Callers {
    /// The ID that was given, and those that the mesh has records of.
    pub known: BTreeSet<String>,
    /// All IDs that the name can have. Their data can outlast the audit trail.
    pub possible: BTreeSet<String>,
    /// The logins that have had her address, but may be other people's. Their data stays.
    pub doubtful: Vec<CallerId>,
}

impl Callers {
    /// Resolves `subject` as it is meant in the trust domain `home`. Reads the whole trail, unless
    /// the subject cannot be a caller. Blocks.
    pub fn find(handles: &Handles, subject: &str, home: &str) -> Self {
        let mut callers = Self::default();
        // A SPIFFE ID is erased as it stands, even if it is not a valid caller's.
        if is_spiffe_id(subject) {
            callers.known.insert(subject.to_owned());
        }
        let prefixes = handles.context.user_prefixes();
        let Some(name) = person(subject, &prefixes) else {
            return callers;
        };
        let is_address = subject.contains('@');
        let is_hers = |id: &str| {
            CallerRef::of(id).is_some_and(|caller| {
                let is_user = caller.kind() == PrincipalKind::User;
                let is_in_scope = name.kind().is_some()
                    || (is_user && (is_address || caller.trust_domain() == home));
                is_in_scope && name.matches(caller, &prefixes)
            })
        };
        let recorded = known_callers(handles).into_iter();
        callers.known.extend(recorded.filter(|id| is_hers(id)));
        let connections = handles.connections.of_users(is_hers).into_iter();
        callers.known.extend(connections.map(|(id, _)| id));
        let addresses = &handles.api_keys.addresses;
        let login = addresses.sole_user(subject);
        callers.known.extend(login.map(String::from));
        let domain = handles.context.trust_domain();
        let logins = addresses.names().into_iter();
        let logins =
            logins.filter_map(|name| CallerId::new(domain, PrincipalKind::User, &name).ok());
        callers
            .known
            .extend(logins.map(String::from).filter(|id| is_hers(id)));
        let ids = name.ids(home, &prefixes).unwrap_or_default();
        callers.possible.extend(ids.into_iter().map(String::from));
        callers.doubtful = addresses.users(subject);
        callers
            .doubtful
            .retain(|login| !callers.known.contains(login.as_str()));
        callers
    }
}

/// The subject as a caller's name, if it identifies one.
fn person(subject: &str, prefixes: &[&str]) -> Option<CallerName> {
    let has_prefix = |prefix: &&str| !prefix.is_empty() && subject.starts_with(prefix);
    let is_unique = is_spiffe_id(subject)
        || display_name(subject).contains('@')
        || prefixes.iter().any(has_prefix);
    subject.parse().ok().filter(|_| is_unique)
}

/// The callers in the trail, and the authors of feedback.
/// [`super::destroy::find`] reports a damaged trail.
pub(super) fn known_callers(handles: &Handles) -> BTreeSet<String> {
    let records = handles.log.replay(Position::START).map_while(Result::ok);
    let callers = records.flat_map(|(_, record)| match record {
        Record::Intent(intent) => [Some(intent.svid.to_string()), None],
        // A user of another cluster may appear only as the origin of a chain.
        Record::Outcome(outcome) => {
            let chain = outcome.event.metadata.chain.as_ref();
            let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
            [Some(&outcome.event.spec.agent), origin].map(|agent| Some(agent?.svid.to_string()))
        }
    });
    let feedback = handles.trainer.feedback().into_iter();
    let mut known: BTreeSet<_> = feedback.map(|entry| entry.who).collect();
    known.extend(callers.flatten());
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_name_is_not_taken_for_a_user() {
        for (subject, is_person) in [
            ("ada@example.com", true),
            ("ada_40example.com", true),
            ("corp.kim", true),
            ("spiffe://m/users/kim", true),
            ("kim", false),
            ("users/4711", false),
        ] {
            assert_eq!(
                person(subject, &["corp.", ""]).is_some(),
                is_person,
                "{subject}"
            );
        }
    }
}
