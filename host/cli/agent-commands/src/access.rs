//! `kgents access`.

use kgents_admin::api;
use kgents_admin::review::access::ResumeRequest;
use kgents_admin::review::access::{
    AccessQuestion, AccessReport, Caller, ClusterResult, ClusterState, Entry, GrantChange,
    NewGrant, UserToReadmit, UserToRemove, Verdict,
};
use kgents_cli_args::{AccessCommand, GrantArgs, ShowAccessArgs};
use kgents_cli_base::Context;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Style, table, yaml};
use kgents_types::caller::{CallerName, display_path};
use kgents_types::json::escape_invisible;

const COLUMNS: [&str; 5] = ["CALLER", "AGENT", "WHAT", "ACCESS", "POLICY"];

/// Runs `kgents access`.
pub async fn run(command: AccessCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        AccessCommand::Grant(args) => grant(args, context).await?,
        AccessCommand::Resume { id, all } => resume(&ResumeRequest { id, all }, context).await?,
        AccessCommand::Show(args) => show(args, context).await?,
        AccessCommand::Revoke { id } => revoke(&id, context).await?,
        AccessCommand::RemoveUser { name, dry_run } => {
            return remove_user(&name, dry_run, context).await;
        }
        AccessCommand::ReadmitUser { name, new_owner } => {
            return readmit_user(&name, new_owner, context).await;
        }
    }
    Ok(Exit::Done)
}

async fn grant(args: GrantArgs, context: &Context) -> Result<(), Failure> {
    let trimmed = |names: Vec<String>| names.iter().map(|name| name.trim().to_owned()).collect();
    let mut request = NewGrant {
        user: args.user.map(|name| name.to_string()),
        group: args.group,
        calling_agent: args.calling_agent.map(|name| name.to_string()),
        reflex: args.reflex,
        agent: args.agent,
        tools: args.tools.map(trimmed),
        models: args.models.map(trimmed),
        approval: args.approval,
        dry_run: args.dry_run,
    };
    let mesh = context.mesh()?;
    let change = mesh.call::<api::CreateGrant>("", &request).await?;
    let output = &context.output;
    if request.reflex.is_some() && change.grant.permits.is_empty() {
        let line = format!("nothing to grant to the {}", change.grant.caller);
        output.show(&change, |_| with_notes(&line, &change.notes));
        return Ok(());
    }
    // An email address stands for the person, as in a removal.
    request.user = change.key_user.clone();
    let mut for_keys = None;
    if request.user.is_some() {
        let granting = mesh.call::<api::CreateGrant>("", &request).await;
        for_keys = Some(granting.inspect_err(|_| {
            if !request.dry_run {
                output.note(&grant_text(&change));
            }
        })?);
    }
    let changes = || std::iter::once(&change).chain(&for_keys);
    if request.dry_run {
        for note in changes().flat_map(|change| &change.notes) {
            output.note(&format!("note: {}", escape_invisible(note)));
        }
        let resources: Vec<_> = changes().map(|change| yaml(&change.resource)).collect();
        let resources: Vec<_> = resources.iter().map(|text| text.trim_end()).collect();
        output.show(&change.resource, |_| resources.join("\n---\n"));
        return Ok(());
    }
    let text = |_: &Style| Vec::from_iter(changes().map(grant_text)).join("\n");
    let granted = Granted {
        change: &change,
        key_grant: for_keys.as_ref(),
    };
    output.show(&granted, text);
    Ok(())
}

/// The output of `kgents access grant`.
#[derive(serde::Serialize)]
struct Granted<'a> {
    #[serde(flatten)]
    change: &'a GrantChange,
    /// The grant of [`GrantChange::key_user`].
    #[serde(skip_serializing_if = "Option::is_none")]
    key_grant: Option<&'a GrantChange>,
}

fn grant_text(change: &GrantChange) -> String {
    let verb = if change.changed {
        "granted"
    } else {
        "already granted"
    };
    let line = format!("{verb} {}: {}", change.grant.id, change.grant);
    with_notes(&escape_invisible(&line), &change.notes)
}

async fn revoke(id: &str, context: &Context) -> Result<(), Failure> {
    // In Kubernetes, a policy's id has its namespace in front.
    let id = id.rsplit('/').next().unwrap_or(id);
    let change = context.mesh()?.call::<api::RevokeGrant>(id, &()).await?;
    let line = format!("revoked {} ({})", change.grant.id, change.grant);
    let text = |_: &Style| with_notes(&escape_invisible(&line), &change.notes);
    context.output.show(&change, text);
    Ok(())
}

async fn remove_user(user: &CallerName, dry_run: bool, context: &Context) -> Result<Exit, Failure> {
    let request = UserToRemove {
        user: user.to_string(),
        dry_run,
        asked_ms: None,
    };
    let mesh = context.mesh()?.with_long_timeout();
    let removed = mesh.call::<api::RemoveUser>("", &request).await?;
    let verb = if dry_run { "would remove" } else { "removed" };
    let mut lines = vec![format!("{verb} {}", user_list(&removed.users))];
    lines.push("  logins, tokens, sessions and streams: all".to_owned());
    lines.extend(removed.items().map(|(kind, names)| match names {
        [] => format!("  {kind}: none"),
        _ => format!("  {kind}: {}", escape_invisible(&names.join(", "))),
    }));
    lines.extend(cluster_lines(
        &removed.clusters,
        verb,
        "has not removed her",
    ));
    if dry_run {
        let line = |failure: &String| format!("would not revoke {}", escape_invisible(failure));
        lines.extend(removed.failures.iter().map(line));
    }
    let mut notes = removed.notes.clone();
    let mut elsewhere = removed.clusters.iter();
    if removed.items().iter().all(|(_, names)| names.is_empty())
        && elsewhere.all(|result| result.revoked.is_empty())
    {
        let check = "`kgents audit search` shows the names under which people have called";
        notes.push(format!("nothing is stored under this name; {check}"));
    }
    let text = |_: &Style| with_notes(&lines.join("\n"), &notes);
    context.output.show(&removed, text);
    if dry_run {
        return Ok(Exit::Done);
    }
    if removed.failures.is_empty() {
        return Ok(conclude(
            &removed.clusters,
            "can still have access",
            context,
        ));
    }
    let failures = escape_invisible(&removed.failures.join("; "));
    let message = format!("she is locked out, but these items were not revoked: {failures}");
    Err(Failure::new(Exit::Failed, "REMOVAL_INCOMPLETE", message)
        .hint("fix the cause, and repeat the command"))
}

async fn readmit_user(
    user: &CallerName,
    new_owner: bool,
    context: &Context,
) -> Result<Exit, Failure> {
    let mesh = context.mesh()?.with_long_timeout();
    let request = UserToReadmit {
        user: user.to_string(),
        new_owner,
        asked_ms: None,
    };
    let readmitted = mesh.call::<api::ReadmitUser>("", &request).await?;
    let clusters = &readmitted.clusters;
    let mut lines = vec![format!("readmitted {}", user_list(&readmitted.users))];
    lines.extend(cluster_lines(
        clusters,
        "readmitted",
        "has not readmitted her",
    ));
    let text = |_: &Style| with_notes(&lines.join("\n"), &readmitted.notes);
    context.output.show(&readmitted, text);
    Ok(conclude(clusters, "can still be locked out", context))
}

/// Describes the result in each other cluster, with the words for a success and for a failure.
fn cluster_lines(clusters: &[ClusterResult], done: &str, not_done: &str) -> Vec<String> {
    let line = |result: &ClusterResult| {
        let cluster = &result.cluster;
        escape_invisible(&match (&result.error, result.revoked.join(", ")) {
            (Some(error), _) => format!("{cluster} {not_done}: {error}"),
            (None, revoked) if revoked.is_empty() => format!("{done} her in {cluster} too"),
            (None, revoked) => format!("{done} her in {cluster} too, with {revoked}"),
        })
    };
    clusters.iter().map(line).collect()
}

/// Names the clusters that have not applied a change, and returns the exit code, as for an erasure.
fn conclude(clusters: &[ClusterResult], state: &str, context: &Context) -> Exit {
    let missing: Vec<_> = clusters
        .iter()
        .filter(|result| result.state != ClusterState::Done)
        .map(|result| format!("`{}`", escape_invisible(&result.cluster)))
        .collect();
    if missing.is_empty() {
        return Exit::Done;
    }
    context.output.note(&format!(
        "she {state} in {}; `kgents access show` lists the clusters that have not followed",
        missing.join(", ")
    ));
    Exit::Unavailable
}

async fn resume(request: &ResumeRequest, context: &Context) -> Result<(), Failure> {
    let mesh = context.mesh()?;
    let done = mesh.call::<api::ResumeAccess>("", request).await?;
    context.output.show(&done, |_| {
        if done.resumed.is_empty() {
            "no key or grant is suspended".to_owned()
        } else {
            format!("resumed {}", escape_invisible(&done.resumed.join(", ")))
        }
    });
    Ok(())
}

async fn show(args: ShowAccessArgs, context: &Context) -> Result<(), Failure> {
    let is_question = args.user.is_some()
        || args.calling_agent.is_some()
        || args.agent.is_some()
        || !args.groups.is_empty();
    let question = AccessQuestion {
        user: args.user.map(|name| name.to_string()),
        calling_agent: args.calling_agent.map(|name| name.to_string()),
        groups: args.groups,
        agent: args.agent,
        all: false,
    };
    let mesh = context.mesh()?;
    let report = mesh.call::<api::ExplainAccess>("", &question).await?;
    let text = |style: &Style| report_text(&report, is_question, style);
    context.output.show(&report, text);
    Ok(())
}

fn report_text(report: &AccessReport, is_question: bool, style: &Style) -> String {
    // Nothing is cut to the terminal's width, since ids are copied from here.
    let section = |head: &[&str], rows: Vec<Vec<String>>, when_empty: &str| {
        if rows.is_empty() {
            when_empty.to_owned()
        } else {
            let text = table(style, None, head, &rows, |_, _, cell| cell.to_owned());
            text.trim_end().to_owned()
        }
    };
    let grants = report.grants.iter().map(|grant| {
        let cells = [grant.id.clone(), grant.to_string()];
        cells.map(|cell| escape_invisible(&cell)).to_vec()
    });
    let mut text = section(&["ID", "GRANT"], grants.collect(), "no grants");
    if is_question {
        let rows = report.access.iter().map(row).collect();
        text = format!("{}\n\n{text}", section(&COLUMNS, rows, "no access"));
    }
    if !report.removed_users.is_empty() {
        text = format!(
            "{text}\n\nremoved users: {}",
            user_list(&report.removed_users)
        );
    }
    with_notes(&text, &report.notes)
}

fn row(entry: &Entry) -> Vec<String> {
    let caller = match (&entry.caller, entry.groups.join(", ")) {
        (Caller::Group(_), groups) => format!("group {groups}"),
        (caller, groups) if groups.is_empty() => caller.to_string(),
        (caller, groups) => format!("{caller} in {groups}"),
    };
    let access = match (entry.verdict, entry.depends_on_arguments) {
        (Verdict::Denied, _) => "denied",
        (Verdict::Allowed, false) => "allowed",
        (Verdict::Allowed, true) => "depends on arguments",
        (Verdict::Approval, false) => "needs approval",
        (Verdict::Approval, true) => "depends on arguments; can need approval",
    };
    let agent = entry.agent.as_deref().unwrap_or("-");
    let cells: [&str; 5] = [&caller, agent, &entry.subject(), access, &entry.policy];
    cells.map(escape_invisible).to_vec()
}

/// Joins the display names of users, who are given by their names in policies.
fn user_list(users: &[String]) -> String {
    let names: Vec<_> = users.iter().map(|user| display_path(user)).collect();
    names.join(", ")
}

fn with_notes(text: &str, notes: &[String]) -> String {
    let line = |note: &String| format!("\nnote: {}", escape_invisible(note));
    format!("{text}{}", notes.iter().map(line).collect::<String>())
}
