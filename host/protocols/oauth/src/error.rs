//! The errors of OAuth requests.

use kgents_types::cause::{excerpt, mask_credentials, mask_secrets};

/// A step of an OAuth flow has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The caller's allowlist forbids an address.
    #[error("{0}")]
    Forbidden(String),
    /// A server did not respond, or has a temporary problem.
    #[error("`{url:.256}` {why}")]
    Unreachable {
        /// The request's URL.
        url: String,
        /// The rest of the sentence.
        why: String,
    },
    /// The MCP server names no authorization server.
    #[error("the server publishes no OAuth metadata")]
    NoMetadata,
    /// Metadata or a response cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// The authorization server returned an error.
    #[error("the authorization server refused the request ({code}){}", .reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default())]
    Refused {
        /// Its error code.
        code: String,
        /// Its `error_description`, with credentials masked.
        reason: Option<String>,
    },
}

impl Error {
    /// A server may put a secret into any field. So a code is kept only if it looks like one, and
    /// `secrets` are masked in the description.
    pub(crate) fn refused(code: &str, description: Option<&str>, secrets: &[String]) -> Self {
        let is_word = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
        let is_code = (1..=64).contains(&code.len()) && code.bytes().all(is_word);
        let masked = |text| mask_credentials(&excerpt(mask_secrets(text, secrets).as_bytes()));
        Self::Refused {
            code: if is_code { code } else { "unknown_error" }.to_owned(),
            reason: description.map(masked),
        }
    }

    /// Whether a refresh token has expired or was revoked. GitHub and Slack have codes of their own.
    pub fn is_invalid_grant(&self) -> bool {
        self.is_one_of(&[
            "invalid_grant",
            "interaction_required",
            "bad_refresh_token",
            "invalid_refresh_token",
            "token_revoked",
        ]) || self.blames_refresh_token()
    }

    /// Whether the authorization server does not accept the client.
    pub fn is_invalid_client(&self) -> bool {
        self.is_one_of(&["invalid_client", "unauthorized_client"]) && !self.blames_refresh_token()
    }

    /// Atlassian answers a bad refresh token with the code of a bad client.
    fn blames_refresh_token(&self) -> bool {
        matches!(self, Self::Refused { code, reason: Some(reason) }
            if code == "unauthorized_client" && reason.starts_with("refresh_token is invalid"))
    }

    /// Whether a refresh may succeed with a `scope`. Entra needs one if an app is both client and API.
    pub(crate) fn may_lack_scope(&self) -> bool {
        self.is_one_of(&["invalid_request", "invalid_scope"])
            || matches!(self, Self::Refused { reason: Some(it), .. } if it.contains("AADSTS90009"))
    }

    fn is_one_of(&self, codes: &[&str]) -> bool {
        matches!(self, Self::Refused { code, .. } if codes.contains(&code.as_str()))
    }
}
