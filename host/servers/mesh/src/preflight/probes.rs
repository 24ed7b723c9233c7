//! Tests whether the addresses in mesh.yaml answer, with the clients that a leader would use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use http::HeaderMap;
use kgents_codecs::card::interface::STDIO_SCHEME;
use kgents_config::{Card, Config};
use kgents_identity::{IssuerKeys, KeyEndpoint, key_set};
use kgents_registry::Encode;
use kgents_registry::trust::SignerKeys;
use kgents_routing::route_cache::{Redis, RedisUrl};
use kgents_types::error_chain;
use kgents_types::resources::Credentials;
use kgents_upstream::dial::{Allow, InternalHttpClient};
use kgents_upstream::masking::masked_url;
use tokio::net::TcpStream;

use super::secrets;
use super::verdict::Fault;
use crate::deciders::RemoteDecider;
use crate::listener::Addresses;
use crate::settings::prepared::Prepared;
use crate::{probe_application, settings};

/// Shorter than a standby waits for the leader, which repeats a probe that has failed.
const TIMEOUT: Duration = Duration::from_secs(3);
const KEYS_BYTES_MAX: usize = 1024 * 1024;

/// One address, and how to test it.
pub(super) struct Probe {
    pub setting: String,
    /// May contain a secret.
    address: String,
    method: Method,
}

#[derive(Clone)]
enum Method {
    /// Opens a TCP connection, without a proxy.
    Tcp,
    /// Opens a connection, and sends no request.
    Connect {
        allow: Option<Allow>,
        ca_file: Option<Arc<str>>,
    },
    /// Fetches the issuer's keys, without which no user can log in.
    IssuerKeys(Allow),
    ProtectedIssuerKeys(KeyEndpoint),
    WorkloadApi(Box<kgents_sidecar_api::Settings>),
    Decider(&'static str),
    Reflexes,
    RouteCache(RedisUrl),
    Encoder(Arc<dyn Encode>),
}

/// Lists the addresses that a leader with this configuration would connect to.
pub(super) fn list(
    config: &Config,
    prepared: &Prepared,
    addresses: Addresses,
    has_suite_deciders: bool,
) -> Vec<Probe> {
    let mesh = &config.mesh;
    let allow = settings::allow(&mesh.upstreams.allow, addresses);
    let connect = |allow: Option<&Allow>| Method::Connect {
        allow: allow.cloned(),
        ca_file: None,
    };
    let issuer = prepared.issuer.as_ref();
    let keys = issuer.and_then(|issuer| Probe::of_issuer_keys(&issuer.keys, allow.clone()));
    let mut probes = Vec::from_iter(keys);
    let mut add = |setting: &str, address: &str, method: Method| {
        probes.push(Probe {
            setting: setting.to_owned(),
            address: address.to_owned(),
            method,
        });
    };
    if let Some(sign_on) = &prepared.sign_on {
        let ca_file = sign_on
            .ca_file
            .as_ref()
            .map(|file| file.to_string_lossy().into());
        add(
            "oauth.issuer",
            &sign_on.issuer,
            Method::Connect {
                allow: None,
                ca_file,
            },
        );
    }
    for signer in &prepared.cards.signers {
        if let SignerKeys::At(url) = &signer.keys {
            add(
                &format!("cards.signers.{}", signer.name),
                url,
                connect(Some(&allow)),
            );
        }
    }
    let card_urls = config.cards.iter().filter_map(|card| match card {
        Card::Url(url) => Some(url),
        Card::File { .. } => None,
    });
    for url in card_urls {
        add(
            &format!("agents: {}", masked_url(url)),
            url,
            connect(Some(&allow)),
        );
    }
    let servers = secrets::cards(config).filter(|(place, _)| place.starts_with("mcp."));
    for (place, card) in servers.filter_map(|(place, card)| Some((place, card.ok()?))) {
        let interface = card.interfaces.first();
        if let Some(interface) = interface.filter(|first| !first.url.starts_with(STDIO_SCHEME)) {
            let method = Method::Connect {
                allow: Some(allow.clone()),
                ca_file: card.call_settings.ca_file.clone(),
            };
            add(&format!("{place}.url"), &interface.url, method);
        }
        for (key, url) in card.credentials.iter().filter_map(authorization_server) {
            add(&format!("{place}.credentials.{key}"), url, connect(None));
        }
    }
    for (name, provider) in &mesh.providers {
        add(
            &format!("providers.{name}.url"),
            provider.url.get(),
            connect(None),
        );
    }
    if let Some(url) = &mesh.approvals.webhook {
        add("approvals.webhook", url.get(), connect(None));
    }
    if let Some(deciders) = mesh.deciders.as_ref().filter(|_| !has_suite_deciders) {
        for (name, url) in deciders.urls() {
            add(&format!("deciders.{name}"), url, Method::Decider(name));
        }
    }
    for url in &mesh.reflexes.elsewhere {
        add(
            &format!("reflexes.elsewhere: {url}"),
            url.get(),
            Method::Reflexes,
        );
    }
    if let Some(server) = &mesh.decisions.shared {
        let server = server.get();
        add(
            "decisions.shared",
            &server.to_string(),
            Method::RouteCache(server.clone()),
        );
    }
    if let Some((file, endpoint)) = mesh.encoder.as_ref().zip(prepared.endpoint.clone()) {
        add("encoder.url", file.url.get(), Method::Encoder(endpoint));
    }
    if let Some(socket) = &mesh.sidecars.spiffe_socket {
        let method = Method::WorkloadApi(Box::new(prepared.sidecars.clone()));
        add("sidecars.spiffe_socket", socket, method);
    }
    probes
}

/// The key and the URL of the authorization server that `credentials` name.
fn authorization_server(credentials: &Credentials) -> Option<(&'static str, &String)> {
    match credentials {
        Credentials::ClientCredentials(grant) => {
            Some(("clientCredentials.tokenUrl", &grant.token_url))
        }
        Credentials::TokenExchange(grant) => Some(("tokenExchange.tokenUrl", &grant.token_url)),
        Credentials::AuthorizationCode(grant) => {
            Some(("authorizationCode.issuer", grant.issuer.as_ref()?))
        }
        Credentials::Svid
        | Credentials::BearerFile(_)
        | Credentials::BearerEnv(_)
        | Credentials::Header(_) => None,
    }
}

impl Probe {
    /// Tests the address at which the other replicas would call this one as their leader.
    pub fn of_advertised(address: SocketAddr) -> Self {
        Self {
            setting: "--advertise".to_owned(),
            address: address.to_string(),
            method: Method::Tcp,
        }
    }

    /// Fetches the issuer's keys; `None` if they are in a file.
    pub fn of_issuer_keys(keys: &IssuerKeys, allow: Allow) -> Option<Self> {
        let (address, method) = match keys {
            IssuerKeys::Known(_) => return None,
            IssuerKeys::At(url) => (url.clone(), Method::IssuerKeys(allow)),
            IssuerKeys::Protected(endpoint) => (
                endpoint.url.clone(),
                Method::ProtectedIssuerKeys(endpoint.clone()),
            ),
        };
        Some(Self {
            setting: "oauth.keys".to_owned(),
            address,
            method,
        })
    }

    /// Differs between probes of different settings or addresses. Never log it.
    pub fn id(&self) -> String {
        format!("{} {}", self.setting, self.address)
    }

    pub async fn run(&self) -> Result<(), Fault> {
        let tested = tokio::time::timeout(TIMEOUT, self.test()).await;
        let result = tested
            .unwrap_or_else(|_| Err(anyhow::anyhow!("no answer within {} s", TIMEOUT.as_secs())));
        result.map_err(|error| Fault::new(&self.setting, error_chain(&*error)))
    }

    async fn test(&self) -> anyhow::Result<()> {
        let address = self.address.clone();
        match self.method.clone() {
            Method::Tcp => {
                let connected = TcpStream::connect(&address).await;
                connected
                    .map(drop)
                    .with_context(|| format!("cannot connect to {address}"))
            }
            Method::Connect { allow, ca_file } => {
                let client = match allow {
                    Some(allow) => InternalHttpClient::within(allow, TIMEOUT)?,
                    None => InternalHttpClient::new(TIMEOUT)?,
                };
                Ok(client.connect(&address, ca_file.as_ref()).await?)
            }
            Method::IssuerKeys(allow) => {
                let client = InternalHttpClient::within(allow, TIMEOUT)?;
                fetch_keys(&client, address, HeaderMap::new()).await
            }
            Method::ProtectedIssuerKeys(endpoint) => {
                let (client, headers) = endpoint.client()?;
                fetch_keys(&client, address, headers).await
            }
            Method::WorkloadApi(settings) => settings
                .test_workload_api()
                .await
                .map_err(anyhow::Error::from_boxed),
            Method::Decider(name) => {
                blocking(move || Ok(RemoteDecider::new(name, &address)?.probe()?)).await
            }
            Method::Reflexes => blocking(move || Ok(probe_application(&address)?)).await,
            Method::RouteCache(server) => blocking(move || Ok(Redis::new(&server)?.check()?)).await,
            Method::Encoder(endpoint) => {
                blocking(move || Ok(endpoint.encode_within(&["name"], TIMEOUT)?)).await
            }
        }
    }
}

async fn fetch_keys(
    client: &InternalHttpClient,
    url: String,
    headers: HeaderMap,
) -> anyhow::Result<()> {
    let (status, body) = client.get_with(url, headers, KEYS_BYTES_MAX).await?;
    anyhow::ensure!(status.is_success(), "the server returned {status}");
    key_set(&body)?;
    Ok(())
}

async fn blocking<T: Send + 'static>(
    test: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<()> {
    tokio::task::spawn_blocking(test).await?.map(drop)
}
