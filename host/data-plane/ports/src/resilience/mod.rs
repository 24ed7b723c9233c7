//! A rate limiter and a circuit breaker. Both are pure: the caller passes the time in.
//!
//! Design:
//! - The rate limiter is not `governor`, because a reflex can change a rate, and the permits
//!   already used must carry over.

mod circuit_breaker;
mod permit_grant;
mod rate_limiter;

pub use circuit_breaker::CircuitBreaker;
pub use permit_grant::PermitGrant;
pub use rate_limiter::RateLimiter;
