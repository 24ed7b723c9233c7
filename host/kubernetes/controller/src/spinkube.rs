//! Reconciles the SpinKube objects: the executor first, since spin-operator's
//! webhook refuses a SpinApp without it, then the gateway's token, the suite, and one SpinApp
//! for each reflex that asks for one. The chart's ConfigMap owns them all.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kgents_client::sync::{App, GATEWAY_TOKEN_PATH, Problem, Token};
use kgents_kubernetes_api::{Error, kinds, request};
use kgents_spin_app::{PackOptions, Packed};
use kube::ResourceExt as _;
use kube::api::{ApiResource, ListParams, Patch, PatchParams};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cache::digest;
use crate::pace::Backoff;
use crate::shared::{Shared, unavailable};

/// How often everything is applied again, which undoes manual changes.
const RESYNC_EVERY: Duration = Duration::from_secs(30);
/// The gateway's token lasts a day, and is replaced when this much of it is left.
const RENEW_BEFORE_MS: i64 = 12 * 3600 * 1000;
const TOKEN_SECRET: &str = "kgents-gateway-token";
/// On the Secret, and on the gateway's pods so that they restart with a new token.
const EXPIRES: &str = "kgents.io/token-expires";
const KEY_ID: &str = "kgents.io/key-id";
/// On the gateway's SpinApp: how many seconds its pods get to finish their calls.
const GRACE_PERIOD: &str = "kgents.io/termination-grace-period-seconds";
/// How long spin-operator gets to create a Deployment. After that, the next resync patches it.
const DEPLOYMENT_WAIT_SECONDS: u32 = 5;
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// The key `spinkube.json` of the ConfigMap.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    /// A SpinAppExecutor.
    executor: Value,
    /// A SpinApp.
    gateway: Value,
    /// A SpinApp, or a list of them.
    deciders: Value,
    /// The `spec` of a reflex's SpinApp, without the image.
    reflex: Value,
    /// Where reflexes are pushed, like `registry.example/team`.
    registry: String,
    #[serde(skip)]
    owner: Value,
}

fn spinkube(kind: &str) -> ApiResource {
    let plural = format!("{}s", kind.to_ascii_lowercase());
    kinds::named("core.spinkube.dev", "v1alpha1", kind, &plural)
}

async fn config(shared: &Shared, name: &str) -> Result<Config, Error> {
    let maps = kinds::named("", "v1", "ConfigMap", "configmaps");
    let api = shared.api(&maps, &shared.settings.namespace);
    let map = request(&format!("read the ConfigMap {name}"), api.get(name)).await?;
    let text = map
        .data
        .pointer("/data/spinkube.json")
        .and_then(Value::as_str);
    let config: Config = serde_json::from_str(text.unwrap_or_default()).map_err(|error| Error {
        reason: Problem::INVALID,
        message: format!("`spinkube.json` in the ConfigMap {name}: {error}"),
    })?;
    let owner = json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": map.uid() });
    Ok(Config { owner, ..config })
}

/// Packs a compiled reflex as a Spin application and pushes it.
pub(crate) async fn publish(
    shared: &Shared,
    reflex: &str,
    component: &[u8],
) -> Result<App, Problem> {
    let disabled = || {
        let message =
            "`runtime: spinkube` needs the chart's `spinkube.enabled` and `spinkube.registry`";
        Problem::new("SpinKubeDisabled", message)
    };
    let failed = |error: &dyn std::error::Error| {
        Problem::new("PushFailed", kgents_types::error_chain(error))
    };
    let settings = &shared.settings;
    let config = config(shared, settings.spinkube.as_ref().ok_or_else(disabled)?).await;
    let registry = config.map_err(|error| failed(&error))?.registry;
    if registry.is_empty() {
        return Err(disabled());
    }
    let name = format!("reflex-{reflex:.40}-{:.8}", digest(reflex));
    let reflexes = [(reflex.to_owned(), component.to_vec())];
    let app = kgents_reflex_compiler::spin::application(&name, &reflexes, settings.adapters);
    let folder = tempfile::tempdir().map_err(|error| failed(&error))?;
    for file in app.map_err(|error| failed(&error))?.files {
        std::fs::write(folder.path().join(file.name), file.bytes).map_err(|e| failed(&e))?;
    }
    let packed = Packed::from_folder_or_manifest(folder.path(), &PackOptions::default());
    let packed = packed.map_err(|error| failed(&error))?;
    let repository = format!("{}/{name}", registry.trim_end_matches('/'));
    // A unique tag protects each version from the registry's garbage collection.
    let tag = kgents_spin_app::Digest::of(component).hex();
    let reference = format!("{repository}:{tag:.16}").parse();
    let reference: kgents_oci::Reference = reference.map_err(|error| failed(&error))?;
    let login = kgents_oci::Settings {
        credentials: kgents_oci::Credentials::docker(),
        ..kgents_oci::Settings::default()
    };
    let pushed = kgents_oci::push(&packed, &reference, &login).await;
    Ok(App {
        image: format!("{repository}@{}", pushed.map_err(|error| failed(&error))?),
        url: format!(
            "http://{name}.{}.svc.{}",
            settings.namespace, settings.domain
        ),
        name,
    })
}

pub(crate) async fn run(shared: &Shared) {
    let Some(map) = &shared.settings.spinkube else {
        return;
    };
    let mut changes = shared.changes();
    let mut backoff = Backoff::default();
    let mut applied: Option<(Instant, Vec<App>, String)> = None;
    loop {
        let mesh = shared.mesh.lock().clone();
        let reflexes = mesh.resources.as_ref().map(|all| {
            let apps = all.values().filter_map(|observed| observed.app.clone());
            apps.collect::<Vec<App>>()
        });
        let apps = reflexes.clone().unwrap_or_default();
        let is_current = applied.as_ref().is_some_and(|(at, known, key_id)| {
            at.elapsed() < RESYNC_EVERY && *known == apps && *key_id == mesh.key_id
        });
        if is_current {
            changes.wait(RESYNC_EVERY).await;
        } else if let Err(error) = reconcile(shared, map, reflexes.as_deref(), &mesh.key_id).await {
            shared.problems.report("deploy SpinApps", &explain(error));
            backoff.wait().await;
        } else {
            backoff.reset();
            applied = Some((Instant::now(), apps, mesh.key_id));
        }
    }
}

fn explain(error: Error) -> Error {
    if error.reason != Error::NOT_FOUND || !error.message.contains("SpinApp") {
        return error;
    }
    Error {
        reason: "CRDMissing",
        message: format!("{error}; install spin-operator and its CRDs"),
    }
}

/// `reflexes` is `None` until the nucleus has answered. The nucleus may need the deciders first.
async fn reconcile(
    shared: &Shared,
    map: &str,
    reflexes: Option<&[App]>,
    key_id: &str,
) -> Result<(), Error> {
    let config = config(shared, map).await?;
    let namespace = &shared.settings.namespace;
    let apps = spinkube("SpinApp");
    let executor = owned(config.executor.clone(), &config.owner);
    shared
        .apply(&spinkube("SpinAppExecutor"), namespace, &executor)
        .await?;
    let deciders = match &config.deciders {
        Value::Array(each) => each.as_slice(),
        all => std::slice::from_ref(all),
    };
    let mut names = BTreeSet::new();
    for object in deciders {
        let object = owned(object.clone(), &config.owner);
        names.insert(shared.apply(&apps, namespace, &object).await?.name_any());
    }
    let Some(reflexes) = reflexes else {
        return Ok(());
    };
    let mut gateway = config.gateway.clone();
    let expires = gateway_token(shared, &config.owner, key_id).await?;
    set(
        &mut gateway,
        &["spec", "podAnnotations", EXPIRES],
        expires.into(),
    );
    let reflex = |app: &App| {
        let mut object =
            json!({ "apiVersion": apps.api_version, "kind": apps.kind, "spec": config.reflex });
        set(&mut object, &["metadata", "name"], app.name.clone().into());
        set(&mut object, &["spec", "image"], app.image.clone().into());
        object
    };
    for object in [gateway].into_iter().chain(reflexes.iter().map(reflex)) {
        let object = owned(object, &config.owner);
        names.insert(shared.apply(&apps, namespace, &object).await?.name_any());
    }
    let ours = ListParams::default().labels(&format!(
        "{MANAGED_BY}={}",
        kgents_kubernetes_api::CONTROLLER
    ));
    for app in request("list SpinApps", shared.api(&apps, namespace).list(&ours)).await? {
        if !names.contains(&app.name_any()) {
            shared.delete(&apps, namespace, &app.name_any()).await?;
        }
    }
    set_grace_period(shared, &config.gateway).await
}

/// Patches the Deployment of a SpinApp, which has no field for its pods' grace period. spin-operator
/// uses server-side apply, so it keeps the patch.
async fn set_grace_period(shared: &Shared, app: &Value) -> Result<(), Error> {
    let text = |pointer: &str| app.pointer(pointer).and_then(Value::as_str);
    let name = text("/metadata/name").unwrap_or_default();
    let annotation = text(&format!(
        "/metadata/annotations/{}",
        GRACE_PERIOD.replace('/', "~1")
    ));
    let Some(seconds) = annotation else {
        return Ok(());
    };
    let seconds: u64 = seconds.parse().map_err(|error| Error {
        reason: Problem::INVALID,
        message: format!("`{GRACE_PERIOD}` of the SpinApp {name}: {error}"),
    })?;
    let pod = json!({ "terminationGracePeriodSeconds": seconds });
    let patch = Patch::Merge(json!({ "spec": { "template": { "spec": pod } } }));
    let deployments = kinds::named("apps", "v1", "Deployment", "deployments");
    let api = shared.api(&deployments, &shared.settings.namespace);
    let what = format!("set the grace period of the Deployment {name}");
    for _ in 0..DEPLOYMENT_WAIT_SECONDS {
        match request(&what, api.patch(name, &PatchParams::default(), &patch)).await {
            Err(error) if error.reason == Error::NOT_FOUND => {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            patched => return patched.map(drop),
        }
    }
    tracing::debug!(name, "spin-operator has not created the Deployment yet");
    Ok(())
}

/// Renews the gateway's token if that is due, and returns when it expires.
async fn gateway_token(shared: &Shared, owner: &Value, key_id: &str) -> Result<String, Error> {
    let namespace = &shared.settings.namespace;
    let secrets = kinds::named("", "v1", "Secret", "secrets");
    let api = shared.api(&secrets, namespace);
    let current = request("read the gateway's token", api.get_opt(TOKEN_SECRET)).await?;
    let annotation = |name| current.as_ref()?.annotations().get(name);
    let expires = annotation(EXPIRES).and_then(|text| text.parse::<jiff::Timestamp>().ok());
    let now_ms = jiff::Timestamp::now().as_millisecond();
    if let Some(expires) = expires.filter(|at| at.as_millisecond() - now_ms > RENEW_BEFORE_MS)
        && annotation(KEY_ID).is_some_and(|id| id == key_id)
    {
        return Ok(expires.to_string());
    }
    let issued = shared
        .nucleus()?
        .post::<Token>(GATEWAY_TOKEN_PATH, Vec::new())
        .await;
    let issued = issued.map_err(|error| unavailable(&error))?;
    let expires = jiff::Timestamp::from_millisecond(issued.expires_ms.cast_signed());
    let expires = expires.unwrap_or_default().to_string();
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": TOKEN_SECRET, "annotations": { EXPIRES: expires, KEY_ID: key_id } },
        "data": { "token": STANDARD.encode(issued.token) },
    });
    shared
        .apply(&secrets, namespace, &owned(secret, owner))
        .await?;
    tracing::info!(expires, "renewed the gateway's token");
    Ok(expires)
}

fn owned(mut object: Value, owner: &Value) -> Value {
    set(
        &mut object,
        &["metadata", "ownerReferences"],
        json!([owner]),
    );
    set(
        &mut object,
        &["metadata", "labels", MANAGED_BY],
        kgents_kubernetes_api::CONTROLLER.into(),
    );
    object
}

/// Sets a nested field, making the objects on the way.
fn set(object: &mut Value, path: &[&str], value: Value) {
    match (path.split_first(), object) {
        (None, object) => *object = value,
        (Some((key, rest)), Value::Object(fields)) => {
            set(fields.entry(*key).or_insert_with(|| json!({})), rest, value);
        }
        (Some(_), _) => {}
    }
}
