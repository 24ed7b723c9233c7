//! Collects the known problems of a running mesh. The admin listener serves them at `/problems`,
//! and `kgents check` shows them.

use crate::GatewayKey;
use crate::agents::CardLoader;
use crate::layers::Layers;
use crate::reflexes::{KnownNames, UNKNOWN_NAME_FIX};
use kgents_admin::governance::Governance;
use kgents_admin::monitor::upkeep::Cause;
use kgents_config::deciders::DECIDERS;
use kgents_config::{Card, MeshFile, folder};
use kgents_directory::{Agent, Status};
use kgents_exchange::Exchange;
use kgents_identity::Issuer;
use kgents_mcp::mesh::omissions;
use kgents_pheromone_store::Pheromones;
use kgents_ports::{ServerStatus, Upstream as _};
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_registry::health::Health;
use kgents_types::Failure;
use kgents_types::resources::Credentials;
use kgents_upstream::dial::UpstreamClient;
use kgents_upstream::dial::variables::expand;
use kgents_upstream::masking::masked_url;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A problem in a running mesh.
#[derive(Debug, Serialize, Deserialize)]
pub struct Problem {
    /// The part of the mesh that it concerns.
    pub subject: Subject,
    /// Whether the configuration is at fault, as opposed to a transient condition.
    pub is_error: bool,
    /// A description of the problem.
    pub message: String,
    /// How to fix it.
    pub fix: String,
}

/// The part of the mesh that a problem concerns.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// mesh.yaml.
    Settings,
    /// Agents and MCP servers.
    Agents,
    /// The embeddings endpoint, or the installed model.
    Encoder,
    /// Reflexes.
    Reflexes,
    /// The Spin gateway.
    Gateway,
    /// The data folder's disk.
    Disk,
    /// API keys and certificates.
    Credentials,
}

/// The last failure of a request to an agent, with its text for the operator.
#[derive(Serialize)]
pub(super) struct LastFailure {
    message: String,
    hint: Option<String>,
    detail: Option<Box<str>>,
}

/// Inspects a running mesh.
pub(super) struct Inspector {
    card_loader: CardLoader,
    registry: Arc<Registry>,
    reflexes: Arc<Reflexes>,
    health: Arc<Health>,
    pheromones: Arc<Pheromones>,
    upstream: Arc<UpstreamClient>,
    /// The mesh folder, and its mesh.yaml when the mesh started.
    folder: Option<(PathBuf, MeshFile)>,
    exchange: Exchange,
    issuer: Option<Arc<Issuer>>,
    governance: Governance,
    deciders: Arc<crate::deciders::Loader>,
    /// The key of the gateways that the user runs. Only a start replaces it.
    gateway_key: Option<GatewayKey>,
}

impl Inspector {
    /// Call this at startup: it remembers mesh.yaml, to detect later changes.
    pub fn new(layers: &Layers, mesh_dir: Option<&Path>, gateway_key: Option<GatewayKey>) -> Self {
        let nucleus = &layers.nucleus;
        let folder =
            mesh_dir.map(|dir| (dir.to_owned(), folder::read_mesh(dir).unwrap_or_default()));
        Self {
            card_loader: layers.card_loader.clone(),
            registry: Arc::clone(&nucleus.registry),
            reflexes: Arc::clone(&nucleus.reflexes),
            health: Arc::clone(&nucleus.health),
            pheromones: Arc::clone(&nucleus.pheromones),
            upstream: Arc::clone(&nucleus.upstream),
            folder,
            exchange: nucleus.exchange.clone(),
            issuer: nucleus.issuer.clone(),
            governance: layers.governance.clone(),
            deciders: Arc::clone(&layers.deciders.loader),
            gateway_key,
        }
    }

    /// Collects all problems. Blocks while it reads the mesh folder.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if let Some((dir, started_with)) = &self.folder {
            problems.extend(self.folder_problems(dir, started_with));
            problems.extend(self.unknown_names(dir, started_with));
        }
        let directory = self.registry.directory();
        problems.extend(
            directory
                .agents()
                .filter_map(|agent| self.agent_problem(agent)),
        );
        problems.extend(directory.agents().filter_map(|agent| self.omissions(agent)));
        problems.extend(self.unknown_targets());
        problems.extend(DECIDERS.into_iter().filter_map(|(name, _)| {
            let problem = self.deciders.problem(name)?;
            let message = format!("`deciders.{name}` is not in force: {problem}");
            let fix = "correct the replacement, or remove the key from mesh.yaml";
            Some(warning(Subject::Settings, message, fix))
        }));
        problems.extend(self.registry.embedder().model_error().map(|error| {
            let message = format!("the running mesh routes by keywords only: {error}");
            let fix = "put the model back at that path, or install one and restart the mesh";
            warning(Subject::Encoder, message, fix)
        }));
        let refused = self.registry.refused_by_encoder().join(", ");
        if !refused.is_empty() {
            let message = format!(
                "the endpoint refused texts in the cards of {refused}, which are matched by \
                 keywords only"
            );
            problems.push(warning(
                Subject::Encoder,
                message,
                "see the encoder's log; the texts are retried every 10 minutes",
            ));
        }
        let unpermitted = self.reflexes.unpermitted().into_iter();
        problems.extend(unpermitted.map(|message| {
            warning(
                Subject::Reflexes,
                message,
                "run that command, add that policy to policies/, or remove the reflex",
            )
        }));
        problems.extend(self.gateway_problem());
        problems.extend(self.issuer_problem());
        problems.extend(self.governance.warnings().into_iter().map(|found| {
            let subject = match found.cause {
                Cause::Disk => Subject::Disk,
                Cause::Key | Cause::Certificate | Cause::Decider => Subject::Credentials,
            };
            warning(subject, found.message, found.fix)
        }));
        problems
    }

    /// Warns of the agents, tools and models that rules name and the mesh does not have.
    fn unknown_names(&self, dir: &Path, mesh: &MeshFile) -> Vec<Problem> {
        let rules = self.reflexes.request_rules();
        let manifests: Vec<_> = rules.iter().map(|it| it.0.manifest().clone()).collect();
        let files = folder::read_rules(dir).unwrap_or_default();
        let known = KnownNames::in_directory(&self.registry.directory(), mesh);
        let unknown = known.unknown(&files, &manifests).into_iter();
        unknown
            .map(|message| warning(Subject::Reflexes, message, UNKNOWN_NAME_FIX))
            .collect()
    }

    /// Warns of the Pheromone resources whose target the mesh does not have.
    fn unknown_targets(&self) -> Vec<Problem> {
        let directory = self.registry.directory();
        let declared = self.pheromones.declared_targets().into_iter();
        let unknown = declared.filter(|(_, target)| directory.agent(target).is_none());
        let problem = |(source, target)| {
            let message = format!(
                "the pheromone from `{source}` targets `{target}`, which is not an agent of this mesh"
            );
            let fix =
                "correct `target` in its Pheromone resource; `kgents agents list` has the names";
            warning(Subject::Agents, message, fix)
        };
        unknown.map(problem).collect()
    }

    fn issuer_problem(&self) -> Option<Problem> {
        let why = self.issuer.as_ref()?.fetch_error()?;
        let message = format!("cannot fetch the keys of `oauth.issuer`: {why}");
        let fix = "check the issuer, and `oauth` in mesh.yaml; the mesh keeps retrying";
        Some(warning(Subject::Credentials, message, fix))
    }

    fn gateway_problem(&self) -> Option<Problem> {
        let key = self.gateway_key.as_ref()?;
        (!key.is_accepted(&self.exchange)).then(|| {
            let message = format!(
                "the gateway's API key {} is revoked or has expired, so gateways that use it \
                 cannot serve calls",
                key.id
            );
            let fix = "restart the mesh, which makes a new key, and then restart the gateways with \
                       the new variables";
            warning(Subject::Gateway, message, fix)
        })
    }

    /// The status of each MCP server, by name.
    pub fn servers(&self) -> BTreeMap<String, ServerStatus> {
        let directory = self.registry.directory();
        let servers = directory.agents().filter(|agent| agent.card.is_server());
        let status = |agent: &Arc<Agent>| {
            let mut status = self.upstream.server_status(agent);
            // Tools count as listed once they are the agent's skills, and so can be called.
            status.tools = status
                .tools
                .filter(|tools| *tools == agent.card.skills.len());
            (agent.name.clone(), status)
        };
        servers.map(status).collect()
    }

    /// The last failure of each agent that has one, by name.
    pub fn failures(&self) -> BTreeMap<String, LastFailure> {
        let last = |agent: &Arc<Agent>| {
            let Failure {
                message,
                hint,
                detail,
                ..
            } = self.upstream.last_failure(agent)?;
            Some((
                agent.name.clone(),
                LastFailure {
                    message,
                    hint,
                    detail,
                },
            ))
        };
        self.registry
            .directory()
            .agents()
            .filter_map(last)
            .collect()
    }

    /// The problem of an agent that is failed or degraded.
    fn health_problem(&self, agent: &Agent) -> Option<Problem> {
        let (status @ (Status::Failed | Status::Degraded), reason) = self.health.shown(agent)
        else {
            return None;
        };
        let mut message = format!("`{}` is {}: {reason}", agent.name, status.name());
        let mut fix = if self.health.has_failing_calls(agent) {
            "see its log, and the last failure in `kgents agents show`".to_owned()
        } else {
            "start it, or remove it from the mesh".to_owned()
        };
        if let Some(failure) = self.upstream.last_failure(agent) {
            let unsaid = Some(failure.message.as_str()).filter(|it| !reason.contains(it));
            let lines = unsaid.into_iter().chain(failure.detail.as_deref());
            message.extend(lines.flat_map(|line| ["\n", line]));
            fix = failure.hint.unwrap_or(fix);
        }
        Some(warning(Subject::Agents, message, &fix))
    }

    /// The problem of an agent that passes its probes, and rejects calls.
    fn rejection_problem(&self, agent: &Agent) -> Option<Problem> {
        let failure = self.upstream.rejection(agent)?;
        let mut message = failure.message.clone();
        message.extend(failure.detail.iter().flat_map(|line| ["\n", &**line]));
        let fix = failure.hint.as_deref();
        let fix = fix.unwrap_or("correct the URL or the credentials in its card");
        Some(warning(Subject::Agents, message, fix))
    }

    fn folder_problems(&self, dir: &Path, started_with: &MeshFile) -> Vec<Problem> {
        let mut problems = Vec::new();
        // `kgents check` reads the folder too, and reports its mistakes.
        if folder::read_mesh(dir).is_ok_and(|now| started_with.needs_restart_for(&now)) {
            let message =
                "mesh.yaml has changed since the mesh started, and the change is not applied";
            problems.push(warning(
                Subject::Settings,
                message.to_owned(),
                "restart the mesh",
            ));
        }
        let public_url = started_with.public_url.as_ref();
        if started_with.tls.is_required()
            && public_url.is_some_and(|url| url.get().starts_with("http://"))
        {
            let message =
                "`public_url` is an http URL, but the mesh refuses plain HTTP from other machines";
            problems.push(warning(
                Subject::Settings,
                message.to_owned(),
                "change `public_url` to https",
            ));
        }
        let directory = self.registry.directory();
        for card in folder::read_cards(dir, started_with).unwrap_or_default() {
            match &card {
                Card::Url(url)
                    if !directory
                        .agents()
                        .any(|agent| agent.origin.url() == Some(url)) =>
                {
                    let url = masked_url(url);
                    let message =
                        format!("the card at `{url}`, which mesh.yaml lists, is not registered");
                    problems.push(warning(
                        Subject::Agents,
                        message,
                        "start that agent; the mesh's log has the reason",
                    ));
                }
                Card::Url(_) => {}
                Card::File { path, json } => {
                    problems.extend(
                        self.card_loader
                            .file_entry(path, json)
                            .err()
                            .map(|failure| Problem {
                                subject: Subject::Agents,
                                is_error: true,
                                message: format!(
                                    "{}: the card was skipped: {}",
                                    path.display(),
                                    failure.message
                                ),
                                fix: failure
                                    .hint
                                    .unwrap_or_else(|| "correct the card".to_owned()),
                            }),
                    );
                }
            }
        }
        problems
    }

    /// Names what an agent offers and the mesh cannot pass on.
    fn omissions(&self, agent: &Agent) -> Option<Problem> {
        let offer = self.upstream.offer(agent).filter(|_| !agent.is_remote());
        let mut lines = offer.as_ref().map(omissions::of_offer).unwrap_or_default();
        let schemas = agent.card.input_schemas.iter();
        lines.extend(schemas.filter_map(|(skill, schema)| {
            omissions::of_skill_schema(skill, &kgents_types::Payload::of(schema))
        }));
        (!lines.is_empty()).then(|| {
            let name = &agent.name;
            let message = format!(
                "`{name}` lists items that were skipped:\n{}",
                lines.join("\n")
            );
            warning(Subject::Agents, message, "correct them in the server")
        })
    }

    fn agent_problem(&self, agent: &Agent) -> Option<Problem> {
        let name = &agent.name;
        let with_lines = |first: String, more: Vec<String>| [vec![first], more].concat().join("\n");
        if let Some(why) = agent.card.credentials.iter().find_map(unset_variable) {
            let message =
                format!("`{name}` cannot be called: {why} in the environment of `kgents up`");
            let problem = warning(Subject::Agents, message, "set it and restart the mesh");
            return Some(Problem {
                is_error: true,
                ..problem
            });
        }
        if let Some(path) = agent.card.call_settings.ca_file.as_deref()
            && let Err(error) = kgents_upstream::dial::trusting_ca_file(path)
        {
            let message = format!("`{name}` cannot be called: `caFile` `{path}`: {error}");
            let problem = warning(
                Subject::Agents,
                message,
                "name a PEM file with the CA's certificate",
            );
            return Some(Problem {
                is_error: true,
                ..problem
            });
        }
        let status = self.upstream.server_status(agent);
        if let Some(error) = status.error {
            let is_program = agent.card.program.is_some();
            let what = if is_program {
                "does not start"
            } else {
                "does not list its tools"
            };
            let message = with_lines(format!("`{name}` {what}: {error}"), status.output);
            let problem = warning(
                Subject::Agents,
                message,
                "fix the cause; the mesh keeps retrying",
            );
            return Some(Problem {
                is_error: is_program,
                ..problem
            });
        }
        let (message, fix) = if status.awaits_login && status.tools.is_none() {
            (
                format!("`{name}` lists its tools once a user has connected"),
                "run `kgents connect NAME`",
            )
        } else if agent.card.is_server() && !agent.is_remote() && status.tools.is_none() {
            (
                with_lines(
                    format!("`{name}` has not listed its tools yet"),
                    status.output,
                ),
                "wait for it to start",
            )
        } else if agent.is_paused_at_home() {
            (
                format!("`{name}` is paused in `{}`", agent.cluster),
                "end the pause with `kgents agents resume` in that cluster",
            )
        } else if agent.is_paused() {
            (
                format!("`{name}` is paused"),
                "end the pause with `kgents agents resume`",
            )
        } else {
            let problem = self.health_problem(agent);
            return problem.or_else(|| self.rejection_problem(agent));
        };
        Some(warning(Subject::Agents, message, fix))
    }
}

/// Reports an unset environment variable in a credential. `kgents check` checks files itself.
fn unset_variable(credentials: &Credentials) -> Option<String> {
    let reference = |name: &String| format!("${{{name}}}");
    let text = match credentials {
        Credentials::BearerEnv(name) => Some(reference(name)),
        Credentials::Header(header) => header.env.as_ref().map(reference).or(header.value.clone()),
        Credentials::ClientCredentials(client) => client.secret_env.as_ref().map(reference),
        Credentials::TokenExchange(exchange) => exchange.secret_env.as_ref().map(reference),
        Credentials::AuthorizationCode(login) => login.secret_env.as_ref().map(reference),
        Credentials::Svid | Credentials::BearerFile(_) => None,
    };
    expand(&text?, |name| {
        std::env::var(name).ok().filter(|value| !value.is_empty())
    })
    .err()
    .map(|unset| unset.to_string())
}

fn warning(subject: Subject, message: String, fix: &str) -> Problem {
    Problem {
        subject,
        is_error: false,
        message,
        fix: fix.to_owned(),
    }
}
