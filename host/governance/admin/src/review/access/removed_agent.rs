//! Deletes the policies that the mesh wrote for a removed agent, and finds the others that name it.

use kgents_config::templates;
use kgents_types::audit::{ActionType, Method};
use kgents_types::{Failure, FailureKind};

use super::change::target;
use super::grant::code;
use super::{Caller, Grant};
use crate::context::AdminEvent;
use crate::review::ReviewService;
use crate::review::sources::{Listed, list_where};

/// Whether Cedar text refers to an agent by its entity, its name or its SPIFFE ID.
pub fn names_agent(cedar: &str, agent: &str) -> bool {
    let code = code(cedar);
    ["Agent::\"", ".name==\"", "/agents/"]
        .iter()
        .any(|before| code.contains(&format!("{before}{agent}\"")))
}

/// The id of a grant on or to the agent, or of the unedited policy of `agents add --allow`.
fn generated_id(source: &Listed, agent: &str) -> Option<String> {
    if code(source.text.as_deref()?) == code(&templates::allow_policy(agent).1) {
        return Some(templates::allow_policy_id(agent));
    }
    let grant = Grant::in_source(source)?;
    let is_caller = grant.caller == Caller::CallingAgent(agent.to_owned());
    (is_caller || grant.agent.as_deref() == Some(agent)).then_some(grant.id)
}

impl ReviewService {
    fn sources_naming(&self, agent: &str) -> Result<Vec<Listed>, Failure> {
        let mut sources = list_where(&self.handles, |_| Ok(true))?.policies;
        sources.retain(|source| {
            source
                .text
                .as_ref()
                .is_some_and(|text| names_agent(text, agent))
        });
        Ok(sources)
    }

    /// Lists the files and resources whose policies name an agent, without authorization. Each
    /// comes with its namespace, if that is a tenant's.
    pub(crate) fn policies_naming(
        &self,
        agent: &str,
    ) -> Result<Vec<(String, Option<String>)>, Failure> {
        let place = |source: Listed| match source.namespace {
            Some(namespace) => (
                format!("Policy/{namespace}/{}", source.name),
                self.handles.tenant(&namespace),
            ),
            None => (format!("policies/{}", source.name), None),
        };
        Ok(self.sources_naming(agent)?.into_iter().map(place).collect())
    }

    /// Revokes the generated policies of an agent, and adds their ids to `revoked`. A failure does
    /// not stop the other revocations.
    pub(crate) async fn revoke_for_agent(
        &self,
        agent: &str,
        actor: Option<&str>,
        revoked: &mut Vec<String>,
    ) -> Result<(), Failure> {
        // A grant that is not in force now would be once the folder is repaired.
        let status = self.handles.policies.status();
        if status.in_force == 0 && !status.problems.is_empty() {
            let message = "the policies do not load, which `kgents check` explains";
            return Err(Failure::new(FailureKind::Refused, message));
        }
        let mut result = Ok(());
        for source in self.sources_naming(agent)? {
            let generated = generated_id(&source, agent);
            let target = generated.map(|id| target(&id, source.namespace.clone()));
            let Some(target) = target.filter(|target| self.is_own_source(&source, target)) else {
                continue;
            };
            let written = self.write_grant(target.clone(), source.text, None).await;
            let written = written.map_err(|cause| Failure {
                message: format!("cannot delete `{target}`: {}", cause.message),
                ..cause
            });
            if written.is_ok() {
                let event = AdminEvent {
                    method: Method::AgentRemoval,
                    kind: ActionType::RevokeGrant,
                    actor,
                    target: &target.to_string(),
                    operation: &format!("the agent {agent} was removed"),
                };
                self.handles.context.record(event).await?;
                revoked.push(target.name);
            }
            result = result.and(written);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_names_an_agent_only_by_its_whole_name() {
        for (cedar, expected) in [
            (r#"resource == Agent :: "docs""#, true),
            (r#"resource.name == "docs""#, true),
            (r#"principal.spiffe_id == "spiffe://a/agents/docs""#, true),
            (r#"resource == Agent::"docs-2""#, false),
            (r#"principal in Group::"docs""#, false),
            (r#"// Agent::"docs""#, false),
        ] {
            assert_eq!(names_agent(cedar, "docs"), expected, "{cedar}");
        }
    }
}
