//! Checks the running mesh's routing: agents named in settings and examples must exist, and an
//! available encoder must be in use.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::Finding;
use crate::client::{Mesh, chain};

const SUBJECT: &str = "routing";

/// What of the admin listener's `/routing` is read here.
#[derive(Deserialize)]
struct RoutingStatus {
    /// The `fallback` of mesh.yaml, where no agent has that name.
    fallback: Option<String>,
    /// What files of examples name that is not there, a sentence each.
    unknown: Vec<String>,
    /// Deprecated agents from whom nobody takes over, with the successors that they name.
    #[serde(default)]
    heirless: BTreeMap<String, String>,
    /// Agents whose newest card is not in force, and why.
    #[serde(default)]
    refused: BTreeMap<String, String>,
    /// Whether it has an encoder.
    encoder: bool,
}

/// What is wrong with it. `has_encoder`: whether there is one to be used.
pub async fn in_force(mesh: &Mesh, has_encoder: bool) -> Vec<Finding> {
    let told = match mesh.admin("/routing").await {
        Ok(page) => serde_json::from_str::<RoutingStatus>(&page).map_err(|error| error.to_string()),
        Err(error) => Err(chain(&error)),
    };
    match told {
        Ok(told) => found(told, has_encoder),
        Err(why) => {
            let message = format!("cannot get the routing status: {why}");
            let fix = "check that the `admin` address in mesh.yaml is reachable";
            vec![Finding::warn(SUBJECT, message, fix)]
        }
    }
}

fn found(told: RoutingStatus, has_encoder: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(name) = told.fallback {
        findings.push(Finding::fail(
            SUBJECT,
            format!(
                "mesh.yaml: fallback: there is no agent `{name}`, so unmatched questions have \
                 no fallback"
            ),
            "add the agent, or choose one from `kgents agents list` and restart the mesh",
        ));
    }
    if !told.unknown.is_empty() {
        findings.push(Finding::warn(
            SUBJECT,
            told.unknown.join("\n"),
            "correct the name, or add the agent; `kgents agents list` shows the registered agents",
        ));
    }
    let heirless = told.heirless.iter().map(|(agent, successor)| {
        format!(
            "`{agent}` is deprecated and has no replacement: its successor `{successor}` is \
             missing, or is itself deprecated without a successor"
        )
    });
    let heirless: Vec<String> = heirless.collect();
    if !heirless.is_empty() {
        findings.push(Finding::warn(
            SUBJECT,
            heirless.join("\n"),
            "set `successor` on the card to an active agent; `kgents agents list` shows the \
             registered agents",
        ));
    }
    let refused = told.refused.iter().map(|(agent, why)| {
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
    if has_encoder && !told.encoder {
        findings.push(Finding::warn(
            SUBJECT,
            "routing uses keywords only: the mesh started before the embedding model was \
             available",
            "restart the mesh with `kgents up`",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::check::Level;

    /// Levels, and everything that is said.
    fn told(page: &str, has_encoder: bool) -> (Vec<Level>, String) {
        let findings = found(serde_json::from_str(page).unwrap(), has_encoder);
        let levels = findings.iter().map(|one| one.level).collect();
        let said = findings.iter().map(|one| one.message.as_str());
        (levels, said.collect::<Vec<_>>().join("\n"))
    }

    #[test]
    fn who_is_named_and_not_there_is_told_by_name() {
        let page =
            r#"{"fallback": "nobody", "unknown": ["routing/a.yaml: no `b`"], "encoder": true}"#;
        let (levels, said) = told(page, true);
        assert_eq!(levels, [Level::Fail, Level::Warn]);
        assert!(
            said.contains("`nobody`") && said.contains("routing/a.yaml"),
            "{said}"
        );
    }

    #[test]
    fn a_deprecated_agent_without_a_successor_is_told_by_name() {
        let page =
            r#"{"fallback": null, "unknown": [], "heirless": {"old": "gone"}, "encoder": true}"#;
        let (levels, said) = told(page, true);
        assert_eq!(levels, [Level::Warn]);
        assert!(said.contains("`old`") && said.contains("`gone`"), "{said}");
    }

    #[test]
    fn a_newer_card_that_is_refused_is_told_by_its_agent() {
        let page =
            r#"{"fallback": null, "unknown": [], "refused": {"moved": "why"}, "encoder": true}"#;
        let (levels, said) = told(page, true);
        assert_eq!(levels, [Level::Warn]);
        assert!(said.contains("`moved`") && said.ends_with("why"), "{said}");
    }

    #[test]
    fn a_model_that_came_after_the_mesh_began_is_not_in_use() {
        let page = r#"{"fallback": null, "unknown": [], "encoder": false}"#;
        assert!(told(page, false).0.is_empty());
        assert_eq!(told(page, true).0, [Level::Warn]);
        let page = r#"{"fallback": null, "unknown": [], "encoder": true}"#;
        assert!(told(page, true).0.is_empty());
    }
}
