//! `kgents keys`.

use kgents_admin::api;
use kgents_api_keys::{ApiKey, NewKey, is_key_id};
use kgents_audit::timestamp;
use kgents_types::caller::CallerRef;
use kgents_types::json::escape_invisible;

use super::Context;
use crate::cli::{CreateKeyArgs, KeysCommand};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{ago, print_stderr, table};

const COLUMNS: [&str; 7] = [
    "ID",
    "STATUS",
    "SUBJECT",
    "GROUPS",
    "EXPIRES",
    "LAST USED",
    "DESCRIPTION",
];

pub async fn run(command: KeysCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        KeysCommand::Create(args) => create(*args, context).await?,
        KeysCommand::List => list(context).await?,
        KeysCommand::Revoke { id } => revoke(&id, context).await?,
    }
    Ok(Exit::Done)
}

async fn create(args: CreateKeyArgs, context: &Context) -> Result<(), Failure> {
    let request = NewKey {
        user: args.user.map(|name| name.to_string()),
        agent: args.agent.map(|name| name.to_string()),
        gateway: args.gateway.map(|name| name.to_string()),
        groups: args.groups,
        ttl_seconds: Some(args.ttl.as_secs()),
        description: args.description,
    };
    let created = context.mesh()?.call::<api::CreateKey>("", &request).await?;
    context.output.show(&created, |_| {
        print_stderr(&format!(
            "created {}, which expires at {}; the key is not shown again",
            escape_invisible(&created.details.id),
            timestamp(created.details.expires_ms)
        ));
        escape_invisible(&created.key)
    });
    Ok(())
}

async fn list(context: &Context) -> Result<(), Failure> {
    let list = context.mesh()?.call::<api::ListKeys>("", &()).await?;
    let rows: Vec<Vec<String>> = list.keys.iter().map(row).collect();
    let output = &context.output;
    output.show(&list, |style| {
        if rows.is_empty() {
            "no API keys are visible to you; see `kgents keys create --help`".to_owned()
        } else {
            table(style, output.columns, &COLUMNS, &rows, |_, _, cell| {
                cell.to_owned()
            })
        }
    });
    Ok(())
}

fn row(key: &ApiKey) -> Vec<String> {
    let subject = match CallerRef::of(&key.subject) {
        Some(caller) => format!("{}/{}", caller.kind().collection(), caller.display_name()),
        None => key.subject.clone(),
    };
    let expires = timestamp(key.expires_ms);
    let last_used = key.last_used_ms.map(|ms| ago(ms, clock::now_ms()));
    let cells: [&str; 7] = [
        &key.id,
        key.status.name(),
        &subject,
        &key.groups.join(","),
        expires.split('T').next().unwrap_or_default(),
        last_used.as_deref().unwrap_or("never"),
        &key.description,
    ];
    cells.map(escape_invisible).to_vec()
}

async fn revoke(id: &str, context: &Context) -> Result<(), Failure> {
    if !is_key_id(id) {
        // The argument is not quoted, in case it is the key itself.
        let message = "a key's ID is `key-` and 12 hexadecimal digits";
        return Err(Failure::new(Exit::Usage, "USAGE", message).hint("see: kgents keys list"));
    }
    let revoked = context.mesh()?.call::<api::RevokeKey>(id, &()).await?;
    context.output.show(&revoked, |_| format!("revoked {id}"));
    Ok(())
}
