//! Explains why the pods of one component are not ready. Pure.

use kgents_kubernetes_api::NUCLEUS_POD;
use kube::ResourceExt as _;
use kube::api::DynamicObject;

use super::Finding;
use super::object_fields::{condition, text};

/// The pods of one component, such as the nucleus, and the Events of their namespace.
pub(super) struct Pods<'a> {
    pub component: &'static str,
    pub namespace: &'a str,
    pub all: &'a [DynamicObject],
    pub events: &'a [DynamicObject],
}

impl Pods<'_> {
    /// Fails if no pod is ready. Warns if another pod is not ready, unless that pod is stopping.
    pub fn finding(&self) -> Finding {
        let (ready, unready): (Vec<_>, Vec<_>) = self
            .all
            .iter()
            .partition(|pod| text(condition(pod, "Ready"), "/status") == "True");
        let staying = unready
            .iter()
            .find(|pod| pod.metadata.deletion_timestamp.is_none());
        let count = format!("{} of {} pods ready", ready.len(), self.all.len());
        if ready.is_empty()
            && let Some(pod) = staying.or(unready.first())
        {
            let (message, fix) = self.explain(pod);
            return Finding::fail(self.component, message, fix);
        }
        match staying {
            Some(pod) => {
                let (message, fix) = self.explain(pod);
                Finding::warn(self.component, format!("{count}; {message}"), fix)
            }
            None => Finding::ok(self.component, count),
        }
    }

    /// Returns the message and the fix for a pod that is not ready.
    fn explain(&self, pod: &DynamicObject) -> (String, String) {
        let container = |pointer| text(&pod.data, &format!("/status/containerStatuses/0{pointer}"));
        let causes = [
            text(condition(pod, "PodScheduled"), "/message"),
            container("/lastState/terminated/message").trim(),
            container("/state/waiting/message"),
            self.failed_mount(pod),
            text(condition(pod, "Ready"), "/message"),
        ];
        let cause = causes.into_iter().find(|cause| !cause.is_empty());
        let name = pod.name_any();
        let message = format!(
            "pod {name} is not ready: {}",
            cause.unwrap_or("it is starting")
        );
        let fix = if name == NUCLEUS_POD && message.contains("PersistentVolumeClaim") {
            "provide a volume: set the chart's `persistence.storageClass`".to_owned()
        } else {
            format!("kubectl -n {} describe pod {name}", self.namespace)
        };
        (message, fix)
    }

    /// Only an Event says why a pending pod's volume, such as a Secret, cannot be mounted.
    fn failed_mount(&self, pod: &DynamicObject) -> &str {
        if text(&pod.data, "/status/phase") != "Pending" {
            return "";
        }
        let failure = self.events.iter().find(|event| {
            text(&event.data, "/reason") == "FailedMount"
                && Some(text(&event.data, "/involvedObject/uid")) == pod.metadata.uid.as_deref()
        });
        failure.map_or("", |event| text(&event.data, "/message"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::Level;
    use super::*;

    fn pod(name: &str, status: &Value) -> Value {
        json!({ "metadata": { "name": name, "uid": name }, "status": status })
    }

    fn ready() -> Value {
        let conditions = json!([{ "type": "Ready", "status": "True" }]);
        pod("healthy", &json!({ "conditions": conditions }))
    }

    fn check(pods: &[Value]) -> (Level, String) {
        let events = json!([{
            "metadata": {}, "reason": "FailedMount", "involvedObject": { "uid": "pending" },
            "message": "secret \"postgress\" not found",
        }]);
        let pods = Pods {
            component: "nucleus",
            namespace: "kgents",
            all: &serde_json::from_value::<Vec<_>>(json!(pods)).unwrap(),
            events: &serde_json::from_value::<Vec<_>>(events).unwrap(),
        };
        let finding = pods.finding();
        (finding.level, finding.message)
    }

    #[test]
    fn a_crashing_pod_is_explained_also_beside_a_ready_one() {
        let last = json!({ "lastState": { "terminated": { "message": "error: mesh.yaml\n" } } });
        let crashing = pod("new", &json!({ "containerStatuses": [last] }));
        let cause = "pod new is not ready: error: mesh.yaml";
        assert_eq!(
            check(&[ready(), crashing.clone()]),
            (Level::Warn, format!("1 of 2 pods ready; {cause}"))
        );
        assert_eq!(check(&[crashing]), (Level::Fail, cause.to_owned()));
    }

    #[test]
    fn a_pod_that_waits_for_a_secret_names_it() {
        let (_, message) = check(&[ready(), pod("pending", &json!({ "phase": "Pending" }))]);
        assert!(message.ends_with("\"postgress\" not found"), "{message}");
    }

    #[test]
    fn a_stopping_pod_is_a_problem_only_without_a_ready_one() {
        let mut stopping = pod("old", &json!({}));
        stopping["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(check(&[ready(), stopping.clone()]).0, Level::Ok);
        assert_eq!(check(&[stopping]).0, Level::Fail);
    }
}
