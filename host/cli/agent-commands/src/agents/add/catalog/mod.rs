//! Plans adding the A2A agents and MCP servers of an AI Catalog.
//!
//! A catalog is untrusted. It starts no program and replaces no agent. The user's credentials and
//! call settings apply only to entries at the catalog's own origin; the others go through the API,
//! which checks them like any remote card.

mod entry;
mod source;

use std::collections::{HashSet, VecDeque};

use kgents_cli_args::{AddArgs, Source};
use kgents_cli_base::exit::{Exit, Failure};
use kgents_codecs::Card;
use kgents_config::servers::Server;
use kgents_config::values::Label;
use kgents_types::NucleusOperation::ListAgents;
use kgents_types::resources::{CredentialList, Credentials};
use kgents_types::{Payload, Registration};
use kgents_upstream::endpoint;
use reqwest::Url;
use serde_json::Value;

use super::{Item, Plan, credentials, server_card};
use crate::Context;
use entry::{Artifact, Entry, Kind, invalid};
use source::Fetcher;

/// The well-known names of a catalog.
const FILE_NAMES: [&str; 2] = ["ai-catalog.json", "ard.json"];
/// How deep nested catalogs are followed, as the specification recommends.
const DEPTH_MAX: usize = 4;
/// The most nested catalogs that are fetched, so that a generated tree of them ends.
const NESTED_MAX: usize = 64;

/// Plans the import, if `text` is a catalog. It is the content of the user's file.
pub async fn from_text(
    text: &str,
    args: &AddArgs,
    credentials: &[Credentials],
    context: &Context,
) -> Option<Result<Plan, Failure>> {
    let catalog = serde_json::from_str(text).ok().filter(entry::is_catalog)?;
    let plan = async {
        let import = Import::new(None, args, credentials, context)?;
        import.plan(&catalog, None).await
    };
    Some(plan.await)
}

/// Whether a URL has a well-known name of a catalog.
pub fn is_named_catalog(url: &str) -> bool {
    let is_named = |url: Url| FILE_NAMES.contains(&url.path().rsplit('/').next().unwrap_or(""));
    Url::parse(url).is_ok_and(is_named)
}

/// Plans the import of the catalog at `url`.
pub async fn from_url(
    url: &str,
    args: &AddArgs,
    credentials: &[Credentials],
    context: &Context,
) -> Result<Plan, Failure> {
    let url = Url::parse(url).map_err(|error| invalid(format!("invalid URL: {error}")))?;
    let import = Import::new(Some(url.clone()), args, credentials, context)?;
    let catalog = import.fetcher.get(&url).await?;
    import.plan(&catalog, Some(url)).await
}

/// Looks for a catalog at or below a URL that has no card. Returns `failure` if there is none.
pub async fn instead_of_card(
    failure: Failure,
    args: &AddArgs,
    context: &Context,
) -> Result<Plan, Failure> {
    let has_no_card = ["no agent card found", "no card found"]
        .iter()
        .any(|text| failure.message.contains(text));
    let url = match &args.source {
        Source::Url(url) if has_no_card => Url::parse(url.get()).ok(),
        _ => None,
    };
    let Some(url) = url.filter(|_| check_options(args).is_ok()) else {
        return Err(failure);
    };
    let credentials = credentials::from_args(args, &context.environment.current_dir)?;
    let import = Import::new(Some(url.clone()), args, &credentials, context)?;
    let below = FILE_NAMES.map(|name| {
        let mut below = url.clone();
        let base = url.path().trim_end_matches('/');
        below.set_path(&format!("{base}/.well-known/{name}"));
        below
    });
    for candidate in [url].into_iter().chain(below) {
        if let Ok(catalog) = import.fetcher.get(&candidate).await
            && entry::is_catalog(&catalog)
        {
            return import.plan(&catalog, Some(candidate)).await;
        }
    }
    Err(failure)
}

fn check_options(args: &AddArgs) -> Result<(), Failure> {
    let needs_origin = args.has_credentials() || args.has_call_settings();
    let message = if args.name.is_some() || args.url.is_some() || args.pin || args.login.is_given()
    {
        "--name, --url, --pin and the options of a login apply to a single agent, not to a catalog"
    } else if needs_origin && matches!(args.source, Source::File(_)) {
        "credentials and call settings apply to a catalog's own origin, and a file has none"
    } else {
        return Ok(());
    };
    Err(Failure::new(Exit::Usage, "CATALOG", message.to_owned())
        .hint("omit them, or add the agent by its own URL"))
}

/// The inputs of one import.
struct Import<'a> {
    args: &'a AddArgs,
    credentials: &'a [Credentials],
    context: &'a Context,
    fetcher: Fetcher,
}

/// A catalog whose entries are still to be planned.
struct Pending {
    entries: Vec<Entry>,
    /// The URL against which its relative URLs resolve.
    base: Option<Url>,
    depth: usize,
}

impl<'a> Import<'a> {
    fn new(
        home: Option<Url>,
        args: &'a AddArgs,
        credentials: &'a [Credentials],
        context: &'a Context,
    ) -> Result<Self, Failure> {
        check_options(args)?;
        Ok(Self {
            args,
            credentials,
            context,
            fetcher: Fetcher::new(home, args, credentials, context)?,
        })
    }

    async fn plan(&self, catalog: &Value, base: Option<Url>) -> Result<Plan, Failure> {
        let mut taken = self.agent_names().await?;
        let mut fetched = HashSet::from_iter(base.clone());
        let mut queue = VecDeque::from([Pending {
            entries: entry::entries(catalog)?,
            base,
            depth: 0,
        }]);
        let mut items = Vec::new();
        while let Some(catalog) = queue.pop_front() {
            for entry in &catalog.entries {
                match &entry.kind {
                    Kind::Skipped(why) => self.warn(entry, &format!("skipped, because {why}")),
                    Kind::Catalog => match self.nested(entry, &catalog, &mut fetched).await {
                        Ok(nested) => queue.extend(nested),
                        Err(failure) => items.push((entry.title(), Err(failure))),
                    },
                    Kind::Agent | Kind::Server => {
                        let item = self.item(entry, catalog.base.as_ref(), &mut taken).await;
                        items.push((entry.title(), item));
                    }
                }
            }
        }
        if items.is_empty() {
            let message = "the catalog has no A2A agent or MCP server to add";
            return Err(invalid(message.to_owned()));
        }
        Ok(Plan {
            items,
            is_list: true,
        })
    }

    async fn agent_names(&self) -> Result<HashSet<String>, Failure> {
        let mesh = self.context.mesh()?;
        let listing: Value = mesh.call_route(ListAgents.route(), "", &()).await?;
        let agents = listing.get("agents").and_then(Value::as_array);
        let name = |agent: &Value| Some(agent.get("name")?.as_str()?.to_owned());
        Ok(agents.into_iter().flatten().filter_map(name).collect())
    }

    /// Reads a nested catalog; `None` if it has been read already.
    async fn nested(
        &self,
        entry: &Entry,
        parent: &Pending,
        fetched: &mut HashSet<Url>,
    ) -> Result<Option<Pending>, Failure> {
        if parent.depth == DEPTH_MAX || fetched.len() > NESTED_MAX {
            let message =
                format!("at most {NESTED_MAX} nested catalogs are read, {DEPTH_MAX} levels deep");
            return Err(invalid(message).hint("pass this catalog to `kgents agents add`"));
        }
        let artifact = entry.artifact(parent.base.as_ref())?;
        if let Artifact::At(url) = &artifact
            && !fetched.insert(url.clone())
        {
            return Ok(None);
        }
        let (catalog, base) = self.read(artifact, parent.base.as_ref()).await?;
        Ok(Some(Pending {
            entries: entry::entries(&catalog)?,
            base,
            depth: parent.depth + 1,
        }))
    }

    /// An artifact's document, and the base of its relative URLs.
    async fn read(
        &self,
        artifact: Artifact,
        base: Option<&Url>,
    ) -> Result<(Value, Option<Url>), Failure> {
        Ok(match artifact {
            Artifact::At(url) => (self.fetcher.get(&url).await?, Some(url)),
            Artifact::Inline(document) => (document, base.cloned()),
        })
    }

    async fn item(
        &self,
        entry: &Entry,
        base: Option<&Url>,
        taken: &mut HashSet<String>,
    ) -> Result<Item, Failure> {
        let name = entry.name()?;
        let artifact = entry.artifact(base)?;
        // A replacement would get the calls and the grants of the agent that has the name.
        if taken.contains(name.get()) {
            return Err(invalid(format!("the name `{}` is taken", name.get()))
                .hint("if that is another agent, add this one by its own URL with --name"));
        }
        let item = match artifact {
            _ if entry.kind == Kind::Server => {
                let (card, base) = self.read(artifact, base).await?;
                self.server(entry, &name, &entry::server_url(&card, base.as_ref())?)?
            }
            Artifact::At(url) => self.agent_at(entry, &name, &url).await?,
            Artifact::Inline(card) => self.inline_agent(entry, &name, &card, base)?,
        };
        taken.insert(name.get().to_owned());
        Ok(item)
    }

    fn server(&self, entry: &Entry, name: &Label, url: &Url) -> Result<Item, Failure> {
        if !self.takes_options(entry, url.as_str()) {
            return Ok(Item::Api(Registration {
                mcp: Some(url.to_string()),
                ..registration(name)
            }));
        }
        let url = url.as_str().parse();
        let credentials = self.credentials.to_vec();
        let server = Server {
            url: Some(url.map_err(|error| invalid(format!("its URL is invalid: {error}")))?),
            credentials: (!credentials.is_empty()).then_some(CredentialList::Many(credentials)),
            ..Server::default()
        };
        server_card(Some(name), &server).map(Item::File)
    }

    async fn agent_at(&self, entry: &Entry, name: &Label, url: &Url) -> Result<Item, Failure> {
        if !self.takes_options(entry, url.as_str()) {
            return Ok(Item::Api(Registration {
                url: Some(url.to_string()),
                ..registration(name)
            }));
        }
        let dir = &self.context.environment.current_dir;
        let card = credentials::fetch_card(url.as_str(), self.args, self.credentials, dir).await?;
        self.card_file(name, card)
    }

    fn inline_agent(
        &self,
        entry: &Entry,
        name: &Label,
        card: &Value,
        base: Option<&Url>,
    ) -> Result<Item, Failure> {
        // An AgentCard resource could name a program, credentials or labels.
        if card.get("apiVersion").is_some() || card.get("spec").is_some() {
            return Err(invalid("its `data` is not an A2A card".to_owned()));
        }
        let card = endpoint::resolve(Payload::of(card), base.map(Url::as_str), None);
        let card = Card::parse(card).map_err(|failure| invalid(failure.message))?;
        let url = card.interface().map_or("", |interface| &interface.url);
        if self.takes_options(entry, url) {
            return self.card_file(name, card);
        }
        Ok(Item::Api(Registration {
            card: Some(card.raw().clone()),
            ..registration(name)
        }))
    }

    /// The card with the user's options, and only its endpoints at the catalog's origin.
    fn card_file(&self, name: &Label, mut card: Card) -> Result<Item, Failure> {
        card.interfaces
            .retain(|interface| self.fetcher.is_home(&interface.url));
        if card.interfaces.is_empty() {
            let message = "its endpoint is at another origin than the catalog";
            return Err(invalid(message.to_owned()).hint("add the agent by its own URL"));
        }
        name.get().clone_into(&mut card.name);
        let credentials = self.credentials.to_vec();
        let resource = credentials::resource(&card, self.args, credentials, self.context)?;
        Ok(Item::File(Box::new(resource)))
    }

    /// Whether there are credentials or call settings, and they apply to `url`.
    fn takes_options(&self, entry: &Entry, url: &str) -> bool {
        if self.credentials.is_empty() && !self.args.has_call_settings() {
            return false;
        }
        let is_home = self.fetcher.is_home(url);
        if !is_home {
            self.warn(
                entry,
                "it is at another origin than the catalog, so it gets no credentials or call settings",
            );
        }
        is_home
    }

    fn warn(&self, entry: &Entry, text: &str) {
        let warning = format!("warning: `{}`: {text}", entry.title());
        self.context.output.note(&warning);
    }
}

fn registration(name: &Label) -> Registration {
    Registration {
        name: Some(name.get().to_owned()),
        probe: true,
        ..Registration::default()
    }
}
