//! A view is the copy of agents, policies and reflexes that a sidecar or a standby decides by. The
//! leader uses [`detect`], and both followers use [`install`]. Each kind of follower has its own
//! keys, encoding and rules of trust.

pub mod detect;
pub mod install;
