//! The types and defaults of `mesh.yaml`. Their doc comments are published in the JSON schema.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::approvals::Approvals;
use crate::audit::Audit;
use crate::delegation::Delegation;
use crate::encoder::EncoderFile;
use crate::federation::Federation;
use crate::kubernetes::Kubernetes;
use crate::oauth::OAuth;
use crate::owners::Owners;
use crate::programs::Programs;
use crate::providers::{Alias, Provider, Reservations};
use crate::servers::Server;
use crate::sidecars::{Sidecars, Tls};
use crate::values::{
    Address, CardSource, Currency, HttpUrl, KeySource, Label, Range, RedisAddress, Span,
    TrustDomain,
};

/// A safe default: `.local` is never a public name (RFC 6762).
const TRUST_DOMAIN: &str = "mesh.local";
/// The cluster name of a mesh without federation.
const CLUSTER: &str = "local";
/// Avoids the ports that agents usually use (8000, 8080, 9999).
const LISTEN_PORT: u16 = 8420;
/// The port after `LISTEN_PORT`.
const ADMIN_PORT: u16 = 8421;
/// Agents can be slow, and HTTP clients of language models usually wait a minute.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(60);
/// Short, because the nucleus takes no new calls meanwhile.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough for a lost packet to be retransmitted.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Accept a search result if four in five results with its confidence are correct.
const ACCEPT: f64 = 0.8;
/// Above this confidence, a local agent beats a slightly better one in another cluster.
const PREFER_LOCAL: f64 = 0.85;
/// A call to another cluster is slower, so its agent must be clearly better.
const LOCALITY_PENALTY: f64 = 0.9;
/// Detects a failed agent, which takes three failed probes, within half a minute.
const HEALTH_EVERY: Duration = Duration::from_secs(10);
/// A slower agent counts as degraded anyway, so waiting longer gains nothing.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Tens of megabytes at most, and more than the distinct queries that repeat in a day.
const DECISIONS: u32 = 16_384;
/// Traffic follows a weekly pattern.
const HISTORY_DAYS: u32 = 7;
/// Enough for a few hundred thousand distinct queries and their repeats.
const HISTORY_BYTES: u64 = 256 * 1024 * 1024;
/// Enough for a long text document; images are passed by URL.
const BODY_BYTES: u64 = 4 * 1024 * 1024;
/// A long answer with a full context.
const CLAIM_TOKENS: u64 = 100_000;

/// The settings of a mesh: its identity, listeners and allowed upstreams.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(title = "mesh.yaml")]
pub struct MeshFile {
    /// The domain in the SPIFFE ID of every user and agent:
    /// `spiffe://<trust_domain>/agents/<name>`. Changing it ends all keys and tokens.
    pub trust_domain: TrustDomain,
    /// This cluster's name in routing decisions and audit events. Choose it before the first start,
    /// because the audit log is signed with it.
    pub cluster: Label,
    /// The cluster's region, such as `eu-west-1`. Policies can match on it, and routing prefers a
    /// remote agent in the same region.
    pub region: Option<Label>,
    /// The IP address and port that callers connect to; port 0 picks a free port.
    pub listen: Address,
    /// TLS for callers, on the `listen` address.
    pub tls: Tls,
    /// The address of the admin listener, which serves `/metrics` and diagnostics. Keep it on
    /// loopback.
    pub admin: Address,
    /// How long calls in flight may take to finish after SIGTERM.
    pub drain_timeout: Span,
    /// Whether unauthenticated callers are accepted, as the user `anonymous`.
    pub anonymous: Anonymous,
    /// An OAuth authorization server whose tokens are accepted; none by default.
    pub oauth: Option<OAuth>,
    /// The allowed addresses of agents, and timeouts.
    pub upstreams: Upstreams,
    /// The allowed addresses of push notifications.
    pub notifications: Notifications,
    /// The agent that receives requests that match no other agent; none by default.
    pub fallback: Option<Label>,
    /// The confidence thresholds of routing, as calibrated probabilities.
    pub thresholds: Thresholds,
    /// Agents to register at start, by the URL of their card or by a card file in the mesh folder.
    /// A URL is retried until it answers.
    pub agents: Vec<CardSource>,
    /// The trusted signers of agent cards.
    pub cards: Cards,
    /// MCP servers, by agent name.
    #[schemars(extend("propertyNames" = {"format": "kgents-label"}))]
    pub mcp: BTreeMap<Label, Server>,
    /// The processes of local MCP servers.
    pub programs: Programs,
    /// Providers of language models, by name.
    #[schemars(extend("propertyNames" = {"format": "kgents-label"}))]
    pub providers: BTreeMap<Label, Provider>,
    /// Your own names for models. Each alias lists models of any providers, in the order in which
    /// they are tried.
    pub aliases: BTreeMap<String, Alias>,
    /// How much of the budget a model call reserves while it runs. `kgents init` writes `estimate`.
    pub reservations: Reservations,
    /// The currency of all prices and cost limits, as an ISO 4217 code. Nothing is converted.
    pub currency: Currency,
    /// Durability, retention and archive of the audit log.
    pub audit: Audit,
    /// How long the owners of tasks and conversations are kept.
    pub owners: Owners,
    /// Calls and tool changes that wait for a person.
    pub approvals: Approvals,
    /// Requests that pass through several agents: rights, budget and loops.
    pub delegation: Delegation,
    /// Health probes of agents.
    pub health: Health,
    /// Size limits.
    pub limits: Limits,
    /// The mesh's URL as callers see it, which goes into the agent cards that the mesh serves. Set
    /// it behind a proxy. By default it comes from each request's `Host` header.
    pub public_url: Option<HttpUrl>,
    /// Origins of web pages that may use the MCP endpoint, such as `https://console.example`.
    /// Pages from `public_url` and from this machine may always send requests, but cannot read
    /// responses unless listed.
    pub origins: Vec<HttpUrl>,
    /// Replaces built-in deciders. For each, give a `.wasm` file in the mesh folder or an OCI
    /// reference with a digest, which apply without a restart, or the URL of a remote decider, which
    /// costs an HTTP request for each decision. One URL alone stands for all four remote deciders.
    pub deciders: Option<crate::deciders::DecidersFile>,
    /// An OpenAI-compatible embeddings endpoint to use instead of the installed model.
    pub encoder: Option<EncoderFile>,
    /// The cache of routing decisions.
    pub decisions: Decisions,
    /// Built-in and remote reflexes. Your own reflexes go in `reflexes/` in the mesh folder.
    pub reflexes: Reflexes,
    /// The history that `kgents router replay` and `kgents reflex replay` test changes against.
    pub history: History,
    /// The identities of sidecars, and how long they work without the nucleus.
    pub sidecars: Sidecars,
    /// The connection to other clusters; none by default.
    pub federation: Option<Federation>,
    /// Connects the mesh to the Kubernetes cluster that it runs in; the Helm chart sets this.
    pub kubernetes: Option<Kubernetes>,
}

/// How unauthenticated callers are treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Anonymous {
    /// Refuse them with 401.
    #[default]
    Deny,
    /// Accept them as the user `anonymous`; policies decide what that user may do.
    Allow,
}

/// The allowed addresses of agents, and timeouts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Upstreams {
    /// The non-public addresses at which the mesh may call agents: `loopback`, `private`, or a CIDR
    /// range. `private` is 10/8, 172.16/12, 192.168/16, 100.64/10 and fc00::/7. Public addresses
    /// are always allowed.
    pub allow: Vec<Range>,
    /// How long to wait for an agent's response. In a stream, how long to wait for each event or
    /// keep-alive.
    pub timeout: Span,
    /// The timeout for the TCP connection to an agent, and again for the TLS handshake.
    pub connect_timeout: Span,
}

/// Push notifications: the mesh posts to URLs that its callers name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Notifications {
    /// The non-public addresses that webhooks, and the URLs in an MCP server's OAuth metadata, may
    /// have: `loopback`, `private`, or a CIDR range. Keep the list short, because anyone who may
    /// call an agent can make the mesh post to these addresses.
    pub allow: Vec<Range>,
}

/// Calibrated probabilities, 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Thresholds {
    /// The minimum confidence at which the router chooses an agent for a question.
    #[schemars(range(min = 0.0, max = 1.0))]
    pub accept: f64,
    /// A local agent with at least this confidence wins, even if another cluster has a better
    /// match.
    #[schemars(range(min = 0.0, max = 1.0))]
    pub prefer_local: f64,
    /// If no local agent reaches `prefer_local`, the confidence of each agent in another cluster is
    /// multiplied by this factor.
    #[schemars(range(min = 0.0, max = 1.0))]
    pub locality_penalty: f64,
}

/// Trusted signers of agent cards, and how cards are served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Cards {
    /// Trusted signers, by the name that policies see in `resource.signer`: a file with the
    /// public keys (JWK, JWKS or PEM), or the URL of a JWKS.
    #[schemars(extend("propertyNames" = {"format": "kgents-label"}))]
    pub signers: BTreeMap<Label, KeySource>,
    /// Trusted URL prefixes. If a card's signature names keys (`jku`) at a URL with such a prefix,
    /// the mesh trusts those keys, and policies see the prefix as the signer.
    pub issuers: Vec<HttpUrl>,
    /// If true, a submitted or fetched card is refused unless a trusted signer or issuer signed
    /// it.
    pub required: bool,
    /// If true, served cards have only A2A 1.0 fields, for clients that reject unknown fields.
    pub omit_legacy: bool,
}

/// Health probes of agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Health {
    /// The interval between probes of one agent.
    pub every: Span,
    /// The timeout of a probe. An agent that responds more slowly is marked as degraded.
    pub timeout: Span,
}

/// The cache of routing decisions. An entry is reused for the same caller and text until one of
/// its inputs changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Decisions {
    /// The number of routing decisions to keep in memory. Each takes at most 2 kB.
    #[schemars(range(min = 0, max = 1_048_576))]
    pub entries: u32,
    /// A Redis or Valkey server, as `redis[s]://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`. Redis
    /// Cluster is not supported. The server keeps decisions across restarts, and shares them
    /// between meshes with the same agents, policies and settings. Anyone who can write to it can
    /// change where requests go, within what policies permit.
    pub shared: Option<RedisAddress>,
}

/// Built-in and remote reflexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Reflexes {
    /// The built-in reflexes to enable; `[]` disables all.
    pub shipped: Vec<Shipped>,
    /// URLs of Spin applications with reflexes (`kgents reflex build --spin`). Their reflexes
    /// apply to this mesh and run remotely.
    pub elsewhere: Vec<HttpUrl>,
}

/// A built-in reflex.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Shipped {
    /// Emits a scarcity pheromone after three strong warnings about an agent.
    SenseAndWarn,
    /// Routes a request that begins with @NAME to that agent.
    RouteByRule,
    /// Limits unauthenticated callers to 20 requests a second in total.
    LimitCallers,
    /// Emits a warning pheromone when an agent fails.
    CheckHealth,
}

impl Shipped {
    /// All built-in reflexes.
    pub const ALL: [Self; 4] = [
        Self::SenseAndWarn,
        Self::RouteByRule,
        Self::LimitCallers,
        Self::CheckHealth,
    ];

    /// Returns the reflex's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SenseAndWarn => "sense-and-warn",
            Self::RouteByRule => "route-by-rule",
            Self::LimitCallers => "limit-callers",
            Self::CheckHealth => "check-health",
        }
    }
}

/// The history for replays: routing decisions without the request text (candidate scores and
/// the caller's identity), and the events that trigger reflexes (pheromones, calls, health
/// changes).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct History {
    /// How many days of history to keep. 0 disables the history.
    #[schemars(range(min = 0, max = 366))]
    pub days: u32,
    /// The maximum size in bytes, at least 1 MiB; the oldest records are deleted first.
    #[schemars(range(min = 1_048_576))]
    pub bytes: u64,
    /// If true, the history also stores the text of requests, so that you can replay new cards and
    /// rules that read the text. Each caller's text is encrypted with its own key, and `kgents
    /// router forget` destroys that key.
    pub text: bool,
}

/// Size limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The maximum size of a request body in bytes: 1 KiB to 64 MiB. A model call may be eight
    /// times as large, up to 64 MiB.
    #[schemars(range(min = 1024, max = 67_108_864))]
    pub body: u64,
    /// The most tokens that one call can reserve or be charged at a tenant's agent, or at one that no
    /// administrator has added. If it reports more, the mesh charges this many and records an anomaly.
    #[schemars(range(min = 1))]
    pub claim_tokens: u64,
}

impl Default for MeshFile {
    fn default() -> Self {
        let loopback = |port| Address::of(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        Self {
            trust_domain: TrustDomain::of(TRUST_DOMAIN),
            cluster: Label::of(CLUSTER),
            region: None,
            listen: loopback(LISTEN_PORT),
            admin: loopback(ADMIN_PORT),
            drain_timeout: Span::of(DRAIN_TIMEOUT),
            anonymous: Anonymous::default(),
            oauth: None,
            approvals: Approvals::default(),
            delegation: Delegation::default(),
            upstreams: Upstreams::default(),
            programs: Programs::default(),
            notifications: Notifications::default(),
            fallback: None,
            thresholds: Thresholds::default(),
            agents: Vec::new(),
            cards: Cards::default(),
            mcp: BTreeMap::new(),
            providers: BTreeMap::new(),
            aliases: BTreeMap::new(),
            reservations: Reservations::default(),
            currency: Currency::default(),
            audit: Audit::default(),
            owners: Owners::default(),
            health: Health::default(),
            limits: Limits::default(),
            public_url: None,
            origins: Vec::new(),
            deciders: None,
            encoder: None,
            decisions: Decisions::default(),
            reflexes: Reflexes::default(),
            history: History::default(),
            tls: Tls::default(),
            sidecars: Sidecars::default(),
            federation: None,
            kubernetes: None,
        }
    }
}

impl Default for Upstreams {
    fn default() -> Self {
        Self {
            // As in the `init` template: local agents work by default, and private networks
            // must be allowed explicitly.
            allow: vec![Range::loopback()],
            timeout: Span::of(UPSTREAM_TIMEOUT),
            connect_timeout: Span::of(CONNECT_TIMEOUT),
        }
    }
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            accept: ACCEPT,
            prefer_local: PREFER_LOCAL,
            locality_penalty: LOCALITY_PENALTY,
        }
    }
}

impl Default for Health {
    fn default() -> Self {
        Self {
            every: Span::of(HEALTH_EVERY),
            timeout: Span::of(HEALTH_TIMEOUT),
        }
    }
}

impl Default for Decisions {
    fn default() -> Self {
        Self {
            entries: DECISIONS,
            shared: None,
        }
    }
}

impl Default for Reflexes {
    fn default() -> Self {
        Self {
            shipped: Shipped::ALL.to_vec(),
            elsewhere: Vec::new(),
        }
    }
}

impl Default for History {
    fn default() -> Self {
        Self {
            days: HISTORY_DAYS,
            bytes: HISTORY_BYTES,
            text: false,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body: BODY_BYTES,
            claim_tokens: CLAIM_TOKENS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::parse;

    fn mistakes(yaml: &str) -> Vec<String> {
        match parse::<MeshFile>(yaml) {
            Ok(file) => panic!("accepted {file:?}"),
            Err(mistakes) => mistakes.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn an_empty_file_is_the_defaults() {
        assert_eq!(parse::<MeshFile>("").unwrap(), MeshFile::default());
        assert_eq!(
            parse::<MeshFile>("# nothing yet\n").unwrap(),
            MeshFile::default()
        );
    }

    #[test]
    fn every_key_is_read() {
        let file = parse::<MeshFile>(
            "trust_domain: acme.example\ncluster: eu\nregion: eu-west-1\nlisten: '[::1]:0'\n\
             admin: 127.0.0.1:1\nanonymous: allow\n\
             oauth: {issuer: 'https://login.example/', keys: keys/login.json, scopes: [mesh]}\n\
             mcp: {files: {command: [files-server]}}\n\
             upstreams: {allow: [loopback, private, 10.0.0.0/8], timeout: 2m 30s, connect_timeout: 1s}\n\
             fallback: echo\nthresholds: {accept: 0.5, prefer_local: 1}\n\
             agents: [http://a.example/card, cards/b.yaml]\naudit: {strict: true}\n\
             cards: {signers: {acme: keys/acme.pem, b: 'https://b.example/jwks.json'}, issuers: [https://c.example],\n  \
             required: true}\n\
             health: {every: 1m, timeout: 2s}\nlimits: {body: 1024}\npublic_url: https://m.example\norigins: [https://console.example]\n\
             deciders: http://decide.example\n\
             encoder: {url: http://127.0.0.1:11434/v1, model: m, key_file: keys/e,\n  \
             timeout: 2s, batch: 8, dimensions: 384}\n\
             decisions: {entries: 0, shared: 'redis://:secret@127.0.0.1:6379/1'}\n\
             reflexes: {shipped: [route-by-rule], elsewhere: ['http://rules.example']}\n\
             history: {days: 0, bytes: 1048576, text: true}\n",
        )
        .unwrap();
        assert_eq!(file.trust_domain.get(), "acme.example");
        assert_eq!(file.upstreams.timeout.get(), Duration::from_secs(150));
        assert_eq!(file.upstreams.allow.len(), 3);
        assert_eq!(file.anonymous, Anonymous::Allow);
        let oauth = file.oauth.as_ref().unwrap();
        assert_eq!(
            (oauth.subject.as_str(), oauth.prefix.as_str()),
            ("sub", "oauth.")
        );
        assert_eq!(file.mcp.len(), 1);
        assert_eq!(file.agents.len(), 2);
        assert_eq!(file.limits.body, 1024);
        assert!(file.audit.strict);
        assert_eq!(file.cards.signers.len(), 2);
        assert!(file.cards.required);
        assert_eq!(
            file.deciders.as_ref().unwrap().urls().last(),
            Some(("health", "http://decide.example"))
        );
        let encoder = file.encoder.as_ref().unwrap();
        assert_eq!((encoder.batch, encoder.dimensions), (8, Some(384)));
        assert_eq!(encoder.key_file.as_deref(), Some("keys/e"));
        assert_eq!(file.reflexes.shipped, [Shipped::RouteByRule]);
        assert_eq!(file.reflexes.elsewhere[0].get(), "http://rules.example");
        assert!(file.history.text);
        assert_eq!(file.decisions.entries, 0);
        assert!(file.decisions.shared.is_some());
        assert!(!format!("{file:?}").contains("secret"));
        let again = serde_saphyr::to_string(&file).unwrap();
        assert_eq!(parse::<MeshFile>(&again).unwrap(), file);
    }

    #[test]
    fn errors_in_decisions_name_the_field_and_omit_the_password() {
        assert_eq!(
            mistakes("decisions:\n  entires: 5\n  entries: -1\n  shared: http://:secret@host\n"),
            [
                "line 2: decisions: unknown key `entires`; did you mean `entries`?",
                "line 3: decisions.entries: is -1, must be at least 0",
                "line 4: decisions.shared: is not a valid Redis URL; write `redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`",
            ]
        );
    }

    #[test]
    fn an_encoder_needs_only_a_url_and_a_model() {
        let yaml = "encoder: {url: https://e.example/v1, model: m}\n";
        let encoder = parse::<MeshFile>(yaml).unwrap().encoder.unwrap();
        assert_eq!(encoder.timeout.get(), Duration::from_millis(800));
        assert_eq!((encoder.batch, encoder.dimensions), (64, None));
        assert_eq!(parse::<MeshFile>("encoder: null\n").unwrap().encoder, None);
    }

    #[test]
    fn mistakes_in_an_encoder_name_the_field() {
        assert_eq!(
            mistakes(
                "encoder:\n  url: ftp://e\n  model: ''\n  kye_file: x\n  timeout: 0s\n  \
                 batch: 0\n  dimensions: 20000\n"
            ),
            [
                "line 2: encoder.url: `ftp://e` is not a URL; write one like `https://mesh.example.com`",
                "line 3: encoder.model: must not be empty",
                "line 4: encoder: unknown key `kye_file`; did you mean `key_file`?",
                "line 5: encoder.timeout: `0s` must be greater than 0 and at most `1day`",
                "line 6: encoder.batch: is 0, must be at least 1",
                "line 7: encoder.dimensions: is 20000, must be at most 16384",
            ]
        );
        let messages = mistakes("encoder: {url: http://e.example}\n");
        assert_eq!(messages, ["line 1: encoder: `model` is missing"]);
        let messages = mistakes("encoder: http://e.example\n");
        assert_eq!(messages, ["line 1: encoder: must be a mapping, not text"]);
    }

    #[test]
    fn every_mistake_is_reported_with_its_line() {
        assert_eq!(
            mistakes(
                "trust_domian: x\ncluster: Not A Label\nlisten: here\nanonymous: maybe\n\
                 upstreams:\n  allow: [10.0.0.0/99]\n  timeout: soon\n  conect_timeout: 1s\n\
                 thresholds: {accept: 1.5}\nlimits: {body: 1}\nhealth: 10s\nagents: [ftp://x]\n\
                 mcp:\n  Bad_Name: {command: [x]}\ncards: {signers: {ACME: a.pem}}\n"
            ),
            [
                "line 1: unknown key `trust_domian`; did you mean `trust_domain`?",
                "line 2: cluster: `Not A Label` is not a valid name; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at either end (RFC 1123)",
                "line 3: listen: `here` is not an address; write an IP address and a port like `127.0.0.1:8420`",
                "line 4: anonymous: `maybe` is not one of `deny`, `allow`",
                "line 6: upstreams.allow[0]: `10.0.0.0/99` is not loopback, private, or a range like 10.1.0.0/16",
                "line 7: upstreams.timeout: `soon` is not a duration; write a duration like `10s` or `2m 30s`",
                "line 8: upstreams: unknown key `conect_timeout`; did you mean `connect_timeout`?",
                "line 9: thresholds.accept: is 1.5, must be at most 1",
                "line 10: limits.body: is 1, must be at least 1024",
                "line 11: health: must be a mapping, not text",
                "line 12: agents[0]: `ftp://x` is neither an http(s) URL nor a .json or .yaml file inside the mesh folder",
                "line 14: mcp: `Bad_Name` is not a valid name; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at either end (RFC 1123)",
                "line 15: cards.signers: `ACME` is not a valid name; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at either end (RFC 1123)",
            ]
        );
    }
}
