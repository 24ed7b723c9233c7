//! An authenticated caller: its SPIFFE ID, and the attributes that policies see.

mod chain;
mod quota;

pub use chain::{Chain, Declarations, OriginCheck};
pub use quota::{namespace_key, quota_key};

use kgents_types::caller::{self, ANONYMOUS, CallerRef, Error, PrincipalKind};
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;
use std::borrow::Cow;
use std::sync::Arc;

/// The metadata key under which a failure names a revoked or expired API key.
pub const API_KEY_FACT: &str = "apiKey";

/// After a prefix, the group of a user whose token does not say which groups of that prefix she is in.
/// As a group, it is carried wherever her other groups are. The policy decider interprets it.
pub const UNKNOWN_GROUPS: &str = "(unknown)";

/// Explains a refusal to such a user.
pub const UNKNOWN_GROUPS_HINT: &str = "the user's token does not list her groups, so each group's \
    `forbid` applies and no group's `permit` does; have the issuer put them into the token: request \
    the scope `groups`, or above Entra's 200 send only the groups assigned to the application";

/// After a prefix, the group of a user of an issuer at which anyone can get an account. No permit for
/// `everyone` applies to her.
pub const PUBLIC_ACCOUNT: &str = "(public)";

/// An email address that a user's issuer has given for her.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// Its `address_key` from the `caller` crate. Chains are stored in the audit log, so not the text.
    pub key: String,
    /// How sure it is that the address is hers.
    pub proof: AddressProof,
}

/// How sure it is that an address is a user's, surest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AddressProof {
    /// It is her login name, or she was the first for whom the issuer verified it.
    Verified,
    /// Her token has it, and she may have chosen it.
    Claimed,
    /// The issuer says that it has not verified it.
    Unverified,
}

/// A verified caller. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal(Arc<Facts>);

/// For the replicas of a nucleus, which trust each other. Deserializing verifies nothing.
impl Serialize for Principal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Principal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Facts::deserialize(deserializer).map(|facts| Self(Arc::new(facts)))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Facts {
    kind: PrincipalKind,
    name: String,
    svid: SmolStr,
    entity: String,
    trust_domain: String,
    groups: Vec<String>,
    /// The email addresses that the issuer has given for a user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<Address>,
    namespace: Option<String>,
    visiting: Option<HomeCluster>,
    data_class: Option<String>,
    /// The classes that apply besides `data_class`, such as that of a later message to its task.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_data_classes: Vec<String>,
    subject: Option<String>,
    /// The `contextId` of the request that this caller has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    conversation: Option<String>,
    /// The user whose chain this agent has presented, although the chain gave it no rights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former_user: Option<Principal>,
    api_key: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_oauth_token: bool,
    /// The policy cache key, if it differs from the SPIFFE ID.
    policy_key: Option<String>,
    #[serde(skip)]
    chain: Option<Arc<Chain>>,
}

impl Facts {
    /// A user of `trust_domain`, without a name or attributes.
    fn blank(trust_domain: &str) -> Self {
        Self {
            kind: PrincipalKind::User,
            name: String::new(),
            svid: SmolStr::default(),
            entity: String::new(),
            trust_domain: trust_domain.to_owned(),
            groups: Vec::new(),
            addresses: Vec::new(),
            namespace: None,
            visiting: None,
            data_class: None,
            other_data_classes: Vec::new(),
            subject: None,
            conversation: None,
            former_user: None,
            api_key: None,
            has_oauth_token: false,
            policy_key: None,
            chain: None,
        }
    }
}

/// The other cluster that a call comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeCluster {
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: Option<String>,
}

impl Principal {
    /// Parses a SPIFFE ID that was received as text; see [`Self::new`].
    ///
    /// # Errors
    /// When it is not an id of a user, agent, gateway or reflex.
    pub fn parse(svid: &str, home: &str) -> Result<Self, Error> {
        CallerRef::parse(svid).map(|caller| Self::new(caller, home))
    }

    /// A caller without attributes. `home` is the mesh's trust domain. Policies identify its
    /// principals by name and all others by their full ID.
    pub fn new(caller: CallerRef<'_>, home: &str) -> Self {
        Self(Arc::new(Facts {
            kind: caller.kind(),
            name: caller.name().to_owned(),
            svid: caller.as_str().into(),
            entity: caller.cedar_id(home).to_owned(),
            ..Facts::blank(caller.trust_domain())
        }))
    }

    /// The unauthenticated caller, for audit events of refused calls and for `anonymous: allow`.
    pub fn anonymous(home: &str) -> Self {
        Self(Arc::new(Facts {
            name: ANONYMOUS.to_owned(),
            entity: ANONYMOUS.to_owned(),
            ..Facts::blank(home)
        }))
    }

    /// The same caller as a member of these Cedar groups.
    #[must_use]
    pub fn in_groups(self, mut groups: Vec<String>) -> Self {
        if groups.is_empty() {
            return self;
        }
        groups.sort();
        groups.dedup();
        let listed = serde_json::Value::from(groups.as_slice()).to_string();
        let digest = ring::digest::digest(&ring::digest::SHA256, listed.as_bytes());
        let policy_key = Some(format!("{} {}", self.svid(), hex::encode(digest.as_ref())));
        Self(Arc::new(Facts {
            groups,
            policy_key,
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The same user with these email addresses. Call it after [`Self::in_groups`].
    #[must_use]
    pub fn with_addresses(self, addresses: Vec<Address>) -> Self {
        if addresses.is_empty() {
            return self;
        }
        let mut policy_key = self.policy_key().to_owned();
        for address in &addresses {
            let is_verified = address.proof == AddressProof::Verified;
            policy_key.extend([if is_verified { " +" } else { " ?" }, address.key.as_str()]);
        }
        Self(Arc::new(Facts {
            addresses,
            policy_key: Some(policy_key),
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The email addresses that her issuer has given for her, surest first.
    pub fn addresses(&self) -> &[Address] {
        &self.0.addresses
    }

    /// Whether it is a user of a public issuer; see [`PUBLIC_ACCOUNT`].
    pub fn has_public_account(&self) -> bool {
        let mut groups = self.groups().iter();
        groups.any(|group| group.ends_with(PUBLIC_ACCOUNT))
    }

    /// The same caller as a pod or reflex of this Kubernetes namespace.
    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self(Arc::new(Facts {
            namespace: Some(namespace.to_owned()),
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The Kubernetes namespace that it belongs to.
    pub fn namespace(&self) -> Option<&str> {
        self.0.namespace.as_deref()
    }

    /// The same caller, authenticated by another cluster.
    #[must_use]
    pub fn with_home_cluster(self, cluster: HomeCluster) -> Self {
        let policy_key = Some(format!("{} from {cluster:?}", self.policy_key()));
        Self(Arc::new(Facts {
            visiting: Some(cluster),
            policy_key,
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The same caller, in a request with data of this class.
    #[must_use]
    pub fn declaring(self, data_class: &str) -> Self {
        let policy_key = Some(format!("{} with {data_class:?}", self.policy_key()));
        Self(Arc::new(Facts {
            data_class: Some(data_class.to_owned()),
            policy_key,
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The same caller, in a request with data about this person.
    #[must_use]
    pub fn about(self, subject: &str) -> Self {
        Self(Arc::new(Facts {
            subject: Some(subject.to_owned()),
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The same caller, authenticated by the API key with this id.
    #[must_use]
    pub fn with_api_key(self, id: &str) -> Self {
        Self(Arc::new(Facts {
            api_key: Some(id.to_owned()),
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The same caller, authenticated by a token of the mesh's OAuth issuer.
    #[must_use]
    pub fn with_oauth_token(self) -> Self {
        Self(Arc::new(Facts {
            has_oauth_token: true,
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// Whether a token of the mesh's OAuth issuer authenticated it. No other may be exchanged.
    pub fn has_oauth_token(&self) -> bool {
        self.0.has_oauth_token
    }

    /// The id of the API key that authenticated it.
    pub fn api_key(&self) -> Option<&str> {
        self.0.api_key.as_deref()
    }

    /// The data subject that its request declares.
    pub fn subject(&self) -> Option<&str> {
        self.0.subject.as_deref()
    }

    /// The caller's cluster, if the call comes from another one.
    pub fn home_cluster(&self) -> Option<&HomeCluster> {
        self.0.visiting.as_ref()
    }

    /// The class that it declared for the data in its request.
    pub fn data_class(&self) -> Option<&str> {
        self.0.data_class.as_deref()
    }

    /// The groups that its token names, sorted.
    pub fn groups(&self) -> &[String] {
        &self.0.groups
    }

    /// Whether the original caller's token leaves her groups open; see [`UNKNOWN_GROUPS`].
    pub fn has_unknown_groups(&self) -> bool {
        let mut groups = self.origin().groups().iter();
        groups.any(|group| group.ends_with(UNKNOWN_GROUPS))
    }

    /// The key for caches of policy results. It covers the groups, which may differ between one
    /// user's tokens.
    pub fn policy_key(&self) -> &str {
        self.0.policy_key.as_deref().unwrap_or(&self.0.svid)
    }

    /// Whether it is a user, agent, gateway or reflex.
    pub fn kind(&self) -> PrincipalKind {
        self.0.kind
    }

    /// Its ID; `None` for the anonymous caller.
    pub fn id(&self) -> Option<CallerRef<'_>> {
        CallerRef::of(&self.0.svid)
    }

    /// The name that people know, such as `ada@example.com`.
    pub fn display_name(&self) -> Cow<'_, str> {
        match self.id() {
            Some(caller) => caller.display_name(),
            None => ANONYMOUS.into(),
        }
    }

    /// The last path segment, which is escaped. People get [`Self::display_name`].
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The whole SPIFFE ID; empty for the anonymous caller.
    pub fn svid(&self) -> &str {
        &self.0.svid
    }

    /// [`Self::svid`] without a copy of the text.
    pub fn shared_svid(&self) -> SmolStr {
        self.0.svid.clone()
    }

    /// Its entity id in policies.
    pub fn entity(&self) -> &str {
        &self.0.entity
    }

    /// The trust domain it comes from.
    pub fn trust_domain(&self) -> &str {
        &self.0.trust_domain
    }

    /// Whether it is authenticated.
    pub fn is_identified(&self) -> bool {
        !self.0.svid.is_empty()
    }
}

/// The failure for every credential of a user whom an administrator has removed.
pub fn removed(user: &str) -> Failure {
    let name = caller::display(user);
    let message = format!("the user `{name}` was removed from this mesh");
    Failure::new(FailureKind::Unauthenticated, message).hint(format!(
        "an administrator can undo that with `kgents access readmit-user {}`",
        caller::shell_word(&name)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_principal_never_passes_for_a_local_one() {
        let home = Principal::parse("spiffe://mesh.local/users/ada", "mesh.local").unwrap();
        let foreign = Principal::parse("spiffe://evil.example/users/ada", "mesh.local").unwrap();
        assert_eq!(home.entity(), "ada");
        assert_eq!(foreign.entity(), "spiffe://evil.example/users/ada");
    }
}
