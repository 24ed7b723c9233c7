//! The fields of an A2A AgentCard, and which of them stay in the signed payload when empty.
//! Source: specification/a2a.proto of A2A 1.0.1, `AgentCard` and its nested messages.

/// The fields of one protobuf message.
pub(crate) struct Message(pub &'static [Field]);

pub(crate) struct Field {
    /// Its name in JSON.
    pub name: &'static str,
    pub kind: Kind,
    /// Whether an empty value is signed too. True for `REQUIRED` and `optional` fields.
    pub keep_empty: bool,
}

/// The type of a field's value.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// A string, a boolean or an array of strings.
    Plain,
    /// A nested message. Its presence is signed even if it is empty.
    One(&'static Message),
    /// An array of messages.
    Many(&'static Message),
    /// A map with arbitrary keys and values of this type.
    Map(&'static Kind),
    /// Any JSON (`google.protobuf.Struct`).
    Free,
}

const fn field(name: &'static str, kind: Kind, keep_empty: bool) -> Field {
    Field {
        name,
        kind,
        keep_empty,
    }
}

/// A member that is left out when it is empty.
const fn omit_empty(name: &'static str, kind: Kind) -> Field {
    field(name, kind, false)
}

/// A member that stays when it is empty.
const fn keep_empty(name: &'static str, kind: Kind) -> Field {
    field(name, kind, true)
}

use Kind::{Free, Many, Map, One, Plain};

/// The card, without `signatures`, which is never signed.
pub(crate) static CARD: Message = Message(&[
    keep_empty("name", Plain),
    keep_empty("description", Plain),
    keep_empty("supportedInterfaces", Many(&INTERFACE)),
    omit_empty("provider", One(&PROVIDER)),
    keep_empty("version", Plain),
    keep_empty("documentationUrl", Plain),
    keep_empty("capabilities", One(&CAPABILITIES)),
    omit_empty("securitySchemes", Map(&One(&SCHEME))),
    omit_empty("securityRequirements", Many(&REQUIREMENT)),
    keep_empty("defaultInputModes", Plain),
    keep_empty("defaultOutputModes", Plain),
    keep_empty("skills", Many(&SKILL)),
    keep_empty("iconUrl", Plain),
]);

static INTERFACE: Message = Message(&[
    keep_empty("url", Plain),
    keep_empty("protocolBinding", Plain),
    omit_empty("tenant", Plain),
    keep_empty("protocolVersion", Plain),
]);

static PROVIDER: Message = Message(&[keep_empty("url", Plain), keep_empty("organization", Plain)]);

static CAPABILITIES: Message = Message(&[
    keep_empty("streaming", Plain),
    keep_empty("pushNotifications", Plain),
    omit_empty("extensions", Many(&EXTENSION)),
    keep_empty("extendedAgentCard", Plain),
]);

static EXTENSION: Message = Message(&[
    omit_empty("uri", Plain),
    omit_empty("description", Plain),
    omit_empty("required", Plain),
    omit_empty("params", Free),
]);

static SKILL: Message = Message(&[
    keep_empty("id", Plain),
    keep_empty("name", Plain),
    keep_empty("description", Plain),
    keep_empty("tags", Plain),
    omit_empty("examples", Plain),
    omit_empty("inputModes", Plain),
    omit_empty("outputModes", Plain),
    omit_empty("securityRequirements", Many(&REQUIREMENT)),
]);

static REQUIREMENT: Message = Message(&[omit_empty("schemes", Map(&One(&SCOPES)))]);

static SCOPES: Message = Message(&[omit_empty("list", Plain)]);

static SCHEME: Message = Message(&[
    omit_empty("apiKeySecurityScheme", One(&API_KEY)),
    omit_empty("httpAuthSecurityScheme", One(&HTTP_AUTH)),
    omit_empty("oauth2SecurityScheme", One(&OAUTH2)),
    omit_empty("openIdConnectSecurityScheme", One(&OPEN_ID)),
    omit_empty("mtlsSecurityScheme", One(&MTLS)),
]);

static API_KEY: Message = Message(&[
    omit_empty("description", Plain),
    keep_empty("location", Plain),
    keep_empty("name", Plain),
]);

static HTTP_AUTH: Message = Message(&[
    omit_empty("description", Plain),
    keep_empty("scheme", Plain),
    omit_empty("bearerFormat", Plain),
]);

static OAUTH2: Message = Message(&[
    omit_empty("description", Plain),
    keep_empty("flows", One(&FLOWS)),
    omit_empty("oauth2MetadataUrl", Plain),
]);

static OPEN_ID: Message = Message(&[
    omit_empty("description", Plain),
    keep_empty("openIdConnectUrl", Plain),
]);

static MTLS: Message = Message(&[omit_empty("description", Plain)]);

static FLOWS: Message = Message(&[
    omit_empty("authorizationCode", One(&AUTHORIZATION_CODE)),
    omit_empty("clientCredentials", One(&CLIENT_CREDENTIALS)),
    omit_empty("implicit", One(&IMPLICIT)),
    omit_empty("password", One(&PASSWORD)),
    omit_empty("deviceCode", One(&DEVICE_CODE)),
]);

static AUTHORIZATION_CODE: Message = Message(&[
    keep_empty("authorizationUrl", Plain),
    keep_empty("tokenUrl", Plain),
    omit_empty("refreshUrl", Plain),
    keep_empty("scopes", Map(&Plain)),
    omit_empty("pkceRequired", Plain),
]);

static CLIENT_CREDENTIALS: Message = Message(&[
    keep_empty("tokenUrl", Plain),
    omit_empty("refreshUrl", Plain),
    keep_empty("scopes", Map(&Plain)),
]);

static IMPLICIT: Message = Message(&[
    omit_empty("authorizationUrl", Plain),
    omit_empty("refreshUrl", Plain),
    omit_empty("scopes", Map(&Plain)),
]);

static PASSWORD: Message = Message(&[
    omit_empty("tokenUrl", Plain),
    omit_empty("refreshUrl", Plain),
    omit_empty("scopes", Map(&Plain)),
]);

static DEVICE_CODE: Message = Message(&[
    keep_empty("deviceAuthorizationUrl", Plain),
    keep_empty("tokenUrl", Plain),
    omit_empty("refreshUrl", Plain),
    keep_empty("scopes", Map(&Plain)),
]);

impl Message {
    /// The member of this name.
    pub(crate) fn field(&self, name: &str) -> Option<&'static Field> {
        self.0.iter().find(|field| field.name == name)
    }

    /// Returns the field for which an SDK accepts `name` as an alias. ProtoJSON also accepts the
    /// proto name, such as `supported_interfaces` for `supportedInterfaces`.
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
