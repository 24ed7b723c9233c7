//! The A2A 0.3 fields of an agent card, which has its interfaces at the top level. A card for
//! both versions has both sets, as the official servers write it.
//! Source: A2A 0.3.0 §5.5; a2a-sdk 1.4 for Python, `agent_card_to_dict`.

use kgents_types::{A2A_VERSION_OLD, Binding, Failure, Payload};
use serde_json::json;
use serde_json::value::RawValue;

use crate::card::NAME_CHARS_MAX;
use crate::card::declared_interface::DeclaredInterface;
use crate::card::fields::{Fields, ONE_LINE, refused};

/// The version string that 0.3 clients expect.
const FULL_VERSION: &str = "0.3.0";
/// The transport of a 0.3 card that names none.
const TRANSPORT: &str = "JSONRPC";

/// Card fields that 0.3 clients require, with their defaults. A 1.0 card omits them if empty.
pub(crate) const CARD: [(&str, &str); 4] = [
    ("description", "\"\""),
    ("version", "\"\""),
    ("defaultInputModes", "[]"),
    ("defaultOutputModes", "[]"),
];
/// Skill fields that 0.3 clients require, with their defaults.
pub(crate) const SKILL: [(&str, &str); 3] =
    [("name", "\"\""), ("description", "\"\""), ("tags", "[]")];

/// The field with which a 0.3 card advertises an extended card.
const EXTENDED: &str = "supportsAuthenticatedExtendedCard";

/// Returns the interfaces of a 0.3 card, the preferred one first; empty for a card without `url`.
pub(crate) fn interfaces(
    fields: &Fields<'_>,
    max: usize,
) -> Result<Vec<DeclaredInterface>, Failure> {
    if fields.get("url").is_none() {
        return Ok(Vec::new());
    }
    let or_default = |text: String, default: &str| {
        Some(text)
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| default.to_owned())
    };
    let version = fields.text("protocolVersion", NAME_CHARS_MAX, ONE_LINE)?;
    let version = or_default(version, A2A_VERSION_OLD);
    let transport = fields.text("preferredTransport", NAME_CHARS_MAX, ONE_LINE)?;
    let declared = |at: &str, binding, url| DeclaredInterface {
        at: at.to_owned(),
        binding,
        version: version.clone(),
        tenant: String::new(),
        url,
    };
    let url = fields.required("url", usize::MAX, ONE_LINE)?;
    let mut found = vec![declared("", or_default(transport, TRANSPORT), url)];
    const ADDITIONAL: &str = "additionalInterfaces";
    for (index, raw) in fields.array(ADDITIONAL, max)?.into_iter().enumerate() {
        let at = format!("{ADDITIONAL}[{index}]");
        let fields = Fields::read(&at, raw.get())?;
        fields.strict(&["url", "transport"])?;
        let url = fields.required("url", usize::MAX, ONE_LINE)?;
        let transport = fields.required("transport", NAME_CHARS_MAX, ONE_LINE)?;
        // Most cards repeat the preferred interface here.
        if !found
            .iter()
            .any(|old| old.url == url && old.binding == transport)
        {
            found.push(declared(&at, transport, url));
        }
    }
    if found.len() > max {
        return Err(refused(
            &format!("`{ADDITIONAL}`"),
            &format!("has more than {max} elements"),
        ));
    }
    Ok(found)
}

/// Whether a 0.3 card advertises an extended card. In a 1.0 card only `capabilities` counts,
/// because not every signature covers the card's 0.3 fields.
pub(crate) fn has_extended(fields: &Fields<'_>) -> Result<bool, Failure> {
    let is_old = fields.array("supportedInterfaces", usize::MAX)?.is_empty();
    Ok(is_old && fields.get(EXTENDED).map(RawValue::get) == Some("true"))
}

/// Returns the 0.3 fields that point clients to the mesh's interfaces at `url`, and to the security
/// scheme `mesh`.
pub(crate) fn members(url: &str, bindings: &[Binding], has_extended: bool) -> String {
    let interface = |binding: &Binding| json!({ "url": url, "transport": binding.name() });
    // A2A 0.3 uses a different gRPC service, which the mesh does not serve.
    let mut served = bindings
        .iter()
        .filter(|binding| **binding != Binding::Grpc)
        .peekable();
    let preferred = served.peek().map_or(TRANSPORT, |binding| binding.name());
    let interfaces: Vec<_> = served.map(interface).collect();
    format!(
        "\"url\":{},\"preferredTransport\":{},\"protocolVersion\":\"{FULL_VERSION}\",\
         \"additionalInterfaces\":{},\"security\":[{{\"mesh\":[]}}],\"{EXTENDED}\":{has_extended}",
        json!(url),
        json!(preferred),
        json!(interfaces),
    )
}

/// Removes the 0.3 fields from a card that the mesh wrote, for 1.0 clients that reject unknown
/// fields.
#[must_use]
pub fn without_legacy(card: &Payload) -> Payload {
    const BEARER: &str = "httpAuthSecurityScheme";
    let object_with = |name: &str, value| Payload::of(&json!({})).amended(&[(name, value)]);
    let schemes = card.member("securitySchemes");
    let bearer = schemes.and_then(|schemes| schemes.member("mesh")?.member(BEARER));
    let old = Some(Payload::of(&A2A_VERSION_OLD));
    let interfaces = card.member("supportedInterfaces");
    let mut interfaces = interfaces.map(|all| all.elements()).unwrap_or_default();
    interfaces.retain(|interface| interface.member("protocolVersion") != old);
    card.amended(&[
        ("supportedInterfaces", Some(Payload::of(&interfaces))),
        (
            "securitySchemes",
            Some(object_with("mesh", Some(object_with(BEARER, bearer)))),
        ),
        ("url", None),
        ("preferredTransport", None),
        ("protocolVersion", None),
        ("additionalInterfaces", None),
        ("security", None),
        (EXTENDED, None),
    ])
}
