//! Extended agent cards, for authenticated callers. The mesh's card lists the agents visible to
//! the caller; an agent's card is fetched from the agent.

use super::Admin;
use super::operation::mesh_card;
use kgents_a2a::{Address, Card, Skill};
use kgents_directory::SignatureStatus;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::ports::CallContext;
use kgents_exchange::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target};

impl Admin {
    pub(super) async fn extended_card(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        base_url: &Address,
    ) -> Result<Payload, Failure> {
        if call.target == Target::Mesh {
            return self.mesh_card_for(it, who, base_url);
        }
        let agent = self.visible(it, who, &call.target)?;
        if !agent.card.has_extended {
            let message = format!("`{}` has no extended card", agent.name);
            // Not `NoExtendedCard`: that is for who says to have one. Source: A2A 1.0.1 §3.3.4.
            return Err(Failure::new(FailureKind::Unsupported, message)
                .hint("its card is at /.well-known/agent-card.json under its URL"));
        }
        self.intend(it).await?;
        let about = CallContext {
            trace: &it.trace,
            extensions: call.extensions.as_deref(),
            activated: None,
            who: Some(who),
            deadline: self.deadline(it),
            activity: None,
            is_routed: false,
            origin: None,
        };
        let told = self.tell(&agent, &Operation::ExtendedCard, &about).await?;
        let card = Card::parse(told).map_err(|refused| {
            let message = format!("the extended card of `{}`: {}", agent.name, refused.message);
            Failure::new(FailureKind::InvalidAgentResponse, message)
        })?;
        let card = card.rewrite(base_url.of_agent(&agent.name));
        Ok(self.services.cards.served(card, &agent.standing, base_url))
    }

    /// The mesh's own card, with the agents that the caller may see as its skills.
    fn mesh_card_for(
        &self,
        it: &mut Interaction,
        who: &Principal,
        base_url: &Address,
    ) -> Result<Payload, Failure> {
        let card = mesh_card(base_url);
        let mut skills = card
            .member("skills")
            .map(|all| all.elements())
            .unwrap_or_default();
        skills.extend(self.listed(it, who)?.iter().map(|agent| {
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
