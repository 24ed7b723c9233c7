//! The interfaces of the router decider.

use super::bindings::router::exports::kgents::router::{
    contextual, conversing, copies, routing, steering, teaching, weighing,
};
use super::world::world;

world!("router": routing, contextual, steering, conversing, copies, weighing, teaching);
