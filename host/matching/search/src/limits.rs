//! Size limits for one agent in the index.

/// Maximum skills of one agent. A block numbers its skills with 16 bits.
pub const SKILLS_MAX: usize = u16::MAX as usize;

/// Maximum vectors of one agent, over all its skills: 50 MB, and minutes of encoding. Far
/// more than a card may hold; the limit keeps row numbers within 32 bits.
pub const VECTORS_MAX: usize = 1 << 17;
