//! Binds a decider's interfaces one by one, because a component may export only some of them.

use wasmtime::component::{Instance, InstancePre};
use wasmtime::{Result, Store};

use crate::store::StoreData;

/// An instance of a decider, with each interface that its component exports.
pub(super) trait World: Sized + Send + 'static {
    /// The decider's name, which is also that of its WIT package.
    const NAME: &'static str;
    /// The interfaces that a replacement can take over, with `_` for `-`.
    const INTERFACES: &'static [&'static str];
    /// The positions of a component's exports.
    type Indices: Send + Sync + 'static;

    /// Looks up the interfaces. Fails if one is exported without all of its functions.
    fn find(component: &InstancePre<StoreData>) -> Result<Self::Indices>;

    /// Binds the interfaces in an instance. Fails if a function has another type.
    fn bind(
        indices: &Self::Indices,
        store: &mut Store<StoreData>,
        instance: Instance,
    ) -> Result<Self>;
}

/// The generated bindings of one interface of `W`.
pub(super) trait Interface<W> {
    /// Its name, with `_` for `-`.
    const NAME: &'static str;

    /// Returns the interface, if the instance has it.
    fn of(world: &W) -> Option<&Self>;
}

/// Returns the name under which a component exports an interface, such as
/// `kgents:health/judging@0.1.0`.
pub(super) fn export_name(decider: &str, interface: &str) -> String {
    format!("kgents:{decider}/{}@0.1.0", interface.replace('_', "-"))
}

/// Whether a component exports an interface.
pub(super) fn exports(component: &InstancePre<StoreData>, decider: &str, interface: &str) -> bool {
    let name = export_name(decider, interface);
    component.component().get_export_index(None, name).is_some()
}

/// Defines `World` for a decider. Each interface is the name of a module of generated bindings
/// that is in scope.
macro_rules! world {
    ($name:literal: $($replaceable:ident),+ $(; built_in_only: $($fixed:ident),+)?) => {
        world!($name, [$($replaceable),+], [$($replaceable),+ $($(, $fixed)+)?]);
    };
    ($name:literal, [$($replaceable:ident),+], [$($interface:ident),+]) => {
        pub(super) struct World {
            #[allow(dead_code, reason = "only the policy decider has functions without bindings")]
            pub(super) instance: wasmtime::component::Instance,
            $($interface: Option<$interface::Guest>,)+
        }

        pub(super) struct Indices {
            $($interface: Option<$interface::GuestIndices>,)+
        }

        impl $crate::deciders::world::World for World {
            const NAME: &'static str = $name;
            const INTERFACES: &'static [&'static str] = &[$(stringify!($replaceable)),+];
            type Indices = Indices;

            fn find(
                component: &wasmtime::component::InstancePre<$crate::store::StoreData>,
            ) -> wasmtime::Result<Indices> {
                use $crate::deciders::world::exports;
                Ok(Indices {
                    $($interface: exports(component, $name, stringify!($interface))
                        .then(|| $interface::GuestIndices::new(component))
                        .transpose()?,)+
                })
            }

            fn bind(
                indices: &Indices,
                store: &mut wasmtime::Store<$crate::store::StoreData>,
                instance: wasmtime::component::Instance,
            ) -> wasmtime::Result<Self> {
                Ok(Self {
                    $($interface: indices
                        .$interface
                        .as_ref()
                        .map(|indices| indices.load(&mut *store, &instance))
                        .transpose()?,)+
                    instance,
                })
            }
        }

        $(impl $crate::deciders::world::Interface<World> for $interface::Guest {
            const NAME: &'static str = stringify!($interface);

            fn of(world: &World) -> Option<&Self> {
                world.$interface.as_ref()
            }
        })+
    };
}

pub(super) use world;
