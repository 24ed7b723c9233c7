//! Splits policy files into single policies, and describes their scopes.
//!
//! Invariant: a [`Constraint`] never rules out an entity that the policy's scope admits.

use cedar_policy::{
    ActionConstraint, EntityTypeName, EntityUid, PrincipalConstraint, ResourceConstraint,
};

use crate::limits::outline;
use crate::load::{LocatedPolicy, read_files};
use crate::policy_id::id_of;
use crate::problem::{Problem, Source};
use crate::query::Kind;

/// One policy and its scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The name of its file, and its text without comments. The text always has an `@id`, because a
    /// default id depends on the policy's position.
    pub source: Source,
    /// The constraint on the principal.
    pub principal: Constraint,
    /// The actions and action groups that the scope names. Empty for any action.
    pub actions: Vec<String>,
    /// The constraint on the resource.
    pub resource: Constraint,
}

/// A policy's scope constraint on the principal or the resource. A `None` field matches anything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Constraint {
    /// The entity's type.
    pub kind: Option<Kind>,
    /// The entity's id.
    pub id: Option<String>,
    /// A group that the entity must be in.
    pub group: Option<String>,
}

/// Returns every policy, in the order in which they are written. It does not validate them.
///
/// # Errors
/// The problems of the first file that cannot be parsed or exceeds a limit.
pub fn split(sources: &[Source]) -> Result<Vec<Statement>, Vec<Problem>> {
    let mut statements = Vec::new();
    for file in read_files(sources) {
        let mut policies = file?;
        policies.sort_by_key(|policy| policy.offset);
        statements.extend(policies.iter().map(Statement::new));
    }
    Ok(statements)
}

impl Statement {
    fn new(located: &LocatedPolicy<'_>) -> Self {
        let policy = located.written();
        let mut source = without_comments(Source {
            name: located.source.name.clone(),
            text: policy.to_string(),
        });
        if policy.annotation("id").is_none() {
            source.text = format!("@id({:?}) {}", id_of(policy), source.text);
        }
        let actions = match policy.action_constraint() {
            ActionConstraint::Any => Vec::new(),
            ActionConstraint::Eq(action) => vec![entity_id(&action)],
            ActionConstraint::In(actions) => actions.iter().map(entity_id).collect(),
        };
        let principal = match policy.principal_constraint() {
            PrincipalConstraint::Any => Constraint::default(),
            PrincipalConstraint::Eq(entity) => Constraint::equal_to(&entity),
            PrincipalConstraint::Is(name) => Constraint::of_type(&name),
            PrincipalConstraint::In(entity) => Constraint::default().and_in(&entity),
            PrincipalConstraint::IsIn(name, entity) => Constraint::of_type(&name).and_in(&entity),
        };
        let resource = match policy.resource_constraint() {
            ResourceConstraint::Any => Constraint::default(),
            ResourceConstraint::Eq(entity) => Constraint::equal_to(&entity),
            ResourceConstraint::Is(name) => Constraint::of_type(&name),
            ResourceConstraint::In(entity) => Constraint::default().and_in(&entity),
            ResourceConstraint::IsIn(name, entity) => Constraint::of_type(&name).and_in(&entity),
        };
        Self {
            source,
            principal,
            actions,
            resource,
        }
    }
}

impl Constraint {
    fn of_type(name: &EntityTypeName) -> Self {
        Self {
            kind: kind(name),
            ..Self::default()
        }
    }

    fn equal_to(entity: &EntityUid) -> Self {
        Self {
            id: Some(entity_id(entity)),
            ..Self::of_type(entity.type_name())
        }
    }

    fn and_in(self, entity: &EntityUid) -> Self {
        // Only groups have members, so `in` any other entity is the same as `==`.
        if kind(entity.type_name()).is_some() {
            return Self::equal_to(entity);
        }
        let is_group = entity.type_name().basename() == "Group";
        Self {
            group: is_group.then(|| entity_id(entity)),
            ..self
        }
    }
}

fn kind(name: &EntityTypeName) -> Option<Kind> {
    match name.basename() {
        "User" => Some(Kind::User),
        "Agent" => Some(Kind::Agent),
        "Gateway" => Some(Kind::Gateway),
        "Reflex" => Some(Kind::Reflex),
        "Account" => Some(Kind::Account),
        "Pheromone" => Some(Kind::Pheromone),
        "Mesh" => Some(Kind::Mesh),
        _ => None,
    }
}

fn entity_id(entity: &EntityUid) -> String {
    entity.id().unescaped().to_owned()
}

/// Comments are the author's notes, which a sidecar has no need to read.
fn without_comments(source: Source) -> Source {
    let mut text = String::with_capacity(source.text.len());
    let mut start = 0;
    for comment in outline(&source).comments {
        text.extend(source.text.get(start..comment.start));
        start = comment.end;
    }
    text.extend(source.text.get(start..));
    Source { text, ..source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicySet;

    const ALL: &str = "permit (principal, action, resource)";

    fn sources(files: &[(&str, &str)]) -> Vec<Source> {
        let source = |(name, text): &(&str, &str)| Source {
            name: (*name).to_owned(),
            text: (*text).to_owned(),
        };
        files.iter().map(source).collect()
    }

    fn statement(scope: &str) -> Statement {
        let text = format!("@id(\"x\") forbid ({scope}) when {{ (true) }};");
        split(&sources(&[("p.cedar", &text)])).unwrap().remove(0)
    }

    #[test]
    fn policies_keep_their_ids_and_strings_and_lose_their_comments() {
        let text = format!(
            "// a \" and a ;\r@permit @id(\"a;//\\\"\\\\\") {ALL};\n@audit {ALL} // why\n;\n// end"
        );
        let plain = format!("{ALL};");
        let files = [
            ("p.cedar", &*text),
            ("a/q.cedar", &plain),
            ("b/q.cedar", &plain),
        ];
        let found = split(&sources(&files)).unwrap();
        let found: Vec<_> = found
            .into_iter()
            .map(|statement| statement.source)
            .collect();
        let expected = sources(&[
            ("p.cedar", &format!("@permit @id(\"a;//\\\"\\\\\") {ALL};")),
            ("p.cedar", &format!("@id(\"p#2\") @audit {ALL} \n;")),
            ("a/q.cedar", &format!("@id(\"a/q#1\") {ALL};")),
            ("b/q.cedar", &format!("@id(\"b/q#1\") {ALL};")),
        ]);
        assert_eq!(found, expected);
        let ids = |files: &[Source]| PolicySet::load(files).unwrap().ids().to_vec();
        assert_eq!(ids(&found), ids(&sources(&files)));
    }

    #[test]
    fn policies_keep_their_order_and_their_line_breaks() {
        let policy = "forbid ( // é \" ;\r\n  principal, //\n  action, resource);";
        let found = split(&sources(&[("é's.cedar", &policy.repeat(12))])).unwrap();
        assert_eq!(found.len(), 12);
        for (number, statement) in (1..).zip(found) {
            let expected =
                format!("@id(\"é's#{number}\") forbid ( \r\n  principal, \n  action, resource);");
            assert_eq!(statement.source.text, expected);
        }
    }

    #[test]
    fn a_constraint_has_what_the_scope_requires() {
        let agent = Some(Kind::Agent);
        for (written, kind, id, group) in [
            ("", None, None, None),
            (r#"== Agent::"own.a""#, agent, Some("own.a"), None),
            (r#"in Agent::"seen""#, agent, Some("seen"), None),
            (r#"== Agent::"ow\u{6e}.a""#, agent, Some("own.a"), None),
            (r#"== (Agent::"own.a")"#, agent, Some("own.a"), None),
            ("is Agent", agent, None, None),
            ("is Mesh", Some(Kind::Mesh), None, None),
            (r#"is Agent in Group::"g""#, agent, None, Some("g")),
            (r#"in Group::"everyone""#, None, None, Some("everyone")),
            (r#"== User::"ada""#, Some(Kind::User), Some("ada"), None),
            (r#"== Reflex::"r""#, Some(Kind::Reflex), Some("r"), None),
            (r#"== Account::"a""#, Some(Kind::Account), Some("a"), None),
            (r#"in Unknown::"a""#, None, None, None),
        ] {
            let expected = Constraint {
                kind,
                id: id.map(str::to_owned),
                group: group.map(str::to_owned),
            };
            let found = statement(&format!("principal {written}, action, resource {written},"));
            assert_eq!(found.principal, expected, "{written}");
            assert_eq!(found.resource, expected, "{written}");
        }
    }

    #[test]
    fn actions_are_listed_as_the_scope_names_them() {
        let actions =
            |written| statement(&format!("principal, action {written}, resource")).actions;
        assert_eq!(actions(""), [""; 0]);
        assert_eq!(actions(r#"== Action::"ask""#), ["ask"]);
        assert_eq!(actions(r#"in Action::"govern""#), ["govern"]);
        assert_eq!(
            actions(r#"in [Action::"audit", Action::"top-consumers"]"#),
            ["audit", "top-consumers"]
        );
    }

    #[test]
    fn a_file_that_cannot_be_parsed_fails_the_whole_set() {
        let valid = format!("{ALL};");
        let files = sources(&[("a.cedar", &valid), ("b.cedar", "forbid (principal")]);
        assert_eq!(split(&files).unwrap_err()[0].source, "b.cedar");
    }
}
