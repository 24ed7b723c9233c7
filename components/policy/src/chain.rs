//! Builds the part of Cedar's context that names the callers before an agent. WIT has no entities, so
//! they arrive as texts.

use std::collections::HashMap;

use cedar_policy::RestrictedExpression;

use crate::entity::Party;
use crate::query::{Attribute, Kind, Query, Subject, Value};
use crate::schema::Vocabulary;

const USER: &str = "on_behalf_of";
/// The prefix of that user's `groups` and attributes.
const USER_DETAIL: &str = "on_behalf_of.";
const AGENT: &str = "on_behalf_of_agent";
const VIA: &str = "via";

/// Replaces the texts in `context` by entities. Returns the original caller, if that is a user.
pub(crate) fn declare(
    vocabulary: &Vocabulary,
    query: &Query,
    context: &mut HashMap<String, RestrictedExpression>,
) -> Option<Party> {
    let entity = |kind, id: &str| RestrictedExpression::new_entity_uid(vocabulary.uid(kind, id));
    let mut user = None;
    let mut groups = Vec::new();
    let mut attributes = Vec::new();
    for Attribute { name, value } in &query.context {
        let expression = match (name.as_str(), value) {
            (USER, Value::Text(id)) => entity(Kind::User, user.insert(id.clone())),
            (AGENT, Value::Text(id)) => entity(Kind::Agent, id),
            (VIA, Value::Texts(ids)) => {
                RestrictedExpression::new_set(ids.iter().map(|id| entity(Kind::Agent, id)))
            }
            _ => {
                match (name.strip_prefix(USER_DETAIL), value) {
                    (None, _) => continue,
                    (Some("groups"), Value::Texts(names)) => groups.clone_from(names),
                    (Some(name), _) => attributes.push(Attribute {
                        name: name.to_owned(),
                        value: value.clone(),
                    }),
                }
                context.remove(name);
                continue;
            }
        };
        context.insert(name.clone(), expression);
    }
    let user = Subject {
        kind: Kind::User,
        id: user?,
        groups,
        attributes,
    };
    Some(Party::subject(vocabulary, &user))
}
