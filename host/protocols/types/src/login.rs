//! The requests and responses of single sign-on. The console and `kgents login` keep all state.

use serde::{Deserialize, Serialize};

/// What a verified token says about its user's account at the issuer.
#[derive(Clone, Debug, Default)]
pub struct IssuerAccount {
    /// The issuer.
    pub issuer: String,
    /// The account's permanent ID there, which is usually its `sub`.
    pub id: Option<String>,
    /// Whether the issuer can give the user's name in the mesh to another account.
    pub has_reusable_name: bool,
    /// Its email addresses. A user may be able to choose them.
    pub addresses: Vec<String>,
    /// The one of those that the issuer vouches for.
    pub verified: Option<String>,
    /// The one of those that the issuer says it has not verified.
    pub unverified: Option<String>,
}

/// The body of `POST /login/begin`.
#[derive(Serialize, Deserialize)]
pub struct Begin {
    /// The loopback port that receives the redirect; `None` for the console.
    pub port: Option<u16>,
    /// Whether the issuer must ask who logs in, even if the browser has a session there.
    #[serde(default)]
    pub reauthenticate: bool,
}

/// The response of `POST /login/begin`.
#[derive(Serialize, Deserialize)]
pub struct Begun {
    /// The page for the user's browser.
    pub url: String,
    /// The caller must ignore a redirect that has another `state`.
    pub state: String,
    /// Secret; the caller sends it back with the code.
    pub attempt: Attempt,
}

/// The secrets of one login.
#[derive(Serialize, Deserialize)]
pub struct Attempt {
    /// As in [`Begin`].
    pub port: Option<u16>,
    /// The PKCE verifier.
    pub verifier: String,
    /// The ID token must have it.
    pub nonce: String,
}

/// The body of `POST /login/complete`.
#[derive(Serialize, Deserialize)]
pub struct Complete {
    /// From [`Begun`].
    pub attempt: Attempt,
    /// From the redirect.
    pub code: String,
    /// From the redirect.
    pub iss: Option<String>,
}

/// The body of `POST /login/refresh` and `POST /login/revoke`.
#[derive(Serialize, Deserialize)]
pub struct Refresh {
    /// From [`Session`].
    pub refresh_token: String,
}

/// The issuer's tokens for a user.
#[derive(Serialize, Deserialize)]
pub struct Session {
    /// The bearer token for the mesh.
    pub token: String,
    /// The time after which the caller should refresh it.
    pub refresh_in_ms: u64,
    /// Gets the next session; `None` if the issuer gives none.
    pub refresh_token: Option<String>,
}
