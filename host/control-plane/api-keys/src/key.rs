//! The requests and responses of the key API, and the rules for a new key.

use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::caller::{self, CallerId, CallerName, PrincipalKind};
use kgents_types::json::{clip, escape_invisible};
use kgents_types::validate::invalid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A key is this prefix, the digits of its id, `_` and its secret.
pub(crate) const KEY_PREFIX: &str = "kgk_";
pub(crate) const ID_PREFIX: &str = "key-";
pub(crate) const ID_BYTES: usize = 6;
const DAY_SECONDS: u64 = 24 * 3600;
/// A quarter, the usual rotation period.
const TTL_SECONDS_DEFAULT: u64 = 90 * DAY_SECONDS;
/// Two years, so that a forgotten key ends some day.
pub const TTL_SECONDS_MAX: u64 = 731 * DAY_SECONDS;
const GROUPS_MAX: usize = 32;
const GROUP_BYTES_MAX: usize = 128;
const DESCRIPTION_CHARS_MAX: usize = 200;

/// The body of `POST /v1/keys`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewKey {
    /// The user that the key authenticates as. Exactly one of `user`, `agent` and `gateway` is set.
    pub user: Option<String>,
    /// The agent that the key authenticates as.
    pub agent: Option<String>,
    /// The gateway that the key authenticates as.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// Its Cedar groups.
    pub groups: Vec<String>,
    /// Its lifetime; 90 days if absent.
    pub ttl_seconds: Option<u64>,
    /// The description.
    pub description: Option<String>,
}

/// Whether a key is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "KeyStatus")]
pub enum Status {
    /// It is accepted.
    Active,
    /// Its lifetime has ended.
    Expired,
    /// It was revoked.
    Revoked,
    /// A restore suspended it, until an administrator resumes it.
    Suspended,
    /// It is refused while the card of its agent is deleted.
    Disabled,
}

impl Status {
    /// Its name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Suspended => "suspended",
            Self::Disabled => "disabled",
        }
    }
}

/// A key without its secret. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiKey {
    /// `key-` and 12 hexadecimal digits.
    pub id: String,
    /// The SPIFFE ID that it authenticates as.
    pub subject: String,
    /// Its Cedar groups, sorted.
    pub groups: Vec<String>,
    /// The description; may be empty.
    pub description: String,
    /// Its status when it was read.
    pub status: Status,
    /// The SPIFFE ID of its creator.
    pub created_by: String,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires.
    pub expires_ms: u64,
    /// When it last authenticated a request.
    pub last_used_ms: Option<u64>,
    /// When it was revoked.
    pub revoked_ms: Option<u64>,
}

impl ApiKey {
    pub(crate) const fn status_at(&self, now_ms: u64) -> Status {
        match self.revoked_ms {
            Some(_) => Status::Revoked,
            None if now_ms >= self.expires_ms => Status::Expired,
            None if matches!(self.status, Status::Suspended) => Status::Suspended,
            None => Status::Active,
        }
    }
}

/// The response to `POST /v1/keys`. It holds the secret, so it has no `Debug`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CreatedKey {
    /// The bearer token.
    pub key: String,
    /// Its other fields.
    #[serde(flatten)]
    pub details: ApiKey,
}

/// The response to `GET /v1/keys`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyList {
    /// The keys that the caller may see, newest first.
    pub keys: Vec<ApiKey>,
    /// Whether the caller may create keys.
    pub may_create: bool,
}

impl NewKey {
    /// Returns the caller that the key will authenticate as.
    pub(crate) fn principal(&self, home: &str, reserved: &[String]) -> Result<Principal, Failure> {
        let id = match (&self.user, &self.agent, &self.gateway) {
            (Some(user), None, None) => local_user_id(user, home, reserved)?,
            (None, Some(agent), None) if agent.contains('.') => {
                return Err(invalid("agent names with a `.` belong to pods")
                    .hint("use the pod's ServiceAccount token, or a name without a `.`"));
            }
            (None, Some(agent), None) => {
                CallerId::new(home, PrincipalKind::Agent, agent).map_err(invalid_name)?
            }
            (None, None, Some(gateway)) => {
                CallerId::new(home, PrincipalKind::Gateway, gateway).map_err(invalid_name)?
            }
            _ => {
                let message = "a key needs exactly one of `user`, `agent` and `gateway`";
                return Err(invalid(message));
            }
        };
        check_groups(&self.groups)?;
        Ok(Principal::new(id.parts(), home).in_groups(self.groups.clone()))
    }

    pub(crate) fn ttl_ms(&self) -> Result<u64, Failure> {
        match self.ttl_seconds.unwrap_or(TTL_SECONDS_DEFAULT) {
            seconds @ 1..=TTL_SECONDS_MAX => Ok(seconds * 1000),
            _ => Err(invalid(
                "a key's lifetime must be between one second and 731 days",
            )),
        }
    }

    pub(crate) fn checked_description(&self) -> Result<String, Failure> {
        let text = self.description.clone().unwrap_or_default();
        if text.chars().count() > DESCRIPTION_CHARS_MAX || text.contains(char::is_control) {
            return Err(invalid(format!(
                "`description` must be one line of at most {DESCRIPTION_CHARS_MAX} characters"
            )));
        }
        Ok(text)
    }
}

/// Resolves a typed name to a user of this mesh who has none of the `reserved` prefixes.
fn local_user_id(user: &str, home: &str, reserved: &[String]) -> Result<CallerId, Failure> {
    let check_prefix = |name: &str| {
        let is_taken = |prefix: &&String| !prefix.is_empty() && name.starts_with(*prefix);
        let Some(prefix) = reserved.iter().find(is_taken) else {
            return Ok(());
        };
        let message = format!("names that start with `{prefix}` belong to an identity provider");
        Err(invalid(message).hint("choose a local user name"))
    };
    check_prefix(user)?;
    check_address(user)?;
    let name: CallerName = user.parse().map_err(invalid_name)?;
    let id = name.id(home, &[]).map_err(invalid_name)?;
    if id.kind() != PrincipalKind::User || id.parts().trust_domain() != home {
        return Err(invalid(format!("`{id}` is not a user of this mesh")));
    }
    check_prefix(id.name())?;
    Ok(id)
}

fn invalid_name(error: caller::Error) -> Failure {
    invalid(escape_invisible(&clip(&error.to_string(), 400)))
}

/// Refuses an email address with other text around it, such as `Ada <ada@example.com>`.
///
/// # Errors
/// `InvalidParams` for such a name.
pub fn check_address(user: &str) -> Result<(), Failure> {
    let is_separator = |character: char| character.is_whitespace() || "<>".contains(character);
    let mut words = user.split(is_separator);
    match words.rfind(|word| word.contains('@')) {
        Some(address) if address != user.trim() => {
            let shown = |text| escape_invisible(&clip(text, 256));
            let message = format!("`{}` is more than an email address", shown(user));
            Err(invalid(message).hint(format!("give only the address: `{}`", shown(address))))
        }
        _ => Ok(()),
    }
}

/// Checks the groups of a new key or token.
///
/// # Errors
/// `InvalidParams` for too many groups, an invalid name, or a group that the mesh assigns.
pub fn check_groups(groups: &[String]) -> Result<(), Failure> {
    if groups.len() > GROUPS_MAX {
        return Err(invalid(format!("at most {GROUPS_MAX} groups are allowed")));
    }
    for group in groups {
        if !(1..=GROUP_BYTES_MAX).contains(&group.len())
            || !group.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(invalid(format!(
                "a group's name must be 1 to {GROUP_BYTES_MAX} ASCII characters without spaces"
            )));
        }
        if matches!(group.as_str(), "everyone" | "clusters")
            || group.starts_with("cluster.")
            || group.starts_with("namespace.")
        {
            return Err(invalid(format!(
                "the mesh assigns the group `{group}` itself; leave it out"
            )));
        }
    }
    Ok(())
}

/// Whether `text` has the form of a key's id.
pub fn is_key_id(text: &str) -> bool {
    text.strip_prefix(ID_PREFIX).is_some_and(|digits| {
        digits.len() == 2 * ID_BYTES && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_only_for_a_local_user_however_she_is_named() {
        let reserved = ["oauth.".to_owned()];
        let resolve = |user| {
            local_user_id(user, "home", &reserved)
                .ok()
                .map(String::from)
        };
        let ada = "spiffe://home/users/ada_40example.com";
        for name in ["ada@example.com", "ada_40example.com", ada] {
            assert_eq!(resolve(name).as_deref(), Some(ada), "{name}");
        }
        for name in [
            "oauth.ada@example.com",
            "users/oauth.ada",
            "spiffe://home/users/oauth.ada",
            "spiffe://other/users/ada",
            "agents/planner",
            "anonymous",
        ] {
            assert_eq!(resolve(name), None, "{name}");
        }
    }
}
