//! The port to users' own logins at MCP servers, and the login that a call or a session is bound to.

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::{HeaderMap, StatusCode};
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_types::resources::AuthorizationCode;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;
use std::time::Duration;

/// How often a silent stream checks its login. It is the interval of the exchange's own checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An MCP server that needs each user's own login.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginServer {
    /// Its name in the mesh.
    pub name: String,
    /// The Kubernetes namespace that owns it.
    pub namespace: Option<String>,
    /// Its URL.
    pub url: String,
    /// `authorizationCode` of its card.
    pub settings: AuthorizationCode,
}

impl LoginServer {
    /// Returns `None` for an agent that needs no login.
    pub fn of(agent: &Agent) -> Option<Self> {
        Some(Self {
            settings: agent.card.user_login()?.clone(),
            name: agent.name.clone(),
            namespace: agent.origin.namespace().map(str::to_owned),
            url: agent.card.interface()?.url.clone(),
        })
    }
}

/// Keeps the tokens of users' logins. A `Denied` failure tells the user how to connect.
pub trait UserTokens: Send + Sync {
    /// Returns when `user` last logged in, and fails if she has no connection. Does no I/O.
    fn check(&self, server: &LoginServer, user: &Principal) -> Result<u64, Failure>;

    /// Returns the user's access token. Refreshes it first if it is due, or is the `rejected` one.
    fn token<'a>(
        self: Arc<Self>,
        server: &'a LoginServer,
        user: &'a Principal,
        rejected: Option<&'a str>,
    ) -> BoxFuture<'a, Result<String, Failure>>;

    /// The failure for a 401 or 403 that no refresh has helped against.
    fn refusal(
        &self,
        server: &LoginServer,
        user: &Principal,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Failure;

    /// The users whose connections may list the server's tools, in the order to try.
    fn listing_users(&self, server: &LoginServer) -> Vec<Principal>;

    /// Reads the server's metadata, and fails if no user could log in with it.
    fn check_metadata<'a>(&'a self, server: &'a LoginServer) -> BoxFuture<'a, Result<(), Failure>>;
}

/// One login of one user. It gives no token of a later login, which can be another account's.
#[derive(Clone)]
pub(super) struct Login {
    tokens: Arc<dyn UserTokens>,
    server: Arc<LoginServer>,
    pub user: Principal,
    /// When she logged in, in milliseconds since the Unix epoch.
    pub connected_ms: u64,
}

/// Whether a stream ends by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// The response to a call. It may finish if the user logs in again, as for further scopes.
    Finite,
    /// A subscription.
    Endless,
}

impl Login {
    /// The user's present login. Fails with her link if she has none.
    pub fn of(
        tokens: &Arc<dyn UserTokens>,
        server: LoginServer,
        user: &Principal,
    ) -> Result<Self, Failure> {
        Ok(Self {
            connected_ms: tokens.check(&server, user)?,
            tokens: Arc::clone(tokens),
            server: Arc::new(server),
            user: user.clone(),
        })
    }

    /// Fails unless the user's present login is the one of `connected_ms`.
    pub fn check_is(&self, connected_ms: u64) -> Result<(), Failure> {
        if self.tokens.check(&self.server, &self.user)? == connected_ms {
            return Ok(());
        }
        let message = format!(
            "you have logged in at `{}` again since this request began; repeat it",
            self.server.name
        );
        Err(Failure::new(FailureKind::Denied, message).undelivered())
    }

    /// See [`UserTokens::token`].
    pub async fn token(&self, rejected: Option<&str>) -> Result<String, Failure> {
        let tokens = Arc::clone(&self.tokens);
        let token = tokens.token(&self.server, &self.user, rejected).await?;
        self.check_is(self.connected_ms).map(|()| token)
    }

    /// See [`UserTokens::refusal`].
    pub fn refusal(&self, status: StatusCode, headers: &HeaderMap) -> Failure {
        self.tokens
            .refusal(&self.server, &self.user, status, headers)
    }

    /// Why a stream that this login has opened must end now.
    fn end_of(&self, lifetime: Lifetime) -> Option<Failure> {
        let failure = match lifetime {
            Lifetime::Finite => self.tokens.check(&self.server, &self.user).err(),
            Lifetime::Endless => self.check_is(self.connected_ms).err(),
        }?;
        tracing::debug!(
            server = self.server.name,
            "ending a stream whose login has ended"
        );
        Some(Failure {
            is_undelivered: false,
            ..failure
        })
    }

    /// Ends `items` with an error once the login has ended, and drops it, which closes its request.
    pub fn guard<T: Send + 'static, E: Send + 'static>(
        &self,
        items: BoxStream<'static, Result<T, E>>,
        lifetime: Lifetime,
        error: impl FnOnce(Failure) -> E + Send + 'static,
    ) -> BoxStream<'static, Result<T, E>> {
        let open = Some((self.clone(), items, error));
        let guarded = stream::unfold(open, move |open| async move {
            let (login, mut items, error) = open?;
            loop {
                let next = tokio::time::timeout(CHECK_INTERVAL, items.next()).await;
                // An error knows more, such as that the request was not delivered.
                let has_failed = matches!(next, Ok(Some(Err(_))));
                let is_complete = matches!(next, Ok(None)) && lifetime == Lifetime::Finite;
                if !has_failed
                    && !is_complete
                    && let Some(failure) = login.end_of(lifetime)
                {
                    return Some((Err(error(failure)), None));
                }
                if let Ok(item) = next {
                    return Some((item?, Some((login, items, error))));
                }
            }
        });
        guarded.boxed()
    }
}
