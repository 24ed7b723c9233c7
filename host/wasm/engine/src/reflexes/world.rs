//! Instantiates and calls a compiled reflex. Output of our compiler is called as a core
//! module, in two calls; any other is called as a component.

use std::cell::Cell;
use std::ops::Range;

use wasmtime::component::{Component, Linker as Components};
use wasmtime::{InstancePre, Linker, Memory, Module, ModuleExport, Store, TypedFunc};

use super::bindings::{Reflex as Bindings, ReflexPre};
use super::instance::StoreData;
use super::{Entry, Fault, Reaction, Stimulus, canonical_abi};

/// The canonical ABI's function for room: old place, old length, alignment, new length.
type Realloc = TypedFunc<(u32, u32, u32, u32), u32>;
/// Takes the place of its arguments, and gives that of its answer.
type React = TypedFunc<u32, u32>;

/// Names of what the module exports.
const MEMORY: &str = "memory";
const REALLOC: &str = "cabi_realloc";
const REACT: &str = "kgents:reflex/react@0.1.0#react";

/// Machine code that is loaded.
pub(super) enum Compiled {
    /// The module that our compiler made.
    Own(Module),
    /// A component that somebody else made.
    Foreign(Component),
}

impl Compiled {
    /// Something that it wants of a host, if it does.
    pub(super) fn import(&self, engine: &wasmtime::Engine) -> Option<String> {
        match self {
            Self::Own(module) => module.imports().next().map(|one| one.name().to_owned()),
            Self::Foreign(component) => {
                let of = component.component_type();
                of.imports(engine).next().map(|(name, _)| name.to_owned())
            }
        }
    }

    pub(super) fn image(&self) -> Range<*const u8> {
        match self {
            Self::Own(module) => module.image_range(),
            Self::Foreign(component) => component.image_range(),
        }
    }
}

/// What instances are made of.
pub(super) enum World {
    Own {
        module: InstancePre<StoreData>,
        /// Of [`MEMORY`], [`REALLOC`] and [`REACT`].
        exports: [ModuleExport; 3],
    },
    Foreign(ReflexPre<StoreData>),
}

/// An instance, as it is entered.
pub(super) enum Guest {
    Own(Own),
    Foreign(Bindings),
}

/// An instance of a module that our compiler made.
pub(super) struct Own {
    memory: Memory,
    realloc: Realloc,
    react: React,
    /// Where arguments lay last: mostly they will again.
    at: u32,
}

thread_local! {
    // One for all reflexes of a thread, so that it stays in the processor's cache while ten
    // thousand take turns.
    static ARGUMENTS: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl World {
    pub(super) fn of(engine: &wasmtime::Engine, compiled: &Compiled) -> wasmtime::Result<Self> {
        // INVARIANT: the linkers stay empty, so linking fails for any import.
        match compiled {
            Compiled::Own(module) => {
                let export = |name| {
                    let lacks = || wasmtime::Error::msg(format!("missing export `{name}`"));
                    module.get_export_index(name).ok_or_else(lacks)
                };
                Ok(Self::Own {
                    module: Linker::new(engine).instantiate_pre(module)?,
                    exports: [export(MEMORY)?, export(REALLOC)?, export(REACT)?],
                })
            }
            Compiled::Foreign(component) => Components::new(engine)
                .instantiate_pre(component)
                .and_then(ReflexPre::new)
                .map(Self::Foreign),
        }
    }

    pub(super) fn instantiate(&self, store: &mut Store<StoreData>) -> wasmtime::Result<Guest> {
        let (module, [memory, realloc, react]) = match self {
            Self::Foreign(component) => return component.instantiate(store).map(Guest::Foreign),
            Self::Own { module, exports } => (module, exports),
        };
        let instance = module.instantiate(&mut *store)?;
        let none = || wasmtime::Error::msg("an export has an unexpected type");
        let mut export = |export| instance.get_module_export(&mut *store, export);
        let memory = export(memory).and_then(|one| one.into_memory());
        let realloc = export(realloc).and_then(|one| one.into_func());
        let react = export(react).and_then(|one| one.into_func());
        Ok(Guest::Own(Own {
            memory: memory.ok_or_else(none)?,
            realloc: realloc.ok_or_else(none)?.typed(&*store)?,
            react: react.ok_or_else(none)?.typed(&*store)?,
            at: 0,
        }))
    }
}

impl Guest {
    /// Lets it react; at most so many bytes of its answer are copied.
    pub(super) fn react(
        &mut self,
        store: &mut Store<StoreData>,
        stimulus: &Stimulus,
        memory: &[Entry],
        answer_bytes_max: usize,
    ) -> wasmtime::Result<Result<Reaction, Fault>> {
        match self {
            Self::Own(own) => own.react(store, stimulus, memory, answer_bytes_max),
            Self::Foreign(guest) => {
                let guest = guest.kgents_reflex_react();
                guest.call_react(store, stimulus, memory)
            }
        }
    }
}

impl Own {
    fn react(
        &mut self,
        store: &mut Store<StoreData>,
        stimulus: &Stimulus,
        memory: &[Entry],
        answer_bytes_max: usize,
    ) -> wasmtime::Result<Result<Reaction, Fault>> {
        let mut arguments = ARGUMENTS.take();
        canonical_abi::write(self.at, stimulus, memory, &mut arguments);
        let length = u32::try_from(arguments.len())?;
        let align = canonical_abi::ALIGN as u32;
        let at = self.realloc.call(&mut *store, (0, 0, align, length))?;
        if at != self.at {
            self.at = at;
            canonical_abi::write(at, stimulus, memory, &mut arguments);
        }
        self.memory.write(&mut *store, at as usize, &arguments)?;
        ARGUMENTS.set(arguments);
        let answer = self.react.call(&mut *store, at)?;
        let answer = canonical_abi::read(self.memory.data(&*store), answer, answer_bytes_max);
        Ok(answer?)
    }
}
