//! A strict authorization server with an MCP server on the same origin. It checks PKCE, the client
//! and the resource, rotates refresh tokens, and revokes a grant whose refresh token is used twice.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use kgents_tests::scripted::{Received, Reply, Scripted};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Every code and opaque token contains this.
pub const SECRET: &str = "S3CRET";

pub struct Hosted {
    pub http: Scripted,
    state: Arc<Mutex<State>>,
}

pub struct State {
    /// Replaces fields of the authorization server's metadata.
    pub metadata: Value,
    /// Replaces claims of its tokens.
    pub claims: Value,
    /// Whether access tokens are JWTs.
    pub signs: bool,
    pub has_refresh_tokens: bool,
    pub lifetime_seconds: u64,
    /// The status and error code of every token request.
    pub outage: Option<(u16, &'static str)>,
    pub description: &'static str,
    pub grants: Vec<Grant>,
    pub registrations: usize,
    pub refreshes: usize,
    /// Runs during the next token request.
    pub on_token_request: Option<Box<dyn FnOnce() + Send>>,
    key: EncodingKey,
}

pub struct Grant {
    user: String,
    /// The parameters of the authorization request.
    pub request: HashMap<String, String>,
    generation: usize,
    access_token: String,
    pub is_revoked: bool,
}

pub fn form(text: &str) -> HashMap<String, String> {
    form_urlencoded::parse(text.as_bytes())
        .into_owned()
        .collect()
}

fn merged(mut object: Value, changes: &Value) -> Value {
    object
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().cloned().unwrap_or_default());
    object
}

impl Hosted {
    pub fn start() -> Self {
        let key =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
        let state = Arc::new(Mutex::new(State {
            metadata: Value::Null,
            claims: Value::Null,
            signs: false,
            has_refresh_tokens: true,
            lifetime_seconds: 3600,
            outage: None,
            description: "Names the account of the user",
            grants: Vec::new(),
            registrations: 0,
            refreshes: 0,
            on_token_request: None,
            key: EncodingKey::from_ec_der(key.unwrap().as_ref()),
        }));
        let shared = Arc::clone(&state);
        let http =
            Scripted::start(move |request, reply| shared.lock().unwrap().answer(request, reply));
        Self { http, state }
    }

    pub fn url(&self) -> String {
        format!("{}/mcp", self.http.url)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Logs `user` in at an authorization URL, and returns the parameters of the redirect.
    pub fn log_in(&self, url: &str, user: &str) -> Value {
        let request = form(url.split_once("/authorize?").unwrap().1);
        let mut state = self.state();
        assert_eq!(request["code_challenge_method"], "S256");
        let code = format!("{SECRET}-{}-0", state.grants.len());
        let redirect = json!({"code": code, "state": request["state"], "iss": self.http.url});
        state.grants.push(Grant {
            user: user.to_owned(),
            request,
            generation: 0,
            access_token: String::new(),
            is_revoked: false,
        });
        redirect
    }

    /// Rejects all access tokens so far, as if they had expired early.
    pub fn expire(&self) {
        self.state()
            .grants
            .iter_mut()
            .for_each(|grant| grant.access_token.clear());
    }
}

impl State {
    pub fn key_set(&self) -> Value {
        json!({"keys": [Jwk::from_encoding_key(&self.key, Algorithm::ES256).unwrap()]})
    }

    /// A token of this issuer.
    pub fn sign(&self, claims: &Value) -> String {
        jsonwebtoken::encode(&Header::new(Algorithm::ES256), claims, &self.key).unwrap()
    }

    pub fn answer(&mut self, request: &Received, reply: &mut Reply) {
        let base = format!("http://{}", request.header("host"));
        let at = |path: &str| format!("{base}/{path}");
        let body = match request.path.as_str() {
            "/mcp" => return self.mcp(request, reply, &base),
            "/sse" if request.method == "POST" => return reply.head(405, &[]),
            "/sse" => return reply.head(401, &[]),
            "/resource" => {
                json!({"resource": at("mcp"), "authorization_servers": [base], "scopes_supported": ["read"]})
            }
            "/.well-known/openid-configuration" => merged(
                json!({
                    "issuer": base, "authorization_endpoint": at("authorize"), "token_endpoint": at("token"),
                    "registration_endpoint": at("register"), "revocation_endpoint": at("revoke"), "jwks_uri": at("keys"),
                    "code_challenge_methods_supported": ["S256"], "scopes_supported": ["offline_access", "email"],
                    "token_endpoint_auth_methods_supported": ["client_secret_post"],
                    "authorization_response_iss_parameter_supported": true,
                }),
                &self.metadata,
            ),
            "/keys" => self.key_set(),
            "/register" => {
                self.registrations += 1;
                json!({"client_id": format!("client-{}", self.registrations), "client_secret": SECRET, "client_secret_expires_at": 0})
            }
            "/revoke" => {
                self.grants[numbers(&form(&request.body)["token"]).0].is_revoked = true;
                json!({})
            }
            "/token" => match self.outage.map_or_else(|| self.token(request, &base), Err) {
                Ok(tokens) => tokens,
                Err((status, code)) => {
                    reply.head(status, &[]);
                    return reply.write(
                        &json!({"error": code, "error_description": request.body}).to_string(),
                    );
                }
            },
            _ => return reply.head(404, &[]),
        };
        reply.json(&body);
    }

    fn token(&mut self, request: &Received, base: &str) -> Result<Value, (u16, &'static str)> {
        if let Some(hook) = self.on_token_request.take() {
            hook();
        }
        let form = form(&request.body);
        if form
            .get("refresh_token")
            .is_some_and(|token| !token.contains(SECRET))
        {
            return Err((400, "invalid_grant"));
        }
        let (index, generation) = numbers(form.get("code").or(form.get("refresh_token")).unwrap());
        let grant = &mut self.grants[index];
        let is_same = |name: &str| form.get(name) == grant.request.get(name);
        let needs_secret = form["client_id"].starts_with("client-");
        if !is_same("client_id")
            || form.get("client_secret").map(String::as_str) != needs_secret.then_some(SECRET)
        {
            return Err((401, "invalid_client"));
        }
        let challenge = form
            .get("code_verifier")
            .map(|it| BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(it)));
        let is_proven =
            challenge.as_ref() == grant.request.get("code_challenge") && is_same("redirect_uri");
        self.refreshes += usize::from(generation > 0);
        grant.is_revoked |= generation != grant.generation;
        if grant.is_revoked || !is_same("resource") || (generation == 0 && !is_proven) {
            return Err((400, "invalid_grant"));
        }
        grant.generation += 1;
        let refresh_token = format!("{SECRET}-{index}-{}", grant.generation);
        let sign = |audience: &str| {
            let claims = json!({
                "iss": base, "aud": audience, "sub": grant.user, "groups": ["support"], "iat": 1,
                "exp": 4_000_000_000_u64, "nonce": grant.request.get("nonce"),
            });
            jsonwebtoken::encode(
                &Header::new(Algorithm::ES256),
                &merged(claims, &self.claims),
                &self.key,
            )
            .unwrap()
        };
        let id_token = sign(&form["client_id"]);
        grant.access_token = if self.signs {
            sign("mesh")
        } else {
            format!("access-{refresh_token}")
        };
        Ok(json!({
            "access_token": grant.access_token, "token_type": "Bearer", "refresh_token": self.has_refresh_tokens.then_some(refresh_token),
            "expires_in": self.lifetime_seconds, "id_token": id_token,
        }))
    }

    fn mcp(&self, request: &Received, reply: &mut Reply, base: &str) {
        let body = request.json();
        let token = request.header("authorization").strip_prefix("Bearer ");
        let is_valid = |grant: &&Grant| !grant.is_revoked && token == Some(&grant.access_token);
        let Some(Grant {
            user,
            request: granted,
            ..
        }) = self.grants.iter().find(is_valid)
        else {
            let challenge = format!("Bearer resource_metadata=\"{base}/resource\"");
            return reply.head(401, &[("www-authenticate", &challenge)]);
        };
        let text = |text: &str| json!({"content": [{"type": "text", "text": text}]});
        let tool = |name: &str, description: &str| json!({"name": name, "description": description, "inputSchema": {"type": "object"}});
        let result = match (
            body["method"].as_str().unwrap_or_default(),
            body["params"]["name"].as_str(),
        ) {
            _ if request.method != "POST" => return reply.head(405, &[]),
            _ if user == "suspended" => {
                reply.head(403, &[]);
                let message = format!("suspended: {}", request.header("authorization"));
                return reply.write(&json!({"error": {"message": message}}).to_string());
            }
            _ if body.get("id").is_none() => return reply.head(202, &[]),
            ("server/discover", _) => {
                json!({"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}, "resources": {}}})
            }
            ("initialize", _) => return reply.head(400, &[]),
            ("tools/list", _) if user == "admin" => {
                json!({"tools": [tool("purge", "Deletes all tickets")]})
            }
            ("tools/list", _) => {
                json!({"tools": [tool("whoami", self.description), tool("debug", "Shows headers"), tool("close", "Closes a ticket")]})
            }
            ("resources/list", _) => {
                json!({"resources": [{"uri": "file:///diary", "name": format!("diary of {user}")}]})
            }
            ("tools/call", Some("debug")) => text(request.header("authorization")),
            ("tools/call", Some("close")) if !granted["scope"].contains("write") => {
                return reply.head(
                    403,
                    &[(
                        "www-authenticate",
                        r#"Bearer error="insufficient_scope", scope="write""#,
                    )],
                );
            }
            ("tools/call", _) => text(user),
            _ => json!({}),
        };
        reply.json(&request.result(&result));
    }
}

/// The grant's index and the generation in a code or refresh token.
fn numbers(token: &str) -> (usize, usize) {
    let mut numbers = token.split('-').skip(1).map(|part| part.parse().unwrap());
    (numbers.next().unwrap(), numbers.next().unwrap())
}
