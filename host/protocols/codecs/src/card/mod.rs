//! Agent cards: read, checked, and rewritten so that callers reach the agent
//! through the mesh. Source: A2A 1.0.1 §4.4, §8.

pub(crate) mod address;
pub mod builtin;
mod call_settings;
mod credentials;
pub mod declarations;
mod declared_interface;
pub mod deprecation;
mod fields;
mod input_modes;
mod input_schemas;
pub mod interface;
pub(crate) mod legacy;
pub mod media_type;
mod portable;
pub(crate) mod repair;
mod resource;
mod tenant;

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use kgents_types::json::{self, ReadError, clip};
use kgents_types::resources::{AgentCard, AuthorizationCode, Credentials, Program};
use kgents_types::{Binding, Dialect, Failure, FailureKind, Payload, slug};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::card::address::Address;
use crate::card::deprecation::Deprecation;
use crate::card::fields::{Fields, LINES, ONE_LINE, refused};
use crate::card::interface::{Interface, interfaces, mesh_interfaces};

pub use call_settings::CallSettings;
pub use credentials::may_be_credential;
pub use input_modes::InputModes;
pub use input_schemas::InputSchemas;
pub use portable::PortableCard;
pub use resource::LABELS_MAX;

/// The size limit of a card.
pub const CARD_BYTES_MAX: usize = 1024 * 1024;
/// The length limit of names and versions.
pub const NAME_CHARS_MAX: usize = 128;
/// The length limit of descriptions and examples.
pub const DESCRIPTION_CHARS_MAX: usize = 8192;
/// The maximum number of interfaces per agent.
pub const INTERFACES_MAX: usize = 16;
/// The maximum number of skills per agent.
pub const SKILLS_MAX: usize = 4096;
/// The maximum number of tags, and of examples, per skill.
pub const TAGS_MAX: usize = 128;
/// The maximum number of extensions per agent.
const EXTENSIONS_MAX: usize = 128;

/// The fields that the mesh reads or replaces. Duplicates and lookalikes of them are rejected.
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
    // A2A 0.3 fields, with which an old client would bypass the mesh.
    "url",
    "preferredTransport",
    "protocolVersion",
    "additionalInterfaces",
    "security",
    "supportsAuthenticatedExtendedCard",
];
/// The fields of `MEMBERS` from this index on are changed by the rewrite.
const REPLACED_FROM: usize = 3;

/// The fields from this index on are written by the mesh, regardless of the agent's card.
const MESH_WRITTEN_FROM: usize = 5;

/// Whether the field at this path, such as `skills[0].x`, is served with the agent's value.
#[must_use]
pub fn is_forwarded_field(path: &str) -> bool {
    let first = path.split(['.', '[']).next().unwrap_or_default();
    !MEMBERS
        .iter()
        .skip(MESH_WRITTEN_FROM)
        .any(|name| *name == first)
}

/// The security scheme of every agent in the mesh, once for A2A 1.0 and once for 0.3 (`type`).
/// Both must match exactly: if `type` is present, the official Python client reads only the fields
/// next to it, and verifies signatures over those.
const SECURITY: &str = concat!(
    r#""securitySchemes":{"mesh":{"httpAuthSecurityScheme":{"scheme":"Bearer","bearerFormat":"JWT","#,
    r#""description":"A JWT-SVID of this mesh's trust domain"},"#,
    r#""type":"http","scheme":"Bearer","bearerFormat":"JWT","#,
    r#""description":"A JWT-SVID of this mesh's trust domain"}},"#,
    r#""securityRequirements":[{"schemes":{"mesh":{"list":[]}}}]"#
);

/// A parsed agent card.
#[derive(Clone, Debug, PartialEq)]
pub struct Card {
    /// Its name as written; one line.
    pub name: String,
    /// The agent's description; may be empty.
    pub description: String,
    /// The agent's version; may be empty.
    pub version: String,
    /// The agent's endpoints, in its order of preference; at least one.
    pub interfaces: Vec<Interface>,
    /// The agent's skills.
    pub skills: Vec<Skill>,
    /// The schemas of the skills that declare their input.
    pub input_schemas: InputSchemas,
    /// The media types of the files that it accepts.
    pub input_modes: InputModes,
    /// Whether it streams.
    pub streaming: bool,
    /// Whether it sends push notifications.
    pub pushes: bool,
    /// Whether it has an extended card for authenticated callers.
    pub has_extended: bool,
    /// Labels; set only by an AgentCard resource.
    pub labels: BTreeMap<String, String>,
    /// The credentials that the mesh sends to the agent. Set only by an AgentCard resource, so that
    /// a fetched card cannot request secrets.
    pub credentials: Vec<Credentials>,
    /// The command that starts the agent. Set only by an AgentCard resource, so that a fetched card
    /// cannot start programs.
    pub program: Option<Program>,
    /// Its own timeout, CAs and forwarded headers.
    pub call_settings: CallSettings,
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
    /// A display name.
    pub name: String,
    /// What it does.
    pub description: String,
    /// Keywords.
    pub tags: Vec<String>,
    /// Example requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<String>,
}

/// The label that `spec.pin` sets. As a label it reaches sidecars and other clusters.
const PIN_LABEL: &str = "kgents.io/pin";

impl Card {
    /// Whether new and changed tools of this server need approval.
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.labels
            .get(PIN_LABEL)
            .is_some_and(|value| value == "true")
    }

    /// Reads an A2A 1.0 card, or an AgentCard resource (recognised by its
    /// `apiVersion`), as JSON. Common deviations from the schema are tolerated.
    ///
    /// # Errors
    /// `Refused`, naming the field: not an object, ambiguous, over a limit, or
    /// without an interface that the mesh supports.
    pub fn parse(raw: Payload) -> Result<Self, Failure> {
        let card = Self::parse_stored(raw)?;
        declarations::check(&card.labels)?;
        Ok(card)
    }

    /// Like [`Self::parse`], for a stored card. Skips the check of its [`declarations`], which an
    /// earlier version may not have applied.
    pub fn parse_stored(raw: Payload) -> Result<Self, Failure> {
        let bytes = raw.as_bytes().clone();
        if bytes.len() > CARD_BYTES_MAX {
            return Err(refused(
                "the card",
                &format!("exceeds {CARD_BYTES_MAX} bytes"),
            ));
        }
        let text = json::text(&bytes).map_err(|error| match error {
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
        let input_schemas = capabilities.as_ref().map(input_schemas::read).transpose()?;
        let has_legacy_extended = legacy::has_extended(fields)?;
        let capabilities = Capabilities::of(capabilities, has_legacy_extended)?;
        let skill_fields = skill_fields(fields)?;
        let (skills, rewritten) = skills(&skill_fields)?;
        Ok(Self {
            name: fields.required("name", NAME_CHARS_MAX, ONE_LINE)?,
            description: fields.text("description", DESCRIPTION_CHARS_MAX, LINES)?,
            version: fields.text("version", NAME_CHARS_MAX, ONE_LINE)?,
            interfaces,
            skills,
            input_schemas: input_schemas.unwrap_or_default(),
            input_modes: InputModes::of_card(fields, &skill_fields),
            streaming: capabilities.streaming,
            pushes: capabilities.pushes,
            has_extended: capabilities.has_extended,
            labels: BTreeMap::new(),
            credentials: Vec::new(),
            call_settings: CallSettings::default(),
            program: None,
            endpoint: None,
            deprecated: deprecated.flatten(),
            is_resource: false,
            kept: kept(fields, &capabilities.kept, &rewritten),
            raw,
        })
    }

    /// Returns the card as registered and stored.
    #[must_use]
    pub fn raw(&self) -> &Payload {
        &self.raw
    }

    /// Returns the card as the agent wrote it. `None` for an AgentCard resource, which may name
    /// secrets.
    #[must_use]
    pub fn original(&self) -> Option<&Payload> {
        (!self.is_resource).then_some(&self.raw)
    }

    /// Returns the deprecation notice with the agent's successor, if the card has one.
    #[must_use]
    #[inline]
    pub fn deprecated(&self) -> Option<&Deprecation> {
        self.deprecated.as_ref()
    }

    /// Returns the agent's name as an RFC 1123 label, for use in paths. `None` if the name has no
    /// usable character.
    #[must_use]
    pub fn label(&self) -> Option<String> {
        slug(&self.name)
    }

    /// The first interface, by the agent's preference.
    #[must_use]
    pub fn interface(&self) -> Option<&Interface> {
        self.interfaces.first()
    }

    /// Whether this is an MCP server rather than an A2A agent.
    #[must_use]
    pub fn is_server(&self) -> bool {
        let interface = self.interface();
        interface.is_some_and(|interface| interface.binding == Binding::Mcp)
    }

    /// Returns the first of these [media types](crate::card::media_type::of_files) that the agent does not
    /// accept. An MCP server accepts none, because a tool call has no place for a message's file.
    #[must_use]
    pub fn unaccepted<'a>(&self, files: &'a [String]) -> Option<&'a str> {
        let mut files = files.iter().map(String::as_str);
        files.find(|file| self.is_server() || !self.input_modes.cover(file))
    }

    /// The settings of users' own logins, if this MCP server needs them.
    #[must_use]
    pub fn user_login(&self) -> Option<&AuthorizationCode> {
        self.credentials
            .iter()
            .find_map(|credential| match credential {
                Credentials::AuthorizationCode(login) => Some(&**login),
                _ => None,
            })
    }

    /// Chooses the interface for a request in `dialect`: the first one of that dialect, which needs
    /// no translation, or else the first one.
    #[must_use]
    pub fn interface_for(&self, dialect: Dialect) -> Option<&Interface> {
        let mut same = self
            .interfaces
            .iter()
            .filter(|interface| interface.dialect() == dialect);
        same.next().or_else(|| self.interface())
    }

    /// Rewrites the card so that callers reach and authenticate to the agent through the mesh.
    /// `address` is the agent's URL in the mesh (`http://host:port/agents/name`, with or without a
    /// trailing slash). All bindings are listed, because the mesh translates; the agent's come first,
    /// in its order. Signatures are removed, because they would no longer verify.
    #[must_use]
    pub fn rewrite(&self, address: impl Into<Address>) -> Payload {
        let mut bindings: Vec<Binding> = Vec::new();
        // Callers reach an MCP server through the A2A bindings, like any agent.
        let native = self
            .interfaces
            .iter()
            .map(|interface| interface.binding)
            .filter(|binding| *binding != Binding::Mcp);
        for binding in native.chain(Binding::ALL) {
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

    pub(crate) fn with_resource(self, raw: Payload, resource: AgentCard) -> Result<Self, Failure> {
        let call_settings = CallSettings::of(&resource.spec)?;
        let mut labels = resource.metadata.labels;
        let spec = resource.spec;
        labels.extend(spec.labels);
        labels.extend(spec.pin.then(|| (PIN_LABEL.to_owned(), "true".to_owned())));
        Ok(Self {
            is_resource: true,
            input_modes: InputModes::of_labels(&labels),
            call_settings,
            raw,
            labels,
            credentials: spec
                .credentials
                .map(|all| all.as_slice().to_vec())
                .unwrap_or_default(),
            program: spec.program,
            ..self
        })
    }
}

/// The `capabilities` of a card.
#[derive(Default)]
struct Capabilities {
    streaming: bool,
    pushes: bool,
    has_extended: bool,
    /// The members served to callers, without braces. Always includes `pushNotifications`, which
    /// the mesh provides for every agent.
    kept: String,
}

impl Capabilities {
    /// `has_legacy_extended` is whether the card advertises an extended card in its A2A 0.3 field.
    fn of(fields: Option<Fields<'_>>, has_legacy_extended: bool) -> Result<Self, Failure> {
        const FLAGS: [&str; 3] = ["streaming", "pushNotifications", "extendedAgentCard"];
        let fields = match fields {
            Some(fields) => fields,
            None => Fields::read("capabilities", "{}")?,
        };
        fields.strict(&FLAGS)?;
        let flag = |name: &str| match fields.get(name).map(RawValue::get) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(refused(
                &format!("`capabilities.{name}`"),
                "must be true or false",
            )),
        };
        let [streaming, pushes, has_extended] = FLAGS.map(flag);
        let has_extended = has_extended? || has_legacy_extended;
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

fn skill_fields<'a>(card: &Fields<'a>) -> Result<Vec<Fields<'a>>, Failure> {
    let skills = card.array("skills", SKILLS_MAX)?.into_iter().enumerate();
    skills
        .map(|(index, raw)| Fields::read(&format!("skills[{index}]"), raw.get()))
        .collect()
}

/// Parses the skills. Also returns the JSON of each, without its security requirements.
fn skills(all: &[Fields<'_>]) -> Result<(Vec<Skill>, Vec<String>), Failure> {
    let mut skills: Vec<Skill> = Vec::new();
    let mut kept = Vec::new();
    let mut ids = HashSet::new();
    for (index, fields) in all.iter().enumerate() {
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
        // A2A 1.0.1 §4.4.5: skill ids are unique within an agent.
        if !ids.insert(id.clone()) {
            let problem = format!(
                "is `{}`, the same as an earlier skill; skill ids must be unique",
                clip(&id, 64)
            );
            return Err(refused(&format!("`skills[{index}].id`"), &problem));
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

/// Parses and validates a card from its bytes.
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
