//! Recognises the labels by which deployment tools track their objects. Such a tool would prune a
//! discovered AgentCard that has one, or report it as out of sync. Pure.

use std::collections::BTreeMap;

const KEYS: [&str; 4] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/created-by",
    "managed-by",
];
/// The labels of older Helm charts. Without `heritage`, the other two can be the user's own.
const LEGACY_HELM: [&str; 3] = ["heritage", "release", "chart"];
/// The tools' prefixes, which include their subdomains.
const DOMAINS: &[&str] = &[
    "addonmanager.kubernetes.io",
    "applyset.k8s.io",
    "applyset.kubernetes.io",
    "argoproj.io",
    "carvel.dev",
    "cli-utils.sigs.k8s.io",
    "config.k8s.io",
    "config.kubernetes.io",
    "configmanagement.gke.io",
    "configsync.gke.io",
    "deploy.cloud.google.com",
    "fleet.cattle.io",
    "flux.weave.works",
    "fluxcd.controlplane.io",
    "fluxcd.io",
    "helm.sh",
    "k14s.io",
    "kluctl.io",
    "kpt.dev",
    "kro.run",
    "kubecfg.ksonnet.io",
    "kubectl.kubernetes.io",
    "oam.dev",
    "objectset.rio.cattle.io",
    "pipecd.dev",
    "pulumi.com",
    "qbec.io",
    "skaffold.dev",
    "spinnaker.io",
    "tanka.dev",
    "tilt.dev",
    "timoni.sh",
    "werf.io",
];

/// Whether `key`, which is one of `labels`, is a tracking label.
pub(crate) fn is_tracking(key: &str, labels: &BTreeMap<String, String>) -> bool {
    let (prefix, _) = key.split_once('/').unwrap_or_default();
    let mut subdomains = DOMAINS
        .iter()
        .filter_map(|domain| prefix.strip_suffix(domain));
    KEYS.contains(&key)
        || (LEGACY_HELM.contains(&key) && labels.contains_key("heritage"))
        || subdomains.any(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_labels_of_deployment_tools_are_tracking_labels() {
        for (keys, expected) in [
            (
                "app.kubernetes.io/instance helm.sh/chart heritage release",
                true,
            ),
            (
                "argocd.argoproj.io/instance helm.toolkit.fluxcd.io/name",
                true,
            ),
            ("kapp.k14s.io/app applyset.kubernetes.io/part-of", true),
            (
                "app.kubernetes.io/name app.kubernetes.io/part-of team",
                false,
            ),
            ("release overwhelm.sh/a helm.sh kgents.io/discovered", false),
        ] {
            let labels: BTreeMap<_, _> = keys
                .split(' ')
                .map(|key| (key.to_owned(), String::new()))
                .collect();
            for key in labels.keys() {
                assert_eq!(is_tracking(key, &labels), expected, "{key}");
            }
        }
    }
}
