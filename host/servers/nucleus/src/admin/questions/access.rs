//! Reads who may use what, as `kgents access show` does.

use super::Admin;
use kgents_admin::review::access::{AccessReport, Caller, Entry};
use kgents_engine::deciders::agents::{Access, Search};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_types::{AdminCall, AdminOperation, Failure, Payload};
use serde::Serialize;
use serde_json::json;

/// Limits what is passed to the decider, which lists only the first few.
const ENTRIES_MAX: usize = 1_000;

impl Admin {
    /// Returns the decisions for the search's caller and for `agent`, with the report's notes. Needs
    /// `explain`.
    pub(super) async fn access_facts(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: Option<&str>,
        search: &Search,
    ) -> Result<(Vec<Access>, Vec<String>), Failure> {
        let caller = search.callers.first();
        let calling_agent = match caller {
            Some(name) => self.listed_agent(principal, name)?.map(|_| name),
            None => None,
        };
        let question = json!({
            "user": caller.filter(|_| calling_agent.is_none()),
            "calling_agent": calling_agent,
            "agent": agent,
            "all": caller.is_some() && agent.is_some(),
        });
        let call = AdminCall::new(AdminOperation::ExplainAccess, Some(Payload::of(&question)));
        let mut report: AccessReport = self.fetch_as(interaction, principal, &call).await?;
        if report.access.len() > ENTRIES_MAX {
            report.access.truncate(ENTRIES_MAX);
            let note = format!("only the first {ENTRIES_MAX} decisions were read");
            report.notes.push(note);
        }
        let entries = report.access.into_iter().map(for_decider);
        Ok((entries.collect(), report.notes))
    }
}

fn for_decider(entry: Entry) -> Access {
    let (caller_kind, caller) = match entry.caller {
        Caller::Group(name) => ("group", name),
        Caller::User(name) => ("user", name),
        Caller::CallingAgent(name) => ("agent", name),
        Caller::Reflex(name) => ("reflex", name),
    };
    Access {
        caller_kind: caller_kind.to_owned(),
        caller,
        agent: entry.agent,
        kind: name_of(entry.kind),
        name: entry.name,
        verdict: name_of(entry.verdict),
        depends_on_arguments: entry.depends_on_arguments,
        policy: entry.policy,
    }
}

/// The name of a variant in the API.
fn name_of(variant: impl Serialize) -> String {
    json!(variant).as_str().unwrap_or_default().to_owned()
}
