//! The built-in reflexes, embedded in the binary.

use crate::config::mesh_file::Shipped;

macro_rules! embedded {
    ($name:literal) => {
        (
            include_bytes!(concat!(
                env!("KGENTS_COMPONENTS"),
                "/reflexes/",
                $name,
                ".wasm"
            )),
            include_bytes!(concat!(
                env!("KGENTS_COMPONENTS"),
                "/reflexes/",
                $name,
                ".cwasm"
            )),
        )
    };
}

/// The component of a reflex that comes with the mesh, and its machine code.
pub(super) const fn built(shipped: Shipped) -> (&'static [u8], &'static [u8]) {
    match shipped {
        Shipped::SenseAndWarn => embedded!("sense-and-warn"),
        Shipped::RouteByRule => embedded!("route-by-rule"),
        Shipped::LimitCallers => embedded!("limit-callers"),
        Shipped::CheckHealth => embedded!("check-health"),
    }
}
