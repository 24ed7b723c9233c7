//! The built-in reflexes, embedded in the binary.

use kgents_config::mesh_file::Shipped;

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

/// The prebuilt components that serve reflexes over HTTP, one for each number of reflexes.
pub const HTTP_ADAPTERS: &[u8] =
    include_bytes!(concat!(env!("KGENTS_COMPONENTS"), "/reflexes.faces"));

/// Returns a built-in reflex's component and its precompiled machine code.
pub const fn built_in(shipped: Shipped) -> (&'static [u8], &'static [u8]) {
    match shipped {
        Shipped::SenseAndWarn => embedded!("sense-and-warn"),
        Shipped::RouteByRule => embedded!("route-by-rule"),
        Shipped::LimitCallers => embedded!("limit-callers"),
        Shipped::CheckHealth => embedded!("check-health"),
    }
}
