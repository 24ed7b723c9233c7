//! Checks the running mesh's routing: agents named in settings and examples must exist, and an
//! available encoder must be in use.

use std::collections::BTreeMap;

use kgents_types::error_chain;
use serde::Deserialize;

use super::Finding;
use crate::client::Mesh;

const SUBJECT: &str = "routing";

/// The admin listener's `/routing` response.
#[derive(Deserialize)]
struct RoutingStatus {
    /// The `fallback` from mesh.yaml, if no agent has that name.
    fallback: Option<String>,
    /// One message for each unknown name in the example files.
    unknown: Vec<String>,
    /// Deprecated agents without a usable successor, and the successor that each names.
    #[serde(default, rename = "heirless")]
    without_successor: BTreeMap<String, String>,
    /// Agents whose newest card was rejected, and why.
    #[serde(default)]
    refused: BTreeMap<String, String>,
    /// Whether the mesh uses an encoder.
    encoder: bool,
    /// The versions of sidecars that differ from the mesh's, if it has policies about tools.
    #[serde(default)]
    other_sidecar_versions: Vec<String>,
}

/// Reports routing problems. `has_encoder` is whether an encoder is available now.
pub async fn in_running_mesh(mesh: &Mesh, has_encoder: bool) -> Vec<Finding> {
    let status = match mesh.admin("/routing").await {
        Ok(page) => serde_json::from_str::<RoutingStatus>(&page).map_err(|error| error.to_string()),
        Err(error) => Err(error_chain(&error)),
    };
    match status {
        Ok(status) => to_findings(status, has_encoder),
        Err(why) => {
            let message = format!("cannot get the routing status: {why}");
            let fix = "check that the `admin` address in mesh.yaml is reachable";
            vec![Finding::warn(SUBJECT, message, fix)]
        }
    }
}

fn to_findings(status: RoutingStatus, has_encoder: bool) -> Vec<Finding> {
    let mut findings = sidecar_findings(&status);
    if let Some(name) = status.fallback {
        findings.push(Finding::fail(
            SUBJECT,
            format!(
                "mesh.yaml: fallback: there is no agent `{name}`, so unmatched questions have \
                 no fallback"
            ),
            "add the agent, or choose one from `kgents agents list` and restart the mesh",
        ));
    }
    if !status.unknown.is_empty() {
        findings.push(Finding::warn(
            SUBJECT,
            status.unknown.join("\n"),
            "correct the name, or add the agent; `kgents agents list` shows the registered agents",
        ));
    }
    let without_successor = status.without_successor.iter().map(|(agent, successor)| {
        format!(
            "`{agent}` is deprecated and has no replacement: its successor `{successor}` is \
             missing, or is itself deprecated without a successor"
        )
    });
    let without_successor: Vec<String> = without_successor.collect();
    if !without_successor.is_empty() {
        findings.push(Finding::warn(
            SUBJECT,
            without_successor.join("\n"),
            "set `successor` on the card to an active agent; `kgents agents list` shows the \
             registered agents",
        ));
    }
    let refused = status.refused.iter().map(|(agent, why)| {
        format!(
            "the newest card of `{agent}` was rejected, so the previous card stays active: {why}"
        )
    });
    let refused: Vec<String> = refused.collect();
    if !refused.is_empty() {
        findings.push(Finding::warn(
            "cards",
            refused.join("\n"),
            "have the card corrected, or accept it as is: kgents agents add URL --name NAME",
        ));
    }
    if has_encoder && !status.encoder {
        findings.push(Finding::warn(
            SUBJECT,
            "routing uses keywords only: the mesh started before the sentence encoder was \
             available",
            "restart the mesh with `kgents up`",
        ));
    }
    findings
}

fn sidecar_findings(status: &RoutingStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !status.other_sidecar_versions.is_empty() {
        findings.push(Finding::warn(
            "sidecars",
            format!(
                "policies name tools or need approval, which sidecars of an earlier release do not \
                 enforce; some sidecars run {}",
                status.other_sidecar_versions.join(", ")
            ),
            "upgrade them to the mesh's version; `kgents sidecars list` shows them",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::check::Level;

    /// Returns the findings' levels and their joined messages.
    fn check(page: &str, has_encoder: bool) -> (Vec<Level>, String) {
        let findings = to_findings(serde_json::from_str(page).unwrap(), has_encoder);
        let levels = findings.iter().map(|one| one.level).collect();
        let messages = findings.iter().map(|one| one.message.as_str());
        (levels, messages.collect::<Vec<_>>().join("\n"))
    }

    #[test]
    fn sidecars_of_another_release_are_reported() {
        let page = r#"{"fallback": null, "unknown": [], "encoder": true,
            "other_sidecar_versions": ["0.0.1"]}"#;
        let (levels, messages) = check(page, true);
        assert_eq!(levels, [Level::Warn]);
        assert!(messages.contains("0.0.1"), "{messages}");
    }

    #[test]
    fn unknown_agents_are_reported_by_name() {
        let page =
            r#"{"fallback": "nobody", "unknown": ["routing/a.yaml: no `b`"], "encoder": true}"#;
        let (levels, messages) = check(page, true);
        assert_eq!(levels, [Level::Fail, Level::Warn]);
        assert!(
            messages.contains("`nobody`") && messages.contains("routing/a.yaml"),
            "{messages}"
        );
    }

    #[test]
    fn a_deprecated_agent_without_a_successor_is_reported() {
        let page =
            r#"{"fallback": null, "unknown": [], "heirless": {"old": "gone"}, "encoder": true}"#;
        let (levels, messages) = check(page, true);
        assert_eq!(levels, [Level::Warn]);
        assert!(
            messages.contains("`old`") && messages.contains("`gone`"),
            "{messages}"
        );
    }

    #[test]
    fn a_rejected_card_is_reported_with_its_agent() {
        let page =
            r#"{"fallback": null, "unknown": [], "refused": {"moved": "why"}, "encoder": true}"#;
        let (levels, messages) = check(page, true);
        assert_eq!(levels, [Level::Warn]);
        assert!(
            messages.contains("`moved`") && messages.ends_with("why"),
            "{messages}"
        );
    }

    #[test]
    fn a_model_installed_after_startup_is_reported_as_unused() {
        let page = r#"{"fallback": null, "unknown": [], "encoder": false}"#;
        assert!(check(page, false).0.is_empty());
        assert_eq!(check(page, true).0, [Level::Warn]);
        let page = r#"{"fallback": null, "unknown": [], "encoder": true}"#;
        assert!(check(page, true).0.is_empty());
    }
}
