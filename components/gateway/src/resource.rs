//! The AgentCard resource, `a2a.kgents.io/v1`: what people write in a mesh
//! folder, and in a cluster. Unknown keys are refused.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::{Failure, Payload};
use crate::card::{Card, DESCRIPTION_CHARS_MAX, NAME_CHARS_MAX, SKILLS_MAX, Skill};
use crate::credentials;
use crate::fields::{LINES, ONE_LINE, check_text, refused};
use crate::interface::{Binding, NO_ENDPOINT, STARTED};
use crate::json::clip;
use crate::own::{self, Written, WrittenInterface};
use crate::slug::is_label;

pub use crate::credentials::{ClientCredentials, CredentialList, Credentials, HeaderCredential};
pub use crate::program::{EnvValue, Program};

/// The version that stands for a server of tools which the mesh starts; what it speaks it is
/// asked then.
const MCP_VERSION: &str = "2026-07-28";
/// Labels of one agent, at most.
pub const LABELS_MAX: usize = 64;

/// An agent as a resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentCard {
    /// `a2a.kgents.io/v1`.
    pub api_version: ApiVersion,
    /// `AgentCard`.
    pub kind: Kind,
    /// The agent's name, and what Kubernetes adds.
    pub metadata: Metadata,
    /// The agent.
    pub spec: Spec,
}

/// Version of this form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ApiVersion {
    /// The only one.
    #[serde(rename = "a2a.kgents.io/v1")]
    V1,
}

/// Kind of this form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Kind {
    /// The only one.
    AgentCard,
}

/// Who it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Metadata {
    /// An RFC 1123 label.
    pub name: String,
    /// Its namespace in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Kubernetes labels. Policies see them together with `spec.labels`, which win.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Kubernetes annotations; not read by the mesh.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// What it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Spec {
    /// A title for people; the mesh uses `metadata.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What it is for.
    pub description: String,
    /// Its own version; default `1.0.0`.
    #[serde(default = "first_version")]
    pub version: String,
    /// Where it listens, preferred first.
    #[serde(default)]
    pub interfaces: Vec<SpecInterface>,
    /// Instead of `interfaces`: a server of tools (Model Context Protocol) that the mesh starts
    /// itself and speaks with over its standard streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<Program>,
    /// What it can do.
    #[serde(default)]
    pub skills: Vec<SpecSkill>,
    /// More skills, in a short form whose `name` is the skill's id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<Capability>,
    /// Names of its MCP tools, as documentation; the mesh asks an MCP server for its tools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mcp_tools: Vec<String>,
    /// The protocols it speaks, such as `a2a/v1` or `mcp/1.0`. The first decides how an endpoint
    /// given with `kgents agents add --url` is called.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protocols: Vec<String>,
    /// Whether it streams; default false, by which every client can talk to it.
    #[serde(default)]
    pub streaming: bool,
    /// What policies can ask about.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// What the mesh shows the agent: one credential or a list; default nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialList>,
}

/// One way to reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecInterface {
    /// http or https.
    pub url: String,
    /// `JSONRPC` (default) or `HTTP+JSON`.
    #[serde(default = "first_binding")]
    pub binding: Binding,
    /// A2A version; default `1.0`.
    #[serde(default = "first_protocol")]
    pub version: String,
}

/// A skill in the short form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Capability {
    /// Unique in the agent.
    pub name: String,
    /// What it does.
    #[serde(default)]
    pub description: String,
    /// The JSON Schema of its input, as documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<serde_json::Map<String, serde_json::Value>>,
    /// The JSON Schema of its output, as documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_schema: Option<serde_json::Map<String, serde_json::Value>>,
}

/// Something it can do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecSkill {
    /// Unique in the agent.
    pub id: String,
    /// For people; default the id.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// What it does.
    #[serde(default)]
    pub description: String,
    /// Keywords.
    #[serde(default)]
    pub tags: Vec<String>,
    /// What someone would ask.
    #[serde(default)]
    pub examples: Vec<String>,
}

fn first_version() -> String {
    "1.0.0".to_owned()
}

fn first_binding() -> Binding {
    Binding::JsonRpc
}

fn first_protocol() -> String {
    crate::head::A2A_VERSION.to_owned()
}

/// Reads the resource form into a card.
pub(crate) fn parse(raw: Payload) -> Result<Card, Failure> {
    let mut source = serde_json::Deserializer::from_slice(raw.as_bytes());
    let resource: AgentCard = serde_path_to_error::deserialize(&mut source).map_err(|error| {
        let field = match error.path().to_string().as_str() {
            "." => "the resource".to_owned(),
            path => format!("`{}`", clip(path, 128)),
        };
        refused(
            &field,
            &format!("does not fit: {}", clip(&error.inner().to_string(), 200)),
        )
    })?;
    check(&resource)?;
    let interfaces = resource
        .spec
        .interfaces
        .iter()
        .map(|interface| WrittenInterface {
            url: &interface.url,
            binding: interface.binding,
            version: &interface.version,
        });
    let started = format!("{STARTED}{}", resource.metadata.name);
    let program = resource.spec.program.as_ref().map(|_| WrittenInterface {
        url: &started,
        binding: Binding::Mcp,
        version: MCP_VERSION,
    });
    let card = own::write(&Written {
        name: &resource.metadata.name,
        description: &resource.spec.description,
        version: &resource.spec.version,
        interfaces: interfaces.chain(program).collect(),
        skills: &skills(&resource.spec),
        streaming: resource.spec.streaming,
    });
    let card = Card::parse(card).map_err(in_spec)?;
    Ok(card.with_resource(raw, resource))
}

/// The written card has A2A's names for what the resource calls otherwise.
fn in_spec(mut failure: Failure) -> Failure {
    for (theirs, ours) in [
        ("`supportedInterfaces", "`spec.interfaces"),
        ("`skills", "`spec.skills"),
        ("`description", "`spec.description"),
        ("`version", "`spec.version"),
        ("`name", "`metadata.name"),
        ("protocolVersion", "version"),
        ("protocolBinding", "binding"),
    ] {
        failure.message = failure.message.replace(theirs, ours);
        for (_, value) in &mut failure.metadata {
            *value = value.replace(theirs.trim_start_matches('`'), ours.trim_start_matches('`'));
        }
    }
    failure
}

/// `spec.skills`, then the capabilities that are not among them.
fn skills(spec: &Spec) -> Vec<Skill> {
    let is_new = |one: &&Capability| spec.skills.iter().all(|skill| skill.id != one.name);
    let short = spec.capabilities.iter().filter(is_new).map(|one| Skill {
        id: one.name.clone(),
        name: one.name.replace('_', " "),
        description: one.description.clone(),
        ..Skill::default()
    });
    spec.skills.iter().map(skill).chain(short).collect()
}

fn skill(skill: &SpecSkill) -> Skill {
    let SpecSkill {
        id,
        name,
        description,
        tags,
        examples,
    } = skill.clone();
    let name = if name.is_empty() { id.clone() } else { name };
    Skill {
        id,
        name,
        description,
        tags,
        examples,
    }
}

fn check(resource: &AgentCard) -> Result<(), Failure> {
    let AgentCard { metadata, spec, .. } = resource;
    if !is_label(&metadata.name) {
        let what = format!("is no RFC 1123 label: `{}`", clip(&metadata.name, 64));
        return Err(
            refused("`metadata.name`", &what).hint("1 to 63 lower-case letters, digits and `-`")
        );
    }
    match &spec.program {
        None if spec.interfaces.is_empty() => {
            return Err(refused("`spec.interfaces`", "is missing or empty").hint(NO_ENDPOINT));
        }
        Some(program) if program.command.first().is_none_or(String::is_empty) => {
            return Err(refused("`spec.program.command`", "names no program"));
        }
        Some(_) if !spec.interfaces.is_empty() => {
            return Err(refused("`spec.program`", "excludes `spec.interfaces`"));
        }
        _ => {}
    }
    if spec.skills.len() > SKILLS_MAX {
        return Err(refused(
            "`spec.skills`",
            &format!("has more than {SKILLS_MAX} elements"),
        ));
    }
    if spec.labels.len() > LABELS_MAX {
        return Err(refused(
            "`spec.labels`",
            &format!("has more than {LABELS_MAX} labels"),
        ));
    }
    for (name, value) in &spec.labels {
        if name.is_empty() {
            return Err(refused("`spec.labels`", "has a label without a name"));
        }
        check_text("`spec.labels`", name, NAME_CHARS_MAX, ONE_LINE)?;
        check_text(
            &format!("`spec.labels.{}`", clip(name, 64)),
            value,
            NAME_CHARS_MAX,
            ONE_LINE,
        )?;
    }
    check_text(
        "`spec.description`",
        &spec.description,
        DESCRIPTION_CHARS_MAX,
        LINES,
    )?;
    let all = spec.credentials.as_ref();
    all.map_or(Ok(()), |all| credentials::check_all(all.as_slice()))
}
