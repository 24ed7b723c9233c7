//! Cranelift settings, and the fingerprint of an engine that compiles.

use std::hash::{Hash, Hasher};

use sha2::{Digest, Sha256};
use wasmtime::{Config, OptLevel};

/// Each thread needs megabytes, and a rule has few large functions to share out.
const THREADS_MAX: usize = 4;

/// Applies the settings that deciders and reflexes share. None of them affects loading, so an
/// engine without a compiler accepts the resulting code.
pub(crate) fn configure(config: &mut Config) {
    config
        .cranelift_opt_level(OptLevel::Speed)
        // Canonical NaNs make results independent of the processor, which replay relies on.
        .cranelift_nan_canonicalization(true);
}

/// Runs a compilation on threads that exit with it. Those of rayon's global pool would sleep for
/// ever with the pages that Cranelift has freed.
pub(crate) fn on_own_threads<T: Send>(
    compile: impl FnOnce() -> wasmtime::Result<T> + Send,
) -> wasmtime::Result<T> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = rayon::ThreadPoolBuilder::new()
        .num_threads(cores.min(THREADS_MAX))
        .thread_name(|_| "kgents-compiler".to_owned())
        .build()?;
    threads.install(compile)
}

/// Enables x86-64-v2 instructions, common since 2011. Without them a vector shuffle is a call
/// into the engine. An older CPU gets a different [`fingerprint`], so it compiles the deciders
/// at start.
#[cfg(target_arch = "x86_64")]
pub(crate) fn enable_x86_64_v2(config: &mut Config) {
    use std::arch::is_x86_feature_detected as has;
    if has!("sse3") && has!("ssse3") && has!("sse4.1") && has!("sse4.2") && has!("popcnt") {
        for flag in [
            "has_sse3",
            "has_ssse3",
            "has_sse41",
            "has_sse42",
            "has_popcnt",
        ] {
            // SAFETY: the condition above checked that this CPU has these instructions.
            #[expect(unsafe_code, reason = "the only way to enable specific CPU features")]
            unsafe {
                config.cranelift_flag_enable(flag);
            }
        }
    }
}

/// Feeds wasmtime's compatibility hash into SHA-256, which is stable across processes.
struct Fingerprint(Sha256);

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let digest = self.0.clone().finalize();
        digest
            .iter()
            .take(8)
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }
}

/// Returns the hex SHA-256 of all engine settings that compiled code must match. It is stable
/// across processes.
#[must_use]
pub fn fingerprint(engine: &wasmtime::Engine) -> String {
    let mut hasher = Fingerprint(Sha256::new());
    engine.precompile_compatibility_hash().hash(&mut hasher);
    hex::encode(hasher.0.finalize())
}
