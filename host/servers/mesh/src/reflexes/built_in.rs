//! The built-in reflexes, embedded in the binary.

use kgents_config::mesh_file::Shipped;
use kgents_reflex_compiler::spin::HttpAdapters;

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

/// The components that serve a reflex over HTTP. A static, so that the binary holds them once.
pub static HTTP_ADAPTERS: HttpAdapters = HttpAdapters {
    react: include_bytes!(concat!(env!("KGENTS_COMPONENTS"), "/reflex-adapter.wasm")),
    inspect: include_bytes!(concat!(
        env!("KGENTS_COMPONENTS"),
        "/call-reflex-adapter.wasm"
    )),
};

/// Returns a built-in reflex's component and its precompiled machine code.
pub const fn built_in(shipped: Shipped) -> (&'static [u8], &'static [u8]) {
    match shipped {
        Shipped::SenseAndWarn => embedded!("sense-and-warn"),
        Shipped::RouteByRule => embedded!("route-by-rule"),
        Shipped::LimitCallers => embedded!("limit-callers"),
        Shipped::CheckHealth => embedded!("check-health"),
    }
}
