//! Serves the governance operations of the admin API. [`governance`] authorizes and dispatches
//! them, and [`monitor`], [`retention`] and [`review`] do the work. [`context`] holds the handles
//! that all of them use, and [`api`] has the types of the operations.

pub mod api;
pub mod context;
pub mod governance;
pub mod monitor;
pub mod retention;
pub mod review;
