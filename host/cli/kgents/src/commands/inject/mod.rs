//! `kgents inject`: adds the sidecar to manifests, as the chart's admission policy does to pods.

mod pod;

use std::io::Read as _;
use std::path::Path;

use serde_json::{Value, json};

use super::Context;
use crate::cli::InjectArgs;
use crate::exit::{Exit, Failure};
use crate::output::yaml;
use crate::remote::{NAMESPACE, Target};

const BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The container and volumes that are added to a pod.
struct Template {
    container: Value,
    volumes: Vec<Value>,
    /// Absent if the chart predates per-pod settings, which its sidecar does not support.
    pull_secrets: Option<Vec<Value>>,
}

pub async fn run(
    args: &InjectArgs,
    context: &Context,
    target: Option<Target>,
) -> Result<Exit, Failure> {
    let mut manifests = read(&args.file)?;
    let config = match (&args.config, target) {
        (Some(file), _) => read(file)?.pop().unwrap_or_default(),
        (None, target) => {
            let (kube_context, namespace) = match target {
                Some(Target::Cluster { context, namespace }) => (Some(context), namespace),
                _ => (None, NAMESPACE.to_owned()),
            };
            let client = kgents_kubernetes_api::connect(kube_context.as_deref()).await?;
            kgents_kubernetes_api::injection::read(&client, &namespace).await?
        }
    };
    let template = Template::of(&config).ok_or_else(|| {
        invalid(
            "the ConfigMap `kgents-sidecar` lacks `container`, `volumes` or `meshKey`".to_owned(),
        )
        .hint("the running nucleus adds `meshKey`; get a copy with: kubectl -n kgents get configmap kgents-sidecar -o yaml")
    })?;
    let mut notes = Vec::new();
    for manifest in &mut manifests {
        template.apply(manifest, &mut notes)?;
    }
    if notes.is_empty() {
        return Err(invalid(format!(
            "`{}` has no pod or pod template",
            args.file.display()
        )));
    }
    context.output.note(&notes.join("\n"));
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": manifests });
    let document = |manifest| format!("---\n{}", yaml(manifest).trim_end());
    context.output.show(&list, |_| {
        manifests
            .iter()
            .map(document)
            .collect::<Vec<_>>()
            .join("\n")
    });
    Ok(Exit::Done)
}

impl Template {
    fn of(config: &Value) -> Option<Self> {
        let text = |key| config.get("data")?.get(key)?.as_str();
        Some(Self {
            container: serde_json::from_str(
                &text("container")?.replace("@meshKey", text("meshKey")?),
            )
            .ok()?,
            volumes: serde_json::from_str(text("volumes")?).ok()?,
            pull_secrets: text("imagePullSecrets")
                .map(serde_json::from_str)
                .transpose()
                .ok()?,
        })
    }

    /// Adds the sidecar, replacing an existing one. Appends a note for each pod.
    fn apply(&self, manifest: &mut Value, notes: &mut Vec<String>) -> Result<(), Failure> {
        let text = |value: &Value, pointer: &str| {
            value
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let kind = text(manifest, "/kind");
        let name = text(manifest, "/metadata/name");
        let pointer = match kind.as_str() {
            "List" => {
                let mut items = manifest
                    .get_mut("items")
                    .and_then(Value::as_array_mut)
                    .into_iter()
                    .flatten();
                return items.try_for_each(|item| self.apply(item, notes));
            }
            "Pod" => "",
            "CronJob" => "/spec/jobTemplate/spec/template",
            "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" | "Job" => "/spec/template",
            _ => return Ok(()),
        };
        let broken = |why: &str| invalid(format!("{kind} `{name}` {why}"));
        let pod = manifest
            .pointer_mut(pointer)
            .ok_or_else(|| broken("has no pod template"))?;
        if text(pod, "/metadata/labels/kgents.io~1inject") == "disabled" {
            notes.push(format!(
                "{kind} `{name}`: skipped, by its label kgents.io/inject"
            ));
            return Ok(());
        }
        let upstream = text(pod, "/metadata/annotations/kgents.io~1upstream");
        let mut sidecar = self.container.clone();
        if let Some(secrets) = &self.pull_secrets {
            pod::configure(pod, &mut sidecar, secrets);
        }
        let spec = pod
            .get_mut("spec")
            .and_then(Value::as_object_mut)
            .ok_or_else(|| broken("has no pod spec"))?;
        if spec.get("hostNetwork") == Some(&Value::Bool(true)) {
            return Err(broken(
                "uses the host's network, where every process could act as its agent",
            ));
        }
        let existing = |key| {
            spec.get(key)
                .and_then(Value::as_array)
                .cloned()
                .unwrap_or_default()
        };
        let mut containers = existing("initContainers");
        let mut volumes = existing("volumes");
        containers.retain(|one| one.get("name") != self.container.get("name"));
        containers.insert(0, sidecar);
        // Keep a volume that the pod already defines, such as one that persists the sidecar's data.
        for new in &self.volumes {
            if volumes.iter().all(|one| one.get("name") != new.get("name")) {
                volumes.push(new.clone());
            }
        }
        spec.insert("initContainers".to_owned(), containers.into());
        spec.insert("volumes".to_owned(), volumes.into());
        notes.push(if upstream.is_empty() { format!("{kind} `{name}`: makes calls; to take calls too, annotate its pods with kgents.io/upstream") } else { format!("{kind} `{name}`: takes calls for {upstream}; its Service needs `targetPort: 8423`") });
        Ok(())
    }
}

fn read(path: &Path) -> Result<Vec<Value>, Failure> {
    let failed =
        |why: &dyn std::fmt::Display| invalid(format!("cannot read `{}`: {why}", path.display()));
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().take(BYTES_MAX + 1).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
    };
    if read.map_err(|error| failed(&error))? as u64 > BYTES_MAX {
        return Err(failed(&"it is larger than 16 MiB"));
    }
    let text = kgents_config_yaml::decode(&bytes).map_err(|mistake| failed(&mistake.message))?;
    // As kubectl reads it: YAML 1.1, where 0644 is octal.
    let options = serde_saphyr::options! { legacy_octal_numbers: true };
    let documents: Vec<Value> =
        serde_saphyr::from_multiple_with_options(&text, options).map_err(|error| failed(&error))?;
    Ok(documents
        .into_iter()
        .filter(|document| !document.is_null())
        .collect())
}

fn invalid(message: String) -> Failure {
    Failure::new(Exit::Failed, "INJECT", message)
}
