//! Keeps the deployed reflexes in line with the Reflex resources.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kgents_client::sync::{App, Content, Key, Problem};
use kgents_config::kubernetes::Kubernetes;
use kgents_config::mesh_file::Shipped;
use kgents_directory::Directory;
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{
    self, ComponentCache, ComponentCacheConfig, Deployed, ReflexConfig, ReflexEngine, Trigger,
};
use kgents_reflex_host::reflexes::{
    FailedLoad, GuardedCalls, LoadingRule, MissingCause, MissingGuard, Owner, Rule,
};

use crate::offload::{Connect, Offloaded};
use crate::services::Services;
use crate::store::Record;
use crate::tenancy::Tenancy;

/// Where their machine code is cached, in the data folder.
const FOLDER: &str = "reflexes/kubernetes";
/// The resources' name as a source of reflexes.
const SOURCE: &str = "Kubernetes";

/// A reflex that is deployed because of a resource.
struct Active {
    name: String,
    owner: Owner,
    version: String,
    component: Digest,
    app: Option<App>,
    offloaded: Option<Arc<Offloaded>>,
}

pub(crate) struct Reflexes {
    cache: ComponentCache,
    connect: Connect,
    active: BTreeMap<Key, Active>,
}

impl Reflexes {
    pub fn open(data_dir: &Path, connect: Connect) -> Result<Self, reflexes::Error> {
        let engine = ReflexEngine::new(ReflexConfig::default())?;
        let config = ComponentCacheConfig::new(&data_dir.join(FOLDER));
        Ok(Self {
            cache: ComponentCache::open(&engine, &config)?,
            connect,
            active: BTreeMap::new(),
        })
    }

    /// Loads a component, and checks that it has the name that its resource gives it.
    pub fn load(
        &self,
        key: &Key,
        content: &Content,
        settings: &Kubernetes,
    ) -> Result<(Deployed, Option<App>), Problem> {
        let Content::Reflex { component, app } = content else {
            return Err(Problem::invalid("the reflex was not compiled"));
        };
        let unusable = |error: &dyn std::fmt::Display| Problem::invalid(error.to_string());
        let component = STANDARD.decode(component).map_err(|e| unusable(&e))?;
        let rule = self.cache.deploy(&component, None);
        let rule = rule.map_err(|error| unusable(&error))?;
        let name = key.reflex_name(settings.namespace.get());
        let name = name.map_err(|error| Problem::invalid(error.to_string()))?;
        if rule.manifest().name != name {
            return Err(Problem::invalid("the component has another name"));
        }
        Ok((rule, app.clone()))
    }

    /// Deploys and withdraws reflexes. Returns the problems of those that are not active.
    pub fn activate(
        &mut self,
        services: &Services,
        settings: &Kubernetes,
        records: &[&Record],
    ) -> BTreeMap<Key, Problem> {
        let mut problems = BTreeMap::new();
        let mut before = std::mem::take(&mut self.active);
        let directory = services.registry.directory();
        for Record { key, good, .. } in records {
            let Some(content) = good else {
                continue;
            };
            let deployed = self.load(key, content, settings).and_then(|(rule, app)| {
                let named = match &rule.manifest().trigger {
                    Trigger::Request { to, .. } if is_on_responses(rule.manifest()) => {
                        Some(("spec.trigger.response.to", to))
                    }
                    Trigger::Request { to, .. } => Some(("spec.trigger.request.to", to)),
                    Trigger::Health { agent } => Some(("spec.trigger.health.agent", agent)),
                    Trigger::Sense { .. } | Trigger::Schedule(_) => None,
                };
                let namespace = &key.namespace;
                let tenancy = Tenancy {
                    settings,
                    namespace,
                };
                if let Some((field, agent)) = named {
                    tenancy.check_agent(field, agent.as_deref(), &directory)?;
                }
                self.deploy(services, rule, tenancy.owner(), app, before.get(key))
            });
            match deployed {
                Ok(active) => {
                    let kept = before.remove(key);
                    self.active
                        .extend(active.or(kept).map(|active| (key.clone(), active)));
                }
                Err(problem) => drop(problems.insert(key.clone(), problem)),
            }
        }
        // The calls of a guard that is being compiled wait, and are not refused at once.
        let failure = |record: &Record| {
            let latest = record.problem.as_ref();
            let latest = latest.filter(|problem| problem.reason != Problem::BUILDING);
            problems.get(&record.key).or(latest).cloned()
        };
        let missing = records.iter().filter_map(|record| {
            let problem = &failure(record)?;
            self.missing_guard(record, problem, settings, &directory)
        });
        services
            .reflexes
            .set_missing_guards(SOURCE, missing.collect());
        for gone in before.into_values() {
            // The mesh folder may have taken the name.
            if services.reflexes.owner(&gone.name) == Some(gone.owner) {
                services.reflexes.withdraw(&gone.name);
            }
        }
        let own = settings.namespace.get();
        let failed = records.iter().filter_map(|record| {
            let key = &record.key;
            let problem = failure(record)?;
            Some(FailedLoad {
                name: key.reflex_name(own).unwrap_or_else(|_| key.to_string()),
                reason: format!("{key}: {}", problem.message),
                has_active_version: self.active.contains_key(key),
                is_of_tenant: key.namespace != own,
            })
        });
        services.reflexes.set_failed_loads(SOURCE, failed.collect());
        // Last, so that a waiting call meets the new version or its placeholder.
        let loading = records
            .iter()
            .filter_map(|record| self.loading_rule(record, settings, &directory));
        services.reflexes.set_loading(SOURCE, loading.collect());
        problems
    }

    /// Describes a resource whose latest version the controller is compiling.
    fn loading_rule(
        &self,
        Record { key, problem, .. }: &Record,
        settings: &Kubernetes,
        directory: &Directory,
    ) -> Option<LoadingRule> {
        let problem = problem
            .as_ref()
            .filter(|it| it.reason == Problem::BUILDING)?;
        let tenancy = Tenancy {
            settings,
            namespace: &key.namespace,
        };
        let calls = problem.spec.as_deref().and_then(GuardedCalls::of_spec);
        let name = key.reflex_name(settings.namespace.get());
        Some(LoadingRule {
            name: name.unwrap_or_else(|_| key.to_string()),
            file: key.to_string(),
            calls: calls.and_then(|calls| confine(calls, tenancy, directory)),
            has_active_version: self.active.contains_key(key),
            is_of_tenant: tenancy.is_tenant(),
        })
    }

    /// The guard that a resource without an active version should define.
    fn missing_guard(
        &self,
        record: &Record,
        problem: &Problem,
        settings: &Kubernetes,
        directory: &Directory,
    ) -> Option<MissingGuard> {
        let Record { key, good, .. } = record;
        if self.active.contains_key(key) {
            return None;
        }
        let loaded = good.as_ref().map(|good| self.load(key, good, settings));
        let calls = match (loaded, &problem.spec) {
            (Some(Ok((rule, _))), _) => GuardedCalls::of_manifest(rule.manifest())?,
            (_, Some(spec)) => GuardedCalls::of_spec(spec)?,
            (_, None) => GuardedCalls::all(),
        };
        let tenancy = Tenancy {
            settings,
            namespace: &key.namespace,
        };
        let calls = confine(calls, tenancy, directory)?;
        let name = key.reflex_name(settings.namespace.get());
        Some(MissingGuard {
            name: name.unwrap_or_else(|_| key.to_string()),
            calls,
            reason: format!("{key}: {}", problem.message),
            cause: cause(problem),
            is_of_tenant: tenancy.is_tenant(),
        })
    }

    /// Deletes the cached code of versions that are not deployed. Call it at the start only,
    /// since a running reflex can be rolled back to its previous version.
    pub fn prune(&self) -> Result<(), reflexes::Error> {
        let is_used = |digest: &Digest| {
            self.active
                .values()
                .any(|active| active.component == *digest)
        };
        self.cache.retain(is_used)
    }

    /// Deploys a version. Returns `None` if `current` is already that version.
    fn deploy(
        &self,
        services: &Services,
        rule: Deployed,
        owner: Owner,
        app: Option<App>,
        current: Option<&Active>,
    ) -> Result<Option<Active>, Problem> {
        let name = rule.manifest().name.clone();
        let version = rule.manifest().version.clone();
        let component = *rule.digest();
        let holder = services.reflexes.owner(&name);
        let is_built_in = Shipped::ALL.iter().any(|shipped| shipped.name() == name);
        if is_built_in || holder.as_ref().is_some_and(|holder| *holder != owner) {
            let message = format!("the name `{name}` is taken by a built-in or mesh-folder reflex");
            return Err(Problem::new("NameConflict", message));
        }
        let same_version = current.filter(|active| holder.is_some() && active.version == version);
        if same_version.is_some_and(|current| current.app == app) {
            return Ok(None);
        }
        let failed = |why: String| Problem::new("NotDeployed", why);
        let (rule, offloaded): (Arc<dyn Rule>, _) = match &app {
            Some(app) => {
                let remote = (self.connect)(&app.url)
                    .map_err(|error| failed(kgents_types::error_chain(&*error)))?;
                let offloaded = Arc::new(Offloaded::new(rule, remote));
                (Arc::clone(&offloaded) as _, Some(offloaded))
            }
            None => (Arc::new(rule), None),
        };
        let deployed = match same_version {
            // Only its runtime changes, which `deploy` would ignore.
            Some(_) => services.reflexes.redeploy(rule, owner.clone()),
            None => services.reflexes.deploy(rule, owner.clone()),
        };
        deployed.map_err(|error| failed(error.to_string()))?;
        Ok(Some(Active {
            name,
            owner,
            version,
            component,
            app,
            offloaded,
        }))
    }

    /// The reflexes that have a SpinApp.
    pub fn offloaded(&self) -> Vec<Arc<Offloaded>> {
        let all = self.active.values();
        all.filter_map(|active| active.offloaded.clone()).collect()
    }

    /// Adds a deployed reflex's status to `to`.
    pub fn observe(&self, services: &Services, key: &Key, to: &mut kgents_client::sync::Observed) {
        let Some(active) = self.active.get(key) else {
            return;
        };
        let is_remote = active
            .offloaded
            .as_ref()
            .is_some_and(|offloaded| offloaded.is_up());
        let runtime = if is_remote { "spinkube" } else { "embedded" };
        to.is_active = true;
        to.app.clone_from(&active.app);
        to.details.insert("name".to_owned(), active.name.clone());
        to.details.insert("runtime".to_owned(), runtime.to_owned());
        let missing = services.reflexes.unpermitted_actions(&active.name);
        if !missing.is_empty() && to.problem.is_none() {
            let name = &active.name;
            let missing = missing.join("`, `");
            let message = format!(
                "no Policy permits `Reflex::\"{name}\"` to `{missing}`, so it is not in force; \
                 an operator can run `kgents access grant --reflex {name}`"
            );
            to.problem = Some(Problem::new("NotPermitted", message));
            to.is_active = false;
        }
        if services.reflexes.version(&active.name).as_ref() != Some(&active.version) {
            let message = format!(
                "this version failed and was rolled back; see `kgents reflex explain {}`",
                active.name
            );
            to.problem
                .get_or_insert(Problem::new("RolledBack", message));
        }
    }
}

/// The calls that a namespace's guard may stop. A tenant's must name an agent of that tenant.
fn confine(
    mut calls: GuardedCalls,
    tenancy: Tenancy<'_>,
    directory: &Directory,
) -> Option<GuardedCalls> {
    tenancy
        .check_agent("to", calls.to.as_deref(), directory)
        .ok()?;
    // A model may have the name of a tenant's agent.
    if let Some(kinds) = calls.kinds.as_mut().filter(|_| tenancy.is_tenant()) {
        kinds.retain(|kind| *kind != reflexes::CallKind::Models);
    }
    Some(calls)
}

fn cause(problem: &Problem) -> MissingCause {
    match problem.reason.as_str() {
        Problem::INVALID => MissingCause::Invalid,
        // Every error about a missing or old compiler names rustup.
        "BuildFailed" if problem.message.contains("rustup") => MissingCause::NoCompiler,
        _ => MissingCause::Other,
    }
}

fn is_on_responses(manifest: &reflexes::Manifest) -> bool {
    manifest
        .calls
        .as_ref()
        .is_some_and(|calls| calls.phase == reflexes::Phase::Response)
}
