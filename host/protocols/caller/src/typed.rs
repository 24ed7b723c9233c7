//! Parses the name that a person gave for a caller.

use std::fmt;
use std::str::FromStr;

use crate::display::is_same_person;
use crate::escape::{escape_name, is_escaped, is_segment, local_user, removal_id};
use crate::id::{CallerId, CallerRef, is_spiffe_id};
use crate::{Error, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, PrincipalKind};

/// Longer than any valid SPIFFE ID of a caller.
const TYPED_BYTES_MAX: usize = 300;

/// A caller as a person names it in a command or a query. It is displayed as it was typed.
///
/// Its methods take `prefixes`: those that the mesh's issuers put before their users' names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerName {
    text: String,
    form: Form,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    /// `spiffe://mesh.local/users/ada`
    Id(CallerId),
    /// `/users/ada`, `users/ada`, `user/ada` or `user:ada`
    Path(PrincipalKind, String),
    /// `ada`, `ada@example.com`, `oauth.ada@example.com` or `ada_40example.com`
    Bare,
}

impl FromStr for CallerName {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        if text.is_empty() || text.len() > TYPED_BYTES_MAX || text.contains(char::is_control) {
            return Err(Error::Unusable);
        }
        let form = if is_spiffe_id(text) {
            Form::Id(parse_id(text)?)
        } else if let Some((kind, name)) = split_kind(text) {
            Form::Path(kind, name.to_owned())
        } else if text.starts_with('/') {
            return Err(Error::Path(text.to_owned()));
        } else {
            Form::Bare
        };
        Ok(Self {
            text: text.to_owned(),
            form,
        })
    }
}

/// Parses a SPIFFE ID whose last segment may be an email address that is not escaped.
fn parse_id(text: &str) -> Result<CallerId, Error> {
    match text.rsplit_once('/') {
        Some((path, name)) => format!("{path}/{}", local_user(name)).parse(),
        None => text.parse(),
    }
}

fn split_kind(text: &str) -> Option<(PrincipalKind, &str)> {
    let path = text.strip_prefix('/').unwrap_or(text);
    let (kind, name) = path.split_once(['/', ':'])?;
    let kind = PrincipalKind::from_collection(kind).or_else(|| PrincipalKind::from_name(kind))?;
    Some((kind, name))
}

impl CallerName {
    /// The text as it was typed, without spaces around it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The kind of caller, if the text states one.
    pub fn kind(&self) -> Option<PrincipalKind> {
        match &self.form {
            Form::Id(id) => Some(id.kind()),
            Form::Path(kind, _) => Some(*kind),
            Form::Bare => None,
        }
    }

    /// The one caller that the text names as it stands, in the trust domain `home`. A name without
    /// a kind is a user's.
    ///
    /// # Errors
    /// When no caller can have the name.
    pub fn id(&self, home: &str, prefixes: &[&str]) -> Result<CallerId, Error> {
        match &self.form {
            Form::Id(id) => Ok(id.clone()),
            Form::Path(kind, name) if *kind != PrincipalKind::User => {
                CallerId::new(home, *kind, name)
            }
            _ => {
                let name = policy_name(self.name(), prefixes);
                CallerId::new(home, PrincipalKind::User, &name)
            }
        }
    }

    /// Every caller that the text stands for, beginning with [`Self::id`]. An email address is one
    /// person, so it stands for her name at every issuer, as typed and in lower case.
    ///
    /// # Errors
    /// When no caller can have the name.
    pub fn ids(&self, home: &str, prefixes: &[&str]) -> Result<Vec<CallerId>, Error> {
        let first = self.id(home, prefixes)?;
        if first.kind() != PrincipalKind::User || matches!(self.form, Form::Id(_)) {
            return Ok(vec![first]);
        }
        let mut ids = vec![first];
        let mut names = user_names(self.name(), prefixes);
        if self.name().contains('@') && !self.name().is_ascii() {
            // `removal_id` puts only ASCII letters in lower case.
            names.extend(user_names(&self.name().to_lowercase(), prefixes));
        }
        for name in names {
            for spelling in [name.as_str(), &removal_id(&name)] {
                // With a prefix the name can be too long, and then no user has it.
                let id = CallerId::new(home, PrincipalKind::User, spelling).ok();
                ids.extend(id.filter(|id| !ids.contains(id)));
            }
        }
        Ok(ids)
    }

    /// Whether the text names `caller`, for filters. A name without a kind matches callers of any
    /// kind, and only a SPIFFE ID fixes the trust domain. Email addresses match in any case.
    pub fn matches(&self, caller: CallerRef<'_>, prefixes: &[&str]) -> bool {
        if let Form::Id(id) = &self.form {
            return is_same_person(id.as_str(), caller.as_str());
        }
        if self.kind().is_some_and(|kind| kind != caller.kind()) {
            return false;
        }
        if self.name() == caller.name() {
            return true;
        }
        if caller.kind() != PrincipalKind::User {
            return false;
        }
        self.name() == caller.display_name()
            || user_names(self.name(), prefixes)
                .iter()
                .any(|name| is_same_person(name, caller.name()))
    }

    /// The name without its kind or trust domain.
    fn name(&self) -> &str {
        match &self.form {
            Form::Id(id) => id.name(),
            Form::Path(_, name) => name,
            Form::Bare => &self.text,
        }
    }
}

impl fmt::Display for CallerName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.text)
    }
}

/// Splits an issuer's prefix from a typed name. The usual prefixes are known without the mesh's
/// settings, unless the name is valid as it stands: a local user can then have it.
fn split_prefix<'a>(name: &'a str, prefixes: &[&str]) -> Option<(&'a str, &'a str)> {
    let usual = [KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT];
    let usual = usual.into_iter().filter(|_| !is_segment(name));
    let mut known = prefixes.iter().copied().chain(usual);
    let prefix = known.find(|prefix| !prefix.is_empty() && name.starts_with(prefix))?;
    name.split_at_checked(prefix.len())
}

/// A user's name in policies. A name that is already escaped is not escaped again.
fn policy_name(name: &str, prefixes: &[&str]) -> String {
    match split_prefix(name, prefixes) {
        Some((prefix, subject)) if !is_escaped(subject) => {
            format!("{prefix}{}", escape_name(subject))
        }
        _ if is_segment(name) => name.to_owned(),
        // An issuer without a prefix can have subjects of any form.
        _ if prefixes.contains(&"") => escape_name(name),
        _ => local_user(name),
    }
}

/// The names in policies that a typed name stands for. Only an email address gets a prefix: any
/// other name can be another person's at an issuer.
fn user_names(name: &str, prefixes: &[&str]) -> Vec<String> {
    let mut names = vec![policy_name(name, prefixes)];
    if name.contains('@') && split_prefix(name, prefixes).is_none() {
        let address = escape_name(name);
        names.extend(prefixes.iter().map(|prefix| format!("{prefix}{address}")));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PREFIXES: &[&str] = &["oauth."];

    fn ids(typed: &str) -> Vec<String> {
        let ids = typed.parse::<CallerName>().unwrap().ids("m", PREFIXES);
        let paths = ids.unwrap().into_iter();
        paths
            .map(|id| id.as_str().replace("spiffe://m/", ""))
            .collect()
    }

    fn matches(typed: &str, path: &str) -> bool {
        let id = format!("spiffe://m/{path}");
        let name: CallerName = typed.parse().unwrap();
        name.matches(CallerRef::parse(&id).unwrap(), PREFIXES)
    }

    #[test]
    fn each_form_of_a_name_gives_the_same_caller() {
        for typed in [
            "ada@b.org",
            " ada@b.org ",
            "ada_40b.org",
            "/users/ada@b.org",
            "users/ada_40b.org",
            "user/ada@b.org",
            "user:ada@b.org",
            "spiffe://m/users/ada_40b.org",
            "spiffe://m/users/ada@b.org",
        ] {
            assert_eq!(ids(typed)[0], "users/ada_40b.org", "{typed}");
        }
        assert_eq!(ids("/agents/web"), ["agents/web"]);
        assert_eq!(ids("oauth.auth0|17"), ["users/oauth.auth0_7c17"]);
        assert_eq!(ids("oauth.ada_l"), ["users/oauth.ada_5fl"]);
    }

    #[test]
    fn only_an_address_stands_for_the_names_at_issuers() {
        assert_eq!(ids("ada"), ["users/ada"]);
        assert!(ids("RENÉ@b.org").contains(&"users/ren_c3_a9_40b.org".to_owned()));
        assert_eq!(ids("oauth.ada@b.org"), ["users/oauth.ada_40b.org"]);
        assert_eq!(
            ids("Ada@b.org"),
            [
                "users/Ada_40b.org",
                "users/ada_40b.org",
                "users/oauth.Ada_40b.org",
                "users/oauth.ada_40b.org"
            ]
        );
    }

    #[test]
    fn a_filter_finds_a_person_and_nobody_else() {
        assert!(matches("ADA@b.org", "users/ada_40b.org"));
        assert!(matches("ada@b.org", "users/oauth.Ada_40b.org"));
        assert!(matches("RENÉ@b.org", "users/ren_c3_a9_40b.org"));
        assert!(matches("rené@b.org", "users/REN_c3_89_40b.org"));
        assert!(matches("web", "agents/web"));
        assert!(!matches("ada@b.org", "users/bob.ada_40b.org"));
        assert!(!matches("ada@b.org", "agents/ada_40b.org"));
        assert!(!matches("kim@b.org", "users/_e2_84_aaim_40b.org"));
        assert!(!matches("Ada", "users/ada"));
        assert!(!matches("ada", "users/oauth.ada"));
        assert!(!matches("users/web", "agents/web"));
        assert!(!matches("spiffe://other/users/ada", "users/ada"));
    }

    #[test]
    fn a_name_that_nobody_can_have_is_refused() {
        for typed in [
            "",
            " ",
            "a\nb",
            "/roots/ada",
            "spiffe://m",
            &"a".repeat(301),
        ] {
            assert!(typed.parse::<CallerName>().is_err(), "{typed:?}");
        }
        let spaced: CallerName = "ada lovelace".parse().unwrap();
        assert_eq!(spaced.id("m", PREFIXES).unwrap_err().code(), "spiffe-name");
    }

    proptest! {
        #[test]
        fn a_display_name_finds_its_caller(
            prefix in "|oauth\\.|k8s\\.",
            subject in "[a-zA-Z0-9_.+'|é ]{1,12}@[a-z.]{1,8}",
        ) {
            let id = CallerId::external_user("m", &prefix, &subject).unwrap();
            let typed: CallerName = id.display_name().parse().unwrap();
            prop_assert!(typed.matches(id.parts(), &[]));
            prop_assert_eq!(typed.id("m", &[]), Ok(id));
        }

        #[test]
        fn no_text_panics_the_parser(text in ".*") {
            if let Ok(name) = text.parse::<CallerName>() {
                let _ = name.ids("m", PREFIXES);
            }
        }
    }
}
