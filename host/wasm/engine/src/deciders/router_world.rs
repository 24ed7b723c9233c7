//! Binds the router's interfaces one by one, because a router need only export `routing`.

use wasmtime::component::InstancePre;
use wasmtime::{Result, Store};

use super::bindings::router::exports::kgents::router::{contextual, conversing, routing, steering};
use crate::store::StoreData;

/// A router instance.
pub(super) struct World {
    pub(super) routing: routing::Guest,
    pub(super) contextual: Option<contextual::Guest>,
    pub(super) steering: Option<steering::Guest>,
    pub(super) conversing: Option<conversing::Guest>,
}

/// A router component whose exports have been looked up.
pub(super) struct WorldPre {
    component: InstancePre<StoreData>,
    routing: routing::GuestIndices,
    contextual: Option<contextual::GuestIndices>,
    steering: Option<steering::GuestIndices>,
    conversing: Option<conversing::GuestIndices>,
}

impl WorldPre {
    pub(super) fn new(component: InstancePre<StoreData>) -> Result<Self> {
        Ok(Self {
            routing: routing::GuestIndices::new(&component)?,
            contextual: contextual::GuestIndices::new(&component).ok(),
            steering: steering::GuestIndices::new(&component).ok(),
            conversing: conversing::GuestIndices::new(&component).ok(),
            component,
        })
    }

    pub(super) fn instantiate(&self, store: &mut Store<StoreData>) -> Result<World> {
        let instance = self.component.instantiate(&mut *store)?;
        let contextual = self.contextual.as_ref();
        let contextual = contextual.map(|indices| indices.load(&mut *store, &instance));
        let steering = self.steering.as_ref();
        let steering = steering.map(|indices| indices.load(&mut *store, &instance));
        let conversing = self.conversing.as_ref();
        let conversing = conversing.map(|indices| indices.load(&mut *store, &instance));
        Ok(World {
            conversing: conversing.transpose()?,
            steering: steering.transpose()?,
            contextual: contextual.transpose()?,
            routing: self.routing.load(store, &instance)?,
        })
    }
}
