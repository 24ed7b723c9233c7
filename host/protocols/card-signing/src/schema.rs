//! The fields of an A2A AgentCard, and which of them stay in the signed payload when empty.
//! Source: specification/a2a.proto of A2A 1.0.1, `AgentCard` and its nested messages.

/// The members that one kind of object has.
pub(crate) struct Message(pub &'static [Field]);

/// One member.
pub(crate) struct Field {
    /// Its name in JSON.
    pub name: &'static str,
    pub kind: Kind,
    /// `REQUIRED`, or `optional`: an empty value is said, not left out.
    pub stays: bool,
}

/// What a member's value is.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// Text, a truth value, or an array of texts.
    Plain,
    /// An object with members of its own; that it is there is said, even if it is empty.
    One(&'static Message),
    /// An array of them.
    Many(&'static Message),
    /// An object whose names are the card's own, with such values.
    Map(&'static Kind),
    /// Any JSON (`google.protobuf.Struct`).
    Free,
}

const fn field(name: &'static str, kind: Kind, stays: bool) -> Field {
    Field { name, kind, stays }
}

/// A member that is left out when it is empty.
const fn may(name: &'static str, kind: Kind) -> Field {
    field(name, kind, false)
}

/// A member that stays when it is empty.
const fn stays(name: &'static str, kind: Kind) -> Field {
    field(name, kind, true)
}

use Kind::{Free, Many, Map, One, Plain};

/// The card. Its `signatures` are no part of what is signed.
pub(crate) static CARD: Message = Message(&[
    stays("name", Plain),
    stays("description", Plain),
    stays("supportedInterfaces", Many(&INTERFACE)),
    may("provider", One(&PROVIDER)),
    stays("version", Plain),
    stays("documentationUrl", Plain),
    stays("capabilities", One(&CAPABILITIES)),
    may("securitySchemes", Map(&One(&SCHEME))),
    may("securityRequirements", Many(&REQUIREMENT)),
    stays("defaultInputModes", Plain),
    stays("defaultOutputModes", Plain),
    stays("skills", Many(&SKILL)),
    stays("iconUrl", Plain),
]);

static INTERFACE: Message = Message(&[
    stays("url", Plain),
    stays("protocolBinding", Plain),
    may("tenant", Plain),
    stays("protocolVersion", Plain),
]);

static PROVIDER: Message = Message(&[stays("url", Plain), stays("organization", Plain)]);

static CAPABILITIES: Message = Message(&[
    stays("streaming", Plain),
    stays("pushNotifications", Plain),
    may("extensions", Many(&EXTENSION)),
    stays("extendedAgentCard", Plain),
]);

static EXTENSION: Message = Message(&[
    may("uri", Plain),
    may("description", Plain),
    may("required", Plain),
    may("params", Free),
]);

static SKILL: Message = Message(&[
    stays("id", Plain),
    stays("name", Plain),
    stays("description", Plain),
    stays("tags", Plain),
    may("examples", Plain),
    may("inputModes", Plain),
    may("outputModes", Plain),
    may("securityRequirements", Many(&REQUIREMENT)),
]);

static REQUIREMENT: Message = Message(&[may("schemes", Map(&One(&SCOPES)))]);

static SCOPES: Message = Message(&[may("list", Plain)]);

static SCHEME: Message = Message(&[
    may("apiKeySecurityScheme", One(&API_KEY)),
    may("httpAuthSecurityScheme", One(&HTTP_AUTH)),
    may("oauth2SecurityScheme", One(&OAUTH2)),
    may("openIdConnectSecurityScheme", One(&OPEN_ID)),
    may("mtlsSecurityScheme", One(&MTLS)),
]);

static API_KEY: Message = Message(&[
    may("description", Plain),
    stays("location", Plain),
    stays("name", Plain),
]);

static HTTP_AUTH: Message = Message(&[
    may("description", Plain),
    stays("scheme", Plain),
    may("bearerFormat", Plain),
]);

static OAUTH2: Message = Message(&[
    may("description", Plain),
    stays("flows", One(&FLOWS)),
    may("oauth2MetadataUrl", Plain),
]);

static OPEN_ID: Message = Message(&[may("description", Plain), stays("openIdConnectUrl", Plain)]);

static MTLS: Message = Message(&[may("description", Plain)]);

static FLOWS: Message = Message(&[
    may("authorizationCode", One(&AUTHORIZATION_CODE)),
    may("clientCredentials", One(&CLIENT_CREDENTIALS)),
    may("implicit", One(&IMPLICIT)),
    may("password", One(&PASSWORD)),
    may("deviceCode", One(&DEVICE_CODE)),
]);

static AUTHORIZATION_CODE: Message = Message(&[
    stays("authorizationUrl", Plain),
    stays("tokenUrl", Plain),
    may("refreshUrl", Plain),
    stays("scopes", Map(&Plain)),
    may("pkceRequired", Plain),
]);

static CLIENT_CREDENTIALS: Message = Message(&[
    stays("tokenUrl", Plain),
    may("refreshUrl", Plain),
    stays("scopes", Map(&Plain)),
]);

static IMPLICIT: Message = Message(&[
    may("authorizationUrl", Plain),
    may("refreshUrl", Plain),
    may("scopes", Map(&Plain)),
]);

static PASSWORD: Message = Message(&[
    may("tokenUrl", Plain),
    may("refreshUrl", Plain),
    may("scopes", Map(&Plain)),
]);

static DEVICE_CODE: Message = Message(&[
    stays("deviceAuthorizationUrl", Plain),
    stays("tokenUrl", Plain),
    may("refreshUrl", Plain),
    stays("scopes", Map(&Plain)),
]);

impl Message {
    /// The member of this name.
    pub(crate) fn field(&self, name: &str) -> Option<&'static Field> {
        self.0.iter().find(|field| field.name == name)
    }

    /// The member that an SDK reads from this other name: protobuf takes a member's name
    /// in the proto too, `supported_interfaces` for `supportedInterfaces`.
    pub(crate) fn aliased_field(&self, name: &str) -> Option<&'static Field> {
        let same = |field: &&Field| {
            let plain = name.chars().filter(|char| *char != '_');
            name.contains('_')
                && field
                    .name
                    .chars()
                    .map(|char| char.to_ascii_lowercase())
                    .eq(plain.map(|char| char.to_ascii_lowercase()))
        };
        self.0.iter().find(same)
    }
}
