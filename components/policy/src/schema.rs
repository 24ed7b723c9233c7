//! The mesh's Cedar schema, parsed once per instance.

use std::collections::HashMap;
use std::error::Error;
use std::sync::LazyLock;

use cedar_policy::{Entities, EntityId, EntityTypeName, EntityUid, Schema};

use crate::problem::Problem;
use crate::query::Kind;

/// The Cedar schema that policies are validated against, as text.
pub const SCHEMA: &str = include_str!("schema.cedarschema");

/// An action that a query can name.
#[derive(Debug)]
pub(crate) struct Action {
    /// Zero-based index among all actions.
    pub number: usize,
    /// The Cedar entity id.
    pub uid: EntityUid,
    /// An entity store with only this action and its group memberships.
    pub entities: Entities,
}

/// The schema, with precomputed lookups for its actions and entity types.
#[derive(Debug)]
pub(crate) struct Vocabulary {
    /// The schema itself.
    pub schema: Schema,
    actions: HashMap<String, Action>,
    types: Types,
}

/// Parsed names of the entity types.
#[derive(Debug)]
struct Types {
    group: EntityTypeName,
    user: EntityTypeName,
    agent: EntityTypeName,
    gateway: EntityTypeName,
    reflex: EntityTypeName,
    account: EntityTypeName,
    pheromone: EntityTypeName,
    mesh: EntityTypeName,
}

impl Vocabulary {
    /// Returns the parsed [`SCHEMA`]. Fails only if that file is invalid, which a test rules out.
    /// The failure is reported as a problem so that loading never panics.
    pub fn get() -> Result<&'static Self, Problem> {
        // A remote decider loads a few policies for each request, and parsing would dominate.
        static PARSED: LazyLock<Result<Vocabulary, Problem>> = LazyLock::new(Vocabulary::parse);
        PARSED.as_ref().map_err(Problem::clone)
    }

    fn parse() -> Result<Self, Problem> {
        let broken = |error: Box<dyn Error>| Problem::unplaced(&format!("schema: {error}"));
        let (schema, _warnings) =
            Schema::from_cedarschema_str(SCHEMA).map_err(|error| broken(error.into()))?;
        let actions = actions(&schema).map_err(broken)?;
        let types = types().map_err(broken)?;
        Ok(Self {
            schema,
            actions,
            types,
        })
    }

    /// Looks up an action by name. Returns `None` for unknown names and for action groups.
    pub fn action(&self, name: &str) -> Option<&Action> {
        self.actions.get(name)
    }

    /// Returns all actions except action groups, in arbitrary order.
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.actions.values()
    }

    /// Names of the actions and of the groups of actions, sorted.
    pub fn names(&self) -> Vec<&str> {
        let uids = self.schema.actions().chain(self.schema.action_groups());
        let mut names: Vec<&str> = uids.map(|uid| uid.id().unescaped()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Cedar's name for the entity `id` of type `kind`.
    pub fn uid(&self, kind: Kind, id: &str) -> EntityUid {
        let types = &self.types;
        let name = match kind {
            Kind::User => &types.user,
            Kind::Agent => &types.agent,
            Kind::Gateway => &types.gateway,
            Kind::Reflex => &types.reflex,
            Kind::Account => &types.account,
            Kind::Pheromone => &types.pheromone,
            Kind::Mesh => &types.mesh,
        };
        EntityUid::from_type_name_and_id(name.clone(), EntityId::new(id))
    }

    /// Cedar's name for the group `id`.
    pub fn group(&self, id: &str) -> EntityUid {
        EntityUid::from_type_name_and_id(self.types.group.clone(), EntityId::new(id))
    }
}

fn actions(schema: &Schema) -> Result<HashMap<String, Action>, Box<dyn Error>> {
    let all = schema.action_entities()?;
    let groups: Vec<&EntityUid> = schema.action_groups().collect();
    let mut uids: Vec<&EntityUid> = schema
        .actions()
        .filter(|uid| !groups.contains(uid))
        .collect();
    uids.sort();
    let mut actions = HashMap::with_capacity(uids.len());
    for (number, uid) in uids.into_iter().enumerate() {
        let entities = Entities::from_entities(all.get(uid).cloned(), None)?;
        let action = Action {
            number,
            uid: uid.clone(),
            entities,
        };
        actions.insert(uid.id().unescaped().to_owned(), action);
    }
    Ok(actions)
}

fn types() -> Result<Types, Box<dyn Error>> {
    let name = |name: &str| {
        name.parse::<EntityTypeName>()
            .map_err(Box::<dyn Error>::from)
    };
    Ok(Types {
        group: name("Group")?,
        user: name("User")?,
        agent: name("Agent")?,
        gateway: name("Gateway")?,
        reflex: name("Reflex")?,
        account: name("Account")?,
        pheromone: name("Pheromone")?,
        mesh: name("Mesh")?,
    })
}
