//! Makes an email address in a policy match its person, and refuses a name that no caller can have.
//!
//! Cedar compares entity ids exactly, and one person can have several. So a comparison with
//! `User::"ada@example.com"` becomes a test of a group, which each of her identities is in. An escaped
//! address and a SPIFFE ID get a group too, whose only member is the one user that they name.

use cedar_policy::Policy;
use kgents_caller::{
    CallerName, CallerRef, PrincipalKind, address_key, escape_name, id_key, is_address, is_segment,
    is_spiffe_id,
};
use serde_json::{Value, json};

use crate::expression::{binary, not, parts, walk};
use crate::problem::Mistake;

const USER: &str = "User";
const SPIFFE_ID: &str = "spiffe_id";

/// Returns the policy to evaluate; `None` if that is the one written.
pub(super) fn rewrite(policy: &Policy) -> Result<Option<Policy>, Mistake> {
    let mut has_groups = false;
    for entity in policy.entity_literals() {
        let name = entity.id().unescaped();
        match entity.type_name().basename() {
            USER => has_groups |= group_of(name)?.is_some(),
            "Agent" if name.contains('@') => {
                let message = format!("no agent has the name `{name}`");
                return Err((message, "write `User` for a person"));
            }
            _ => {}
        }
    }
    if !has_groups && !policy.to_string().contains(SPIFFE_ID) {
        return Ok(None);
    }
    let complex = |error: &dyn std::fmt::Display| (error.to_string(), "simplify the condition");
    let mut json = policy.to_json().map_err(|error| complex(&error))?;
    check_spiffe_ids(&json)?;
    if !has_groups {
        return Ok(None);
    }
    if let Some(scope) = json.get_mut("principal")
        && let Some(group) = group_in(scope.pointer("/in/entity").or(scope.get("entity")))
        && scope.get("entity_type").is_none_or(|kind| kind == USER)
    {
        *scope = json!({ "op": "is", "entity_type": USER, "in": { "entity": group } });
    }
    if let Some(conditions) = json.get_mut("conditions") {
        rewrite_comparisons(conditions);
    }
    check_remaining(&json)?;
    let rewritten = Policy::from_json(Some(policy.id().clone()), json);
    rewritten.map(Some).map_err(|error| complex(&error))
}

/// The group of the users that a name stands for; `None` if it is exactly one user's id.
fn group_of(name: &str) -> Result<Option<String>, Mistake> {
    if is_segment(name) {
        return Ok(is_address(name).then(|| id_key(name)));
    }
    let typed = name.parse::<CallerName>().ok();
    let typed = typed.filter(|typed| typed.as_str() == name);
    let id = typed.as_ref().and_then(|typed| typed.id("any", &[]).ok());
    let id = id.filter(|id| id.kind() == PrincipalKind::User);
    let is_bare = typed.is_some_and(|typed| typed.kind().is_none());
    let is_one_address = name.split_once('@').is_some_and(|(mailbox, domain)| {
        let is_foreign = |c: char| c.is_whitespace() || "*,;<>:".contains(c);
        !mailbox.is_empty() && !domain.is_empty() && !name.contains(is_foreign)
    });
    match id {
        Some(id) if is_spiffe_id(name) => Ok(Some(id_key(id.as_str()))),
        Some(_) if is_bare && is_one_address => Ok(Some(address_key(name))),
        Some(id) if !is_bare && is_address(name) => Ok(Some(id_key(id.name()))),
        _ if name.contains('*') || name.starts_with('@') => Err((
            format!("`{name}` is not the name of one user"),
            "name a group, or test `principal.spiffe_id like \"*_40example.com\"`",
        )),
        id => {
            let spelling = match id {
                Some(id) => id.name().to_owned(),
                None => CallerRef::of(name).map_or_else(
                    || format!("oauth.{}", escape_name(name)),
                    |caller| caller.name().to_owned(),
                ),
            };
            Err((
                format!("no user has the name `{name}`; did you mean `{spelling}`?"),
                "write an email address, or the id that `kgents access grant --user NAME --dry-run` prints",
            ))
        }
    }
}

/// The group that replaces an entity in Cedar's JSON format, if it is such a user.
fn group_in(entity: Option<&Value>) -> Option<Value> {
    let group = group_of(user_name(entity?)?).ok()??;
    Some(json!({ "type": "Group", "id": group }))
}

fn user_name(entity: &Value) -> Option<&str> {
    let is_user = entity.get("type")? == USER;
    entity.get("id")?.as_str().filter(|_| is_user)
}

/// Like [`group_in`], for an expression.
fn group_literal(expression: &Value) -> Option<Value> {
    let group = group_in(expression.pointer("/Value/__entity"))?;
    Some(json!({ "Value": { "__entity": group } }))
}

fn rewrite_comparisons(conditions: &mut Value) {
    let mut pending = vec![conditions];
    while let Some(value) = pending.pop() {
        if let Some(test) = membership(value) {
            *value = test;
        }
        match value {
            Value::Array(elements) => pending.extend(elements),
            Value::Object(members) => pending.extend(members.values_mut()),
            _ => {}
        }
    }
}

/// The test of groups that replaces a comparison with such users.
fn membership(expression: &Value) -> Option<Value> {
    let (operator, operands) = parts(expression)?;
    let left = operands.get("left")?;
    if operator == "is" {
        let test = within(left, operands.get("in")?)?;
        let kind = json!({ "is": { "left": left, "entity_type": operands.get("entity_type")? } });
        return Some(binary("&&", kind, test));
    }
    let right = operands.get("right")?;
    let equal = || {
        let one_way =
            |member: &Value, user| Some(binary("in", member.clone(), group_literal(user)?));
        one_way(left, right).or_else(|| one_way(right, left))
    };
    match operator {
        "==" => equal(),
        "!=" => equal().map(not),
        "in" => within(left, right),
        "contains" if left.get("Set").is_some() => within(right, left),
        _ => None,
    }
}

/// Rewrites `member in users`, for one user or a set. Cedar's sets have elements of one type.
fn within(member: &Value, users: &Value) -> Option<Value> {
    let test = |right| binary("in", member.clone(), right);
    let Some(elements) = users.get("Set").and_then(Value::as_array) else {
        return group_literal(users).map(test);
    };
    let groups: Vec<Value> = elements.iter().filter_map(group_literal).collect();
    if groups.is_empty() {
        return None;
    }
    let in_groups = test(json!({ "Set": groups }));
    let others = elements.iter().filter(|user| group_literal(user).is_none());
    let others: Vec<&Value> = others.collect();
    if others.is_empty() {
        return Some(in_groups);
    }
    Some(binary("||", in_groups, test(json!({ "Set": others }))))
}

/// Refuses an address in an expression that could not be rewritten, where it would match nobody.
fn check_remaining(policy: &Value) -> Result<(), Mistake> {
    let mut found = None;
    walk(policy, |entity| {
        found = found.or(user_name(entity).filter(|name| name.contains('@')));
    });
    found.map_or(Ok(()), |name| {
        Err((
            format!("the address `{name}` matches no user in this expression"),
            "compare it with `==`, `!=`, `in` or `[…].contains(…)`, as in `principal == User::\"…\"`",
        ))
    })
}

/// Refuses a comparison of `spiffe_id` with a text that has an `@`.
fn check_spiffe_ids(policy: &Value) -> Result<(), Mistake> {
    let is_id = |side: &Value| {
        side.pointer("/./attr")
            .is_some_and(|name| name == SPIFFE_ID)
    };
    let mut has_at = false;
    walk(policy, |operands| {
        let mut sides = ["left", "right"].into_iter();
        if sides.any(|side| operands.get(side).is_some_and(is_id)) {
            walk(operands, |value| {
                let text = value.get("Literal").or(value.get("Value"));
                has_at |= text
                    .and_then(Value::as_str)
                    .is_some_and(|text| text.contains('@'));
            });
        }
    });
    if has_at {
        let message = format!("no `{SPIFFE_ID}` contains `@`");
        return Err((
            message,
            "write `_40` for `@`, or compare with `User::\"ADDRESS\"`",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kgents_caller::{POSSIBLE_GROUP, address_key};

    use crate::{Attribute, Kind, PolicySet, Query, Source, Subject, Value, split};

    const ALL: &str = "permit (principal, action, resource);";
    const HERS: [&str; 3] = [
        "dev_40example.com",
        "oauth.Dev_40Example.com",
        "k8s.dev_40example.com",
    ];
    /// Each is true for her alone, as `WHO` and `DEV`.
    const TESTS: [&str; 8] = [
        "WHO == DEV",
        "DEV == WHO",
        "!(WHO != DEV)",
        "WHO in DEV",
        "WHO is User in DEV",
        r#"WHO in [User::"kim", DEV]"#,
        r#"WHO is User && [DEV, User::"kim@example.com"].contains(WHO)"#,
        "if WHO == DEV then true else false",
    ];

    fn sources(text: &str) -> [Source; 1] {
        [Source {
            name: "p.cedar".to_owned(),
            text: text.replace("DEV", r#"User::"dev@EXAMPLE.com""#),
        }]
    }

    fn allows(text: &str, subject: &Subject, context: Vec<Attribute>) -> bool {
        let set = PolicySet::load(&sources(text)).unwrap_or_else(|why| panic!("{text}: {why:?}"));
        let query = Query {
            action: "invoke".to_owned(),
            resource_kind: Kind::Agent,
            resource_id: "payroll".to_owned(),
            resource_groups: Vec::new(),
            resource_attributes: Vec::new(),
            context,
        };
        let queries = [query];
        let verdict = set.evaluate(subject, &queries).remove(0);
        assert_eq!(verdict.errors, [""; 0], "{text}");
        let remote = PolicySet::load(&set.slice(subject, &queries)).unwrap();
        assert_eq!(
            remote.evaluate(subject, &queries)[0].allowed,
            verdict.allowed
        );
        verdict.allowed
    }

    fn caller(kind: Kind, id: &str, groups: &[String]) -> Subject {
        Subject {
            kind,
            id: id.to_owned(),
            groups: groups.to_vec(),
            attributes: Vec::new(),
        }
    }

    /// Checks in each place of a policy whether her `permit` and her `forbid` apply to a user.
    #[track_caller]
    fn check(id: &str, groups: &[String], is_permitted: bool, is_forbidden: bool) {
        let user = caller(Kind::User, id, groups);
        let agent = caller(Kind::Agent, "assistant", &[]);
        let chain = [
            ("on_behalf_of", Value::Text(id.to_owned())),
            ("on_behalf_of.groups", Value::Texts(groups.to_vec())),
        ];
        let chain = chain.map(|(name, value)| Attribute {
            name: name.to_owned(),
            value,
        });
        let mut cases = Vec::new();
        for scope in ["== DEV", "in DEV", "is User in DEV"] {
            cases.push((format!("(principal {scope}, action, resource);"), false));
        }
        let scope = r#"(principal, action == Action::"invoke", resource)"#;
        for test in TESTS {
            let own = test.replace("WHO", "principal");
            cases.push((format!("{scope} when {{ {own} }};"), false));
            let tool = "context has tool || !(context has prompt)";
            cases.push((
                format!("{scope} when {{ {tool} }} when {{ {own} }};"),
                false,
            ));
            let origin = test.replace("WHO", "context.on_behalf_of");
            let when = format!("context has on_behalf_of && ({origin})");
            cases.push((format!("{scope} when {{ {when} }};"), true));
        }
        for (policy, has_chain) in cases {
            let allows = |text: String| {
                if has_chain {
                    allows(&text, &agent, chain.to_vec())
                } else {
                    allows(&text, &user, Vec::new())
                }
            };
            assert_eq!(allows(format!("permit {policy}")), is_permitted, "{policy}");
            assert_eq!(
                allows(format!("{ALL} forbid {policy}")),
                !is_forbidden,
                "{policy}"
            );
        }
    }

    #[test]
    fn an_address_matches_each_of_her_names_and_nobody_else() {
        for id in HERS {
            check(id, &[], true, true);
        }
        check("oauth.4711", &[address_key("dev@example.com")], true, true);
        check("oauth.eve_40example.com", &[], false, false);
    }

    #[test]
    fn an_address_without_proof_is_only_forbidden() {
        let claimed = format!("{POSSIBLE_GROUP}{}", address_key("dev@example.com"));
        check("oauth.4711", &[claimed], false, true);
        check(
            "spiffe://eu/users/oauth.dev_40example.com",
            &[],
            false,
            true,
        );
    }

    #[test]
    fn a_name_with_its_source_is_one_user_in_any_case() {
        for (name, expected) in [
            ("Dev_40example.com", [true, false, false]),
            ("users/dev@example.com", [true, false, false]),
            ("oauth.dev_40example.com", [false, true, false]),
            ("oauth.dev@example.com", [false, true, false]),
            ("k8s.Dev@example.com", [false, false, true]),
        ] {
            let text = format!("permit (principal == User::{name:?}, action, resource);");
            let found = HERS.map(|id| allows(&text, &caller(Kind::User, id, &[]), Vec::new()));
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn a_name_that_matches_nobody_is_refused_with_its_spelling() {
        for (test, expected) in [
            (r#"principal == User::"auth0|17""#, "`oauth.auth0_7c17`"),
            (
                r#"principal == User::"oauth.auth0|17""#,
                "`oauth.auth0_7c17`",
            ),
            (
                r#"principal == User::"k8s.system:admin""#,
                "`k8s.system_3aadmin`",
            ),
            (r#"principal == User::"users/kim""#, "`kim`"),
            (r#"principal == User::"*@example.com""#, "_40example.com"),
            (r#"principal == User::" dev@example.com""#, "no user has"),
            (r#"principal == Agent::"dev@example.com""#, "write `User`"),
            ("[DEV].containsAny([principal])", "compare it with"),
            (
                r#"principal has spiffe_id && principal.spiffe_id like "*@a""#,
                "`_40`",
            ),
        ] {
            let text = format!("forbid (principal, action, resource) when {{ {test} }};");
            let problems = PolicySet::load(&sources(&text)).unwrap_err();
            assert!(format!("{problems:?}").contains(expected), "{problems:?}");
        }
    }

    #[test]
    fn sidecars_get_the_policy_as_it_is_written() {
        let text = "forbid (principal == DEV, action, resource);";
        let statement = split(&sources(text)).unwrap().remove(0);
        assert!(statement.source.text.contains("dev@EXAMPLE.com"));
        assert_eq!(statement.principal.kind, Some(Kind::User));
    }
}
