//! Converts principals and resources to Cedar entities.

use std::collections::HashMap;

use cedar_policy::{Entity, EntityUid, RestrictedExpression};
use kgents_caller::{CallerRef, POSSIBLE_GROUP, address_keys, id_key, is_address};

use crate::query::{Attribute, Kind, Query, Subject, Value};
use crate::schema::Vocabulary;

/// The query does not fit the schema.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum SchemaMismatch {
    /// The action is unknown, or is an action group.
    #[error("there is no action `{0}` in the schema")]
    Action(String),
    /// An attribute has two values.
    #[error("attribute `{name}` of {owner} is given twice")]
    Twice { owner: String, name: String },
    /// Cedar rejects an attribute, a group, the context or their combination.
    #[error("the query does not match the schema: {0}")]
    Cedar(String),
}

impl SchemaMismatch {
    /// Wraps a Cedar error, including its chain of causes.
    pub fn cedar(error: &dyn std::error::Error) -> Self {
        // Some of Cedar's errors say what is wrong only in their source.
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        Self::Cedar(text)
    }
}

/// The principal or the resource of a query.
#[derive(Debug, Clone)]
pub(crate) struct Party {
    /// The Cedar entity id.
    pub uid: EntityUid,
    /// The groups that the entity belongs to.
    pub groups: Vec<EntityUid>,
    attributes: Vec<Attribute>,
}

impl Party {
    /// Creates the principal of a query.
    pub fn subject(vocabulary: &Vocabulary, subject: &Subject) -> Self {
        let names = subject.groups.iter().cloned().chain(name_groups(subject));
        Self {
            uid: vocabulary.uid(subject.kind, &subject.id),
            groups: names.map(|name| vocabulary.group(&name)).collect(),
            attributes: subject.attributes.clone(),
        }
    }

    /// Creates the resource of a query.
    pub fn resource(vocabulary: &Vocabulary, query: &Query) -> Self {
        Self {
            uid: vocabulary.uid(query.resource_kind, &query.resource_id),
            groups: groups(vocabulary, &query.resource_groups),
            attributes: query.resource_attributes.clone(),
        }
    }

    /// Merges both sides when the principal is also the resource. Identical attributes collapse.
    pub fn merge(&self, other: Self) -> Self {
        let mut merged = other;
        merged.groups.extend(self.groups.iter().cloned());
        let known = merged.attributes.clone();
        let new = self
            .attributes
            .iter()
            .filter(|attribute| !known.contains(attribute));
        merged.attributes.extend(new.cloned());
        merged
    }

    /// Converts this party to a Cedar entity.
    pub fn entity(&self) -> Result<Entity, SchemaMismatch> {
        let attributes = expressions(&self.uid, &self.attributes)?;
        let groups = self.groups.iter().cloned().collect();
        Entity::new(self.uid.clone(), attributes, groups)
            .map_err(|error| SchemaMismatch::cedar(&error))
    }
}

/// Converts attributes to Cedar expressions. Fails on a duplicate name.
pub(crate) fn expressions(
    owner: &dyn std::fmt::Display,
    attributes: &[Attribute],
) -> Result<HashMap<String, RestrictedExpression>, SchemaMismatch> {
    let mut expressions = HashMap::with_capacity(attributes.len());
    for Attribute { name, value } in attributes {
        if expressions
            .insert(name.clone(), expression(value))
            .is_some()
        {
            return Err(SchemaMismatch::Twice {
                owner: owner.to_string(),
                name: name.clone(),
            });
        }
    }
    Ok(expressions)
}

fn expression(value: &Value) -> RestrictedExpression {
    let text = |text: &String| RestrictedExpression::new_string(text.clone());
    match value {
        Value::Text(value) => text(value),
        Value::Number(number) => RestrictedExpression::new_long(*number),
        Value::Truth(truth) => RestrictedExpression::new_bool(*truth),
        Value::Texts(texts) => RestrictedExpression::new_set(texts.iter().map(text)),
    }
}

/// The groups that stand for a user's address and SPIFFE ID in the policies as they are evaluated.
fn name_groups(subject: &Subject) -> Vec<String> {
    if subject.kind != Kind::User {
        return Vec::new();
    }
    if let Some(visitor) = CallerRef::of(&subject.id) {
        // An address in another cluster can restrict her here, but gives her nothing.
        let keys = address_keys(visitor.name()).into_iter();
        let possible = keys.map(|key| format!("{POSSIBLE_GROUP}{key}"));
        return possible.chain([id_key(&subject.id)]).collect();
    }
    let mut names = address_keys(&subject.id);
    names.extend(is_address(&subject.id).then(|| id_key(&subject.id)));
    for Attribute { name, value } in &subject.attributes {
        if let ("spiffe_id", Value::Text(id)) = (name.as_str(), value) {
            names.push(id_key(id));
        }
    }
    names
}

fn groups(vocabulary: &Vocabulary, names: &[String]) -> Vec<EntityUid> {
    names.iter().map(|name| vocabulary.group(name)).collect()
}
