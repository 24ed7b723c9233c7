//! The resource that a proposal changes.

use serde::{Deserialize, Serialize};

/// The kind of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An agent's card.
    AgentCard,
    /// Cedar policies.
    Policy,
    /// A budget.
    Budget,
    /// A reflex.
    Reflex,
    /// An agent's routing examples.
    RoutingExamples,
    /// A Deployment's replica count.
    Scale,
    /// The image of a Deployment's first container.
    Image,
}

const KINDS: [Kind; 7] = [
    Kind::AgentCard,
    Kind::Policy,
    Kind::Budget,
    Kind::Reflex,
    Kind::RoutingExamples,
    Kind::Scale,
    Kind::Image,
];

/// `KIND/NAME`, or in Kubernetes `KIND/NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Target {
    /// Its kind.
    pub kind: Kind,
    /// Its namespace.
    pub namespace: Option<String>,
    /// An RFC 1123 label.
    pub name: String,
}

/// A text is not a [`Target`].
#[derive(Debug, thiserror::Error)]
#[error("`{text}` is not KIND/NAME, with a name in lower case and a kind of {KINDS:?}")]
pub struct InvalidTarget {
    text: String,
}

impl TryFrom<String> for Target {
    type Error = InvalidTarget;

    fn try_from(text: String) -> Result<Self, InvalidTarget> {
        let parse = || {
            let (kind, rest) = text.split_once('/')?;
            let kind = KINDS
                .into_iter()
                .find(|known| format!("{known:?}").eq_ignore_ascii_case(kind))?;
            let (namespace, name) = rest
                .split_once('/')
                .map_or((None, rest), |(namespace, name)| (Some(namespace), name));
            namespace
                .into_iter()
                .chain([name])
                .all(kgents_types::is_label)
                .then(|| Self {
                    kind,
                    namespace: namespace.map(str::to_owned),
                    name: name.to_owned(),
                })
        };
        parse().ok_or_else(|| InvalidTarget {
            text: kgents_types::json::clip(&text, 200),
        })
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}/", self.kind)?;
        self.namespace
            .iter()
            .try_for_each(|namespace| write!(f, "{namespace}/"))?;
        f.write_str(&self.name)
    }
}

impl From<Target> for String {
    fn from(target: Target) -> Self {
        target.to_string()
    }
}
