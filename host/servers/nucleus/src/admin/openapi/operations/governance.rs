//! The operations for status, audit, compliance, policies and proposals. Their types are in crates
//! above this one, so their bodies are described in words.

use kgents_types::AdminOperation as O;
use kgents_types::FailureKind::{Denied, Refused};
use serde_json::json;

use super::{Body, Operation, delete, get, post};

pub(super) fn operations() -> Vec<Operation> {
    let describe = |operation: &O| {
        let route = operation.route();
        let base = match route.method {
            "POST" => post(route.path, route.name),
            "DELETE" => delete(route.path, route.name),
            _ => get(route.path, route.name),
        };
        let parameter =
            |name| json!({ "name": name, "in": "query", "schema": { "type": "string" } });
        let parameter_description = if route.path.contains('{') {
            "Its name"
        } else {
            ""
        };
        let base = match request(*operation) {
            Some(fields) => base.request(Body::External(fields)),
            None => base,
        };
        base.summary(route.summary)
            .path_parameter(parameter_description)
            .query_parameters(route.query.iter().map(parameter).collect())
            .response(Body::External(response(*operation)))
            .fails(&[Denied, Refused])
    };
    O::ALL.iter().map(describe).collect()
}

const fn request(operation: O) -> Option<&'static str> {
    Some(match operation {
        O::EraseSubject => "`subject`: the ID of the data subject",
        O::StopRequest => "An empty object",
        O::PlaceHold => "`name`: an RFC 1123 label; `reason`: text",
        O::ExplainPolicy => {
            "As `request` in a policy test: `as` and `action`; optionally `resource`, `groups`, \
             `on_behalf_of`, `on_behalf_of_groups`, `via`, `labels`, `data_class`, `amount`, \
             `tool`, `prompt`, `uri` and `arguments`"
        }
        O::ReplayPolicies => {
            "`sources`: the policy files to try, each with `name` and `text`; `since_seconds`: \
             how far to look back"
        }
        O::CreateProposal => {
            "`target`: KIND/NAME; `reason`: text; either `content`, the whole new text, or \
             `delete`: true; for a Policy, optionally the new text of its `tests`"
        }
        O::ApproveProposal | O::RejectProposal | O::GrantApproval | O::DenyApproval => {
            "Optionally `comment`: text"
        }
        O::CreateKey => {
            "Either `user` or `agent`: a name; optionally `groups`: a list of names, \
             `ttl_seconds` and `description`"
        }
        _ => return None,
    })
}

const fn response(operation: O) -> &'static str {
    match operation {
        O::GetStatus => "As `kgents status --output json`",
        O::ListBudgets => "As `kgents budget list --output json`",
        O::SearchEvents => {
            "`events`: the matches; `complete`: false if older events were not searched, for lack \
             of time; `next`: the `after` that gives only newer events"
        }
        O::GetRequestTree => "As `kgents audit tree --output json`",
        O::ListCallRecords => {
            "For other clusters' trees. `parts`: the records of the comma-separated `events`; \
             `truncated`: whether a limit has left some out"
        }
        O::StopRequest => "As `kgents requests stop --output json`",
        O::ListTrailFiles => "`files`: each with `name` and `bytes`",
        O::ReadTrailFile => "`base64`: up to 2 MiB of the file, from `offset`",
        O::GetReport => "As `kgents compliance report --output json`",
        O::EraseSubject => "As `kgents compliance erase --output json`",
        O::ListHolds | O::PlaceHold | O::ReleaseHold => {
            "`holds`: those in place, each with `name`, `reason`, `by` and `since`"
        }
        O::ListPolicies => {
            "`policies`: each file or resource, with `name`, `namespace`, the `target` of a \
             proposal that replaces it, and `text`, which is null unless the caller may approve \
             that target; `problems`: why the mesh folder's latest files did not load"
        }
        O::ExplainPolicy => "As `kgents policy explain --output json`",
        O::ReplayPolicies => "As `kgents policy replay --output json`",
        O::ListApprovals => "As `kgents approvals list --output json`",
        O::GetApproval | O::GrantApproval | O::DenyApproval => {
            "As `kgents approvals show --output json`"
        }
        O::ListKeys => "As `kgents keys list --output json`",
        O::CreateKey => "As `kgents keys create --output json`; only this response has the `key`",
        O::RevokeKey => "As `kgents keys revoke --output json`",
        O::ListProposals => "As `kgents proposals list --output json`",
        O::CreateProposal | O::GetProposal | O::ApproveProposal | O::RejectProposal => {
            "As `kgents proposals show --output json`"
        }
    }
}
