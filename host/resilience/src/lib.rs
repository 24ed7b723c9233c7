//! A rate limiter and a circuit breaker. Both are pure: the caller passes the time in.

mod circuit_breaker;
mod rate_limiter;

pub use circuit_breaker::CircuitBreaker;
pub use rate_limiter::RateLimiter;
