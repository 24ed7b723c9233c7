//! Pool sizes, call deadlines and memory limits.

use std::num::NonZeroUsize;
use std::thread::available_parallelism;
use std::time::Duration;

const MIB: usize = 1024 * 1024;

/// Interval of the epoch ticker. Deadlines are checked at each tick. It is precise enough for
/// a 500 ms deadline, and 100 wake-ups a second have no measurable cost.
pub const TICK: Duration = Duration::from_millis(10);

/// Linear memory limit of one policy instance. The largest set, 10,000 policies, was measured
/// to need a quarter of it.
const POLICY_MEMORY_BYTES_MAX: usize = 256 * MIB;

/// Linear memory limit of one router instance with a model. The largest model (4,096 routes,
/// 65,536 examples, both encoders) was measured to need 46 MiB, as its tables are not copied.
const ROUTER_MODEL_MEMORY_BYTES_MAX: usize = 64 * MIB;

/// Default of [`EngineConfig::router_model_instances`].
const ROUTER_MODEL_INSTANCES: NonZeroUsize = match NonZeroUsize::new(4) {
    Some(four) => four,
    None => NonZeroUsize::MIN,
};

/// Time and memory limits of one decider call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// CPU time of one call, checked at each [`TICK`]; also the longest wait for a free instance,
    /// in wall time.
    pub deadline: Duration,
    /// Linear memory of one instance, in bytes.
    pub memory_bytes_max: usize,
    /// An instance that has grown by more bytes than this since loading is replaced after the
    /// call. Linear memory never shrinks, so one large message would otherwise pin it forever.
    pub memory_bytes_kept: usize,
}

impl CallLimits {
    /// For the stateless deciders, whose calls take microseconds. The wait for an instance must
    /// outlast CPU throttling, which stalls a container for up to 100 ms at a time. 64 MiB holds
    /// the largest accepted message and its working copies.
    pub const SMALL: Self = Self {
        deadline: Duration::from_millis(500),
        memory_bytes_max: 64 * MIB,
        memory_bytes_kept: 4 * MIB,
    };

    /// For a batch of policy queries: a thousand candidates against a hundred
    /// policies take about 60 ms.
    pub const POLICY: Self = Self {
        deadline: Duration::from_secs(1),
        memory_bytes_max: POLICY_MEMORY_BYTES_MAX,
        memory_bytes_kept: 32 * MIB,
    };

    /// For parsing and validating a policy set. A policy takes 0.2 to 0.35 ms, so the maximum of
    /// 10,000 takes 3 s. The margin is for a slow machine.
    pub const POLICY_LOAD: Self = Self {
        deadline: Duration::from_secs(15),
        ..Self::POLICY
    };

    /// For a model query: about 10 µs, or 1 ms for the largest model. The deadline is that of
    /// [`Self::SMALL`], to outlast CPU throttling.
    pub const ROUTER_MODEL: Self = Self {
        deadline: Self::SMALL.deadline,
        memory_bytes_max: ROUTER_MODEL_MEMORY_BYTES_MAX,
        memory_bytes_kept: Self::SMALL.memory_bytes_kept,
    };

    /// For loading a model's tables: under 100 ms for the largest. The margin is for a slow machine.
    pub const ROUTER_MODEL_LOAD: Self = Self {
        deadline: Duration::from_secs(10),
        ..Self::ROUTER_MODEL
    };
}

/// Pool sizes and call limits of the deciders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineConfig {
    /// The most pooled instances per decider, which limits its concurrent calls. The pool also holds one
    /// spare. Default: the machine's parallelism.
    pub instances: NonZeroUsize,
    /// Limits of the router, pheromone, health and agents deciders.
    pub small: CallLimits,
    /// Limits of one policy evaluation.
    pub policy: CallLimits,
    /// Limits of loading a policy set into one instance.
    pub policy_load: CallLimits,
    /// Pooled instances per routing model, capped by `instances`. Each holds the model's tables,
    /// which may be megabytes, and answers about 100,000 queries a second.
    pub router_model_instances: NonZeroUsize,
    /// Limits of one query to a routing model.
    pub router_model: CallLimits,
    /// Limits of loading a routing model into one instance.
    pub router_model_load: CallLimits,
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            instances: available_parallelism().unwrap_or(NonZeroUsize::MIN),
            small: CallLimits::SMALL,
            policy: CallLimits::POLICY,
            policy_load: CallLimits::POLICY_LOAD,
            router_model_instances: ROUTER_MODEL_INSTANCES,
            router_model: CallLimits::ROUTER_MODEL,
            router_model_load: CallLimits::ROUTER_MODEL_LOAD,
        }
    }
}
