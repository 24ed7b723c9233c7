//! The A2A 0.3 fields of an agent card, which has its interfaces at the top level. A card for
//! both versions has both sets, as the official servers write it.
//! Source: A2A 0.3.0 §5.5; a2a-sdk 1.4 for Python, `agent_card_to_dict`.

use kgents_types::{A2A_VERSION_OLD, Binding, Failure, Payload};
use serde_json::json;
use serde_json::value::RawValue;

use crate::card::NAME_CHARS_MAX;
use crate::card::fields::{Fields, ONE_LINE, refused};
use crate::card::interface::DeclaredInterface;

/// The version that 0.3's own clients look for.
const FULL_VERSION: &str = "0.3.0";
/// What a card of 0.3 means that names no transport.
const TRANSPORT: &str = "JSONRPC";

/// What clients of 0.3 refuse a card without, though 1.0 leaves out what is empty.
pub(crate) const CARD: [(&str, &str); 4] = [
    ("description", "\"\""),
    ("version", "\"\""),
    ("defaultInputModes", "[]"),
    ("defaultOutputModes", "[]"),
];
/// And a skill.
pub(crate) const SKILL: [(&str, &str); 3] =
    [("name", "\"\""), ("description", "\"\""), ("tags", "[]")];

/// By this a card of 0.3 says that there is an extended one.
const EXTENDED: &str = "supportsAuthenticatedExtendedCard";

/// The interfaces of a card of 0.3, the preferred one first; none where it is no such card.
pub(crate) fn interfaces(
    fields: &Fields<'_>,
    max: usize,
) -> Result<Vec<DeclaredInterface>, Failure> {
    if fields.get("url").is_none() {
        return Ok(Vec::new());
    }
    let or = |text: String, otherwise: &str| {
        Some(text)
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| otherwise.to_owned())
    };
    let version = fields.text("protocolVersion", NAME_CHARS_MAX, ONE_LINE)?;
    let version = or(version, A2A_VERSION_OLD);
    let transport = fields.text("preferredTransport", NAME_CHARS_MAX, ONE_LINE)?;
    let told = |at: &str, binding, url| DeclaredInterface {
        at: at.to_owned(),
        binding,
        version: version.clone(),
        tenant: String::new(),
        url,
    };
    let url = fields.required("url", usize::MAX, ONE_LINE)?;
    let mut found = vec![told("", or(transport, TRANSPORT), url)];
    const MORE: &str = "additionalInterfaces";
    for (index, raw) in fields.array(MORE, max)?.into_iter().enumerate() {
        let at = format!("{MORE}[{index}]");
        let fields = Fields::read(&at, raw.get())?;
        fields.strict(&["url", "transport"])?;
        let (url, transport) = (
            fields.required("url", usize::MAX, ONE_LINE)?,
            fields.required("transport", NAME_CHARS_MAX, ONE_LINE)?,
        );
        // Most cards name the preferred one again.
        if !found
            .iter()
            .any(|old| old.url == url && old.binding == transport)
        {
            found.push(told(&at, transport, url));
        }
    }
    if found.len() > max {
        return Err(refused(
            &format!("`{MORE}`"),
            &format!("has more than {max} elements"),
        ));
    }
    Ok(found)
}

/// Whether a card of 0.3 says that there is an extended one. A card of 1.0 says it in
/// `capabilities`: not every signature covers what else it has for clients of 0.3.
pub(crate) fn has_extended(fields: &Fields<'_>) -> Result<bool, Failure> {
    let is_old = fields.array("supportedInterfaces", usize::MAX)?.is_empty();
    Ok(is_old && fields.get(EXTENDED).map(RawValue::get) == Some("true"))
}

/// The members by which clients of 0.3 find the mesh's interfaces at `url`, and how they
/// are authenticated to: with `mesh` of the card's `securitySchemes`.
pub(crate) fn members(url: &str, bindings: &[Binding], has_extended: bool) -> String {
    let interface = |binding: &Binding| json!({ "url": url, "transport": binding.name() });
    // gRPC of 0.3 is another service, which the mesh does not have.
    let mut spoken = bindings
        .iter()
        .filter(|binding| **binding != Binding::Grpc)
        .peekable();
    let preferred = spoken.peek().map_or(TRANSPORT, |binding| binding.name());
    let interfaces: Vec<_> = spoken.map(interface).collect();
    format!(
        "\"url\":{},\"preferredTransport\":{},\"protocolVersion\":\"{FULL_VERSION}\",\
         \"additionalInterfaces\":{},\"security\":[{{\"mesh\":[]}}],\"{EXTENDED}\":{has_extended}",
        json!(url),
        json!(preferred),
        json!(interfaces),
    )
}

/// A card that the mesh has written, without all that is in it for clients of 0.3: for
/// clients of 1.0 that refuse members which its schema does not have.
#[must_use]
pub fn without_legacy(card: &Payload) -> Payload {
    const BEARER: &str = "httpAuthSecurityScheme";
    let only = |name: &str, value| Payload::of(&json!({})).amended(&[(name, value)]);
    let schemes = card.member("securitySchemes");
    let bearer = schemes.and_then(|schemes| schemes.member("mesh")?.member(BEARER));
    let old = Some(Payload::of(&A2A_VERSION_OLD));
    let interfaces = card.member("supportedInterfaces");
    let mut interfaces = interfaces.map(|all| all.elements()).unwrap_or_default();
    interfaces.retain(|one| one.member("protocolVersion") != old);
    card.amended(&[
        ("supportedInterfaces", Some(Payload::of(&interfaces))),
        (
            "securitySchemes",
            Some(only("mesh", Some(only(BEARER, bearer)))),
        ),
        ("url", None),
        ("preferredTransport", None),
        ("protocolVersion", None),
        ("additionalInterfaces", None),
        ("security", None),
        (EXTENDED, None),
    ])
}
