//! Agent cards: read, checked, and rewritten so that callers reach the agent
//! through the mesh. Source: A2A 1.0.1 §4.4, §8.

pub(crate) mod address;
pub mod builtin;
mod credentials;
pub mod declarations;
pub mod deprecation;
mod fields;
pub mod interface;
pub(crate) mod legacy;
pub(crate) mod repair;
mod resource;
mod tenant;

use std::collections::BTreeMap;

use bytes::Bytes;
use kgents_types::json::{self, ReadError, clip};
use kgents_types::resources::{AgentCard, Credentials, Program};
use kgents_types::{Binding, Dialect, Failure, FailureKind, Payload, slug};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::card::address::Address;
use crate::card::deprecation::Deprecation;
use crate::card::fields::{Fields, LINES, ONE_LINE, refused};
use crate::card::interface::{Interface, interfaces, mesh_interfaces};

pub use resource::LABELS_MAX;

/// Bytes of a card, at most.
pub const CARD_BYTES_MAX: usize = 256 * 1024;
/// Characters of names and versions, at most.
pub const NAME_CHARS_MAX: usize = 128;
/// Characters of descriptions and examples, at most.
pub const DESCRIPTION_CHARS_MAX: usize = 8192;
/// Interfaces of one agent, at most.
pub const INTERFACES_MAX: usize = 16;
/// Skills of one agent, at most.
pub const SKILLS_MAX: usize = 256;
/// Tags, or examples, of one skill, at most.
pub const TAGS_MAX: usize = 128;

/// Members that the mesh reads or replaces; each has exactly one meaning.
const MEMBERS: &[&str] = &[
    "name",
    "description",
    "version",
    "skills",
    "capabilities",
    "supportedInterfaces",
    "securitySchemes",
    "securityRequirements",
    "signatures",
    // Of A2A 0.3, by which an old client would go around the mesh.
    "url",
    "preferredTransport",
    "protocolVersion",
    "additionalInterfaces",
    "security",
    "supportsAuthenticatedExtendedCard",
];
/// Those that do not survive rewriting as they are.
const REPLACED_FROM: usize = 3;

/// Those that the mesh writes by itself, whatever the agent's card says there.
const OURS_FROM: usize = 5;

/// Whether the member at this path, such as `skills[0].x`, is served as the agent's card has it.
#[must_use]
pub fn is_passed_on(path: &str) -> bool {
    let first = path.split(['.', '[']).next().unwrap_or_default();
    !MEMBERS.iter().skip(OURS_FROM).any(|name| *name == first)
}

/// How every agent of the mesh is authenticated to; the scheme once for A2A 1.0 and once
/// for 0.3, which looks for its `type`. Both say the same to the word: where there is a
/// `type`, the official Python client reads only the members beside it, and verifies
/// signatures over those.
const SECURITY: &str = concat!(
    r#""securitySchemes":{"mesh":{"httpAuthSecurityScheme":{"scheme":"Bearer","bearerFormat":"JWT","#,
    r#""description":"A JWT-SVID of this mesh's trust domain"},"#,
    r#""type":"http","scheme":"Bearer","bearerFormat":"JWT","#,
    r#""description":"A JWT-SVID of this mesh's trust domain"}},"#,
    r#""securityRequirements":[{"schemes":{"mesh":{"list":[]}}}]"#
);

/// An agent, as its card tells.
#[derive(Clone, Debug, PartialEq)]
pub struct Card {
    /// Its name as written; one line.
    pub name: String,
    /// What it is for; may be empty.
    pub description: String,
    /// Its own version; may be empty.
    pub version: String,
    /// Where it listens, in its order of preference; at least one.
    pub interfaces: Vec<Interface>,
    /// What it can do.
    pub skills: Vec<Skill>,
    /// Whether it streams.
    pub streaming: bool,
    /// Whether it notifies a webhook of its tasks.
    pub pushes: bool,
    /// Whether it has another card for those it knows.
    pub has_extended: bool,
    /// Labels; only of the resource form.
    pub labels: BTreeMap<String, String>,
    /// What the mesh shows the agent; only of the resource form, so that no
    /// fetched card can ask for secrets.
    pub credentials: Vec<Credentials>,
    /// How the mesh starts it; only of the resource form, so that no fetched card can have
    /// programs started.
    pub program: Option<Program>,
    /// The endpoint that was given at registration in place of the card's own. It is applied
    /// again whenever the card is fetched again.
    pub endpoint: Option<String>,
    deprecated: Option<Deprecation>,
    is_resource: bool,
    raw: Payload,
    /// The members that survive rewriting, without braces.
    kept: Bytes,
}

/// Something an agent can do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skill {
    /// Unique in its card.
    pub id: String,
    /// For people.
    pub name: String,
    /// What it does.
    pub description: String,
    /// Keywords.
    pub tags: Vec<String>,
    /// What someone would ask.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<String>,
}

impl Card {
    /// Reads an A2A 1.0 card, or an AgentCard resource (recognised by its
    /// `apiVersion`), as JSON. Common deviations from the schema are tolerated.
    ///
    /// # Errors
    /// `Refused`, naming the field: not an object, ambiguous, over a limit, or
    /// without an interface that the mesh speaks.
    pub fn parse(raw: Payload) -> Result<Self, Failure> {
        let card = Self::parse_stored(raw)?;
        declarations::check(&card.labels)?;
        Ok(card)
    }

    /// Reads a card that a mesh has accepted before, perhaps without checking its
    /// [`declarations`].
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_stored(raw: Payload) -> Result<Self, Failure> {
        let bytes = raw.as_bytes().clone();
        if bytes.len() > CARD_BYTES_MAX {
            return Err(refused(
                "the card",
                &format!("exceeds {CARD_BYTES_MAX} bytes"),
            ));
        }
        let text = json::text(&bytes).map_err(|broken| match broken {
            ReadError::Syntax(detail) => refused("the card", &format!("is not JSON: {detail}")),
            ReadError::Fault(_) => refused("the card", "is ambiguous"),
        })?;
        let fields = Fields::read("", text)?;
        if fields.get("apiVersion").is_some() {
            return resource::parse(raw.clone());
        }
        Self::of_fields(&fields, raw.clone()).or_else(|failure| {
            let repaired = repair::repaired(text).ok_or(failure)?;
            let text = std::str::from_utf8(repaired.as_bytes()).unwrap_or_default();
            Self::of_fields(&Fields::read("", text)?, raw)
        })
    }

    fn of_fields(fields: &Fields<'_>, raw: Payload) -> Result<Self, Failure> {
        fields.strict(MEMBERS)?;
        let interfaces = interfaces(fields)?;
        let capabilities = match fields.get("capabilities") {
            Some(raw) => Some(Fields::read("capabilities", raw.get())?),
            None => None,
        };
        let deprecated = capabilities.as_ref().map(deprecation::read).transpose()?;
        let has_old = legacy::has_extended(fields)?;
        let capabilities = Capabilities::of(capabilities, has_old)?;
        let (skills, rewritten) = skills(fields)?;
        Ok(Self {
            name: fields.required("name", NAME_CHARS_MAX, ONE_LINE)?,
            description: fields.text("description", DESCRIPTION_CHARS_MAX, LINES)?,
            version: fields.text("version", NAME_CHARS_MAX, ONE_LINE)?,
            interfaces,
            skills,
            streaming: capabilities.streaming,
            pushes: capabilities.pushes,
            has_extended: capabilities.has_extended,
            labels: BTreeMap::new(),
            credentials: Vec::new(),
            program: None,
            endpoint: None,
            deprecated: deprecated.flatten(),
            is_resource: false,
            kept: kept(fields, &capabilities.kept, &rewritten),
            raw,
        })
    }

    /// The card as it was registered; what is stored.
    #[must_use]
    pub fn raw(&self) -> &Payload {
        &self.raw
    }

    /// The same, where the agent wrote it: none where a resource describes the agent,
    /// which may name secrets.
    #[must_use]
    pub fn original(&self) -> Option<&Payload> {
        (!self.is_resource).then_some(&self.raw)
    }

    /// Who takes over from this agent, where its card says that it is deprecated.
    #[must_use]
    #[inline]
    pub fn deprecated(&self) -> Option<&Deprecation> {
        self.deprecated.as_ref()
    }

    /// The agent's name in paths: its name if that is an RFC 1123 label, else
    /// its slug; `None` when nothing of the name can stand in one.
    #[must_use]
    pub fn label(&self) -> Option<String> {
        slug(&self.name)
    }

    /// The first interface, by the agent's preference.
    #[must_use]
    pub fn interface(&self) -> Option<&Interface> {
        self.interfaces.first()
    }

    /// Whether it is a server of tools (Model Context Protocol), and no agent of A2A's.
    #[must_use]
    pub fn is_server(&self) -> bool {
        let interface = self.interface();
        interface.is_some_and(|interface| interface.binding == Binding::Mcp)
    }

    /// The interface for what came in `dialect`: the agent's first of that dialect,
    /// since nothing has to be translated then, else its first.
    #[must_use]
    pub fn interface_for(&self, dialect: Dialect) -> Option<&Interface> {
        let mut same = self
            .interfaces
            .iter()
            .filter(|interface| interface.dialect() == dialect);
        same.next().or_else(|| self.interface())
    }

    /// The card that callers get: the same, but reached and authenticated to
    /// through the mesh at `address`, the agent's own below the mesh
    /// (`http://host:port/agents/name`, with or without trailing slash). Every binding
    /// is there, since the mesh translates; those of the agent come first, in its order.
    /// Signatures are gone, since they no longer hold.
    #[must_use]
    pub fn rewrite(&self, address: impl Into<Address>) -> Payload {
        let mut bindings: Vec<Binding> = Vec::new();
        // Callers reach a server of tools as they reach any agent.
        let own = self
            .interfaces
            .iter()
            .map(|interface| interface.binding)
            .filter(|binding| *binding != Binding::Mcp);
        for binding in own.chain(Binding::ALL) {
            if !bindings.contains(&binding) {
                bindings.push(binding);
            }
        }
        let address = address.into();
        let interfaces = Payload::of(&mesh_interfaces(&address, &bindings));
        Payload::trusted(Bytes::from(
            [
                b"{".as_slice(),
                &self.kept,
                br#","supportedInterfaces":"#,
                interfaces.as_bytes(),
                b",",
                legacy::members(address.trim_end_matches('/'), &bindings, self.has_extended)
                    .as_bytes(),
                b",",
                SECURITY.as_bytes(),
                b"}",
            ]
            .concat(),
        ))
    }

    pub(crate) fn with_resource(self, raw: Payload, resource: AgentCard) -> Self {
        let (mut labels, spec) = (resource.metadata.labels, resource.spec);
        labels.extend(spec.labels);
        Self {
            is_resource: true,
            raw,
            labels,
            credentials: spec
                .credentials
                .map(|all| all.as_slice().to_vec())
                .unwrap_or_default(),
            program: spec.program,
            ..self
        }
    }
}

/// What an agent says that it can.
#[derive(Default)]
struct Capabilities {
    streaming: bool,
    pushes: bool,
    has_extended: bool,
    /// As callers get them, without braces: the mesh notifies of every agent's tasks.
    kept: String,
}

impl Capabilities {
    /// `has_old` is whether a card of A2A 0.3 says elsewhere that there is an extended one.
    fn of(fields: Option<Fields<'_>>, has_old: bool) -> Result<Self, Failure> {
        const OURS: [&str; 3] = ["streaming", "pushNotifications", "extendedAgentCard"];
        let fields = match fields {
            Some(fields) => fields,
            None => Fields::read("capabilities", "{}")?,
        };
        fields.strict(&OURS)?;
        let says = |name: &str| match fields.get(name).map(RawValue::get) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(refused(
                &format!("`capabilities.{name}`"),
                "must be true or false",
            )),
        };
        let [streaming, pushes, has_extended] = OURS.map(says);
        let has_extended = has_extended? || has_old;
        let mut kept = fields.members_without(&["pushNotifications", "extendedAgentCard"]);
        kept.push(r#""pushNotifications":true"#.to_owned());
        if has_extended {
            kept.push(r#""extendedAgentCard":true"#.to_owned());
        }
        Ok(Self {
            streaming: streaming?,
            pushes: pushes?,
            has_extended,
            kept: kept.join(","),
        })
    }
}

/// The skills, and their JSON without security of their own.
fn skills(fields: &Fields<'_>) -> Result<(Vec<Skill>, Vec<String>), Failure> {
    let mut skills: Vec<Skill> = Vec::new();
    let mut kept = Vec::new();
    for (index, raw) in fields.array("skills", SKILLS_MAX)?.into_iter().enumerate() {
        let fields = Fields::read(&format!("skills[{index}]"), raw.get())?;
        let dropped = ["securityRequirements", "security"];
        fields.strict(&[
            "id",
            "name",
            "description",
            "tags",
            "examples",
            dropped[0],
            dropped[1],
        ])?;
        let id = fields.required("id", NAME_CHARS_MAX, ONE_LINE)?;
        // A2A 1.0.1 §4.4.5: unique within the agent. It is how one is named.
        if skills.iter().any(|skill| skill.id == id) {
            let what = format!(
                "is `{}`, the same as an earlier skill; skill ids must be unique",
                clip(&id, 64)
            );
            return Err(refused(&format!("`skills[{index}].id`"), &what));
        }
        let name = fields.text("name", NAME_CHARS_MAX, ONE_LINE)?;
        skills.push(Skill {
            name: if name.is_empty() { id.clone() } else { name },
            id,
            description: fields.text("description", DESCRIPTION_CHARS_MAX, LINES)?,
            tags: fields.texts("tags", TAGS_MAX, NAME_CHARS_MAX)?,
            examples: fields.texts("examples", TAGS_MAX, DESCRIPTION_CHARS_MAX)?,
        });
        kept.push(format!(
            "{{{}}}",
            fields.members_with(&legacy::SKILL, &dropped).join(",")
        ));
    }
    Ok((skills, kept))
}

fn kept(fields: &Fields<'_>, capabilities: &str, skills: &[String]) -> Bytes {
    let replaced = MEMBERS.get(REPLACED_FROM..).unwrap_or_default();
    let mut members = fields.members_with(&legacy::CARD, replaced);
    members.push(format!(r#""capabilities":{{{capabilities}}}"#));
    members.push(format!(r#""skills":[{}]"#, skills.join(",")));
    Bytes::from(members.join(","))
}

/// For callers that hold bytes.
impl TryFrom<Bytes> for Card {
    type Error = Failure;

    fn try_from(bytes: Bytes) -> Result<Self, Failure> {
        let raw = Payload::parse(bytes).map_err(|error| {
            let message = format!("the card is not JSON: {}", clip(&error.to_string(), 200));
            Failure::new(FailureKind::Refused, message)
        })?;
        Self::parse(raw)
    }
}
