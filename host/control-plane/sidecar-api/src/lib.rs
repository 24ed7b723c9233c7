//! The nucleus's API for sidecars: it issues their SVIDs, publishes its state to them, grants
//! their leases and accepts their audit records. It also provides TLS for the nucleus's listener.
//!
//! - [`keys`]: key files shared with the CLI. `certificates`: the CA and the listener's certificate.
//! - `workload_bundle`: the CAs of a Workload API, such as SPIRE's.
//! - `joins`, `members`: the known sidecars. `detour`: calls to them.
//! - `publish`: snapshots of replicated state. `view`, `audience`, `model`: each identity's subset.
//! - `revocation`: ends the identity of a removed agent.
//! - `routes`, `relayed`, `accounting`, `owners`: request handlers. `quota`: their limits.
//! - `shipped`, `origin`, `evidence`: audit record checks.
//! - `credit`, `credit_tables`, `served`, `receipts`: the callers' budgets at their callees.
//!
//! Invariant: any pod can get an identity, so a request is trusted only for that identity's own data.
//!
//! Design:
//! - Sidecars use the main listener, so a mesh needs no extra port or setting.
//! - Leaving a `forbid` out of a sidecar's subset would allow calls. So the selection reads only a
//!   policy's scope, as the policy decider parsed it. If the decider fails, nothing is published.
//! - Renewing an SVID must not escape a revocation, and a new token should need no new name. So an
//!   SVID carries the time of the token that it was issued for, and revocations compare with that.

mod accounting;
mod audience;
mod certificates;
mod continuity;
mod credit;
mod credit_tables;
mod detour;
mod endpoint;
mod evidence;
mod joins;
pub mod keys;
mod lock;
mod members;
mod model;
mod origin;
mod owners;
mod pairs;
mod pem_files;
mod pod_readiness;
mod publish;
mod quota;
mod receipts;
mod relayed;
mod revocation;
mod routes;
mod served;
mod services;
mod settings;
mod shipped;
mod sidecars;
mod view;
mod workload_bundle;

pub use members::SidecarView;
pub use pem_files::{PemError, PemFiles};
pub use services::Services;
pub use settings::Settings;
pub use sidecars::Sidecars;
