//! Compiles and links an application's components and resolves their permissions.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use kgents_spin_app::{AllowedHosts, App, Component, HttpTrigger, Router, Target, Variables};
use tempfile::TempDir;
use tokio::sync::{Semaphore, watch};
use wasmtime::component::Linker;
use wasmtime_wasi_http::p2::bindings::ProxyPre;

use super::{Handler, Inner};
use crate::check;
use crate::component::{InstancePool, LoadedComponent};
use crate::compute_pool::{ComputePool, CpuUsage};
use crate::engine::Engine;
use crate::error::RunError;
use crate::files;
use crate::guest_stdio::{GuestLogger, LogBudget};
use crate::link;
use crate::outbound::Client;
use crate::permissions::Permissions;
use crate::settings::RunnerSettings;
use crate::state::Guest;
use crate::store::Stores;

/// Loads all components and routes, and stops at the first error.
pub(crate) async fn load(app: App, settings: RunnerSettings) -> Result<Arc<Inner>, RunError> {
    let RunnerSettings {
        engine,
        runtime,
        environment,
        data,
        origin,
    } = settings;
    let variables = Variables::find(&app.variables, &runtime.variables_providers, |name| {
        environment(name)
    })?;
    let router = Router::new(&app.triggers)?;
    let mut resolver = PermissionResolver {
        app: app.name.as_str().into(),
        ids: app
            .components
            .iter()
            .map(|component| component.id.clone())
            .collect(),
        variables,
        stores: Stores::new(&app.name, &runtime, data.as_deref()),
        files: Vec::new(),
    };
    let mut components = BTreeMap::new();
    let instances_max = engine.instances_per_component(app.components.len());
    let pool = ComputePool::new(app.components.len()).map_err(|error| RunError::Engine {
        detail: error.to_string(),
    })?;
    let pool = Arc::new(pool);
    for component in &app.components {
        // Resolve permissions first, so that a mistake fails before seconds of compiling.
        let permitted = resolver.resolve(component)?;
        let pre = compile_and_link(&engine, component).await?;
        let loaded = LoadedComponent {
            idle: InstancePool::new(permitted.limits.reuse.is_some()),
            permissions: Arc::new(permitted),
            pre,
            cpu_usage: Arc::new(CpuUsage::new(Arc::clone(&pool))),
            engine: engine.clone(),
            concurrency: Arc::new(Semaphore::new(instances_max)),
        };
        components.insert(component.id.clone(), Arc::new(loaded));
    }
    let handlers = app
        .triggers
        .iter()
        .map(|trigger| handler_for(trigger, &components))
        .collect::<Result<_, _>>()?;
    let files = resolver.files;
    // Root certificates are needed only if some component may use HTTPS.
    let tls = components
        .values()
        .any(|component| component.permissions.hosts.allows_scheme("https"));
    let client = Client::new(tls)?;
    Ok(Arc::new_cyclic(|this: &Weak<Inner>| Inner {
        name: app.name,
        version: app.version,
        router,
        handlers,
        components,
        client,
        origin,
        running: Inner::running(),
        stop: watch::Sender::new(false),
        _files: files,
        this: this.clone(),
    }))
}

fn handler_for(
    trigger: &HttpTrigger,
    components: &BTreeMap<String, Arc<LoadedComponent>>,
) -> Result<Handler, RunError> {
    match &trigger.target {
        Target::Static(response) => Ok(Handler::Static(response.clone())),
        Target::Component(id) => components
            .get(id)
            .map(|component| Handler::Component(Arc::clone(component)))
            .ok_or_else(|| RunError::Target {
                trigger: trigger.id.clone(),
                component: id.clone(),
            }),
    }
}

/// The application-wide state needed to resolve each component's permissions.
struct PermissionResolver<'a> {
    app: Arc<str>,
    ids: Vec<String>,
    variables: Variables,
    stores: Stores<'a>,
    files: Vec<TempDir>,
}

impl PermissionResolver<'_> {
    fn resolve(&mut self, component: &Component) -> Result<Permissions, RunError> {
        let id = &component.id;
        let key_path = |key: &str| format!("component.{id}.{key}");
        let hosts = AllowedHosts::resolve(
            &component.allowed_outbound_hosts,
            &self.variables,
            &self.ids,
            &key_path("allowed_outbound_hosts"),
        )?;
        let mut variables = BTreeMap::new();
        for (name, template) in &component.variables {
            let value = self.variables.render(template);
            let value =
                value.map_err(|problem| problem.at(key_path(&format!("variables.{name}"))))?;
            variables.insert(name.clone(), value);
        }
        let mut stores = BTreeMap::new();
        for label in &component.key_value_stores {
            stores.insert(label.clone(), self.stores.get(id, label)?);
        }
        let folder = if component.files.is_empty() {
            None
        } else {
            let folder =
                files::write_files(&component.files).map_err(|source| RunError::Files {
                    component: id.clone(),
                    source,
                })?;
            let path = folder.path().to_owned();
            self.files.push(folder);
            Some(path)
        };
        Ok(Permissions {
            logger: GuestLogger {
                app: Arc::clone(&self.app),
                component: id.as_str().into(),
                budget: Arc::new(LogBudget::new(Instant::now())),
            },
            environment: component
                .environment
                .iter()
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
            files: folder,
            hosts,
            variables,
            stores,
            limits: component.limits,
        })
    }
}

/// Compiles, checks and links a component on a blocking thread.
async fn compile_and_link(
    engine: &Engine,
    component: &Component,
) -> Result<ProxyPre<Guest>, RunError> {
    let id = component.id.clone();
    let wasm = component.wasm.clone();
    let engine = engine.clone();
    let compiling = tokio::task::spawn_blocking(move || {
        let wasm_error = |error: wasmtime::Error| RunError::Wasm {
            component: id.clone(),
            detail: format!("{error:#}"),
        };
        let compiled = engine.compile(&id, &wasm).map_err(wasm_error)?;
        check::component(&id, engine.wasmtime(), &compiled)?;
        let linker: Linker<Guest> = link::linker(engine.wasmtime()).map_err(wasm_error)?;
        let pre = linker.instantiate_pre(&compiled).map_err(wasm_error)?;
        ProxyPre::new(pre).map_err(wasm_error)
    });
    compiling.await.map_err(|error| RunError::Wasm {
        component: component.id.clone(),
        detail: error.to_string(),
    })?
}
