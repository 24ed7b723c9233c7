//! Parses and validates policy files, collecting every problem.

mod regions;
mod user_names;

use std::collections::{BTreeMap, HashMap, HashSet};

use cedar_policy::{
    ActionConstraint, EntityUid, Policy, PolicyId, PolicySet, ValidationError, ValidationMode,
    ValidationWarning, Validator,
};
use miette::Diagnostic;

use crate::limits::{POLICIES_MAX, outline};
use crate::policy_id::id_of;
use crate::problem::{Mistake, Problem, Source};
use crate::query::{DEFAULT_DENY, POLICY_ERROR};
use crate::schema::Vocabulary;
use crate::tool_rule::ToolRule;

/// The action group `use`, and its actions.
const USE: [&str; 6] = ["use", "list", "route", "invoke", "read-task", "cancel-task"];

/// Longest policy id in bytes: it is written into every audit event.
pub const ID_BYTES_MAX: usize = 128;

/// A policy and where it is written.
pub(crate) struct LocatedPolicy<'a> {
    pub source: &'a Source,
    /// Its first byte in the text.
    pub offset: usize,
    /// The policy as it is evaluated.
    pub policy: Policy,
    /// The policy as it is written, if its names of users or its tests of regions had to be rewritten.
    original: Option<Policy>,
    pub rule: Option<ToolRule>,
}

impl LocatedPolicy<'_> {
    /// The policy as it is written.
    pub fn written(&self) -> &Policy {
        self.original.as_ref().unwrap_or(&self.policy)
    }

    pub fn line(&self) -> u32 {
        self.source.line_at(self.offset)
    }
}

/// Parses and strictly validates the files. The policies come sorted by id.
/// All problems of all files are reported together, in the order of the files.
pub(crate) fn load<'a>(
    vocabulary: &Vocabulary,
    sources: &'a [Source],
) -> Result<Vec<LocatedPolicy<'a>>, Vec<Problem>> {
    let mut problems = Vec::new();
    let mut policies = BTreeMap::new();
    for file in read_files(sources) {
        match file {
            Ok(placed) => admit(placed, &mut policies, &mut problems),
            Err(found) => problems.extend(found),
        }
    }
    problems.extend(validate(vocabulary, &policies));
    if problems.is_empty() {
        return Ok(policies.into_values().collect());
    }
    let order: HashMap<&str, usize> = sources
        .iter()
        .enumerate()
        .rev()
        .map(|(place, source)| (source.name.as_str(), place))
        .collect();
    problems.sort_by_cached_key(|problem| {
        (
            order.get(problem.source.as_str()).copied(),
            problem.line,
            problem.message.clone(),
        )
    });
    problems.dedup();
    Err(problems)
}

/// Checks the limits of each file, parses it and names its policies. It does not validate them.
pub(crate) fn read_files(
    sources: &[Source],
) -> impl Iterator<Item = Result<Vec<LocatedPolicy<'_>>, Vec<Problem>>> {
    let mut files_by_stem: BTreeMap<&str, usize> = BTreeMap::new();
    for source in sources {
        *files_by_stem.entry(source.stem()).or_default() += 1;
    }
    let mut statements = 0;
    sources.iter().map(move |source| {
        let outline = outline(source);
        let before = statements;
        statements += outline.statements;
        if !outline.problems.is_empty() {
            Err(outline.problems)
        } else if statements > POLICIES_MAX {
            // Report this once, for the file that crossed the limit.
            let crossed = before <= POLICIES_MAX;
            Err(crossed.then(|| too_many(source)).into_iter().collect())
        } else {
            let is_shared = files_by_stem
                .get(source.stem())
                .is_some_and(|count| *count > 1);
            let path_stem = source
                .name
                .rsplit_once('.')
                .filter(|_| is_shared)
                .map(|(stem, _)| stem);
            read(source, path_stem.unwrap_or(source.stem()))
        }
    })
}

fn too_many(source: &Source) -> Problem {
    let message = format!("this file brings the total above {POLICIES_MAX} policies");
    let hint = "use groups instead of individual principals, so that one policy covers many";
    Problem::new(source, None, message, hint)
}

/// Parses one file and names its policies.
///
/// `stem` is the id prefix for policies without an `@id`.
fn read<'a>(source: &'a Source, stem: &str) -> Result<Vec<LocatedPolicy<'a>>, Vec<Problem>> {
    let parsed: PolicySet = source
        .text
        .parse()
        .map_err(|errors: cedar_policy::ParseErrors| {
            let problem = |error| Problem::from_cedar(source, None, error);
            errors
                .iter()
                .map(|error| problem(error))
                .collect::<Vec<_>>()
        })?;
    let mut placed = Vec::with_capacity(parsed.num_of_policies());
    let mut problems = Vec::new();
    for template in parsed.templates() {
        let line = template
            .as_ref()
            .loc()
            .map(|loc| source.line_at(loc.start()));
        let message = "policy templates are not supported".to_owned();
        let hint = "write `==` or `in` and an entity instead of `?principal` and `?resource`";
        problems.push(Problem::new(source, line, message, hint));
    }
    for policy in parsed.policies() {
        let offset = policy.as_ref().loc().map_or(0, |loc| loc.start());
        let analyzed = name(stem, policy).and_then(|id| {
            check_approval(policy)?;
            let written = policy.new_id(PolicyId::new(id));
            let with_users = user_names::rewrite(&written)?;
            let with_regions = regions::rewrite(with_users.as_ref().unwrap_or(&written))?;
            let (policy, original) = match with_regions.or(with_users) {
                Some(rewritten) => (rewritten, Some(written)),
                None => (written, None),
            };
            let rule = ToolRule::of(&policy)?;
            Ok((policy, original, rule))
        });
        match analyzed {
            Ok((policy, original, rule)) => placed.push(LocatedPolicy {
                source,
                offset,
                policy,
                original,
                rule,
            }),
            Err((message, hint)) => {
                let line = Some(source.line_at(offset));
                problems.push(Problem::new(source, line, message, hint));
            }
        }
    }
    if problems.is_empty() {
        Ok(placed)
    } else {
        Err(problems)
    }
}

/// The policy's `@id`, else `<file stem>#<number from 1>`.
fn name(stem: &str, policy: &Policy) -> Result<String, Mistake> {
    let id = match policy.annotation("id") {
        Some(id) => id.to_owned(),
        None => format!("{stem}#{}", number(policy)),
    };
    // Reject variants of `@shadow`: a trial policy could be enforced by mistake, or vice versa.
    let is_mistaken = |(key, value): (&str, &str)| {
        key.eq_ignore_ascii_case("shadow") && (key, value) != ("shadow", "")
    };
    if policy.annotations().any(is_mistaken) {
        return Err((
            "this is not the annotation `@shadow`".to_owned(),
            "write it in lower case, without a value",
        ));
    }
    if id.is_empty() {
        let message = "the `@id` is empty".to_owned();
        return Err((
            message,
            "give it a name, such as `@id(\"allow-translator\")`, or remove the annotation",
        ));
    }
    if id.len() > ID_BYTES_MAX {
        let message = format!("the id `{id}` is longer than {ID_BYTES_MAX} bytes");
        return Err((message, "give the policy a shorter `@id`"));
    }
    if id.chars().any(char::is_control) {
        let message = format!("the id {id:?} has a control character");
        return Err((
            message,
            "give the policy an `@id` of letters, digits and dashes",
        ));
    }
    if id == DEFAULT_DENY || id == POLICY_ERROR {
        let message = format!("the id `{id}` is reserved");
        return Err((message, "give the policy another `@id`"));
    }
    Ok(id)
}

/// Refuses an `@approval` that would not hold the calls that its policy matches.
fn check_approval(policy: &Policy) -> Result<(), Mistake> {
    let is_similar = |key: &str| key.to_ascii_lowercase().trim_end_matches('s') == "approval";
    let Some((key, _)) = policy.annotations().find(|(key, _)| is_similar(key)) else {
        return Ok(());
    };
    let actions = match policy.action_constraint() {
        ActionConstraint::Any => Vec::new(),
        ActionConstraint::Eq(action) => vec![action],
        ActionConstraint::In(actions) => actions,
    };
    let is_one_of = |names: &[&str], action: &EntityUid| names.contains(&action.id().unescaped());
    let holds_calls = actions
        .iter()
        .any(|action| is_one_of(&["invoke", "use"], action))
        && actions.iter().all(|action| is_one_of(&USE, action));
    let (message, hint) = if key != "approval" {
        (
            "this is not the annotation `@approval`",
            "write it in lower case, in the singular",
        )
    } else if !holds_calls {
        (
            "`@approval` applies only to calls of agents",
            "write `action == Action::\"invoke\"`",
        )
    } else {
        return Ok(());
    };
    Err((message.to_owned(), hint))
}

/// Returns the policy's 1-based position in its file, from Cedar's ids `policy0`, `policy1`, ….
fn number(policy: &Policy) -> usize {
    let id: &str = policy.id().as_ref();
    let place = id
        .strip_prefix("policy")
        .and_then(|place| place.parse::<usize>().ok());
    place.map_or(1, |place| place + 1)
}

/// Adds one file's policies to `policies`, and reports those with a duplicate id.
fn admit<'a>(
    placed: Vec<LocatedPolicy<'a>>,
    policies: &mut BTreeMap<String, LocatedPolicy<'a>>,
    problems: &mut Vec<Problem>,
) {
    for placed in placed {
        let id = id_of(&placed.policy);
        let Some(first) = policies.get(&id) else {
            policies.insert(id, placed);
            continue;
        };
        let file = &first.source.name;
        let line = first.line();
        let message = format!("the id `{id}` is already used by the policy at {file}:{line}");
        let hint = "ids identify policies in audit events: give each policy a unique `@id`";
        let mut problem = Problem::new(placed.source, Some(placed.line()), message, hint);
        problem.policy = Some(id);
        problems.push(problem);
    }
}

/// Runs Cedar's strict validator. Warnings count as errors if the policy can never apply or its
/// text is visually misleading. Mixed-script strings are allowed, because real names use them.
fn validate(
    vocabulary: &Vocabulary,
    policies: &BTreeMap<String, LocatedPolicy<'_>>,
) -> Vec<Problem> {
    let mut set = PolicySet::new();
    let mut problems = Vec::new();
    for placed in policies.values() {
        let rule = placed.rule.as_ref();
        let policy = rule.map_or(placed.written(), |rule| &rule.for_validation);
        if let Err(error) = set.add(policy.clone()) {
            problems.push(Problem::from_cedar(placed.source, None, &error));
        }
    }
    let mut blame = |id: &PolicyId, found: &dyn Diagnostic, hint: Option<String>| {
        let id: &str = id.as_ref();
        if let Some(placed) = policies.get(id) {
            let mut problem = Problem::from_cedar(placed.source, Some(id), found);
            problem.line.get_or_insert_with(|| placed.line());
            problem.hint = hint.or(problem.hint);
            problems.push(problem);
        }
    };
    let validator = Validator::new(vocabulary.schema.clone());
    let found = validator.validate(&set, ValidationMode::Strict);
    // Report one kind of finding per policy: errors first, then the most specific warning.
    let mut blamed = HashSet::new();
    for error in found.validation_errors() {
        blamed.insert(error.policy_id());
        // Cedar's suggestion for an unknown action is unreliable, so list the valid actions.
        let unknown = matches!(error, ValidationError::UnrecognizedActionId(_));
        let hint = unknown.then(|| format!("the actions are {}", vocabulary.names().join(", ")));
        blame(error.policy_id(), error, hint);
    }
    for warning in found.validation_warnings() {
        if let ValidationWarning::InvalidActionApplication(_) = warning {
            let hint = "the schema lists the principal and resource types of each action";
            if blamed.insert(warning.policy_id()) {
                blame(warning.policy_id(), warning, Some(hint.to_owned()));
            }
        }
    }
    for warning in found.validation_warnings() {
        let hint = match warning {
            ValidationWarning::MixedScriptString(_) => continue,
            ValidationWarning::ImpossiblePolicy(_) => "fix the condition or delete the policy",
            _ => "rewrite it without confusable or invisible characters",
        };
        if blamed.insert(warning.policy_id()) {
            blame(warning.policy_id(), warning, Some(hint.to_owned()));
        }
    }
    problems
}
