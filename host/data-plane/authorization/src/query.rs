//! Converts callers, actions and resources to the entities of the Cedar schema.

use super::{Generation, PolicyStore};
use kgents_directory::Agent;
use kgents_engine::deciders::policy::{Attribute, Kind, Query, Subject, Value};
use kgents_ports::principal::{AddressProof, Chain, Principal};
use kgents_ports::{Action, Item, PolicyRequest, Resource};
use kgents_types::caller::{
    KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, POSSIBLE_GROUP, PrincipalKind, is_name_key,
};

/// The group of every authenticated local principal except reflexes.
const EVERYONE: &str = "everyone";
/// The group of callers from other clusters. Each is also in `cluster.NAME`.
const CLUSTERS: &str = "clusters";

impl PolicyStore {
    pub(super) fn query(
        &self,
        generation: &Generation,
        principal: &Principal,
        request: &PolicyRequest<'_>,
    ) -> Query {
        let (resource_kind, resource_id, resource_attributes) = match &request.resource {
            Resource::Agent(agent) => (
                Kind::Agent,
                agent.name.clone(),
                agent_attributes(agent, self.region.as_deref()),
            ),
            Resource::AgentName(name) => (Kind::Agent, (*name).to_owned(), Vec::new()),
            Resource::Account(name) => (Kind::Account, (*name).to_owned(), Vec::new()),
            Resource::Pheromone(kind) => (Kind::Pheromone, (*kind).to_owned(), Vec::new()),
            Resource::Mesh => (Kind::Mesh, self.trust_domain.clone(), Vec::new()),
        };
        let mut context = Vec::new();
        if let Some(tokens) = request.tokens {
            let number = i64::try_from(tokens).unwrap_or(i64::MAX);
            context.push(attribute("tokens", Value::Number(number)));
        }
        if let Some(target) = request.target {
            let name = if request.action == Action::Infer {
                "model"
            } else {
                "target"
            };
            context.push(attribute(name, Value::Text(target.to_owned())));
        }
        if let (Some(region), Action::Infer) = (request.region, request.action) {
            context.push(attribute("region", Value::Text(region.to_owned())));
        }
        if let Some(percent) = request.intensity_percent {
            let number = Value::Number(i64::from(percent));
            context.push(attribute("intensity_percent", number));
        }
        if let Some(replicas) = request.replicas {
            context.push(attribute("replicas", Value::Number(i64::from(replicas))));
        }
        if let (Some(class), Action::Route | Action::Invoke | Action::Infer) =
            (principal.data_class(), request.action)
        {
            context.push(attribute("data_class", Value::Text(class.to_owned())));
        }
        if let (Resource::Agent(agent), Action::Invoke) = (&request.resource, request.action)
            && generation.has_tool_rules
            && agent.card.is_server()
        {
            context.extend(item_attributes(request.item));
        }
        if let Some(chain) = principal.chain().filter(|_| sees_chain(request.action)) {
            context.extend(self.chain_attributes(chain));
        }
        let action = request.action.name().to_owned();
        Query {
            action,
            resource_kind,
            resource_id,
            // Agents are in no groups yet; policies name them by labels.
            resource_groups: Vec::new(),
            resource_attributes,
            context,
        }
    }

    /// Describes a chain, as `wit/policy` specifies.
    fn chain_attributes(&self, chain: &Chain) -> Vec<Attribute> {
        let via = chain.via.iter().map(|agent| agent.entity().to_owned());
        let mut attributes = vec![attribute("via", Value::Texts(via.collect()))];
        let origin = self.subject(&chain.origin);
        match origin.kind {
            Kind::User => {
                let groups = attribute("groups", Value::Texts(origin.groups));
                let details = origin.attributes.into_iter().chain([groups]);
                let detail =
                    |it: Attribute| attribute(&format!("on_behalf_of.{}", it.name), it.value);
                attributes.extend(details.map(detail));
                attributes.push(attribute("on_behalf_of", Value::Text(origin.id)));
            }
            Kind::Agent => attributes.push(attribute("on_behalf_of_agent", Value::Text(origin.id))),
            _ => {}
        }
        attributes
    }

    pub(super) fn subject(&self, principal: &Principal) -> Subject {
        let kind = match principal.kind() {
            PrincipalKind::User => Kind::User,
            PrincipalKind::Agent => Kind::Agent,
            PrincipalKind::Gateway => Kind::Gateway,
            PrincipalKind::Reflex => Kind::Reflex,
        };
        // A permit for `everyone` must not extend to reflexes, which act on their own.
        let groups = match principal.home_cluster() {
            _ if !principal.is_identified() || kind == Kind::Reflex => Vec::new(),
            Some(home) => vec![format!("cluster.{}", home.name), CLUSTERS.to_owned()],
            None => local_groups(principal),
        };
        let home = principal.home_cluster();
        let (cluster, region) = home.map_or((&self.cluster, &self.region), |home| {
            (&home.name, &home.region)
        });
        let mut attributes = vec![
            attribute("spiffe_id", Value::Text(principal.svid().to_owned())),
            attribute(
                "trust_domain",
                Value::Text(principal.trust_domain().to_owned()),
            ),
            attribute("cluster", Value::Text(cluster.clone())),
        ];
        attributes.extend(
            region
                .clone()
                .map(|region| attribute("region", Value::Text(region))),
        );
        Subject {
            kind,
            id: principal.entity().to_owned(),
            groups,
            attributes,
        }
    }
}

/// The groups of an authenticated caller of this cluster, as `wit/policy` specifies.
fn local_groups(principal: &Principal) -> Vec<String> {
    let possibly = |group: &str| format!("{POSSIBLE_GROUP}{group}");
    // A token must not name the group that stands for another user.
    let listed = principal.groups().iter().filter(|name| !is_name_key(name));
    let mut groups: Vec<String> = listed.clone().cloned().collect();
    groups.push(if principal.has_public_account() {
        possibly(EVERYONE)
    } else {
        EVERYONE.to_owned()
    });
    // A `forbid` of a mailing list's address holds without the issuer's prefix, and in lower case.
    for group in listed.filter(|name| name.contains('@')) {
        let prefixes = ["", OAUTH_PREFIX_DEFAULT, KUBERNETES_PREFIX];
        for name in prefixes
            .iter()
            .filter_map(|prefix| group.strip_prefix(prefix))
        {
            let spellings = [name.to_owned(), name.to_lowercase()];
            let others = spellings.iter().filter(|other| *other != group);
            groups.extend(others.map(|other| possibly(other)));
        }
    }
    groups.extend(principal.addresses().iter().map(|address| {
        if address.proof == AddressProof::Verified {
            address.key.clone()
        } else {
            possibly(&address.key)
        }
    }));
    groups
}

/// Whether the action's context has the chain.
const fn sees_chain(action: Action) -> bool {
    use Action as A;
    matches!(
        action,
        A::List | A::Route | A::Invoke | A::ReadTask | A::CancelTask | A::Ask | A::Infer
    )
}

fn attribute(name: &str, value: Value) -> Attribute {
    Attribute {
        name: name.to_owned(),
        value,
    }
}

/// Whether a query asks about any arguments of a tool or prompt.
pub(crate) fn lacks_arguments(query: &Query) -> bool {
    let mut attributes = query.context.iter();
    attributes.any(|it| {
        it.name == "unknown" && matches!(&it.value, Value::Text(what) if what == "arguments")
    })
}

/// Describes a request to an MCP server, as `wit/policy` specifies.
fn item_attributes(item: Option<&Item>) -> Vec<Attribute> {
    let text = |name, text: &str| attribute(name, Value::Text(text.to_owned()));
    let arguments = |arguments: &Option<String>| match arguments {
        Some(json) => text("args", json),
        None => text("unknown", "arguments"),
    };
    match item {
        None => vec![text("unknown", "item")],
        Some(Item::Other) => Vec::new(),
        Some(Item::Resource { uri }) => vec![text("uri", uri)],
        Some(Item::AnyResource) => vec![text("uri", ""), arguments(&None)],
        Some(Item::Prompt {
            name,
            arguments: given,
        }) => vec![text("prompt", name), arguments(given)],
        Some(Item::Tool {
            name,
            annotations,
            arguments: given,
        }) => {
            let hints = Value::Texts(annotations.names().map(str::to_owned).collect());
            vec![
                text("tool", name),
                attribute("annotations", hints),
                arguments(given),
            ]
        }
    }
}

fn agent_attributes(agent: &Agent, own_region: Option<&str>) -> Vec<Attribute> {
    let labels = agent
        .card
        .labels
        .iter()
        .map(|(k, v)| format!("{k}={v}"))
        .collect();
    let skills = agent
        .card
        .skills
        .iter()
        .map(|skill| skill.id.clone())
        .collect();
    let mut attributes = vec![
        attribute("name", Value::Text(agent.card.name.clone())),
        attribute("cluster", Value::Text(agent.cluster.to_string())),
        attribute("skills", Value::Texts(skills)),
        attribute("labels", Value::Texts(labels)),
    ];
    let region = if agent.is_remote() {
        agent.region.as_deref()
    } else {
        own_region
    };
    attributes.extend(region.map(|region| attribute("region", Value::Text(region.to_owned()))));
    let signer = agent.signature_status.signer();
    attributes.extend(signer.map(|signer| attribute("signer", Value::Text(signer.to_owned()))));
    let namespace = agent.origin.namespace();
    attributes.extend(namespace.map(|name| attribute("namespace", Value::Text(name.to_owned()))));
    attributes
}
