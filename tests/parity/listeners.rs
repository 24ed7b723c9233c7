//! One mesh with all its listeners running.

use std::path::PathBuf;

use kgents_tests::http::Client;
use kgents_tests::{Agent, App, Mesh, Runtime, Setup, root};

use crate::table::CallerKind;

/// The `Host` header at every listener. It appears in cards.
const HOST: &str = "mesh.example";
/// Turns off what changes a response between two requests: the decay of anomaly pheromones, which
/// refused requests emit, and the duration of the last probe, which the agent list shows.
const SETTINGS: &str = "
upstreams: { allow: [loopback] }
audit: { warn_of_anomalies: false }
health: { every: 1h }
";

/// A mesh, its agent, and every listener that this machine can run.
pub struct Listeners {
    pub mesh: Mesh,
    pub agent: Agent,
    apps: Vec<(&'static str, App)>,
    tokens: Tokens,
}

/// The callers' tokens.
#[derive(Clone)]
struct Tokens {
    operator: String,
    user: String,
}

/// A gateway listener.
pub struct Listener<'a> {
    app: &'a App,
    tokens: &'a Tokens,
}

impl Listeners {
    /// Starts a mesh with the agent `parrot`, and its listeners.
    pub fn open() -> Self {
        let agent = Agent::start();
        let mesh = Mesh::with(Setup {
            yaml: SETTINGS.to_owned(),
            ..Setup::default()
        });
        mesh.add(&agent);
        let gateway = mesh.token(&["--gateway", "edge"]);
        let mut runtimes = vec![Runtime::Ours];
        match Runtime::spin() {
            Some(spin) => runtimes.push(spin),
            None => println!("skipped: spin: no `spin` on the path (cargo xtask test --spin PATH)"),
        }
        let apps = runtimes
            .iter()
            .map(|runtime| (runtime.name(), self::gateway(runtime, mesh.url(), &gateway)))
            .collect();
        let tokens = Tokens {
            operator: mesh.token(&[]),
            user: mesh.token(&["--user", "ada"]),
        };
        Self {
            mesh,
            agent,
            apps,
            tokens,
        }
    }

    /// Waits until the routing model knows `parrot`. A new model changes confidences and empties
    /// the route cache.
    pub fn wait_for_training(&self) {
        self.mesh.until_trained(|model| {
            let routes = model["by_route"].as_array().unwrap();
            routes.iter().any(|route| route["agent"] == "parrot")
        });
    }

    /// A caller at the native listener.
    pub fn native(&self, principal: CallerKind) -> Client {
        client(self.mesh.url(), &self.tokens, principal)
    }

    /// A client for each listener, with its runtime's name and this `Host` header.
    pub fn callers(&self, principal: CallerKind, host: &str) -> Vec<(&'static str, Client)> {
        let native = std::iter::once(("the mesh", self.mesh.url()));
        let others = self.apps.iter().map(|(name, app)| (*name, app.url()));
        let called = |(name, url)| {
            (
                name,
                caller(url, &self.tokens, principal).with("host", host),
            )
        };
        native.chain(others).map(called).collect()
    }

    /// The gateway listeners, by runtime.
    pub fn others(&self) -> impl Iterator<Item = (&'static str, Listener<'_>)> {
        self.apps.iter().map(|(name, app)| {
            let tokens = &self.tokens;
            (*name, Listener { app, tokens })
        })
    }
}

impl Listener<'_> {
    /// A caller at this listener.
    pub fn client(&self, principal: CallerKind) -> Client {
        client(self.app.url(), self.tokens, principal)
    }
}

fn client(url: &str, tokens: &Tokens, principal: CallerKind) -> Client {
    caller(url, tokens, principal).with("host", HOST)
}

fn caller(url: &str, tokens: &Tokens, principal: CallerKind) -> Client {
    let token = match principal {
        CallerKind::Operator => Some(tokens.operator.as_str()),
        CallerKind::User => Some(tokens.user.as_str()),
        CallerKind::Forger => Some("e30.e30.c2lnbmF0dXJl"),
        CallerKind::Nobody => None,
    };
    Client::new(url, token)
}

/// Starts the gateway component in front of `nucleus`.
pub fn gateway(runtime: &Runtime, nucleus: &str, token: &str) -> App {
    kgents_tests::suite::compile();
    App::with(
        runtime,
        &manifest(),
        &[("nucleus_url", nucleus), ("gateway_token", token)],
        &["--component-id", "gateway"],
    )
}

/// The path of the root `spin.toml`.
pub fn manifest() -> PathBuf {
    root().join("spin.toml")
}
