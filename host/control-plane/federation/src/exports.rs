//! Publishes this cluster's head: its signed description and list of exported agents.

use crate::agent_state::{AgentState, pauses};
use crate::federation::{Derived, ExportInputs, Federation, Topic};
use crate::messages::{Details, Export};
use crate::stored::unavailable;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kgents_directory::Agent;
use kgents_peer::items::AgentItem;
use kgents_peer::server::json;
use kgents_ports::Action;
use kgents_replication::gossip::{CLUSTER_BYTES_MAX, Head, ITEM_BYTES_MAX, ITEMS_MAX};
use kgents_svid::Credentials;
use kgents_types::Failure;

impl Federation {
    /// Signs a new head if anything in it has changed.
    pub(crate) fn export(
        &self,
        derived: &mut Derived,
        credentials: &Credentials,
    ) -> Result<(), Failure> {
        let services = &self.services;
        let settings = &self.settings;
        let exchange = &services.exchange;
        let directory = services.registry.directory();
        let mut details = Details {
            region: settings.region.clone(),
            address: settings.address.clone(),
            bundle: credentials
                .bundle
                .iter()
                .map(|one| URL_SAFE_NO_PAD.encode(one))
                .collect(),
            log_key: services.log.checkpoint().map(|(_, _, key)| key.to_string()),
            witness_key: self.cosigner()?.verifier(),
            stopped: derived.stops.own(&exchange.delegation.calls),
            pauses: String::new(),
        };
        let inputs = ExportInputs {
            directory_revision: directory.revision,
            policy_generation: exchange.policy.generation(),
            offer_changes: exchange.upstream.offers(),
            health_changes: services.health.changes(),
            details: json(&details).to_vec(),
        };
        if derived.is_leaving || derived.last_export.as_ref() == Some(&inputs) {
            return Ok(());
        }
        let exportable: Vec<&Agent> = directory
            .agents()
            .map(|agent| &**agent)
            .filter(|agent| is_exportable(agent))
            .collect();
        let mut items = Vec::new();
        let mut states = Vec::new();
        let mut skipped = Vec::new();
        let mut bytes = 0;
        for (agent, _) in exportable
            .iter()
            .zip(self.permits(Action::Export, &exportable)?)
            .filter(|(_, is_permitted)| *is_permitted)
        {
            let mut item = AgentItem::of(agent, std::iter::empty(), exchange.upstream.offer(agent));
            item.revision = 0;
            let item = json(&Export {
                name: agent.name.clone(),
                agent: item,
            });
            if item.len() > ITEM_BYTES_MAX
                || bytes + item.len() > CLUSTER_BYTES_MAX
                || items.len() == ITEMS_MAX
            {
                skipped.push(agent.name.as_str());
                continue;
            }
            bytes += item.len();
            let state = AgentState::of(agent);
            items.push((item, state.listed()));
            states.push(state);
        }
        details.pauses = pauses(&states);
        self.note(Topic::Exports, skipped.first().map(|first| {
            format!("{} agents are not exported, such as `{first}`: the limits are {ITEMS_MAX} agents, 1 MiB each and 16 MiB in all", skipped.len())
        }));
        let head = Head {
            name: settings.cluster.clone(),
            trust_domain: settings.trust_domain.clone(),
            details: json(&details).to_vec(),
            ..Head::default()
        };
        self.node
            .lock()
            .publish(head, items)
            .map_err(|_| unavailable("cannot sign this cluster's head: it has too many CAs"))?;
        derived.last_export = Some(inputs);
        Ok(())
    }
}

pub(crate) fn is_exportable(agent: &Agent) -> bool {
    !agent.is_builtin() && !agent.is_remote()
}
