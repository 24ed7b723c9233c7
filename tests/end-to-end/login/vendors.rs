//! Mocks of the common identity providers, each with the behavior that its vendor documents.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kgents_tests::scripted::{Received, Scripted};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};

use super::hosted::form;
use Vendor::{Auth0, Cognito, Dex, Entra, Google, OktaCustom, OktaOrg};

const CLIENT: &str = "CLIENT_ID";
const API_SCOPE: &str = "https://mesh.example/mcp/use";

type Fields = HashMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vendor {
    Entra,
    OktaOrg,
    OktaCustom,
    Google,
    Auth0,
    Cognito,
    Dex,
}

pub struct Provider {
    pub http: Scripted,
    /// The only loopback port in its redirect URIs.
    pub port: u16,
    state: Arc<Mutex<State>>,
}

pub struct State {
    vendor: Vendor,
    /// The groups of Ada, who is the only user.
    pub groups: Vec<String>,
    /// Her Google Workspace domain.
    pub domain: Option<&'static str>,
    /// Whether Entra's app is registered under the platform Web.
    pub needs_secret: bool,
    pub has_user_info: bool,
    /// The authorization requests. A code or a refresh token is an index.
    logins: Vec<Fields>,
    key: EncodingKey,
}

fn has(fields: &Fields, name: &str, word: &str) -> bool {
    fields
        .get(name)
        .is_some_and(|words| words.split(' ').any(|it| it == word))
}

impl Provider {
    pub fn start(vendor: Vendor) -> Self {
        let key =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
        let state = Arc::new(Mutex::new(State {
            vendor,
            groups: vec!["support".to_owned()],
            domain: Some("acme.example"),
            needs_secret: false,
            has_user_info: true,
            logins: Vec::new(),
            key: EncodingKey::from_ec_der(key.unwrap().as_ref()),
        }));
        let shared = Arc::clone(&state);
        let http =
            Scripted::start(
                move |request, reply| match shared.lock().unwrap().answer(request) {
                    Ok(body) => reply.json(&body),
                    Err((code, description)) => {
                        reply.head(400, &[]);
                        reply.write(
                            &json!({"error": code, "error_description": description}).to_string(),
                        );
                    }
                },
            );
        let port = kgents_tests::process::free_port();
        Self { http, port, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Logs Ada in with the query of an authorization request, and returns the code.
    #[track_caller]
    pub fn authorize(&self, request: Fields) -> String {
        let mut state = self.state();
        let vendor = state.vendor;
        let redirect = request["redirect_uri"].as_str();
        let loopback = format!("http://127.0.0.1:{}/callback", self.port);
        assert!(
            [&loopback, "https://mesh.example/login/callback"].contains(&redirect),
            "{vendor:?}: unregistered {redirect}"
        );
        for scope in request["scope"].split(' ') {
            let is_known = state.scopes().contains(&scope) || (vendor, scope) == (Entra, API_SCOPE);
            assert!(is_known, "{vendor:?}: invalid_scope {scope}");
        }
        let refused = match vendor {
            Entra => "consent",
            Google => "login",
            _ => "none",
        };
        assert!(!has(&request, "prompt", refused), "{vendor:?}: {request:?}");
        state.logins.push(request);
        (state.logins.len() - 1).to_string()
    }
}

impl State {
    pub fn key_set(&self) -> Value {
        json!({"keys": [Jwk::from_encoding_key(&self.key, Algorithm::ES256).unwrap()]})
    }

    fn scopes(&self) -> &'static [&'static str] {
        match self.vendor {
            Google | Cognito => &["openid", "email", "profile"],
            OktaOrg | Dex => &["openid", "email", "profile", "offline_access", "groups"],
            Entra | OktaCustom | Auth0 => &["openid", "email", "profile", "offline_access"],
        }
    }

    fn answer(&self, request: &Received) -> Result<Value, (&'static str, &'static str)> {
        let base = format!("http://{}", request.header("host"));
        match request.path.as_str() {
            "/.well-known/openid-configuration" => Ok(json!({
                "issuer": base, "jwks_uri": format!("{base}/keys"), "scopes_supported": self.scopes(),
                "authorization_endpoint": format!("{base}/authorize"), "token_endpoint": format!("{base}/token"),
                "userinfo_endpoint": format!("{base}/userinfo"),
                "cloud_instance_name": (self.vendor == Entra).then_some("microsoftonline.com"),
            })),
            "/keys" => Ok(self.key_set()),
            "/userinfo" if self.has_user_info && !request.header("authorization").is_empty() => {
                Ok(json!({"sub": "ada", "groups": (self.vendor != Entra).then_some(&self.groups)}))
            }
            "/token" => self.tokens(&form(&request.body), &base),
            _ => Err(("not_found", "")),
        }
    }

    fn tokens(&self, request: &Fields, base: &str) -> Result<Value, (&'static str, &'static str)> {
        let vendor = self.vendor;
        let is_refresh = request.contains_key("refresh_token");
        let code = &request[if is_refresh { "refresh_token" } else { "code" }];
        let login = &self.logins[code.parse::<usize>().unwrap()];
        if self.needs_secret {
            return Err(("invalid_client", "AADSTS7000218: no client_secret"));
        }
        if vendor == Entra && is_refresh && !has(request, "scope", API_SCOPE) {
            return Err(("invalid_request", "AADSTS90009: a token for itself"));
        }
        let sign = |kind: &str, audience: Option<&str>| {
            let mut header = Header::new(Algorithm::ES256);
            header.typ = Some(kind.to_owned());
            let mut claims = self.claims(login, base);
            claims["aud"] = json!(audience);
            claims
                .as_object_mut()
                .unwrap()
                .retain(|_, it| !it.is_null());
            jsonwebtoken::encode(&header, &claims, &self.key).unwrap()
        };
        let resource = login.get("resource").map(String::as_str);
        let api = login.get("audience").map(String::as_str).or(resource);
        let access_token = match vendor {
            Entra if !has(login, "scope", API_SCOPE) => sign("JWT", Some("graph")),
            Entra | Dex => sign("JWT", Some(CLIENT)),
            OktaOrg => sign("application/okta-internal-at+jwt", Some(base)),
            OktaCustom => sign("JWT", Some("api://default")),
            Auth0 if api.is_some() => sign("JWT", api),
            Cognito => sign("JWT", resource),
            Auth0 | Google => "opaque".to_owned(),
        };
        let is_offline = match vendor {
            Google => has(login, "access_type", "offline") && has(login, "prompt", "consent"),
            Cognito => true,
            _ => has(login, "scope", "offline_access"),
        };
        let has_id_token = !(vendor == OktaOrg && is_refresh) || has(request, "scope", "openid");
        Ok(json!({
            "access_token": access_token, "token_type": "Bearer", "expires_in": 3600,
            "refresh_token": (is_offline && !is_refresh).then_some(code),
            "id_token": has_id_token.then(|| sign("JWT", Some(CLIENT))),
        }))
    }

    fn claims(&self, login: &Fields, base: &str) -> Value {
        let now = jsonwebtoken::get_current_timestamp();
        let (name, value) = match self.vendor {
            Entra if self.groups.len() > 200 => ("_claim_names", json!({"groups": "src1"})),
            Google => ("hd", json!(self.domain)),
            OktaOrg => ("groups", Value::Null),
            Dex if !has(login, "scope", "groups") => ("groups", Value::Null),
            _ if self.groups.is_empty() => ("groups", Value::Null),
            Auth0 => ("https://mesh.example/groups", json!(self.groups)),
            Cognito => ("cognito:groups", json!(self.groups)),
            Entra | OktaCustom | Dex => ("groups", json!(self.groups)),
        };
        json!({
            "iss": base, "sub": "ada", "oid": "ada", "iat": now, "exp": now + 3600,
            "nonce": login.get("nonce"), name: value,
        })
    }
}
