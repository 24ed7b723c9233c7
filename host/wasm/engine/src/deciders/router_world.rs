//! Binds the router's interfaces one by one, because a router need not export `contextual`.

use wasmtime::component::InstancePre;
use wasmtime::{Result, Store};

use super::bindings::router::exports::kgents::router::{contextual, routing};
use crate::store::StoreData;

/// A router instance.
pub(super) struct World {
    pub(super) routing: routing::Guest,
    pub(super) contextual: Option<contextual::Guest>,
}

/// A router component whose exports have been looked up.
pub(super) struct WorldPre {
    component: InstancePre<StoreData>,
    routing: routing::GuestIndices,
    contextual: Option<contextual::GuestIndices>,
}

impl WorldPre {
    pub(super) fn new(component: InstancePre<StoreData>) -> Result<Self> {
        Ok(Self {
            routing: routing::GuestIndices::new(&component)?,
            contextual: contextual::GuestIndices::new(&component).ok(),
            component,
        })
    }

    pub(super) fn instantiate(&self, store: &mut Store<StoreData>) -> Result<World> {
        let instance = self.component.instantiate(&mut *store)?;
        let contextual = self.contextual.as_ref();
        let contextual = contextual.map(|indices| indices.load(&mut *store, &instance));
        Ok(World {
            contextual: contextual.transpose()?,
            routing: self.routing.load(store, &instance)?,
        })
    }
}
