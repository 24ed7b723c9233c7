//! How a call's target was chosen.

crate::open_enum! {
    /// The `routing.method` of an audit event: the router's stage that decided.
    pub enum RoutingMethod {
        /// The call named the agent.
        Exact = "exact",
        /// A reflex chose the agent.
        Rule = "rule",
        /// The agent has the message's conversation.
        Conversation = "conversation",
        /// The same question was routed before.
        Cache = "cache",
        /// A similar question was routed before.
        Similar = "similar",
        /// The trained classifier chose the agent.
        Classifier = "classifier",
        /// The agent's card matched best.
        Search = "search",
        /// No agent matched, so the fallback agent was used.
        Fallback = "fallback",
        /// An agent of another cluster was chosen.
        Federated = "federated",
    }
}
