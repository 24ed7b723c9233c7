//! Queries and verdicts: the native form of the records in `wit/policy/policy.wit`.

/// Type of a principal or resource in the Cedar schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A person.
    User,
    /// An agent, including the built-in agents.
    Agent,
    /// A gateway, which forwards requests for other principals.
    Gateway,
    /// An operator-defined rule that runs automatically.
    Reflex,
    /// A budget account.
    Account,
    /// A type of pheromone (a signal between agents).
    Pheromone,
    /// The mesh as a whole.
    Mesh,
}

/// A value of an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// Cedar `String`.
    Text(String),
    /// Cedar `Long`.
    Number(i64),
    /// Cedar `Bool`.
    Truth(bool),
    /// Cedar `Set<String>`.
    Texts(Vec<String>),
}

/// A named attribute of an entity or of the context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attribute {
    /// Name as in the schema, for example `trust_domain`.
    pub name: String,
    /// Its value, of the type the schema says.
    pub value: Value,
}

/// The principal of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// User, agent, gateway or reflex. No action accepts another kind as its principal.
    pub kind: Kind,
    /// The name inside the local trust domain, the whole SPIFFE id for a
    /// foreign one.
    pub id: String,
    /// Names of the groups the subject belongs to.
    pub groups: Vec<String>,
    /// The subject's attributes, with unique names.
    pub attributes: Vec<Attribute>,
}

/// An authorization query: one action on one resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// An action of the schema, for example `invoke`.
    pub action: String,
    /// Type of the resource.
    pub resource_kind: Kind,
    /// Id of the resource.
    pub resource_id: String,
    /// Names of the groups the resource belongs to; only agents belong to any.
    pub resource_groups: Vec<String>,
    /// The resource's attributes, with unique names.
    pub resource_attributes: Vec<Attribute>,
    /// The request's Cedar context, with unique names.
    pub context: Vec<Attribute>,
}

/// The answer to one query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The deciding policy, [`DEFAULT_DENY`] or [`POLICY_ERROR`].
    pub policy: String,
    /// Indices into `PolicySet::ids` of every policy considered, ascending.
    pub checked: Vec<u32>,
    /// Evaluation errors, for the operator's log. Empty on success.
    pub errors: Vec<String>,
}

/// Reported as the deciding policy when no policy matched.
pub const DEFAULT_DENY: &str = "default-deny";

/// Reported as the deciding policy when a policy could not be evaluated or the
/// query does not fit the schema.
pub const POLICY_ERROR: &str = "policy-error";
