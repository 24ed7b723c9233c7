//! The common form of the interfaces of A2A 1.0 and 0.3 cards.

/// An interface as the card declares it, whether supported or not.
pub(crate) struct DeclaredInterface {
    /// Its path in the card; empty for the top level.
    pub at: String,
    pub binding: String,
    pub version: String,
    pub tenant: String,
    pub url: String,
}
