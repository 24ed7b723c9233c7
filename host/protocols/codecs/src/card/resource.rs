//! Validates an AgentCard resource and converts it to a card.

use std::collections::HashSet;

use kgents_types::json::clip;
use kgents_types::resources::{
    AgentCard, Capability, CredentialList, Credentials, EnvValue, Spec, SpecSkill, secret_reference,
};
use kgents_types::{Binding, Failure, Payload, is_label};

use crate::card::builtin::{self, CardTemplate, InterfaceTemplate};
use crate::card::fields::{LINES, ONE_LINE, check_text, refused};
use crate::card::interface::{NO_ENDPOINT, STDIO_SCHEME};
use crate::card::{Card, DESCRIPTION_CHARS_MAX, NAME_CHARS_MAX, SKILLS_MAX, Skill};
use crate::card::{credentials, input_schemas};

/// The placeholder version of an MCP server that the mesh starts. The real one is negotiated then.
const MCP_VERSION: &str = "2026-07-28";

/// The maximum number of labels per agent.
pub const LABELS_MAX: usize = 64;

/// Parses an AgentCard resource into a card.
pub(crate) fn parse(raw: Payload) -> Result<Card, Failure> {
    let mut source = serde_json::Deserializer::from_slice(raw.as_bytes());
    let resource: AgentCard = serde_path_to_error::deserialize(&mut source).map_err(|error| {
        let field = match error.path().to_string().as_str() {
            "." => "the resource".to_owned(),
            path => format!("`{}`", clip(path, 128)),
        };
        refused(
            &field,
            &format!("is invalid: {}", clip(&error.inner().to_string(), 200)),
        )
    })?;
    check(&resource)?;
    let interfaces = resource
        .spec
        .interfaces
        .iter()
        .map(|interface| InterfaceTemplate {
            url: &interface.url,
            binding: interface.binding,
            version: &interface.version,
        });
    let stdio_url = format!("{STDIO_SCHEME}{}", resource.metadata.name);
    let program = resource.spec.program.as_ref().map(|_| InterfaceTemplate {
        url: &stdio_url,
        binding: Binding::Mcp,
        version: MCP_VERSION,
    });
    let card = builtin::write(&CardTemplate {
        name: &resource.metadata.name,
        description: &resource.spec.description,
        version: &resource.spec.version,
        interfaces: interfaces.chain(program).collect(),
        skills: &skills(&resource.spec),
        streaming: resource.spec.streaming,
    });
    // A server's tools have their own schemas, which a policy may hide.
    let first = resource.spec.interfaces.first();
    let card = if first.is_some_and(|interface| interface.binding != Binding::Mcp) {
        input_schemas::add(card, &resource.spec)
    } else {
        card
    };
    let card = Card::parse(card).map_err(with_resource_names)?;
    card.with_resource(raw, resource)
}

/// Rewrites the A2A field names in an error to the names that the resource uses.
fn with_resource_names(mut failure: Failure) -> Failure {
    for (card_name, resource_name) in [
        ("`supportedInterfaces", "`spec.interfaces"),
        ("`skills", "`spec.skills"),
        ("`description", "`spec.description"),
        ("`version", "`spec.version"),
        ("`name", "`metadata.name"),
        ("protocolVersion", "version"),
        ("protocolBinding", "binding"),
    ] {
        failure.message = failure.message.replace(card_name, resource_name);
        for (_, value) in &mut failure.metadata {
            *value = value.replace(
                card_name.trim_start_matches('`'),
                resource_name.trim_start_matches('`'),
            );
        }
    }
    failure
}

/// `spec.skills`, then the capabilities that are not among them.
fn skills(spec: &Spec) -> Vec<Skill> {
    let ids: HashSet<&String> = spec.skills.iter().map(|skill| &skill.id).collect();
    let is_new = |one: &&Capability| !ids.contains(&one.name);
    let short = spec
        .capabilities
        .iter()
        .filter(is_new)
        .map(|capability| Skill {
            id: capability.name.clone(),
            name: capability.name.replace('_', " "),
            description: capability.description.clone(),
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

/// The first file that `spec` refers to, and that the reader of the mesh folder has not filled in.
fn unread_secret(spec: &Spec) -> Option<&str> {
    let urls = spec.interfaces.iter().map(|interface| &interface.url);
    let arguments = spec.program.iter().flat_map(|program| &program.command);
    let variables = spec.program.iter().flat_map(|program| program.env.values());
    let variables = variables.filter_map(|value| match value {
        EnvValue::Text(text) => Some(text),
        EnvValue::File { .. } | EnvValue::Env { .. } => None,
    });
    let credentials = spec.credentials.iter().flat_map(CredentialList::as_slice);
    let headers = credentials.filter_map(|credentials| match credentials {
        Credentials::Header(header) => header.value.as_ref(),
        _ => None,
    });
    let mut texts = urls.chain(arguments).chain(variables).chain(headers);
    texts.find_map(|text| secret_reference::file_of(text))
}

fn check(resource: &AgentCard) -> Result<(), Failure> {
    let AgentCard { metadata, spec, .. } = resource;
    if !is_label(&metadata.name) {
        let problem = format!("is not an RFC 1123 label: `{}`", clip(&metadata.name, 64));
        return Err(
            refused("`metadata.name`", &problem).hint("1 to 63 lower-case letters, digits and `-`")
        );
    }
    if let Some(file) = unread_secret(spec) {
        let problem = format!("refers to `{}`, which cannot be read", clip(file, 200));
        return Err(refused("`spec`", &problem).hint(
            "restore that file; only a card that the operator puts in the mesh folder may refer to one",
        ));
    }
    match &spec.program {
        None if spec.interfaces.is_empty() => {
            return Err(refused("`spec.interfaces`", "is missing or empty").hint(NO_ENDPOINT));
        }
        Some(program) if program.command.first().is_none_or(String::is_empty) => {
            return Err(refused("`spec.program.command`", "must name a program"));
        }
        Some(_) if !spec.interfaces.is_empty() => {
            return Err(refused(
                "`spec.program`",
                "cannot be combined with `spec.interfaces`",
            ));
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
    all.map_or(Ok(()), |all| credentials::check_all(all.as_slice(), spec))
}
