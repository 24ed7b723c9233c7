//! Guests that loop, exhaust memory, trap, return invalid data or import the network. Each
//! fails one call and does not affect the next.

mod code;
mod component_cache;
mod health;
mod policy;
mod reflex;
mod router;
pub mod wat_component;

use std::num::NonZeroUsize;
use std::sync::mpsc;
use std::time::Duration;

use kgents_engine::config::CallLimits;
use kgents_engine::{Engine, EngineConfig};
use wat_component::{artifact, component};

/// Runs a test whose guest loops forever, and fails it if the engine never stops the guest.
fn with_watchdog(test: impl FnOnce() + Send + 'static) {
    let (running, finished) = mpsc::channel::<()>();
    let test = std::thread::spawn(move || {
        let _running = running;
        test();
    });
    let ended = finished.recv_timeout(Duration::from_secs(120));
    assert_ne!(
        ended,
        Err(mpsc::RecvTimeoutError::Timeout),
        "the test hangs"
    );
    test.join().unwrap();
}

/// Builds an engine with one instance, a spare, and a deadline that only an endless loop misses.
fn engine() -> Engine {
    bounded(Duration::from_secs(60))
}

/// Builds the same engine with a deadline short enough to wait for.
fn short_deadline_engine() -> Engine {
    bounded(Duration::from_millis(SHORT_DEADLINE_MS))
}

/// Deadline of [`short_deadline_engine`]. A correct guest meets it.
const SHORT_DEADLINE_MS: u64 = 300;

fn bounded(deadline: Duration) -> Engine {
    let bounded = |limits: CallLimits| CallLimits { deadline, ..limits };
    Engine::new(EngineConfig {
        instances: NonZeroUsize::MIN,
        small: bounded(CallLimits::SMALL),
        policy: bounded(CallLimits::POLICY),
        policy_load: bounded(CallLimits::POLICY_LOAD),
        router_model_instances: NonZeroUsize::MIN,
        router_model: bounded(CallLimits::ROUTER_MODEL),
        router_model_load: bounded(CallLimits::ROUTER_MODEL_LOAD),
    })
    .unwrap()
}
