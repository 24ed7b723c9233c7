//! Resolves the name that a person gave for one user to that user's name in policies. Pure.
//!
//! A name that is valid as it stands never gets an issuer's prefix. Otherwise anyone who may choose
//! that name at the issuer would get the local user's access.

use std::collections::BTreeSet;

use kgents_types::caller::{
    self, ANONYMOUS, CallerId, CallerName, PrincipalKind, display_name, is_same_person, is_segment,
};

/// Why a text does not name one user of this mesh.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Invalid(#[from] caller::Error),
    #[error("it is not a user of this mesh")]
    NotLocalUser,
    /// Has a name for each of them that stands for no other.
    #[error("it can be more than one user")]
    Ambiguous(BTreeSet<String>),
}

/// The sources of a mesh's users.
pub(crate) struct UserNames<'a> {
    pub trust_domain: &'a str,
    /// The prefixes of its issuers.
    pub prefixes: Vec<&'a str>,
    /// The names in policies of the users that are known to exist.
    pub known: Vec<String>,
}

impl UserNames<'_> {
    /// Whether a name starts with an issuer's prefix.
    pub fn has_prefix(&self, name: &str) -> bool {
        let mut prefixes = self.prefixes.iter();
        prefixes.any(|prefix| !prefix.is_empty() && name.starts_with(prefix))
    }

    /// Returns the name in policies of the one user that `text` stands for.
    pub fn resolve(&self, text: &str) -> Result<String, Error> {
        self.only(self.candidates(text)?)
    }

    /// The two users of an email address that has an API key, in a mesh with one issuer: the name in
    /// policies of the issuer's user, and of the key's.
    pub fn with_key(&self, text: &str) -> Option<(String, String)> {
        let names = self.candidates(text).ok()?.into_iter();
        let (external, local): (Vec<_>, Vec<_>) = names.partition(|name| self.has_prefix(name));
        match (external.as_slice(), local.as_slice()) {
            ([external], [local]) => Some((external.clone(), local.clone())),
            _ => None,
        }
    }

    /// Like [`Self::resolve`], but prefers a user who is known to exist. It is for reports only: a
    /// grant must not go to a namesake of a user whom the mesh has not seen yet.
    pub fn resolve_for_report(&self, text: &str) -> Result<String, Error> {
        let mut names = self.candidates(text)?;
        if names.iter().any(|name| self.known.contains(name)) {
            names.retain(|name| self.known.contains(name));
        }
        self.only(names)
    }

    /// The user that a name stands for as it is written.
    pub fn exact(&self, name: &CallerName) -> Result<CallerId, Error> {
        let id = name.id(self.trust_domain, &self.prefixes)?;
        if id.kind() != PrincipalKind::User || id.parts().trust_domain() != self.trust_domain {
            return Err(Error::NotLocalUser);
        }
        Ok(id)
    }

    fn only(&self, mut names: BTreeSet<String>) -> Result<String, Error> {
        if names.len() <= 1 {
            return names.pop_first().ok_or(Error::NotLocalUser);
        }
        let names = names.iter().map(|name| self.unambiguous(name));
        Err(Error::Ambiguous(names.collect()))
    }

    /// Writes a name in policies so that it stands for no other user.
    pub fn unambiguous(&self, name: &str) -> String {
        let shown = display_name(name);
        if self.has_prefix(name) {
            shown.into_owned()
        } else {
            format!("{}/{shown}", PrincipalKind::User.collection())
        }
    }

    fn candidates(&self, text: &str) -> Result<BTreeSet<String>, Error> {
        if text == ANONYMOUS {
            return Ok(BTreeSet::from([text.to_owned()]));
        }
        // Unlike a path, `user:NAME` leaves open where the user logs in.
        let name: CallerName = match text.split_once(':') {
            Some((kind, name)) if kind == PrincipalKind::User.name() => name.parse()?,
            _ => text.parse()?,
        };
        let text = name.as_str();
        let is_complete = name.kind().is_some() || is_segment(text) || self.has_prefix(text);
        if is_complete || self.prefixes.is_empty() {
            return Ok(self.spellings(self.exact(&name)?.name()));
        }
        let mut names = BTreeSet::new();
        for prefix in &self.prefixes {
            let id = CallerId::external_user(self.trust_domain, prefix, text)?;
            names.extend(self.spellings(id.name()));
        }
        if let Ok(local) = name.id(self.trust_domain, &[]) {
            let spellings = self.spellings(local.name()).into_iter();
            names.extend(spellings.filter(|name| self.known.contains(name)));
        }
        Ok(names)
    }

    /// Policies compare names exactly, so an email address takes the case of the known user's.
    fn spellings(&self, name: &str) -> BTreeSet<String> {
        let known = self.known.iter().map(String::as_str);
        let same: Vec<&str> = known.filter(|known| is_same_person(known, name)).collect();
        if same.is_empty() || same.contains(&name) {
            BTreeSet::from([name.to_owned()])
        } else {
            same.into_iter().map(str::to_owned).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 4] = [
        "cy_40acme.example",
        "ren_c3_a9_40acme.example",
        "oauth.Zed_40acme.example",
        "oauth._e2_84_aaim_40acme.example",
    ];

    fn users<'a>(prefixes: &[&'a str]) -> UserNames<'a> {
        UserNames {
            trust_domain: "m",
            prefixes: prefixes.to_vec(),
            known: KNOWN.map(str::to_owned).into(),
        }
    }

    fn resolve(text: &str, prefixes: &[&str]) -> Result<String, Error> {
        users(prefixes).resolve(text)
    }

    #[test]
    fn only_a_report_prefers_the_known_user() {
        let users = users(&["oauth."]);
        let found = users.resolve_for_report("cy@acme.example");
        assert_eq!(found.as_deref(), Ok("cy_40acme.example"));
        let names = ["oauth.cy@acme.example", "users/cy@acme.example"];
        let refusal = Error::Ambiguous(names.map(str::to_owned).into());
        assert_eq!(users.resolve("cy@acme.example"), Err(refusal));
        assert!(names.iter().all(|name| users.resolve(name).is_ok()));
    }

    #[test]
    fn each_form_of_a_name_gives_the_name_in_policies() {
        let sign_on = &["oauth."][..];
        for (text, prefixes, expected) in [
            ("ada@acme.example", &[][..], "ada_40acme.example"),
            ("Cy@Acme.example", &[], "cy_40acme.example"),
            ("ada@acme.example", sign_on, "oauth.ada_40acme.example"),
            ("user:ada@acme.example", sign_on, "oauth.ada_40acme.example"),
            ("RENÉ@acme.example", &[], "ren_c3_a9_40acme.example"),
            ("zed@acme.example", sign_on, "oauth.Zed_40acme.example"),
            ("kim@acme.example", sign_on, "oauth.kim_40acme.example"),
            ("auth0|17", sign_on, "oauth.auth0_7c17"),
            ("users/cy@acme.example", sign_on, "cy_40acme.example"),
            ("spiffe://m/users/kim", sign_on, "kim"),
            ("anonymous", sign_on, "anonymous"),
        ] {
            assert_eq!(resolve(text, prefixes).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_name_with_an_underscore_is_escaped_once() {
        for (subject, expected) in [
            ("ada", "ada"),
            ("ada_40acme.example", "ada_40acme.example"),
            ("ren_c3_a9", "ren_c3_a9"),
            ("a_5fb", "a_5fb"),
            ("ada@acme.example", "ada_40acme.example"),
            ("ada_bell", "ada_5fbell"),
            ("ada_lovelace", "ada_5flovelace"),
            ("a_41", "a_5f41"),
            ("a_", "a_5f"),
        ] {
            let found = resolve(&format!("oauth.{subject}"), &["oauth."]);
            assert_eq!(found, Ok(format!("oauth.{expected}")));
        }
    }

    #[test]
    fn a_valid_name_never_gets_a_prefix() {
        for name in ["kim", "ada_40acme.example"] {
            assert_eq!(resolve(name, &["oauth."]).as_deref(), Ok(name));
        }
    }

    #[test]
    fn a_name_of_several_users_is_refused() {
        for (text, prefixes) in [
            ("cy@acme.example", &["oauth."][..]),
            ("CY@acme.example", &["oauth."]),
            ("ada@acme.example", &["oauth.", "k8s."]),
        ] {
            let found = resolve(text, prefixes);
            assert!(matches!(found, Err(Error::Ambiguous(_))), "{text}");
        }
    }

    #[test]
    fn an_agent_or_a_foreign_user_is_refused() {
        for text in ["spiffe://other/users/kim", "agents/planner"] {
            assert_eq!(resolve(text, &[]), Err(Error::NotLocalUser), "{text}");
        }
    }
}
