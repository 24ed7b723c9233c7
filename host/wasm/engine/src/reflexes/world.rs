//! Instantiates and calls a compiled reflex. Output of our compiler is called as a core
//! module, in two calls; any other is called as a component.

use std::cell::Cell;
use std::ops::Range;

use wasmtime::component::{Component, Linker as ComponentLinker};
use wasmtime::{InstancePre, Linker, Memory, Module, ModuleExport, Store, TypedFunc};

use super::bindings::{Reflex as Bindings, ReflexPre};
use super::{Entry, Fault, Reaction, Stimulus, canonical_abi};
use crate::store::StoreData;

/// The canonical ABI's allocator: old pointer, old length, alignment, new length.
type Realloc = TypedFunc<(u32, u32, u32, u32), u32>;
/// Takes a pointer to the arguments and returns a pointer to the result.
type React = TypedFunc<u32, u32>;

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
}

/// The callable exports of an instance.
pub(super) enum Guest {
    Core(Core),
    Foreign(Bindings),
}

/// An instance of a core module from our compiler.
pub(super) struct Core {
    memory: Memory,
    realloc: Realloc,
    react: React,
    /// Guest address of the last call's arguments. The next call usually gets the same one.
    address: u32,
}

thread_local! {
    // One buffer per thread rather than per reflex, so that it stays in the CPU cache.
    static ARGUMENTS: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl World {
    pub(super) fn of(engine: &wasmtime::Engine, compiled: &Compiled) -> wasmtime::Result<Self> {
        // INVARIANT: the linkers stay empty, so linking fails for any import.
        match compiled {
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
            Self::Core { module, exports } => (module, exports),
        };
        let instance = module.instantiate(&mut *store)?;
        let wrong_type = || wasmtime::Error::msg("an export has an unexpected type");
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
        }
    }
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
        ARGUMENTS.set(arguments);
        let result = self.react.call(&mut *store, address)?;
        let result = canonical_abi::read(self.memory.data(&*store), result, result_bytes_max);
        Ok(result?)
    }
}
