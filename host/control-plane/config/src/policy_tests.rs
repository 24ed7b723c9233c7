//! Reads the tests of policies, `policies/*.test.yaml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::files::{FileError, each};
use crate::layout::POLICIES;
use crate::read::parse;

/// A request to the policies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PolicyQuestion")]
pub struct Question {
    /// `user:NAME`, `agent:NAME`, `reflex:NAME`, a SPIFFE ID or `anonymous`. A bare name is an
    /// agent if one has it, else a user.
    #[serde(rename = "as")]
    pub principal: String,
    /// An action of the Cedar schema.
    pub action: String,
    /// The agent, account, pheromone type, model or proposal target; none for the mesh.
    #[serde(default)]
    pub resource: String,
    /// The principal's groups, such as `oauth.admins`.
    #[serde(default)]
    pub groups: Vec<String>,
    /// The original caller, if the principal is an agent that calls for one; written like `as`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<String>,
    /// The original caller's groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_behalf_of_groups: Vec<String>,
    /// The agents between the original caller and the principal, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub via: Vec<String>,
    /// Labels that the agent is taken to have.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The request's data class.
    #[serde(default)]
    pub data_class: Option<String>,
    /// For `infer`: the provider's region. By default a running mesh tries those of the model's
    /// providers, and a test has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The tokens of `allocate` and `settle`, the percent of `emit`, or the replicas of `scale`.
    #[serde(default)]
    pub amount: Option<u64>,
    /// For `invoke` on an MCP server: the tool's name at that server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The tool's annotations. Only in tests; a running mesh uses the server's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<ToolAnnotations>,
    /// For `invoke` on an MCP server: the prompt's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prompt: Option<String>,
    /// For `invoke` on an MCP server: the resource's URI.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uri: Option<String>,
    /// The arguments of the tool or prompt. Without them, the decision says whether some would be
    /// allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<BTreeMap<String, serde_json::Value>>,
}

/// The annotations of an MCP tool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ToolAnnotations {
    /// Whether it changes nothing; false by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only_hint: Option<bool>,
    /// Whether it may destroy data; true by default, unless it is read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destructive_hint: Option<bool>,
    /// Whether repeating a call has no further effect; false by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotent_hint: Option<bool>,
    /// Whether it reaches outside systems; true by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_world_hint: Option<bool>,
}

/// A request, and the decision that it must get.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// Its name in results.
    pub name: String,
    /// The request.
    pub request: Question,
    /// The decision.
    pub expect: Expected,
    /// The deciding policy's id, if that matters.
    #[serde(default)]
    pub by: Option<String>,
}

/// A decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Expected {
    /// Permitted, without an approval.
    Allow,
    /// Refused.
    Deny,
    /// Permitted once a person approves the call.
    Approval,
}

/// Tests of policies.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TestFile {
    /// The cases.
    tests: Vec<Case>,
}

/// Whether a file's name marks it as tests.
pub fn is_test_file(file: &Path) -> bool {
    file.file_stem().is_some_and(|stem| {
        stem.to_string_lossy()
            .to_ascii_lowercase()
            .ends_with(".test")
    })
}

/// The cases in a file's text; none if it is invalid.
pub fn cases(text: &str) -> Vec<Case> {
    parse::<TestFile>(text).map_or_else(|_| Vec::new(), |file| file.tests)
}

/// Reads all test cases of a mesh folder, each with its file, or returns all errors.
pub fn read(dir: &Path) -> Result<Vec<(PathBuf, Case)>, Vec<FileError>> {
    let cases = each(dir, POLICIES, &["yaml", "yml"], |file, text| {
        if is_test_file(file) {
            Ok(parse::<TestFile>(&text)?
                .tests
                .into_iter()
                .map(|case| (file.to_owned(), case))
                .collect())
        } else {
            Ok(Vec::new())
        }
    });
    cases.map(|all| all.concat())
}
