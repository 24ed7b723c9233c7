//! Compares the tools and arguments that a policy reads with those that its servers declare.

use serde_json::{Value, json};

use super::names::{compared, split};
use super::{Mesh, Parsed, Review, argument_name};
use crate::comparison::{Comparison, Test, View};
use crate::condition::Call;
use crate::expression::{ARGUMENTS, argument_paths, attribute, binary, context, is_search, not};
use crate::spelling::is_like;

/// A schema's references are followed at most this often for one argument.
const STEPS_MAX: usize = 256;
/// Arguments that usually have the same effect.
const FAMILIES: [&[&str]; 3] = [
    &["path", "paths", "source", "destination"],
    &["to", "cc", "bcc", "recipients"],
    &["url", "urls"],
];

/// Each server's name, and its lists if they are known.
pub(super) struct Servers<'a>(Option<Vec<(&'a str, Option<Value>)>>);

/// The schemas of the arguments that a policy reads, for each tool.
#[derive(Default)]
pub(super) struct Declarations<'a>(Vec<Declaration<'a>>);

struct Declaration<'a> {
    atom: &'a Value,
    tool: &'a str,
    /// The schemas that a value may match, or each element of a list. None if it is not declared.
    schemas: Vec<&'a Value>,
    is_list: bool,
}

impl<'a> Servers<'a> {
    pub fn parse(mesh: &'a Mesh) -> Self {
        let parse = |(name, lists): &'a (String, Option<String>)| {
            (
                name.as_str(),
                lists
                    .as_deref()
                    .and_then(|it| serde_json::from_str(it).ok()),
            )
        };
        Self(
            mesh.servers
                .as_ref()
                .map(|all| all.iter().map(parse).collect()),
        )
    }

    /// Checks a policy's tools, prompts and arguments, unless a server in its scope has not listed them.
    pub fn check(&'a self, review: &mut Review<'a>, policies: &[Parsed<'_>]) -> Declarations<'a> {
        let policy = review.policy;
        let agent = policy.entity("resource").map(|(_, name)| name);
        let in_scope = |all: &'a Vec<(&str, Option<Value>)>| -> Option<Vec<&'a Value>> {
            let servers = all
                .iter()
                .filter(|(name, _)| agent.is_none_or(|it| it == *name));
            servers.map(|(_, lists)| lists.as_ref()).collect()
        };
        let Some(servers) = self.0.as_ref().and_then(in_scope) else {
            return Declarations::default();
        };
        let items = |field| -> Vec<(&'a str, &'a Value)> {
            let items = servers.iter().flat_map(|lists| list(lists, field));
            items
                .filter_map(|item| Some((item.get("name")?.as_str()?, item)))
                .collect()
        };
        let tools = items("tools");
        let prompts = items("prompts");
        for (kind, items) in [("tool", &tools), ("prompt", &prompts)] {
            check_items(review, kind, items);
        }
        let mut declarations = Declarations::default();
        for (tool, definition) in tools {
            let schema = definition.get("inputSchema").unwrap_or(&Value::Null);
            for (atom, _) in policy.condition.for_call(Call::Tool(tool)).1 {
                if let [(_, path)] = argument_paths(atom).as_slice() {
                    check_family(review, policies, path, (tool, schema));
                    let (schemas, is_list) = declared(schema, path);
                    declarations.0.push(Declaration {
                        atom,
                        tool,
                        schemas,
                        is_list,
                    });
                }
            }
        }
        let prompt_arguments = prompts.iter().flat_map(|(_, it)| list(it, "arguments"));
        let prompt_arguments: Vec<_> = prompt_arguments
            .filter_map(|it| it.get("name")?.as_str())
            .collect();
        for (atom, is_positive) in policy.condition.atoms() {
            declarations.check(review, atom, is_positive, &prompt_arguments);
        }
        declarations
    }
}

fn check_items(review: &mut Review<'_>, kind: &str, items: &[(&str, &Value)]) {
    let exists = |pattern: &str| items.iter().any(|(name, _)| is_like(name, &split(pattern)));
    for pattern in compared(review, kind).into_iter().filter(|it| !exists(it)) {
        let mut message =
            format!("names the {kind} `{pattern}`, which no MCP server in its scope has");
        if let Some((_, own)) = pattern.split_once("__").filter(|(_, own)| exists(own)) {
            message.push_str("; policies use the name without the prefix of /mcp");
            review.replace(&json!({ "Value": pattern }), &json!({ "Value": own }));
        }
        review.warn(message);
    }
}

/// Reports an argument of a tool that no policy reads, although this one reads another like it.
fn check_family(
    review: &mut Review<'_>,
    policies: &[Parsed<'_>],
    path: &[String],
    (tool, schema): (&str, &Value),
) {
    let name = path.join(".");
    let rules = policies.iter().filter_map(|it| it.located.rule.as_ref());
    let family = FAMILIES.into_iter().find(|it| it.contains(&name.as_str()));
    for other in family.unwrap_or_default() {
        let is_declared = schema
            .get("properties")
            .is_some_and(|it| it.get(other).is_some());
        if is_declared
            && !rules
                .clone()
                .any(|rule| rule.summary.arguments.contains(*other))
        {
            review.warn(format!(
                "tests `{name}`, but no policy tests `{other}` of the tool `{tool}`"
            ));
        }
    }
}

impl<'a> Declarations<'a> {
    fn of<'s>(&'s self, atom: &'s Value) -> impl Iterator<Item = &'s Declaration<'a>> {
        self.0.iter().filter(move |it| it.atom == atom)
    }

    /// The values that the tools accept for an atom's argument, if all list them.
    fn values(&self, atom: &Value) -> Option<Vec<&'a Value>> {
        let schemas = self.of(atom).flat_map(|it| it.schemas.iter().copied());
        let values = schemas
            .map(|it| it.get("enum")?.as_array())
            .collect::<Option<Vec<_>>>()?;
        (!values.is_empty()).then(|| values.into_iter().flatten().collect())
    }

    /// Whether an atom uses `contains` on what every tool declares as a string.
    pub fn searches_text(&self, atom: &Value) -> bool {
        let is_string = |schema: &&Value| schema.get("type").is_some_and(|it| it == "string");
        let mut tools = self.of(atom).filter(|it| !it.schemas.is_empty()).peekable();
        is_search(atom)
            && tools.peek().is_some()
            && tools.all(|it| !it.is_list && it.schemas.iter().all(is_string))
    }

    pub fn is_enum(&self, atom: &Value) -> bool {
        self.values(atom).is_some()
    }

    fn check(&self, review: &mut Review<'_>, atom: &Value, is_positive: bool, of_prompts: &[&str]) {
        let paths = argument_paths(atom);
        let [(_, path)] = paths.as_slice() else {
            return;
        };
        let name = path.join(".");
        let (lacking, having): (Vec<_>, Vec<_>) =
            self.of(atom).partition(|it| it.schemas.is_empty());
        if having.is_empty() && !lacking.is_empty() && !of_prompts.contains(&name.as_str()) {
            review.warn(format!(
                "names the argument `{name}`, which no tool that it applies to has"
            ));
        }
        let compared = review.policy.comparison(atom, is_positive);
        let Some(compared) = compared.filter(|_| !having.is_empty()) else {
            return;
        };
        let is_guard = |(other, _): &(&Value, bool)| {
            other.get("has").is_some()
                && argument_paths(other)
                    .iter()
                    .any(|it| it.1.first() == path.first())
        };
        if let Some(first) = lacking
            .first()
            .filter(|_| !review.policy.condition.atoms().iter().any(is_guard))
        {
            let is_new = review.warn(format!(
                "reads `{name}` without a test of `has` or of the tool, so it refuses every call of `{}`, which has no such argument",
                first.tool
            ));
            if is_new && is_positive && compared.strict_result {
                let guard = json!({ "has": { "left": context(), "attr": compared.path } });
                review.replace(atom, &binary("&&", guard, atom.clone()));
            }
        }
        self.check_type(review, atom, &compared, &having);
    }

    fn check_type(
        &self,
        review: &mut Review<'_>,
        atom: &Value,
        compared: &Comparison,
        tools: &[&Declaration<'_>],
    ) {
        let (name, Some((test, is_denylist))) =
            (argument_name(compared), compared.signed_tests().next())
        else {
            return;
        };
        let accepts = |kind| {
            tools
                .iter()
                .flat_map(|it| &it.schemas)
                .any(|it| has_type(it, kind))
        };
        let (kind, literals) = match test {
            Test::Like(_) => ("string", [].as_slice()),
            Test::Order(..) if accepts("string") => return,
            Test::Order(..) => ("number", [].as_slice()),
            Test::OneOf(literals) => match literals.first() {
                Some(Value::Bool(_)) => ("boolean", literals.as_slice()),
                Some(Value::Number(_)) => ("number", literals.as_slice()),
                _ => ("string", literals.as_slice()),
            },
        };
        let is_written = compared.view == View::Written;
        if !accepts(kind) {
            review.warn(format!(
                "compares `{name}` as a {kind}, which is not its type in the tool's schema"
            ));
            let converted = |literal: &Value| match literal {
                Value::String(text) => serde_json::from_str::<Value>(text)
                    .ok()
                    .filter(|it| it.is_i64() || it.is_boolean()),
                other => accepts("string").then(|| other.to_string().into()),
            };
            let mut safe = atom.clone();
            for (old, new) in literals.iter().filter_map(|it| Some((it, converted(it)?))) {
                super::replace(
                    &mut safe,
                    &json!({ "Value": old }),
                    &json!({ "Value": new }),
                );
            }
            return review.replace(atom, &safe);
        }
        let values = self.values(atom).filter(|_| is_written);
        for literal in literals
            .iter()
            .filter(|it| values.as_ref().is_some_and(|all| !all.contains(it)))
        {
            review.warn(format!("compares `{name}` with {literal}, which is not among its values in the tool's schema"));
        }
        let is_scalar_test = ["/==", "/!=", "/contains/left/Set"]
            .iter()
            .any(|it| atom.pointer(it).is_some());
        if is_scalar_test && is_written && !is_denylist && tools.iter().all(|it| it.is_list) {
            review.warn(format!(
                "compares the list `{name}` with a single value, which never matches"
            ));
            let access = compared
                .path
                .iter()
                .skip(1)
                .fold(attribute(context(), ARGUMENTS), |of, it| attribute(of, it));
            let allowed = Vec::from_iter(literals.iter().map(|it| json!({ "Value": it })));
            let safe = binary("containsAll", json!({ "Set": allowed }), access);
            let safe = if atom.get("!=").is_some() {
                not(safe)
            } else {
                safe
            };
            review.replace(atom, &safe);
        }
    }
}

/// The schemas at a path, without `null`, and whether the value is a list.
fn declared<'a>(root: &'a Value, path: &[String]) -> (Vec<&'a Value>, bool) {
    let mut found = Vec::new();
    let mut is_list = false;
    let mut pending = vec![(root, path)];
    for _ in 0..STEPS_MAX {
        let Some((schema, path)) = pending.pop() else {
            return (found, is_list);
        };
        let referenced = schema
            .get("$ref")
            .and_then(|to| root.pointer(to.as_str()?.strip_prefix('#')?));
        let parts = ["anyOf", "oneOf", "allOf"]
            .into_iter()
            .flat_map(|keyword| list(schema, keyword));
        let before = pending.len();
        pending.extend(
            referenced
                .into_iter()
                .chain(parts)
                .chain(schema.get("items"))
                .map(|it| (it, path)),
        );
        is_list |= path.is_empty() && schema.get("items").is_some();
        let properties = schema
            .get("properties")
            .filter(|_| schema.get("patternProperties").is_none());
        match (path.split_first(), properties) {
            (Some((name, rest)), Some(properties)) => {
                pending.extend(properties.get(name).map(|it| (it, rest)))
            }
            _ if pending.len() > before || schema.get("type").is_some_and(|it| it == "null") => {}
            (None, _) => found.push(schema),
            // A free-form object can have any member.
            (Some(_), None) => found.extend(has_type(schema, "object").then_some(&Value::Null)),
        }
    }
    (vec![&Value::Null], false)
}

/// Whether a schema accepts values of a JSON type. A list without `items` can have any.
fn has_type(schema: &Value, kind: &str) -> bool {
    let is_kind = |it: &Value| it == kind || it == "array" || (kind == "number" && it == "integer");
    schema
        .get("type")
        .is_none_or(|it| is_kind(it) || list(schema, "type").iter().any(is_kind))
}

fn list<'a>(holder: &'a Value, field: &str) -> &'a [Value] {
    let elements = holder.get(field).and_then(Value::as_array);
    elements.map(Vec::as_slice).unwrap_or_default()
}
