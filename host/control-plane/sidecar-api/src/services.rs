//! The dependencies of this crate.

use kgents_authorization::PolicyStore;
use kgents_exchange::Exchange;
use kgents_identity::kubernetes::ServiceAccounts;
use kgents_learning::Trainer;
use kgents_ports::clock::Clock;
use kgents_records::journal::Journal;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_registry::cards::Cards;
use kgents_registry::health::Health;
use kgents_registry::registrar::Registrar;
use kgents_upstream::dial::UpstreamClient;
use std::sync::Arc;

/// The subsystems that the sidecar API uses.
pub struct Services {
    /// Sidecars get the replacements of the router and the policy decider.
    pub deciders: kgents_engine::Deciders,
    /// Authorizes and audits.
    pub exchange: Exchange,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The registered agents.
    pub registry: Arc<Registry>,
    /// Registers cards.
    pub registrar: Registrar,
    /// Verifies the signatures of cards.
    pub cards: Arc<Cards>,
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
    /// Verifies the tokens of pods.
    pub service_accounts: Arc<ServiceAccounts>,
    /// Calls agents.
    pub upstream: Arc<UpstreamClient>,
}
