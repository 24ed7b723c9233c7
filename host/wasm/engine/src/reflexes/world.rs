//! Instantiates and calls a compiled reflex. Our compiler's output for `wit/reflex` is called as a
//! core module, in two calls; any other reflex is called as a component.

use std::cell::Cell;
use std::ops::Range;

use wasmtime::component::{self, Component, ComponentExportIndex, Linker as ComponentLinker};
use wasmtime::{InstancePre, Linker, Memory, Module, ModuleExport, Store, TypedFunc};

use super::bindings::{Reflex as Bindings, ReflexPre};
use super::{Entry, Fault, Manifest, Reaction, Stimulus, call, canonical_abi};
use crate::store::StoreData;

/// The canonical ABI's allocator: old pointer, old length, alignment, new length.
type Realloc = TypedFunc<(u32, u32, u32, u32), u32>;
/// Takes a pointer to the arguments and returns a pointer to the result.
type React = TypedFunc<u32, u32>;

/// The result of `inspect`, as wasmtime lifts it.
type Inspected = (Result<call::Reaction, Fault>,);

/// Names of the module's exports.
const MEMORY: &str = "memory";
const REALLOC: &str = "cabi_realloc";
const REACT: &str = "kgents:reflex/react@0.1.0#react";

/// Loaded machine code.
pub(super) enum Compiled {
    /// A core module from our compiler.
    Core(Module),
    /// A component from any other toolchain.
    Foreign(Component),
}

impl Compiled {
    /// Returns the name of the first import, if any.
    pub(super) fn import(&self, engine: &wasmtime::Engine) -> Option<String> {
        match self {
            Self::Core(module) => module
                .imports()
                .next()
                .map(|import| import.name().to_owned()),
            Self::Foreign(component) => {
                let component_type = component.component_type();
                component_type
                    .imports(engine)
                    .next()
                    .map(|(name, _)| name.to_owned())
            }
        }
    }

    pub(super) fn image(&self) -> Range<*const u8> {
        match self {
            Self::Core(module) => module.image_range(),
            Self::Foreign(component) => component.image_range(),
        }
    }
}

/// Linked code, ready to instantiate.
pub(super) enum World {
    Core {
        module: InstancePre<StoreData>,
        /// Indices of [`MEMORY`], [`REALLOC`] and [`REACT`].
        exports: [ModuleExport; 3],
    },
    Foreign(ReflexPre<StoreData>),
    /// A component of `wit/call-reflex`, and the index of its function.
    Call(component::InstancePre<StoreData>, ComponentExportIndex),
}

/// The callable exports of an instance.
pub(super) enum Guest {
    Core(Core),
    Foreign(Bindings),
    Call(component::Func),
}

/// An instance of a core module from our compiler.
pub(super) struct Core {
    memory: Memory,
    realloc: Realloc,
    react: React,
    /// Guest address of the last call's arguments. The next call usually gets the same one.
    address: u32,
}

/// A larger buffer is freed after its call, so that one long text does not stay with each thread.
const KEPT_ARGUMENTS_BYTES_MAX: usize = 512 * 1024;

thread_local! {
    // One buffer per thread rather than per reflex, so that it stays in the CPU cache.
    static ARGUMENTS: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl World {
    pub(super) fn of(
        engine: &wasmtime::Engine,
        compiled: &Compiled,
        manifest: &Manifest,
    ) -> wasmtime::Result<Self> {
        // INVARIANT: the linkers stay empty, so linking fails for any import.
        let no_inspect = || wasmtime::Error::msg(format!("missing export `{}`", call::INTERFACE));
        match compiled {
            Compiled::Core(_) if manifest.calls.is_some() => Err(no_inspect()),
            Compiled::Foreign(component) if manifest.calls.is_some() => {
                let inspect = component
                    .get_export_index(None, call::INTERFACE)
                    .and_then(|interface| component.get_export_index(Some(&interface), "inspect"));
                let linked = ComponentLinker::new(engine).instantiate_pre(component)?;
                Ok(Self::Call(linked, inspect.ok_or_else(no_inspect)?))
            }
            Compiled::Core(module) => {
                let export = |name| {
                    let missing = || wasmtime::Error::msg(format!("missing export `{name}`"));
                    module.get_export_index(name).ok_or_else(missing)
                };
                Ok(Self::Core {
                    module: Linker::new(engine).instantiate_pre(module)?,
                    exports: [export(MEMORY)?, export(REALLOC)?, export(REACT)?],
                })
            }
            Compiled::Foreign(component) => ComponentLinker::new(engine)
                .instantiate_pre(component)
                .and_then(ReflexPre::new)
                .map(Self::Foreign),
        }
    }

    pub(super) fn instantiate(&self, store: &mut Store<StoreData>) -> wasmtime::Result<Guest> {
        let (module, [memory, realloc, react]) = match self {
            Self::Foreign(component) => return component.instantiate(store).map(Guest::Foreign),
            Self::Call(component, inspect) => {
                let inspect = component.instantiate(&mut *store)?.get_func(store, inspect);
                return inspect.map(Guest::Call).ok_or_else(wrong_type);
            }
            Self::Core { module, exports } => (module, exports),
        };
        let instance = module.instantiate(&mut *store)?;
        let mut export = |export| instance.get_module_export(&mut *store, export);
        let memory = export(memory).and_then(|item| item.into_memory());
        let realloc = export(realloc).and_then(|item| item.into_func());
        let react = export(react).and_then(|item| item.into_func());
        Ok(Guest::Core(Core {
            memory: memory.ok_or_else(wrong_type)?,
            realloc: realloc.ok_or_else(wrong_type)?.typed(&*store)?,
            react: react.ok_or_else(wrong_type)?.typed(&*store)?,
            address: 0,
        }))
    }
}

impl Guest {
    /// Runs the reflex, and copies at most `result_bytes_max` bytes of its result.
    pub(super) fn react(
        &mut self,
        store: &mut Store<StoreData>,
        stimulus: &Stimulus,
        memory: &[Entry],
        result_bytes_max: usize,
    ) -> wasmtime::Result<Result<Reaction, Fault>> {
        match self {
            Self::Core(core) => core.react(store, stimulus, memory, result_bytes_max),
            Self::Foreign(guest) => {
                let guest = guest.kgents_reflex_react();
                guest.call_react(store, stimulus, memory)
            }
            Self::Call(_) => Err(wrong_type()),
        }
    }

    /// Runs a reflex of `wit/call-reflex`.
    pub(super) fn inspect(
        &mut self,
        store: &mut Store<StoreData>,
        call: &call::Call,
        memory: &[Entry],
    ) -> wasmtime::Result<Result<call::Reaction, Fault>> {
        let Self::Call(inspect) = self else {
            return Err(wrong_type());
        };
        let inspect = inspect.typed::<(&call::Call, &[Entry]), Inspected>(&*store)?;
        Ok(inspect.call(store, (call, memory))?.0)
    }
}

fn wrong_type() -> wasmtime::Error {
    wasmtime::Error::msg("an export has an unexpected type")
}

impl Core {
    fn react(
        &mut self,
        store: &mut Store<StoreData>,
        stimulus: &Stimulus,
        memory: &[Entry],
        result_bytes_max: usize,
    ) -> wasmtime::Result<Result<Reaction, Fault>> {
        let mut arguments = ARGUMENTS.take();
        canonical_abi::write(self.address, stimulus, memory, &mut arguments);
        let length = u32::try_from(arguments.len())?;
        let align = canonical_abi::ALIGN as u32;
        let address = self.realloc.call(&mut *store, (0, 0, align, length))?;
        if address != self.address {
            self.address = address;
            canonical_abi::write(address, stimulus, memory, &mut arguments);
        }
        self.memory
            .write(&mut *store, address as usize, &arguments)?;
        if arguments.capacity() <= KEPT_ARGUMENTS_BYTES_MAX {
            ARGUMENTS.set(arguments);
        }
        let result = self.react.call(&mut *store, address)?;
        let result = canonical_abi::read(self.memory.data(&*store), result, result_bytes_max);
        Ok(result?)
    }
}
