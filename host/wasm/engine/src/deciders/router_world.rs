//! The interfaces of the router decider.

use super::bindings::router::exports::kgents::router::{contextual, conversing, routing, steering};
use super::world::world;

world!("router": routing, contextual, steering, conversing);
