//! `kgents agents`: register, list, show, pause, resume, restart, remove.

mod add;
mod last_error;
mod lifecycle;
mod secret_folder;
mod settings;

use std::collections::BTreeMap;

use kgents_ports::ServerStatus;
use kgents_status::{AgentCalls, FailedCall};
use kgents_types::NucleusOperation::{DescribeAgent, ListAgents};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Context;
use kgents_cli_args::{AgentsCommand, NameArgs};
use kgents_cli_base::client::{Error, Mesh};
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Style, ago, one_line, safe, table};

/// The columns that a listing has once an agent has had calls.
const CALL_COLUMNS: [&str; 5] = ["CALLS/MIN", "SUCCESS", "P50", "P95", "LAST FAILURE"];

/// The mesh's response to a registration.
#[derive(Debug, Deserialize)]
pub struct Registered {
    /// The agent's name in this mesh.
    pub name: String,
    /// The registry's revision after the registration.
    #[serde(default)]
    pub revision: Value,
    /// Whether the agent is new, rather than a replacement.
    #[serde(default)]
    pub created: bool,
    /// Why calls to it may fail.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether each user must log in at it.
    #[serde(default)]
    pub needs_login: bool,
    /// The policies that already name it.
    #[serde(default)]
    pub named_by: Vec<String>,
}

/// The result of `agents add`: the registration and the state of its policy.
#[derive(Serialize)]
pub struct Added {
    /// The agent's name in this mesh.
    pub name: String,
    revision: Value,
    created: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    needs_login: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    named_by: Vec<String>,
    /// The file of the policy that lets everyone use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Whether the mesh has loaded that policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_force: Option<bool>,
    /// Why calls to it may fail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl From<Registered> for Added {
    fn from(registered: Registered) -> Self {
        Self {
            name: registered.name,
            revision: registered.revision,
            created: registered.created,
            needs_login: registered.needs_login,
            named_by: registered.named_by,
            policy: None,
            in_force: None,
            warnings: registered.warnings,
        }
    }
}

/// Runs `kgents agents`.
pub async fn run(command: AgentsCommand, context: &Context) -> Result<Exit, Failure> {
    let mesh = context.mesh()?;
    match command {
        AgentsCommand::Add(args) => add::run(&args, &mesh, context).await,
        AgentsCommand::List => list(&mesh, context).await,
        AgentsCommand::Show(args) => show(&args, &mesh, context).await,
        AgentsCommand::Pause(args) => lifecycle::pause(&args, &mesh, context).await,
        AgentsCommand::Resume(args) => lifecycle::resume(&args, &mesh, context).await,
        AgentsCommand::Restart(args) => lifecycle::restart(&args, &mesh, context).await,
        AgentsCommand::Remove(args) => lifecycle::remove(&args, &mesh, context).await,
    }
}

/// Returns the result of listing an MCP server's tools; empty for other agents. Uses the admin
/// listener, because a program's output must not be visible to every caller.
pub async fn server_status(mesh: &Mesh, name: &str) -> Result<ServerStatus, Error> {
    let servers = serde_json::from_str(&mesh.admin("/servers").await?);
    let mut servers: BTreeMap<String, ServerStatus> =
        servers.map_err(|error| Error::Malformed(format!("/servers: {error}")))?;
    Ok(servers.remove(name).unwrap_or_default())
}

/// Formats the result of `agents add` as text.
pub fn added_text(added: &Added, style: &Style) -> String {
    let verb = if added.created {
        "registered"
    } else {
        "replaced"
    };
    let mut text = format!("{} {}", style.green(verb), style.bold(&safe(&added.name)));
    match (&added.policy, added.in_force) {
        (Some(path), Some(true)) => {
            text.push_str(&format!("; everyone may use it ({path})"));
        }
        (Some(path), _) => text.push_str(&format!("; wrote {path}")),
        (None, _) if !added.named_by.is_empty() => {}
        (None, _) => text.push_str(&style.dim(
            "\ncallers need a policy that permits them to use it (kgents access grant writes one)",
        )),
    }
    if !added.named_by.is_empty() {
        let policies = one_line(&added.named_by.join(", "));
        text.push_str(&format!("\nthese policies already name it: {policies}"));
    }
    if added.needs_login {
        text.push_str(&format!(
            "\neach user logs in with `kgents connect {}`; its tools are listed after the first login",
            safe(&added.name)
        ));
    }
    text
}

async fn list(mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    let listing: Value = mesh.call_route(ListAgents.route(), "", &()).await?;
    context.output.show(&listing, |style| {
        list_text(&listing, context.output.columns, style)
    });
    Ok(Exit::Done)
}

/// Formats an agent listing as a table.
pub fn list_text(listing: &Value, columns: Option<usize>, style: &Style) -> String {
    let empty = Vec::new();
    let agents = listing
        .get("agents")
        .and_then(Value::as_array)
        .unwrap_or(&empty);
    if agents.is_empty() {
        return format!(
            "no agents are visible to you\n{} add one with `kgents agents add URL`",
            style.cyan("hint:")
        );
    }
    let has_calls = agents.iter().any(|agent| calls(agent).is_some());
    let rows: Vec<Vec<String>> = agents
        .iter()
        .map(|agent| {
            let skills = agent
                .get("skills")
                .and_then(Value::as_array)
                .map_or(0, Vec::len);
            let mut row = vec![
                text(agent, "name"),
                state(agent),
                skills.to_string(),
                text(agent, "cluster"),
                signer(agent),
            ];
            if has_calls {
                row.extend(call_cells(agent));
            }
            row.push(description(agent));
            row
        })
        .collect();
    let mut head = vec!["NAME", "HEALTH", "SKILLS", "CLUSTER", "SIGNED BY"];
    if has_calls {
        head.extend(CALL_COLUMNS);
    }
    head.push("DESCRIPTION");
    table(
        style,
        columns,
        &head,
        &rows,
        |_, column, cell| match column {
            0 => style.bold(cell),
            1 => colour_health(cell, style),
            _ => cell.to_owned(),
        },
    )
}

async fn show(args: &NameArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    let mut agent: Value = mesh
        .call_route(DescribeAgent.route(), args.name.get(), &())
        .await?;
    if items(&agent, "interfaces").any(|interface| text(interface, "binding") == "MCP")
        && let Ok(status) = server_status(mesh, args.name.get()).await
        && let Some(fields) = agent.as_object_mut()
    {
        fields.insert("server".to_owned(), json!(status));
    }
    last_error::add(&mut agent, args.name.get(), mesh).await;
    context
        .output
        .show(&agent, |style| agent_text(&agent, style));
    Ok(Exit::Done)
}

fn agent_text(agent: &Value, style: &Style) -> String {
    let mut lines = vec![format!(
        "{}  {}",
        style.bold(&text(agent, "name")),
        description(agent)
    )];
    let mut fact = |name: &str, value: String| {
        if !value.is_empty() {
            lines.push(format!("{}  {value}", style.dim(&format!("{name:<10}"))));
        }
    };
    let reason = text(agent, "health_reason");
    let why = if reason.is_empty() {
        String::new()
    } else {
        format!(" ({reason})")
    };
    fact(
        "health",
        format!("{}{why}", colour_health(&health(agent), style)),
    );
    let home = text(agent, "paused_in");
    if !home.is_empty() {
        fact(
            "paused",
            format!("it gets no new calls until the cluster `{home}` resumes it"),
        );
    } else if is_paused(agent) {
        let resume = format!("kgents agents resume {}", text(agent, "name"));
        fact("paused", format!("it gets no new calls until `{resume}`"));
    }
    if let Some(calls) = calls(agent) {
        fact("calls", calls_text(&calls));
        fact("denied", denials_text(&calls));
        if let Some(failure) = &calls.last_failure {
            let event = one_line(&failure.event);
            fact("failure", format!("{} ({event})", failure_text(failure)));
        }
    }
    let server = agent.get("server").unwrap_or(&Value::Null);
    let error = text(server, "error");
    let lines_of = |name| items(server, name).filter_map(Value::as_str).map(one_line);
    let output = lines_of("output").filter(|_| !error.is_empty());
    if server.get("awaits_login").is_some() {
        fact(
            "login",
            "its tools are listed once a user runs `kgents connect NAME`".to_owned(),
        );
    }
    fact("error", error.clone());
    last_error::facts(agent).for_each(|(name, value)| fact(name, value));
    output.for_each(|line| fact("stderr", line));
    lines_of("left_out").for_each(|item| fact("left out", item));
    fact("cluster", text(agent, "cluster"));
    fact("version", text(agent, "version"));
    fact("source", text(agent, "source"));
    fact("signed by", signer(agent));
    fact("not signed", why_unsigned(agent));
    for interface in items(agent, "interfaces") {
        fact(
            "interface",
            format!("{}  {}", text(interface, "binding"), text(interface, "url")),
        );
    }
    for (name, value) in settings::facts(agent) {
        fact(name, value);
    }
    for skill in items(agent, "skills") {
        fact(
            "skill",
            format!("{}  {}", text(skill, "id"), text(skill, "description")),
        );
    }
    lines.join("\n")
}

fn description(agent: &Value) -> String {
    let is_deprecated = agent.get("deprecated") == Some(&Value::Bool(true));
    let mark = if is_deprecated { "(deprecated) " } else { "" };
    format!("{mark}{}", text(agent, "description"))
}

/// Absent if the agent has had none, the caller may not see them, or the mesh is older.
fn calls(agent: &Value) -> Option<AgentCalls> {
    AgentCalls::deserialize(agent.get("calls")?).ok()
}

fn call_cells(agent: &Value) -> Vec<String> {
    let Some(calls) = calls(agent) else {
        return vec!["-".to_owned(); CALL_COLUMNS.len()];
    };
    let failure = calls.last_failure.as_ref();
    let failure = failure.map_or_else(|| "-".to_owned(), failure_text);
    calls.figures().into_iter().chain([failure]).collect()
}

fn calls_text(calls: &AgentCalls) -> String {
    let [per_minute, rate, p50, p95] = calls.figures();
    match calls.count {
        0 if calls.denied > 0 => "none was allowed in the last five minutes".to_owned(),
        0 => "none in the last five minutes".to_owned(),
        count => format!(
            "{count} in the last five minutes: {per_minute} a minute, {rate} ok, p50 {p50}, p95 {p95}"
        ),
    }
}

/// Empty without a denial.
fn denials_text(calls: &AgentCalls) -> String {
    calls
        .last_denial
        .as_ref()
        .map_or_else(String::new, |event| {
            format!(
                "{} in the last five minutes; `kgents why {}` explains the latest",
                calls.denied,
                one_line(event)
            )
        })
}

fn failure_text(failure: &FailedCall) -> String {
    let when = ago(failure.at_ms, clock::now_ms());
    format!("{}, {when}", one_line(&failure.reason))
}

fn is_paused(agent: &Value) -> bool {
    agent.get("paused") == Some(&Value::Bool(true))
}

/// `paused`, or else the agent's health.
fn state(agent: &Value) -> String {
    if is_paused(agent) {
        "paused".to_owned()
    } else {
        health(agent)
    }
}

fn health(agent: &Value) -> String {
    let health = text(agent, "health").to_lowercase();
    if health.is_empty() {
        "unknown".to_owned()
    } else {
        health
    }
}

/// Returns the name of the card's verified signer.
fn signer(agent: &Value) -> String {
    let signature = agent.get("signature").unwrap_or(&Value::Null);
    match text(signature, "signer") {
        signer if signer.is_empty() => "nobody".to_owned(),
        signer => signer,
    }
}

/// Returns why the card's signatures are invalid, or which fields they do not cover.
fn why_unsigned(agent: &Value) -> String {
    let signature = agent.get("signature").unwrap_or(&Value::Null);
    let members = items(signature, "not_covered").filter_map(Value::as_str);
    let members: Vec<String> = members.map(one_line).collect();
    match text(signature, "reason") {
        reason if reason.is_empty() => members.join(", "),
        reason => reason,
    }
}

fn colour_health(health: &str, style: &Style) -> String {
    match health {
        "healthy" => style.green(health),
        "degraded" | "paused" => style.yellow(health),
        "failed" => style.red(health),
        _ => style.dim(health),
    }
}

fn text(value: &Value, name: &str) -> String {
    value
        .get(name)
        .and_then(Value::as_str)
        .map(one_line)
        .unwrap_or_default()
}

fn items<'a>(value: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> {
    value
        .get(name)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agents() -> Value {
        json!({"revision": 2, "agents": [
            {"name": "b-gent", "description": "Keeps the token budget.", "cluster": "local",
             "health": "healthy", "health_reason": "answered in 3 ms",
             "skills": [{"id": "balance", "name": "Balance", "description": "What is left"}],
             "interfaces": [{"binding": "JSONRPC", "url": "http://127.0.0.1:8420/agents/b-gent"}],
             "source": "built-in", "version": "0.1.0", "signature": {"state": "verified", "signer": "acme",
             "not_covered": ["x-price"]}},
            {"name": "translator", "description": "Translates.\u{1b}[2J", "cluster": "local", "health": "Failed",
             "deprecated": true},
        ]})
    }

    #[test]
    fn agents_are_listed_in_columns() {
        assert_eq!(
            list_text(&agents(), None, &Style::plain()),
            "NAME        HEALTH   SKILLS  CLUSTER  SIGNED BY  DESCRIPTION\n\
             b-gent      healthy  1       local    acme       Keeps the token budget.\n\
             translator  failed   0       local    nobody     (deprecated) Translates.[2J"
        );
        assert!(list_text(&json!({}), None, &Style::plain()).starts_with("no agents"));
    }

    #[test]
    fn the_policy_state_is_shown_with_its_file() {
        let check = |in_force, expected: &str| {
            let added = Added {
                needs_login: false,
                named_by: Vec::new(),
                warnings: Vec::new(),
                name: "calc".into(),
                revision: json!(3),
                created: true,
                policy: Some("m/policies/allow-calc.cedar".into()),
                in_force,
            };
            assert_eq!(added_text(&added, &Style::plain()), expected);
        };
        check(
            Some(true),
            "registered calc; everyone may use it (m/policies/allow-calc.cedar)",
        );
        check(
            Some(false),
            "registered calc; wrote m/policies/allow-calc.cedar",
        );
    }

    #[test]
    fn an_agent_is_shown_with_its_skills() {
        assert_eq!(
            agent_text(&agents()["agents"][0], &Style::plain()),
            "b-gent  Keeps the token budget.\n\
             health      healthy (answered in 3 ms)\n\
             cluster     local\nversion     0.1.0\nsource      built-in\n\
             signed by   acme\nnot signed  x-price\n\
             interface   JSONRPC  http://127.0.0.1:8420/agents/b-gent\n\
             skill       balance  What is left"
        );
    }
}
