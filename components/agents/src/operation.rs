//! Types for messages, operations, outcomes and replies.

/// A message to a built-in agent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Message {
    /// `b-gent`, `l-gent` or `echo`.
    pub agent: String,
    /// The text parts, joined by newlines.
    pub text: String,
    /// The first data part as JSON text, if any. It holds a structured operation.
    pub data: Option<String>,
}

/// Tokens for one account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Amount {
    /// RFC 1123 label, lower case.
    pub account: String,
    /// Above 0.
    pub tokens: u64,
}

/// The operation that a message requests. Policies authorize the operation, not the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Read an account's balance, or the mesh's total for `None`.
    Balance(Option<String>),
    /// Move tokens from the free pool to an account.
    Allocate(Amount),
    /// Report tokens used outside the mesh against an account.
    Settle(Amount),
    /// List the top consumers, up to this limit (1 to [`CONSUMERS_MAX`]).
    TopConsumers(u32),
    /// Search for agents that match the caller's text.
    Find(String),
    /// List all agents that the caller may see.
    ListAgents,
    /// Return one agent's public details.
    Describe(String),
    /// Return the text unchanged.
    Echo(String),
}

/// Maximum number of consumers in one query.
pub const CONSUMERS_MAX: u32 = 100;

/// Default number of consumers in a query, small enough for a short reply.
pub const CONSUMERS_DEFAULT: u32 = 5;

/// The message could not be understood.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unclear {
    /// A human-readable explanation.
    pub message: String,
    /// Examples of valid messages.
    pub examples: Vec<String>,
}

/// One account's figures, in tokens.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Account {
    /// RFC 1123 label, or the name of the whole mesh's budget.
    pub name: String,
    /// `spent + reserved + free`.
    pub allocated: u64,
    /// Settled in this window.
    pub spent: u64,
    /// Reserved for in-flight requests.
    pub reserved: u64,
    /// Still available.
    pub free: u64,
    /// `day`, `hour` or `total`.
    pub window: String,
}

/// One consumer's usage in the current window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumer {
    /// The account or agent.
    pub name: String,
    /// Tokens used.
    pub tokens: u64,
}

/// An agent's directory entry.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Listing {
    /// The agent's name.
    pub name: String,
    /// The agent's description; may be empty.
    pub description: String,
    /// Names of its skills.
    pub skills: Vec<String>,
    /// `healthy`, `degraded`, `failed` or `unknown`.
    pub health: String,
    /// Calibrated match probability, 0.0 to 1.0. Set only in search results.
    pub confidence: Option<f32>,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// The account's figures.
    Balance(Account),
    /// The account after the allocation, and the number of tokens moved.
    Allocated(Account, u64),
    /// The account after the settlement, and the number of tokens charged.
    Settled(Account, u64),
    /// Consumers, highest usage first.
    TopConsumers(Vec<Consumer>),
    /// Search results, best match first.
    Found(Vec<Listing>),
    /// All agents the caller may see.
    Agents(Vec<Listing>),
    /// One agent.
    Described(Listing),
    /// The echoed text.
    Echoed(String),
    /// No such account.
    NoAccount(String),
    /// The request exceeds the available tokens.
    Insufficient {
        /// The account that the tokens were requested for.
        account: String,
        /// Tokens asked for.
        asked: u64,
        /// Tokens that are free.
        available: u64,
    },
    /// No such agent, or none the caller may see.
    NoAgent(String),
}

/// A reply as text and as structured data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// Human-readable text.
    pub text: String,
    /// The same facts as a JSON object.
    pub data: String,
}
