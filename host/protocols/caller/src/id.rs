//! Parses and builds SPIFFE IDs.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::{SmolStr, format_smolstr};

use crate::escape::{escape_name, is_segment, removal_id};
use crate::{Error, PrincipalKind};

const SCHEME: &str = "spiffe://";

/// The user name of unauthenticated callers, if the mesh allows them.
pub const ANONYMOUS: &str = "anonymous";
/// Begins the name of each user's default budget account.
pub const USER_ACCOUNT_PREFIX: &str = "users/";

/// Whether a text is meant as a SPIFFE ID. The ID need not be valid, or a caller's.
pub fn is_spiffe_id(text: &str) -> bool {
    text.starts_with(SCHEME)
}

/// The SPIFFE ID of a trust domain itself.
pub fn trust_domain_id(trust_domain: &str) -> String {
    format!("{SCHEME}{trust_domain}")
}

/// The SPIFFE ID of a mesh's nucleus. It is not a valid [`CallerId`], so no token can claim it.
pub fn nucleus_id(trust_domain: &str) -> String {
    format!("{SCHEME}{trust_domain}/nucleus")
}

/// The SPIFFE ID that stands for unauthenticated callers where an ID is required. It is not a valid
/// [`CallerId`].
pub fn anonymous_id(trust_domain: &str) -> String {
    let users = PrincipalKind::User.collection();
    format!("{SCHEME}{trust_domain}/{users}/{ANONYMOUS}")
}

/// The name under which audit events record an ID: its last segment, or `unknown` without one. The ID
/// need not be a caller's. A refused peer's certificate can have any.
pub fn recorded_name(id: &str) -> &str {
    id.rsplit_once('/').map_or("unknown", |(_, name)| name)
}

/// The default budget account of the user with this Cedar ID.
pub fn user_account(cedar_id: &str) -> SmolStr {
    format_smolstr!("{USER_ACCOUNT_PREFIX}{}", removal_id(cedar_id))
}

/// The parts of a caller's SPIFFE ID, borrowed from a stored record or from a [`CallerId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CallerRef<'a> {
    id: &'a str,
    trust_domain: &'a str,
    kind: PrincipalKind,
    name: &'a str,
}

impl<'a> CallerRef<'a> {
    /// Parses the SPIFFE ID of a user, agent, gateway or reflex, without allocating.
    ///
    /// # Errors
    /// When `id` is any other text, such as the nucleus's ID or an anonymous caller's empty one.
    pub fn parse(id: &'a str) -> Result<Self, Error> {
        Self::split(id).map_err(|error| error(id.to_owned()))
    }

    /// Like [`Self::parse`], for an ID in a stored record, which need not be a caller's.
    pub fn of(id: &'a str) -> Option<Self> {
        Self::split(id).ok()
    }

    fn split(id: &'a str) -> Result<Self, fn(String) -> Error> {
        let Some(rest) = id.strip_prefix(SCHEME) else {
            return Err(Error::Scheme);
        };
        let Some((trust_domain, kind, name)) = split_path(rest) else {
            return Err(Error::Path);
        };
        if !is_segment(name) || !is_segment(trust_domain) {
            return Err(Error::Name);
        }
        if kind == PrincipalKind::User && name == ANONYMOUS {
            return Err(Error::Reserved);
        }
        Ok(Self {
            id,
            trust_domain,
            kind,
            name,
        })
    }

    /// The whole SPIFFE ID.
    pub fn as_str(self) -> &'a str {
        self.id
    }

    /// The trust domain that the caller belongs to.
    pub fn trust_domain(self) -> &'a str {
        self.trust_domain
    }

    /// Whether the caller is a user, agent, gateway or reflex.
    pub fn kind(self) -> PrincipalKind {
        self.kind
    }

    /// The last path segment, which is escaped. People get [`Self::display_name`].
    pub fn name(self) -> &'a str {
        self.name
    }

    /// The caller's entity ID in the policies of the trust domain `home`. A caller of another trust
    /// domain keeps its whole SPIFFE ID, so it cannot impersonate a local one.
    pub fn cedar_id(self, home: &str) -> &'a str {
        if self.trust_domain == home {
            self.name
        } else {
            self.id
        }
    }

    /// The name that people know, such as `ada@example.com`.
    pub fn display_name(self) -> Cow<'a, str> {
        match self.kind {
            PrincipalKind::User => crate::display_name(self.name),
            _ => self.name.into(),
        }
    }

    /// The Kubernetes namespace in the name of a pod (`ACCOUNT.NAMESPACE`), or of a tenant's reflex
    /// (`NAMESPACE--NAME`).
    pub fn namespace(self) -> Option<&'a str> {
        match self.kind {
            PrincipalKind::Agent => Some(self.name.rsplit_once('.')?.1),
            PrincipalKind::Reflex => Some(self.name.rsplit_once("--")?.0),
            PrincipalKind::User | PrincipalKind::Gateway => None,
        }
    }

    /// Copies the ID.
    pub fn to_id(self) -> CallerId {
        CallerId {
            id: self.id.into(),
            kind: self.kind,
            name_bytes: self.name.len(),
            trust_domain_bytes: self.trust_domain.len(),
        }
    }
}

/// Splits `TRUST_DOMAIN/COLLECTION/NAME`.
fn split_path(path: &str) -> Option<(&str, PrincipalKind, &str)> {
    let (trust_domain, path) = path.split_once('/')?;
    let (collection, name) = path.split_once('/')?;
    Some((
        trust_domain,
        PrincipalKind::from_collection(collection)?,
        name,
    ))
}

/// The valid SPIFFE ID of a user, agent, gateway or reflex. It is serialized and displayed as that
/// ID, and is cheap to clone. It names a caller, and does not prove that anyone is that caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CallerId {
    id: SmolStr,
    kind: PrincipalKind,
    name_bytes: usize,
    trust_domain_bytes: usize,
}

impl CallerId {
    /// Builds the ID of the caller whose name in policies is `name`.
    ///
    /// # Errors
    /// When the name or the trust domain is not a valid path segment, or the name is reserved.
    pub fn new(trust_domain: &str, kind: PrincipalKind, name: &str) -> Result<Self, Error> {
        let id = format!("{SCHEME}{trust_domain}/{}/{name}", kind.collection());
        // A `/` in the trust domain would otherwise be read as the start of the path.
        if !is_segment(trust_domain) {
            return Err(Error::Name(id));
        }
        id.parse()
    }

    /// Builds the ID of the user whom an issuer or Kubernetes calls `subject`.
    ///
    /// # Errors
    /// As [`Self::new`]; the escaped name can be too long.
    pub fn external_user(trust_domain: &str, prefix: &str, subject: &str) -> Result<Self, Error> {
        let name = format!("{prefix}{}", escape_name(subject));
        Self::new(trust_domain, PrincipalKind::User, &name)
    }

    /// Builds the ID of a pod that runs as this ServiceAccount.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn pod(trust_domain: &str, namespace: &str, account: &str) -> Result<Self, Error> {
        let name = format!("{account}.{namespace}");
        Self::new(trust_domain, PrincipalKind::Agent, &name)
    }

    /// The parts of the ID, from which its other forms are written.
    pub fn parts(&self) -> CallerRef<'_> {
        let id = self.id.as_str();
        let trust_domain = SCHEME.len()..SCHEME.len() + self.trust_domain_bytes;
        CallerRef {
            id,
            trust_domain: id.get(trust_domain).unwrap_or_default(),
            kind: self.kind,
            name: id.get(id.len() - self.name_bytes..).unwrap_or_default(),
        }
    }

    /// The whole SPIFFE ID.
    pub fn as_str(&self) -> &str {
        &self.id
    }

    /// Whether the caller is a user, agent, gateway or reflex.
    pub fn kind(&self) -> PrincipalKind {
        self.kind
    }

    /// See [`CallerRef::name`].
    pub fn name(&self) -> &str {
        self.parts().name()
    }

    /// See [`CallerRef::display_name`].
    pub fn display_name(&self) -> Cow<'_, str> {
        self.parts().display_name()
    }
}

impl FromStr for CallerId {
    type Err = Error;

    fn from_str(id: &str) -> Result<Self, Error> {
        CallerRef::parse(id).map(CallerRef::to_id)
    }
}

impl fmt::Display for CallerId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.id)
    }
}

impl From<CallerId> for SmolStr {
    fn from(caller: CallerId) -> Self {
        caller.id
    }
}

impl From<CallerId> for String {
    fn from(caller: CallerId) -> Self {
        caller.id.into()
    }
}

impl Serialize for CallerId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.id)
    }
}

impl<'de> Deserialize<'de> for CallerId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let id = SmolStr::deserialize(deserializer)?;
        id.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn each_form_is_written_as_released() {
        let ada = CallerId::external_user("mesh.local", "", "Ada@example.com").unwrap();
        assert_eq!(ada.as_str(), "spiffe://mesh.local/users/Ada_40example.com");
        let cedar_id = ada.parts().cedar_id("mesh.local");
        assert_eq!(cedar_id, "Ada_40example.com");
        assert_eq!(ada.parts().cedar_id("other.example"), ada.as_str());
        assert_eq!(ada.kind().owner(cedar_id), "user/Ada_40example.com");
        assert_eq!(user_account(cedar_id), "users/ada_40example.com");
        assert_eq!(ada.display_name(), "Ada@example.com");
        let json = serde_json::to_string(&ada).unwrap();
        assert_eq!(json, format!("\"{ada}\""));
        assert_eq!(serde_json::from_str::<CallerId>(&json).unwrap(), ada);
    }

    #[test]
    fn only_pods_and_tenants_reflexes_have_a_namespace() {
        for (path, expected) in [
            ("agents/web.v2.shop", Some("shop")),
            ("agents/web", None),
            ("reflexes/shop--limit", Some("shop")),
            ("users/ada.shop", None),
        ] {
            let id = format!("spiffe://mesh.local/{path}");
            assert_eq!(CallerRef::parse(&id).unwrap().namespace(), expected, "{id}");
        }
    }

    #[test]
    fn any_id_has_one_recorded_name() {
        for (id, expected) in [
            ("spiffe://m/users/ada_40example.com", "ada_40example.com"),
            ("spiffe://m/nucleus", "nucleus"),
            ("spiffe://m/ns/a/sa/a_40b", "a_40b"),
            ("ada", "unknown"),
            ("", "unknown"),
        ] {
            assert_eq!(recorded_name(id), expected);
        }
    }

    #[test]
    fn invalid_ids_are_refused_with_their_reason() {
        for (id, code) in [
            ("https://mesh.local/users/ada", "spiffe-scheme"),
            ("spiffe://mesh.local", "spiffe-path"),
            ("spiffe://mesh.local/nucleus", "spiffe-path"),
            ("spiffe://mesh.local/roots/ada", "spiffe-path"),
            ("spiffe://mesh.local/users/", "spiffe-name"),
            ("spiffe://mesh.local/users/a/b", "spiffe-name"),
            ("spiffe://mesh.local/users/..", "spiffe-name"),
            ("spiffe:///users/ada", "spiffe-name"),
            ("spiffe://mesh.local/users/anonymous", "spiffe-reserved"),
        ] {
            assert_eq!(CallerRef::parse(id).unwrap_err().code(), code, "{id}");
        }
    }

    proptest! {
        #[test]
        fn an_id_has_the_parts_that_it_was_built_from(
            trust_domain in "[a-z./]{0,12}",
            name in "[a-z_./@]{0,12}",
        ) {
            if let Ok(id) = CallerId::new(&trust_domain, PrincipalKind::Agent, &name) {
                prop_assert_eq!(id.parts().trust_domain(), trust_domain);
                prop_assert_eq!(id.name(), name);
                prop_assert_eq!(CallerRef::of(id.as_str()), Some(id.parts()));
            }
        }
    }
}
