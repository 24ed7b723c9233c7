//! The kinds of caller.

use serde::{Deserialize, Serialize};

/// What kind of thing a SPIFFE path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PrincipalKind {
    /// `/users/<name>`: a person.
    User,
    /// `/agents/<name>`: an agent.
    Agent,
    /// `/gateways/<name>`: a gateway of this mesh.
    Gateway,
    /// `/reflexes/<name>`: a reflex that acts on its own.
    Reflex,
}

impl PrincipalKind {
    const ALL: [Self; 4] = [Self::User, Self::Agent, Self::Gateway, Self::Reflex];

    /// The kind's name in stored state, such as `user`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Agent => "agent",
            Self::Gateway => "gateway",
            Self::Reflex => "reflex",
        }
    }

    /// The first segment of the kind's SPIFFE paths, such as `users`.
    pub const fn collection(self) -> &'static str {
        match self {
            Self::User => "users",
            Self::Agent => "agents",
            Self::Gateway => "gateways",
            Self::Reflex => "reflexes",
        }
    }

    /// The inverse of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The inverse of [`Self::collection`].
    pub fn from_collection(collection: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.collection() == collection)
    }

    /// Writes a caller as the owner of stored state, such as `user/ada`.
    pub fn owner(self, cedar_id: &str) -> String {
        format!("{}/{cedar_id}", self.name())
    }

    /// The inverse of [`Self::owner`]: the kind and the Cedar ID.
    pub fn split_owner(owner: &str) -> Option<(Self, &str)> {
        let (kind, cedar_id) = owner.split_once('/')?;
        Some((Self::from_name(kind)?, cedar_id))
    }
}
