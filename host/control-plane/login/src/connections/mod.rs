//! Each user's own login at the MCP servers that require OAuth.
//!
//! Invariants:
//! - A login is completed with the mesh token of the user who began it. A link, a `state` and a code
//!   are worth nothing to another user.
//! - Each server has its own redirect URI, so that one authorization server cannot be sent the code
//!   of another (RFC 9700 §4.4.2).
//! - A token is sent only to the server that it was issued for, at the same URL and namespace.
//! - Only the leader has tokens, and refreshes each under its record's lock.
//!
//! Reading order: `record`, `store`, this file, `clients`, `flow`, `tokens`.

mod api;
mod clients;
mod flow;
mod record;
mod store;
mod tokens;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_storage_api::Documents;
use kgents_types::caller::PrincipalKind;
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{Allow, InternalHttpClient, LoginServer};

use crate::http_client::HttpClient;
pub use api::{
    Connection, ConnectionList, ConnectionRequest, Disconnected, LoginPage, LoginRedirect,
};
use record::Key;
use store::Store;

/// The parts of mesh.yaml that connections depend on.
pub struct Settings {
    /// The URL at which browsers reach the mesh, if it is known.
    pub base_url: Option<String>,
    /// The mesh's trust domain.
    pub trust_domain: String,
    /// The prefixes of the names of its issuers' users.
    pub user_prefixes: Vec<String>,
    /// The allowlist for a server's own origin.
    pub upstreams: Allow,
    /// The allowlist for the other addresses in its metadata.
    pub webhooks: Allow,
    /// The timeout for connecting to either.
    pub connect_timeout: Duration,
}

/// Asks the policies whether a user may list the server of this name.
pub type ListCheck = Box<dyn Fn(&Principal, &str) -> Result<bool, Failure> + Send + Sync>;

/// The connections of all users.
pub struct Connections {
    settings: Settings,
    store: Store,
    may_list: ListCheck,
    clock: Arc<dyn Clock>,
    upstream_client: InternalHttpClient,
    webhook_client: InternalHttpClient,
}

impl Connections {
    /// Reads the stored connections. Blocks.
    pub fn open(
        root: &Documents,
        settings: Settings,
        may_list: ListCheck,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let client =
            |allow: &Allow| InternalHttpClient::within(allow.clone(), settings.connect_timeout);
        Ok(Self {
            store: Store::open(root)?,
            upstream_client: client(&settings.upstreams)?,
            webhook_client: client(&settings.webhooks)?,
            settings,
            may_list,
            clock,
        })
    }

    /// Whether a refresh or a login is running, which [`Self::close`] would wait for.
    pub fn is_writing(&self) -> bool {
        self.store.is_writing()
    }

    /// Waits until running refreshes are stored or have timed out, and begins no further one.
    pub async fn close(&self) {
        self.store.close().await;
    }

    /// Describes `usable` servers for a user, and then her other connections. `find` looks a
    /// server up by name.
    pub fn list(
        &self,
        user: &Principal,
        usable: &[LoginServer],
        find: impl Fn(&str) -> Option<LoginServer>,
    ) -> ConnectionList {
        let describe = |server: &LoginServer| self.describe(server, user).ok();
        let mut connections: Vec<Connection> = usable.iter().filter_map(describe).collect();
        for record in self.store.records(|key| key.user == user.svid()) {
            let name = &record.key.server;
            let is_listed = usable.iter().any(|server| server.name == *name);
            if let Some(grant) = record.grant.as_ref().filter(|_| !is_listed) {
                let removed = || Connection {
                    server: name.clone(),
                    url: grant.client.target.url.clone(),
                    connected_ms: Some(grant.connected_ms),
                    scopes: grant.client.scopes.clone(),
                    link: None,
                };
                let server = find(name).filter(|server| record.grant_for(server).is_some());
                connections.push(server.as_ref().and_then(describe).unwrap_or_else(removed));
            }
        }
        ConnectionList { connections }
    }

    fn describe(&self, server: &LoginServer, user: &Principal) -> Result<Connection, Failure> {
        let key = self.key(&server.name, user)?;
        let record = self.store.get(&key);
        let grant = record.grant_for(server);
        Ok(Connection {
            server: server.name.clone(),
            url: server.url.clone(),
            connected_ms: grant.map(|grant| grant.connected_ms),
            scopes: grant
                .map(|grant| grant.client.scopes.clone())
                .unwrap_or_default(),
            link: self.link(&key).ok(),
        })
    }

    /// Fails unless `id`, the `link` parameter of a link, was made for this user and server.
    pub fn check_link(&self, server: &str, user: &Principal, id: &str) -> Result<(), Failure> {
        if self.store.id(&self.key(server, user)?) == id {
            return Ok(());
        }
        let message = format!(
            "this link was made for another user than `{}`, or is incomplete",
            user.display_name()
        );
        Err(Failure::new(FailureKind::Denied, message)
            .hint("log in as the user of your MCP client, or connect from your own page"))
    }

    /// Fails unless the caller is a user of this cluster.
    fn key(&self, server: &str, user: &Principal) -> Result<Key, Failure> {
        let is_local =
            user.home_cluster().is_none() && user.trust_domain() == self.settings.trust_domain;
        let (problem, hint) = if user.kind() != PrincipalKind::User || !user.is_identified() {
            (
                "has no user",
                "call as a user; an agent must pass `baggage` on",
            )
        } else if !is_local {
            (
                "began in another cluster",
                "add the server to the user's own cluster",
            )
        } else {
            return Ok(Key {
                server: server.to_owned(),
                user: user.svid().to_owned(),
            });
        };
        let message = format!("`{server}` needs a user's own login, and this request {problem}");
        Err(Failure::new(FailureKind::Denied, message)
            .hint(hint)
            .undelivered())
    }

    /// Whether a connection's user may list its server, as a member of `groups`.
    fn is_permitted(&self, key: &Key, groups: &[String]) -> Result<bool, Failure> {
        Principal::parse(&key.user, &self.settings.trust_domain).map_or(Ok(false), |user| {
            (self.may_list)(&user.in_groups(groups.to_vec()), &key.server)
        })
    }

    /// The link does not name the user, since agents pass it on.
    fn link(&self, key: &Key) -> Result<String, Failure> {
        let base = self.base_url()?;
        let id = self.store.id(key);
        Ok(format!("{base}/ui/#/connect/{}?link={id}", key.server))
    }

    fn base_url(&self) -> Result<&str, Failure> {
        let url = self.settings.base_url.as_deref();
        url.map(|url| url.trim_end_matches('/')).ok_or_else(|| {
            Failure::new(
                FailureKind::Refused,
                "users' logins need the URL of the mesh",
            )
            .hint("set `public_url` in mesh.yaml")
        })
    }

    fn http<'a>(&'a self, server_url: &'a str) -> HttpClient<'a> {
        HttpClient {
            configured: (server_url, &self.upstream_client),
            others: &self.webhook_client,
        }
    }
}

/// Runs `work` to its end even if the caller disconnects, since a token response comes only once.
async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    tokio::spawn(work)
        .await
        .map_err(kgents_ports::interrupted)?
}
