//! Checks a remote mesh: its objects in Kubernetes, then the mesh itself.

use kgents_kubernetes_api::{CONTROLLER, Client, Error, injection, kinds, request};
use kgents_types::caller::display_path;
use kgents_types::error_chain;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, ResourceExt as _};
use serde_json::Value;

use super::object_fields::{condition, text};
use super::pods::Pods;
use super::{Finding, problems};
use crate::clock;
use crate::remote::Target;

/// How many resources with problems are listed per kind.
const SHOWN_MAX: usize = 10;
/// The controller repeats the Event of a lasting failure every minute.
const EVENT_AGE_MAX_MS: i64 = 150_000;
/// A leader renews every few seconds; the rest allows for clock skew.
const LEASE_AGE_MAX_MS: i64 = 60_000;
/// The components of every installation, and those that only SpinKube adds.
const COMPONENTS: [&str; 2] = ["nucleus", "controller"];
const SPINAPP_COMPONENTS: [&str; 2] = ["gateway", "deciders"];
const INSTALL: &str = "helm upgrade --install kgents spinkube/chart -n kgents --create-namespace";

pub async fn findings(target: Target) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Target::Cluster { context, namespace } = &target {
        let connect = async {
            let client = kgents_kubernetes_api::connect(Some(context)).await?;
            let version = request("reach the cluster", client.apiserver_version()).await?;
            Ok::<_, Error>((client, version.git_version))
        };
        match connect.await {
            Ok((client, version)) => {
                findings.push(Finding::ok("cluster", format!("Kubernetes {version}")));
                findings.extend(installation(&client, namespace).await);
                if findings.iter().any(is_nucleus_down) {
                    return findings;
                }
            }
            Err(error) => {
                let fix = format!("try `kubectl --context {context} version`");
                return vec![Finding::fail("cluster", error.message, fix)];
            }
        }
    }
    findings.extend(mesh(target).await);
    findings
}

fn is_nucleus_down(finding: &Finding) -> bool {
    finding.subject == "nucleus" && finding.level == super::Level::Fail
}

async fn installation(client: &Client, namespace: &str) -> Vec<Finding> {
    let list = async |resource: ApiResource, namespace: Option<&str>, labels: &str| {
        let api: Api<DynamicObject> = match namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
            None => Api::all_with(client.clone(), &resource),
        };
        let what = format!("list {}", resource.plural);
        let selected = ListParams::default();
        Ok(request(&what, api.list(&selected.labels(labels)))
            .await?
            .items)
    };
    let mut findings = Vec::new();
    let events = list(
        kinds::named("", "v1", "Event", "events"),
        Some(namespace),
        "",
    )
    .await;
    for component in COMPONENTS.into_iter().chain(SPINAPP_COMPONENTS) {
        let labels =
            format!("app.kubernetes.io/name=kgents,app.kubernetes.io/component={component}");
        let found = list(
            kinds::named("", "v1", "Pod", "pods"),
            Some(namespace),
            &labels,
        )
        .await;
        let found = found.map(|all| {
            let pods = Pods {
                component,
                namespace,
                all: &all,
                events: events.as_deref().unwrap_or_default(),
            };
            Vec::from_iter(of_component(&pods))
        });
        findings.extend(or_unknown(component, found));
    }
    if findings.iter().any(is_nucleus_down) {
        return findings;
    }
    let leases = kinds::named("coordination.k8s.io", "v1", "Lease", "leases");
    let leases = list(leases, Some(namespace), "").await;
    findings.extend(or_unknown(
        "controller",
        leases.map(|all| vec![leader(namespace, &all)]),
    ));
    let events = events.map(|all| all.iter().filter_map(recent_failure).collect());
    findings.extend(or_unknown("controller", events));
    let labelled = format!("kgents.io/inject=enabled,kubernetes.io/metadata.name!={namespace}");
    match list(
        kinds::named("", "v1", "Namespace", "namespaces"),
        None,
        &labelled,
    )
    .await
    {
        Ok(all) => {
            let live = all
                .iter()
                .filter(|one| one.metadata.deletion_timestamp.is_none());
            for name in live.take(SHOWN_MAX).map(DynamicObject::name_any) {
                findings.push(injected(&name, injection::dry_run(client, &name).await));
            }
        }
        Err(error) => findings.extend(or_unknown("injection", Err(error))),
    }
    for kind in kinds::ALL {
        let resource = kinds::resource(kind);
        let found = list(resource.clone(), None, "").await;
        findings.extend(or_unknown(
            "resources",
            found.map(|all| resources(&resource, &all)),
        ));
    }
    findings
}

/// Checks a component's pods. A SpinApp without pods is not installed, and has no finding.
fn of_component(pods: &Pods<'_>) -> Option<Finding> {
    if !pods.all.is_empty() {
        return Some(pods.finding());
    }
    COMPONENTS.contains(&pods.component).then(|| {
        Finding::fail(
            pods.component,
            format!("no pod in the namespace `{}`", pods.namespace),
            format!("choose its namespace with --namespace, or install it: {INSTALL}"),
        )
    })
}

/// Checks the result of dry-running a pod in a namespace that is labelled for injection.
fn injected(namespace: &str, dry_run: Result<bool, Error>) -> Finding {
    let subject = "injection";
    match dry_run {
        Ok(true) => Finding::ok(subject, format!("new pods in `{namespace}` get a sidecar")),
        Ok(false) => Finding::warn(
            subject,
            format!("`{namespace}` has the label kgents.io/inject, but its pods get no sidecar"),
            "enable MutatingAdmissionPolicy and `sidecar.inject`, or use `kgents inject`",
        ),
        Err(error) if error.message.contains("kgents-sidecar") => Finding::fail(
            subject,
            error.message,
            "see the nucleus's log for why it has not published the MeshKey `kgents-sidecar`",
        ),
        Err(error) => Finding::warn(
            subject,
            error.message,
            "check your permissions, and the namespace's quotas and LimitRanges",
        ),
    }
}

fn or_unknown(subject: &'static str, found: Result<Vec<Finding>, Error>) -> Vec<Finding> {
    found.unwrap_or_else(|error| {
        vec![match error.reason {
            Error::FORBIDDEN => Finding::warn(
                subject,
                error.message,
                "ask an administrator to run this check",
            ),
            Error::NOT_FOUND => {
                Finding::fail(subject, format!("{error}; its CRD is missing"), INSTALL)
            }
            _ => Finding::fail(subject, error.message, "check the API server"),
        }]
    })
}

/// How long ago an RFC 3339 time was.
fn age_ms(time: &str) -> Option<i64> {
    let at = humantime::parse_rfc3339(time).ok()?;
    let at_ms = at.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis();
    Some(clock::now_ms().cast_signed() - i64::try_from(at_ms).ok()?)
}

/// Checks the controller's Lease. This catches a controller without RBAC permissions, which
/// cannot even record an Event.
fn leader(namespace: &str, leases: &[DynamicObject]) -> Finding {
    let is_held = |lease: &&DynamicObject| {
        let age = age_ms(text(&lease.data, "/spec/renewTime"));
        lease.name_any() == CONTROLLER && age.is_some_and(|age| age < LEASE_AGE_MAX_MS)
    };
    match leases.iter().find(is_held) {
        Some(lease) => Finding::ok(
            "controller",
            format!(
                "{} is the leader",
                text(&lease.data, "/spec/holderIdentity")
            ),
        ),
        None => Finding::fail(
            "controller",
            "no replica holds the Lease, so changes to resources have no effect",
            format!("kubectl -n {namespace} logs deployment/{CONTROLLER}"),
        ),
    }
}

fn recent_failure(event: &DynamicObject) -> Option<Finding> {
    let field = |pointer| text(&event.data, pointer);
    let times = [field("/series/lastObservedTime"), field("/eventTime")];
    let age_ms = times.into_iter().find_map(age_ms)?;
    let is_ours =
        field("/reportingComponent") == CONTROLLER && field("/involvedObject/name") == CONTROLLER;
    (is_ours && age_ms < EVENT_AGE_MAX_MS).then(|| {
        let message = format!("{} s ago: {}", age_ms.max(0) / 1000, field("/message"));
        Finding::warn(
            "controller",
            message,
            "the controller retries; if the error persists, fix its cause",
        )
    })
}

fn resources(resource: &ApiResource, all: &[DynamicObject]) -> Vec<Finding> {
    let problem = |object: &DynamicObject| {
        let active = condition(object, "InForce");
        let observed = active.get("observedGeneration").and_then(Value::as_i64);
        let why = match text(active, "/status") {
            _ if observed != object.metadata.generation => {
                "the controller has not reported on it yet"
            }
            "True" if text(&object.data, "/status/health") == "failed" => {
                "its endpoint does not answer"
            }
            "True" => return None,
            _ => text(active, "/message"),
        };
        let namespace = object.namespace().unwrap_or_default();
        let name = object.name_any();
        let fix = format!(
            "kubectl -n {namespace} describe {}.{} {name}",
            resource.plural, resource.group
        );
        let message = format!("{} {namespace}/{name}: {why}", resource.kind);
        Some(match text(active, "/status") {
            "False" => Finding::fail("resources", message, fix),
            _ => Finding::warn("resources", message, fix),
        })
    };
    let mut findings: Vec<Finding> = all.iter().filter_map(problem).collect();
    let healthy = all.len() - findings.len();
    findings.sort_by_key(|finding| finding.level != super::Level::Fail);
    findings.truncate(SHOWN_MAX);
    let summary = format!(
        "{healthy} of {} {} without problems",
        all.len(),
        resource.plural
    );
    findings.push(Finding::ok("resources", summary));
    findings
}

async fn mesh(target: Target) -> Vec<Finding> {
    const FIX: &str = "the nucleus's log has the details";
    let remote = target.connect().await;
    let connected = remote.and_then(|remote| Ok((remote.mesh()?, remote.login)));
    let (mesh, login) = match connected {
        Ok(connected) => connected,
        Err(failure) => {
            let fix = failure.hint.filter(|hint| !hint.contains("kgents check"));
            return vec![Finding::fail(
                "login",
                failure.message,
                fix.unwrap_or_else(|| FIX.to_owned()),
            )];
        }
    };
    let mut findings = vec![match mesh.probe("/readyz").await {
        Ok((status, body)) if status.is_success() => {
            super::runtime::ready(&String::from_utf8_lossy(&body))
        }
        Ok((_, body)) => Finding::fail("readiness", String::from_utf8_lossy(&body).trim(), FIX),
        Err(error) => Finding::fail("readiness", error_chain(&error), FIX),
    }];
    findings.push(match (mesh.get::<Value>("/v1/agents").await, &login) {
        (Ok(_), Some(login)) => Finding::ok("login", display_path(&login.user.subject)),
        (Ok(_), None) => Finding::ok("login", "the mesh accepts the token"),
        (Err(kgents_client::Error::Refused(refusal)), _) if refusal.status < 500 => {
            Finding::fail("login", refusal.message, "check the token")
        }
        (Err(error), _) => Finding::fail("login", error_chain(&error), FIX),
    });
    if let Some(login) = login {
        let cli_version = env!("CARGO_PKG_VERSION");
        if login.version != cli_version {
            let message = format!("the mesh runs {}, and this is {cli_version}", login.version);
            findings.push(Finding::warn("version", message, "upgrade the older one"));
        }
        findings.extend(problems::known(&mesh).await);
    }
    findings.extend(super::policies::in_force(&mesh).await);
    findings
}
