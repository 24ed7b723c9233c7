//! Describes the mesh to the policy decider, which finds policies that do not do what they seem to say.
//!
//! A tenant's policies are compared only with its own agents.

use kgents_authorization::{PolicySources, PolicyStore, Scope};
use kgents_engine::deciders::policy::{Mesh, Source, Warning};
use kgents_exchange::Exchange;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The policies to check.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyCheck {
    /// Policy files to check as the mesh folder's. Without them, all policies in force are checked.
    #[serde(default)]
    #[schemars(schema_with = "super::replay::sources_schema")]
    pub sources: Vec<Source>,
}

/// The policies that are valid, but do not do what they seem to say.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PolicyWarnings {
    /// One entry for each policy.
    pub warnings: Vec<PolicyWarning>,
}

/// The findings about one policy.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PolicyWarning {
    /// The name of its file or resource.
    pub source: String,
    /// Its first line, from 1.
    pub line: u32,
    /// Its id.
    pub policy: String,
    /// One sentence for each finding.
    pub messages: Vec<String>,
    /// The policy with every finding corrected that can be.
    pub correction: Option<String>,
}

impl PolicyWarning {
    /// Converts a warning of the decider. `prefix` is that of the ids in the policy's namespace.
    pub fn new(warning: Warning, prefix: &str) -> Self {
        let policy = format!("{prefix}{}", warning.policy);
        let sentence = |message| format!("policy `{policy}` {message}");
        Self {
            source: format!("{prefix}{}", warning.source),
            line: warning.line,
            messages: warning.messages.iter().map(sentence).collect(),
            policy,
            correction: warning.correction,
        }
    }
}

/// Returns the warnings. `names` has the mesh's models and groups, if they are known. Blocks.
pub fn find(
    policies: &PolicyStore,
    exchange: &Exchange,
    PolicyCheck { sources }: PolicyCheck,
    names: Option<(Vec<String>, Vec<String>)>,
) -> Result<PolicyWarnings, Failure> {
    let mut sets = policies.sources();
    let has_other_policies = sets.len() > 1;
    if !sources.is_empty() {
        sets = vec![PolicySources {
            namespace: None,
            sources,
        }];
    }
    let directory = exchange.catalog.directory();
    let (models, groups) = names.unzip();
    let mut warnings = Vec::new();
    for PolicySources { namespace, sources } in sets {
        let agents = directory.agents().filter(|agent| match &namespace {
            Some((Scope::Tenant(tenant), _)) => agent.origin.namespace() == Some(tenant),
            _ => true,
        });
        let agents: Vec<_> = agents.collect();
        let servers = agents
            .iter()
            .filter(|it| it.card.is_server())
            .map(|server| {
                let offer = exchange.upstream.offer(server);
                let text = offer.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
                (server.name.clone(), text)
            });
        let mesh = Mesh {
            servers: Some(servers.collect()),
            agents: Some(agents.iter().map(|agent| agent.name.clone()).collect()),
            models: models.clone(),
            groups: groups.clone().unwrap_or_default(),
            has_other_policies,
        };
        let found = policies.lint(&sources, &mesh).map_err(|error| {
            Failure::new(
                FailureKind::Unavailable,
                error.for_caller("the policies cannot be checked now"),
            )
        })?;
        let prefix = namespace
            .map(|(_, name)| format!("{name}/"))
            .unwrap_or_default();
        warnings.extend(found.into_iter().map(|it| PolicyWarning::new(it, &prefix)));
    }
    Ok(PolicyWarnings { warnings })
}

/// The findings that name a tool or argument that no server has, which quote nothing else of a
/// policy. Blocks.
pub fn unknown_tools(policies: &PolicyStore, exchange: &Exchange) -> Vec<String> {
    let found = match find(policies, exchange, PolicyCheck::default(), None) {
        Ok(found) => found.warnings.into_iter().flat_map(|it| it.messages),
        Err(failure) => return vec![failure.message],
    };
    let is_unknown =
        |it: &String| it.contains("` names the tool `") || it.contains("` names the argument `");
    found.filter(is_unknown).collect()
}
