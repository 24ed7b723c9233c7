//! The dependencies of this crate.

use kgents_authorization::PolicyStore;
use kgents_identity::Authority;
use kgents_identity::kubernetes::ServiceAccounts;
use kgents_learning::Trainer;
use kgents_pheromone_store::Pheromones;
use kgents_ports::Identity;
use kgents_ports::Upstream;
use kgents_ports::clock::Clock;
use kgents_records::journal::Journal;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_registry::health::Health;
use kgents_registry::registrar::Registrar;
use kgents_upstream::dial::ServiceEndpoints;
use std::sync::Arc;

/// The subsystems that the Kubernetes integration uses.
pub struct Services {
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Authenticates the controller.
    pub identity: Arc<dyn Identity>,
    /// Issues tokens.
    pub authority: Arc<Authority>,
    /// Verifies the tokens of pods.
    pub service_accounts: Arc<ServiceAccounts>,
    /// The registered agents.
    pub registry: Arc<Registry>,
    /// Registers cards.
    pub registrar: Registrar,
    /// The health of agents.
    pub health: Arc<Health>,
    /// Writes audit records and keeps the budget ledger.
    pub journal: Arc<Journal>,
    /// The active policies.
    pub policies: Arc<PolicyStore>,
    /// The deployed reflexes.
    pub reflexes: Arc<Reflexes>,
    /// Trains the routing model.
    pub trainer: Arc<Trainer>,
    /// The active pheromones.
    pub pheromones: Arc<Pheromones>,
    /// Checks the addresses in cards against the allowlist.
    pub upstream: Arc<dyn Upstream>,
    /// The pods that calls are balanced over.
    pub service_endpoints: Arc<ServiceEndpoints>,
}
