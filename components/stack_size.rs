//! The build script of the components: sets the stack size of their WebAssembly builds.
//!
//! The stack is part of an instance's linear memory, and Spin keeps up to 2 MiB of each memory
//! resident. Rust's default of 1 MiB would cost a full pod 1 GiB. The stack comes first in the
//! memory, so an overflow traps. `tests/contract/stacks.rs` sends the deepest permitted inputs.

/// Passes the package's stack size to the linker.
pub fn main() {
    println!("cargo::rerun-if-changed=../stack_size.rs");
    let stack_kib = match env!("CARGO_PKG_NAME") {
        // Cedar recurses on expressions. The deepest permitted policy overflows 1.5 MiB.
        "kgents-policy" => 3072,
        // JSON nests up to 128 levels, which overflow 64 KiB.
        "kgents-gateway" | "kgents-decide" | "kgents-reflexes" => 128,
        // These take only WIT records, which cannot be recursive.
        _ => 64,
    };
    if std::env::var("CARGO_CFG_TARGET_ARCH").is_ok_and(|arch| arch == "wasm32") {
        println!("cargo::rustc-link-arg=-zstack-size={}", stack_kib * 1024);
    }
}
