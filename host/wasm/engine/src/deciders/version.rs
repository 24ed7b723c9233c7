//! One component of a decider, the built-in one or a replacement, checked against its WIT world.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use wasmtime::Store;
use wasmtime::component::InstancePre;

use super::replacement::Replacement;
use super::world::{Interface, World, export_name, exports};
use crate::artifact::Prepared;
use crate::checksummed::Digest;
use crate::config::CallLimits;
use crate::engine::Engine;
use crate::error::Error;
use crate::pool::{Pool, PooledInstance};
use crate::store::StoreData;

/// How long a failure of a replacement counts as recent.
const RECENT: Duration = Duration::from_secs(60);

pub(super) struct Version<W: World> {
    pub engine: Engine,
    /// Name of the decider, for messages.
    pub decider: String,
    pub digest: Digest,
    /// `None` for the built-in decider.
    pub replacement: Option<Replacement>,
    /// The entries of [`World::INTERFACES`] that the component exports.
    pub interfaces: Vec<&'static str>,
    component: InstancePre<StoreData>,
    indices: W::Indices,
    last_failure: Mutex<Option<(Instant, Error)>>,
}

impl<W: World> Version<W> {
    /// Checks that the component exports at least one of the decider's interfaces.
    pub fn new(
        engine: &Engine,
        prepared: Prepared,
        replacement: Option<Replacement>,
    ) -> Result<Arc<Self>, Error> {
        let Prepared {
            name,
            component,
            digest,
            ..
        } = prepared;
        let mismatch = |detail: String| Error::World {
            decider: name.clone(),
            detail,
        };
        let mut interfaces = W::INTERFACES.to_vec();
        interfaces.retain(|interface| exports(&component, W::NAME, interface));
        if interfaces.is_empty() {
            return Err(mismatch(no_interface::<W>(engine, &component)));
        }
        let indices = W::find(&component).map_err(|error| mismatch(format!("{error:#}")))?;
        Ok(Arc::new(Self {
            engine: engine.clone(),
            decider: name,
            digest,
            replacement,
            interfaces,
            component,
            indices,
            last_failure: Mutex::default(),
        }))
    }

    pub fn exports<I: Interface<W>>(&self) -> bool {
        self.interfaces.contains(&I::NAME)
    }

    /// Whether the component exports an interface that has no bindings.
    pub fn exports_unbound(&self, interface: &str) -> bool {
        exports(&self.component, W::NAME, interface)
    }

    /// Creates an instance in `store`.
    pub fn instantiate(&self, store: &mut Store<StoreData>) -> wasmtime::Result<W> {
        let instance = self.component.instantiate(&mut *store)?;
        W::bind(&self.indices, store, instance)
    }

    /// Creates an instance that holds no policies and no model.
    pub fn instance(&self, limits: &CallLimits) -> Result<PooledInstance<W>, Error> {
        PooledInstance::load(&self.engine, limits, |store| self.instantiate(store)).map_err(
            |error| Error::Instance {
                decider: self.decider.clone(),
                detail: format!("{error:#}"),
            },
        )
    }

    /// Fills a pool with such instances.
    pub fn pool(self: &Arc<Self>) -> Result<Pool<W>, Error> {
        let limits = self.engine.config().small;
        let version = Arc::clone(self);
        let make = Box::new(move || version.instance(&limits));
        Pool::new(&self.engine, &self.decider, limits, None, make)
    }

    /// Adds the file's name to an error of a replacement, and keeps the error for the status.
    pub fn blame(&self, error: Error) -> Error {
        let Some(replacement) = &self.replacement else {
            return error;
        };
        let error = error.of_replacement(replacement.source());
        *self.last_failure.lock() = Some((Instant::now(), error.clone()));
        error
    }

    pub fn recent_failure(&self) -> Option<Error> {
        let (at, error) = self.last_failure.lock().clone()?;
        (at.elapsed() < RECENT).then_some(error)
    }
}

/// Returns an interface of an instance, or an error that ends the call.
pub(super) fn interface<W: World, I: Interface<W>>(world: &W) -> wasmtime::Result<&I> {
    I::of(world).ok_or_else(|| {
        let name = export_name(W::NAME, I::NAME);
        wasmtime::format_err!("the component does not export {name}")
    })
}

fn no_interface<W: World>(engine: &Engine, component: &InstancePre<StoreData>) -> String {
    let expected = W::INTERFACES.iter();
    let expected: Vec<String> = expected.map(|name| export_name(W::NAME, name)).collect();
    let kind = component.component().component_type();
    let found = kind.exports(engine.wasmtime()).next().map(|(name, _)| name);
    let package = found.and_then(|name| name.strip_prefix("kgents:")?.split_once('/'));
    if let Some((other, _)) = package.filter(|(package, _)| *package != W::NAME) {
        return format!("it is a component for `{other}`, not for `{}`", W::NAME);
    }
    format!(
        "it exports {}, and must export at least one of {}",
        found.map_or_else(|| "nothing".to_owned(), |name| format!("`{name}`")),
        expected.join(", ")
    )
}
