//! Lists the text of the policies in force. As in a proposal's diff, the text can hold secrets, so
//! only a caller who may approve a change to it sees it.

use kgents_authorization::PolicySources;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest};
use kgents_types::{Failure, is_label};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::review::Handles;
use crate::review::access::Grant;

/// The target that is authorized for text that no single target names.
pub(super) const ANY_POLICY: &str = "Policy/*";

/// The policies in force.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PolicyList {
    pub(super) policies: Vec<Listed>,
    /// Why the mesh folder's latest files did not load.
    problems: Vec<String>,
}

/// A file of the mesh folder, or a Policy resource.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PolicyText")]
pub(super) struct Listed {
    pub name: String,
    pub namespace: Option<String>,
    /// The target of a proposal that replaces it, if there is one.
    target: Option<String>,
    /// Null unless the caller may approve a change to it.
    pub text: Option<String>,
    /// Whether it is a grant that a restore suspended, so that its text is not in force.
    #[serde(rename = "suspended", default)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_suspended: bool,
}

pub(crate) fn list(handles: &Handles, principal: &Principal) -> Result<PolicyList, Failure> {
    list_where(handles, |target| {
        let request = PolicyRequest::for_target(Action::Approve, target);
        handles.context.may(principal, request)
    })
}

/// Lists the policies, with the text of those whose target `may_read` accepts.
pub(super) fn list_where(
    handles: &Handles,
    may_read: impl Fn(&str) -> Result<bool, Failure>,
) -> Result<PolicyList, Failure> {
    // In Kubernetes, a proposal changes resources and never the mesh folder.
    let is_folder_writable = handles.kubernetes.is_none() && handles.folder.is_some();
    let mut policies = Vec::new();
    for PolicySources { namespace, sources } in handles.policies.sources() {
        let namespace = namespace.map(|(_, name)| name);
        for source in sources {
            let target = match &namespace {
                Some(namespace) => {
                    is_label(&source.name).then(|| format!("Policy/{namespace}/{}", source.name))
                }
                None => source
                    .name
                    .strip_suffix(".cedar")
                    .filter(|stem| is_folder_writable && is_label(stem))
                    .map(|stem| format!("Policy/{stem}")),
            };
            let is_readable = may_read(target.as_deref().unwrap_or(ANY_POLICY))?;
            let suspended = Grant::text_before_suspension(&source.text);
            policies.push(Listed {
                name: source.name,
                namespace: namespace.clone(),
                target,
                is_suspended: suspended.is_some(),
                text: is_readable.then_some(suspended.unwrap_or(source.text)),
            });
        }
    }
    let mut problems = handles.policies.status().problems;
    // A problem can quote any file.
    if !problems.is_empty() && !may_read(ANY_POLICY)? {
        problems = vec![format!(
            "the details need the action `approve` on `{ANY_POLICY}`"
        )];
    }
    Ok(PolicyList { policies, problems })
}
