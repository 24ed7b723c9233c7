//! Size limits for one agent in the index.

/// Most skills of one agent. A block numbers its skills with 16 bits.
pub const SKILLS_MAX: usize = u16::MAX as usize;

/// Most vectors of one agent, over all of its skills: 50 MB, and minutes of an
/// encoder. Far beyond what a card may hold; it keeps row numbers within 32 bits.
pub const VECTORS_MAX: usize = 1 << 17;
