//! Push notifications: stores the webhooks that callers register for tasks, and signs and
//! delivers task updates to them.
//!
//! Design:
//! - Agents that delivered webhooks would call unchecked addresses, with secrets that are not theirs.
//!   So the mesh delivers them.
//! - Only the configs are stored. After a crash the agent is asked for the task's state.
//! - That request is made in the owner's name, so revoking a permission ends the notifications.
//! - Notifications have their own signing key. A card signature is a JWS over fields that its
//!   author chose, so a shared key would sign arbitrary claims.

pub mod metrics;
pub mod push;
