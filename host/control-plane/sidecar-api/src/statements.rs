//! Splits Cedar text into policies, and uses their scopes to select those that a sidecar needs.
//!
//! Invariant: a policy is left out only if its scope rules it out. Conditions are not read, and a
//! scope in a form that is not understood matches everything.

use kgents_engine::deciders::policy::Source;
use kgents_ports::principal::Principal;
use std::collections::HashMap;

/// Actions and groups of actions that no sidecar evaluates.
const NUCLEUS_ONLY: &str = "manage register remove export import teach overrule observe audit \
    stop-request erase hold explain infer propose approve exchange budget balance allocate settle \
    top-consumers signal emit sense mark kubernetes record-event annotate scale";

/// One policy.
#[derive(Debug, PartialEq)]
pub(crate) struct Statement {
    /// The policy text without comments. It always has an `@id`, since default ids depend on position.
    pub source: Source,
    principal: Constraint,
    /// Empty for any action.
    actions: Vec<String>,
    resource: Constraint,
}

/// A scope constraint on the principal or the resource.
#[derive(Debug, Default, PartialEq)]
struct Constraint {
    kind: Option<String>,
    id: Option<String>,
    group: Option<String>,
}

/// The requests that one sidecar evaluates with one policy set.
pub(crate) struct Audience<'a> {
    /// The sidecar's identity, which is the caller of its outbound calls.
    pub who: &'a Principal,
    /// The target of the sidecar's inbound calls, if this policy set governs that agent.
    pub served: Option<&'a str>,
    /// Whether the sidecar has the named agent's card.
    pub has_agent: &'a dyn Fn(&str) -> bool,
    /// The reflexes that the sidecar runs.
    pub reflexes: &'a [&'a str],
    /// Whether the sidecar decides for the original callers of its inbound calls, who can be anyone.
    pub checks_origin: bool,
}

impl Statement {
    /// The policies in a valid set of files.
    pub fn split(sources: &[Source]) -> Vec<Self> {
        let mut files_by_stem = HashMap::<&str, usize>::new();
        for source in sources {
            *files_by_stem.entry(stem(&source.name)).or_default() += 1;
        }
        let mut all = Vec::new();
        for Source { name, text } in sources {
            // INVARIANT: these default ids match those of the policy decider.
            let is_shared = files_by_stem.get(stem(name)).is_some_and(|n| *n > 1);
            let path = name.rsplit_once('.').filter(|_| is_shared);
            let stem = path.map_or(stem(name), |(path, _)| path);
            let tokens = tokens(text);
            let policies = tokens.split_inclusive(|token| *token == ";");
            for (number, policy) in (1..).zip(policies.filter(|policy| policy.last() == Some(&";")))
            {
                all.push(Self::new(name, policy, &format!("{stem}#{number}")));
            }
        }
        all
    }

    fn new(file: &str, tokens: &[&str], default_id: &str) -> Self {
        let words = tokens.iter().filter(|token| !token.trim().is_empty());
        let words: Vec<&str> = words.copied().collect();
        let mut rest = words.as_slice();
        let mut has_id = false;
        while let ["@", name, "(", _, ")", after @ ..] | ["@", name, after @ ..] = rest {
            (rest, has_id) = (after, has_id || *name == "id");
        }
        let [principal, action, resource] = scope(rest).unwrap_or_default();
        let actions = action.iter().filter(|word| word.starts_with('"'));
        let actions: Option<Vec<_>> = actions.map(|word| literal(word)).collect();
        let text = tokens.concat();
        Self {
            source: Source {
                name: file.to_owned(),
                text: if has_id {
                    text.trim().to_owned()
                } else {
                    format!("@id({default_id:?}) {}", text.trim())
                },
            },
            principal: Constraint::new(principal),
            actions: actions.unwrap_or_default(),
            resource: Constraint::new(resource),
        }
    }

    /// Whether it can decide which agents `caller` may list.
    pub fn decides_listing(&self, caller: &Principal) -> bool {
        self.has_action(|action| matches!(action, "list" | "use")) && self.is_about_caller(caller)
    }

    /// Whether it can apply to an outbound call, an inbound call or the action of a reflex.
    pub fn applies(&self, to: &Audience<'_>) -> bool {
        let principal = &self.principal;
        let resource = &self.resource;
        // A client with an SVID is in no other groups.
        let is_of_peers = |group: &str| group == "everyone" || group.starts_with("namespace.");
        let is_of_peer = principal.matches("Agent", |_| true)
            && principal.group.as_deref().is_none_or(is_of_peers);
        let is_inbound = (is_of_peer || to.checks_origin)
            && to
                .served
                .is_some_and(|served| resource.matches("Agent", |name| name == served));
        let is_of_reflex = principal.group.is_none()
            && !to.reflexes.is_empty()
            && principal.matches("Reflex", |name| to.reflexes.contains(&name));
        let has_resource =
            resource.matches("Agent", to.has_agent) || resource.matches("Mesh", |_| true);
        (is_inbound || (has_resource && (is_of_reflex || self.is_about_caller(to.who))))
            && self.has_action(|action| !NUCLEUS_ONLY.split(' ').any(|one| one == action))
    }

    fn is_about_caller(&self, caller: &Principal) -> bool {
        let is_in = |group: &String| group == "everyone" || caller.groups().contains(group);
        self.principal
            .matches("Agent", |name| name == caller.entity())
            && self.principal.group.as_ref().is_none_or(is_in)
    }

    fn has_action(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.actions.is_empty() || self.actions.iter().any(|action| matches(action))
    }
}

impl Constraint {
    fn new(words: &[&str]) -> Self {
        let (kind, rest) = match words {
            [_, "is", kind, rest @ ..] if !kind.starts_with('(') => (Some(*kind), rest),
            [_, rest @ ..] => (None, rest),
            [] => (None, words),
        };
        let (kind, id, group) = match rest {
            [] => (kind, None, None),
            ["in", "Group", ":", ":", group] => (kind, None, literal(group)),
            ["in", kind, ":", ":", id] | ["=", "=", kind, ":", ":", id] => {
                (Some(*kind), literal(id), None)
            }
            _ => (None, None, None),
        };
        let kind = kind.map(str::to_owned);
        Self { kind, id, group }
    }

    fn matches(&self, kind: &str, is_id: impl Fn(&str) -> bool) -> bool {
        self.kind.as_ref().is_none_or(|own| own == kind) && self.id.as_deref().is_none_or(is_id)
    }
}

/// Splits a policy's scope into its principal, action and resource tokens. `words` starts after the
/// annotations.
fn scope<'a>(words: &'a [&'a str]) -> Option<[&'a [&'a str]; 3]> {
    let ["permit" | "forbid", "(", rest @ ..] = words else {
        return None;
    };
    let mut depth = 0_i32;
    let mut parts = rest.split(|word| {
        depth += i32::from(matches!(*word, "(" | "[")) - i32::from(matches!(*word, ")" | "]"));
        depth < 0 || (depth == 0 && *word == ",")
    });
    Some([parts.next()?, parts.next()?, parts.next()?])
}

/// Splits text into string literals, words and single characters, and drops comments.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    while let Some(first) = text.chars().next() {
        let is_comment = text.starts_with("//");
        let end = match first {
            _ if is_comment => text.find(['\n', '\r']),
            '"' => {
                let mut is_escaped = true;
                let closing = text.find(|c| {
                    let was_escaped = is_escaped;
                    is_escaped = !was_escaped && c == '\\';
                    !was_escaped && c == '"'
                });
                closing.map(|at| at + 1)
            }
            _ if is_word(first) => text.find(|c| !is_word(c)),
            _ => Some(first.len_utf8()),
        };
        let (token, rest) = text.split_at(end.unwrap_or(text.len()));
        tokens.extend((!is_comment).then_some(token));
        text = rest;
    }
    tokens
}

/// The value of a string without escapes.
fn literal(word: &str) -> Option<String> {
    let value = word.strip_prefix('"')?.strip_suffix('"')?;
    (!value.contains('\\')).then(|| value.to_owned())
}

/// A file's name without folders and its last extension.
fn stem(name: &str) -> &str {
    let file = name.rsplit(['/', '\\']).next().unwrap_or(name);
    match file.rsplit_once('.') {
        Some((stem, _)) if !stem.is_empty() => stem,
        _ => file,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(files: &[(&str, &str)]) -> Vec<Statement> {
        let source = |(name, text): &(&str, &str)| Source {
            name: (*name).to_owned(),
            text: (*text).to_owned(),
        };
        Statement::split(&files.iter().map(source).collect::<Vec<_>>())
    }

    #[test]
    fn policies_keep_their_ids_and_strings_and_lose_their_comments() {
        let all = "permit (principal, action, resource)";
        let text = format!(
            "// a \" and a ;\r@permit @id(\"a;//\\\"\\\\\") {all};\n@audit {all} // why\n;\n// end"
        );
        let plain = format!("{all};");
        let found = split(&[
            ("p.cedar", &text),
            ("a/q.cedar", &plain),
            ("b/q.cedar", &plain),
        ]);
        let texts: Vec<_> = found.iter().map(|one| one.source.text.clone()).collect();
        assert_eq!(
            texts,
            [
                format!("@permit @id(\"a;//\\\"\\\\\") {all};"),
                format!("@id(\"p#2\") @audit {all} \n;"),
                format!("@id(\"a/q#1\") {all};"),
                format!("@id(\"b/q#1\") {all};"),
            ]
        );
    }

    #[test]
    fn a_policy_is_left_out_only_if_its_scope_rules_it_out() {
        let id = "spiffe://mesh.local/agents/own.a";
        let audience = Audience {
            who: &kgents_peer::identity::principal(id, "mesh.local").unwrap(),
            served: Some("own"),
            has_agent: &|name| matches!(name, "own" | "seen"),
            reflexes: &["guard"],
            checks_origin: false,
        };
        let cases = r#"
            yes principal, action, resource
            yes principal == Agent::"own.a", action, resource == Agent::"seen",
            no  principal == Agent::"own.a", action, resource == Agent::"hidden"
            no  principal == Agent::"other", action, resource in Agent::"seen"
            yes principal == Agent::"other", action, resource == Agent::"own"
            yes principal == Agent::"other", action, resource is Agent
            no  principal == Agent::"other", action, resource is Mesh
            yes principal is Agent in Group::"namespace.a", action, resource == Agent::"seen"
            no  principal in Group::"namespace.b", action, resource == Agent::"seen"
            yes principal in Group::"namespace.b", action, resource == Agent::"own"
            yes principal in Group::"everyone", action == Action::"ask", resource is Mesh
            no  principal in Group::"admins", action, resource
            no  principal == User::"ada", action, resource
            yes principal == Reflex::"guard", action in Action::"govern", resource
            no  principal == Reflex::"other", action, resource
            no  principal, action, resource == Account::"a"
            no  principal, action in [Action::"audit", Action::"budget", Action::"top-consumers"], resource
            yes principal, action in [Action::"audit", Action::"invoke"], resource
            yes principal == Agent::"ow\u{6e}.a", action, resource == Agent::"seen"
            yes principal == (Agent::"own.a"), action, resource == (Agent::"seen")"#;
        for case in cases.trim().lines() {
            let (expected, scope) = case.trim().split_once(' ').unwrap();
            let text = format!("@id(\"x\") forbid ({scope}) when {{ (true) }};");
            let applies = split(&[("p.cedar", &text)])[0].applies(&audience);
            assert_eq!(applies, expected == "yes", "{scope}");
        }
    }
}
