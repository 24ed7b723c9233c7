//! Generates the cards of the mesh and of its built-in agents.

use kgents_types::{A2A_VERSION, Binding, Payload};
use serde::Serialize;

use crate::card::Skill;
use crate::card::address::Address;
use crate::card::interface::CardInterface;

/// Describes an agent that is built into the mesh.
#[derive(Clone, Copy, Debug)]
pub struct BuiltinAgentInfo<'a> {
    /// Its name: an RFC 1123 label, except for the mesh itself.
    pub name: &'a str,
    /// Its description.
    pub description: &'a str,
    /// The version of kgents.
    pub version: &'a str,
    /// Its skills.
    pub skills: &'a [Skill],
}

/// Builds the card of a built-in agent at `base_url`, with JSON-RPC and HTTP+JSON. It is then
/// registered and rewritten like any other card.
#[must_use]
pub fn builtin_card(base_url: &str, agent: &BuiltinAgentInfo<'_>) -> Payload {
    let url = base_url.trim_end_matches('/');
    let interface = |binding| InterfaceTemplate {
        url,
        binding,
        version: A2A_VERSION,
    };
    write(&CardTemplate {
        name: agent.name,
        description: agent.description,
        version: agent.version,
        interfaces: [Binding::JsonRpc, Binding::HttpJson]
            .map(interface)
            .to_vec(),
        skills: agent.skills,
        streaming: true,
    })
}

/// Builds the public card of the mesh itself, the agent that routes. It is served without
/// authentication.
#[must_use]
pub fn mesh_card(
    address: impl Into<Address>,
    name: &str,
    description: &str,
    version: &str,
) -> Payload {
    let address = address.into();
    let skill = Skill {
        id: "route".to_owned(),
        name: "Route".to_owned(),
        description: "Finds the agent that fits a question, asks it, and gives its answer"
            .to_owned(),
        tags: ["routing", "discovery", "mesh"].map(str::to_owned).to_vec(),
        examples: vec!["Who can translate a contract into French?".to_owned()],
    };
    let skills = [skill];
    let card = builtin_card(
        &address,
        &BuiltinAgentInfo {
            name,
            description,
            version,
            skills: &skills,
        },
    );
    // The extended card lists the agents that an authenticated caller may see.
    let extended = ("extendedAgentCard", Some(Payload::of(&true)));
    let capabilities = card
        .member("capabilities")
        .map(|capabilities| capabilities.amended(&[extended]));
    let card = card.amended(&[("capabilities", capabilities)]);
    // The generated card should always parse. If not, serve it without the rewrite.
    match crate::card::Card::parse(card.clone()) {
        Ok(parsed) => parsed.rewrite(address),
        Err(_) => card,
    }
}

/// The inputs of a generated card.
pub(crate) struct CardTemplate<'a> {
    pub name: &'a str,
    pub description: &'a str,
    pub version: &'a str,
    pub interfaces: Vec<InterfaceTemplate<'a>>,
    pub skills: &'a [Skill],
    pub streaming: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct InterfaceTemplate<'a> {
    pub url: &'a str,
    pub binding: Binding,
    pub version: &'a str,
}

/// An A2A 1.0 card with every required member.
pub(crate) fn write(card: &CardTemplate<'_>) -> Payload {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Body<'a> {
        name: &'a str,
        description: &'a str,
        version: &'a str,
        supported_interfaces: Vec<CardInterface<'a>>,
        capabilities: Capabilities,
        default_input_modes: [&'static str; 2],
        default_output_modes: [&'static str; 2],
        skills: &'a [Skill],
    }
    #[derive(Serialize)]
    struct Capabilities {
        streaming: bool,
    }
    let modes = ["text/plain", "application/json"];
    Payload::of(&Body {
        name: card.name,
        description: card.description,
        version: card.version,
        supported_interfaces: card
            .interfaces
            .iter()
            .map(|interface| CardInterface {
                url: interface.url.into(),
                protocol_binding: interface.binding.name(),
                protocol_version: interface.version,
                tenant: "",
            })
            .collect(),
        capabilities: Capabilities {
            streaming: card.streaming,
        },
        default_input_modes: modes,
        default_output_modes: modes,
        skills: card.skills,
    })
}
