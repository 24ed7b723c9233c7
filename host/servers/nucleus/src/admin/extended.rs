//! Extended agent cards, for authenticated callers. The mesh's card lists the agents visible to
//! the caller; an agent's card is fetched from the agent.

use super::Admin;
use super::operation::mesh_card;
use kgents_codecs::{Address, Card, Skill};
use kgents_directory::SignatureStatus;
use kgents_exchange::Interaction;
use kgents_ports::CallContext;
use kgents_ports::affinity::Affinity;
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target};

impl Admin {
    pub(super) async fn extended_card(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        base_url: &Address,
    ) -> Result<Payload, Failure> {
        if call.target == Target::Mesh {
            return self.mesh_card_for(interaction, principal, base_url);
        }
        let agent = self.visible(interaction, principal, &call.target)?;
        if !agent.card.has_extended {
            let message = format!("`{}` has no extended card", agent.name);
            // `NoExtendedCard` is only for agents that claim to have one. Source: A2A 1.0.1 §3.3.4.
            return Err(Failure::new(FailureKind::Unsupported, message)
                .hint("its card is at /.well-known/agent-card.json under its URL"));
        }
        self.intend(interaction).await?;
        let context = CallContext {
            trace: &interaction.context().trace,
            extensions: call.extensions.as_deref(),
            activated: None,
            who: Some(principal),
            deadline: self.deadline(interaction),
            activity: None,
            is_routed: false,
            origin: None,
            affinity: Affinity::default(),
        };
        let response = self
            .call_unary(&agent, &Operation::ExtendedCard, &context)
            .await?;
        let card = Card::parse(response).map_err(|failure| {
            let message = format!("the extended card of `{}`: {}", agent.name, failure.message);
            Failure::new(FailureKind::InvalidAgentResponse, message)
        })?;
        let card = card.rewrite(base_url.of_agent(&agent.name));
        let card = self.visible_card(principal, &agent, card)?;
        Ok(self
            .services
            .cards
            .served(card, &agent.signature_status, base_url))
    }

    /// Returns the mesh's card, with the agents visible to the caller as its skills.
    fn mesh_card_for(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        base_url: &Address,
    ) -> Result<Payload, Failure> {
        let card = mesh_card(base_url);
        let mut skills = card
            .member("skills")
            .map(|all| all.elements())
            .unwrap_or_default();
        skills.extend(self.listed(interaction, principal)?.iter().map(|agent| {
            let mut tags: Vec<String> = agent
                .card
                .skills
                .iter()
                .flat_map(|s| s.tags.clone())
                .collect();
            tags.sort_unstable();
            tags.dedup();
            Payload::of(&Skill {
                id: agent.name.clone(),
                name: agent.card.name.clone(),
                description: agent.card.description.clone(),
                tags,
                examples: Vec::new(),
            })
        }));
        let card = card.amended(&[("skills", Some(Payload::of(&skills)))]);
        Ok(self
            .services
            .cards
            .served(card, &SignatureStatus::Own, base_url))
    }
}
