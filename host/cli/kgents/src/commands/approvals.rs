//! `kgents approvals`.

use kgents_admin::api;
use kgents_approvals::{Approval, Decision, Kind};
use kgents_types::admin::queries::ApprovalQuery;
use kgents_types::caller::display_path;
use kgents_types::json::{escape_invisible, indented};
use kgents_types::{Payload, TypedOperation};

use super::Context;
use crate::cli::{ApprovalsCommand, DecisionArgs};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Format, Style, ago, table, yaml};

pub async fn run(command: ApprovalsCommand, context: &Context) -> Result<Exit, Failure> {
    let approval: Approval = match command {
        ApprovalsCommand::List { all } => return list(all, context).await,
        ApprovalsCommand::Show { id } => {
            let id = checked(&id)?;
            context.mesh()?.call::<api::GetApproval>(id, &()).await?
        }
        ApprovalsCommand::Approve(args) => decide::<api::GrantApproval>(args, context).await?,
        ApprovalsCommand::Deny(args) => decide::<api::DenyApproval>(args, context).await?,
    };
    let output = &context.output;
    match output.format {
        Format::Yaml => output.write(&as_yaml(approval)),
        Format::Text | Format::Json => output.show(&approval, |style| text(&approval, style)),
    }
    Ok(Exit::Done)
}

fn checked(id: &str) -> Result<&str, Failure> {
    if kgents_types::is_label(id) {
        return Ok(id);
    }
    let message = format!("`{id}` is not an approval's ID");
    Err(Failure::new(Exit::Usage, "USAGE", message).hint("see: kgents approvals list"))
}

async fn decide<O>(args: DecisionArgs, context: &Context) -> Result<Approval, Failure>
where
    O: TypedOperation<Request = Decision, Response = Approval>,
{
    let id = checked(&args.id)?;
    let comment = args.comment;
    Ok(context.mesh()?.call::<O>(id, &Decision { comment }).await?)
}

async fn list(all: bool, context: &Context) -> Result<Exit, Failure> {
    let (status, when_empty) = if all {
        (None, "no approvals are visible to you")
    } else {
        (
            Some("pending".to_owned()),
            "no pending approvals are visible to you",
        )
    };
    let query = ApprovalQuery { status };
    let list = context
        .mesh()?
        .call::<api::ListApprovals>("", &query)
        .await?;
    let row = |approval: &Approval| {
        let created = ago(approval.created_ms, clock::now_ms());
        let caller = match approval.on_behalf_of() {
            Some(origin) => format!(
                "{} for {}",
                display_path(&approval.caller),
                display_path(origin)
            ),
            None => display_path(&approval.caller).into_owned(),
        };
        let cells: [&str; 6] = [
            &approval.id,
            approval.status.name(),
            &approval.target(),
            &caller,
            &created,
            &approval.reason,
        ];
        cells.map(escape_invisible).to_vec()
    };
    let rows: Vec<Vec<String>> = list.approvals.iter().map(row).collect();
    context.output.show(&list, |style| {
        if rows.is_empty() {
            when_empty.to_owned()
        } else {
            table(
                style,
                context.output.columns,
                &["ID", "STATUS", "TARGET", "CALLER", "CREATED", "REASON"],
                &rows,
                |_, _, cell| cell.to_owned(),
            )
        }
    });
    Ok(Exit::Done)
}

fn arguments_text(arguments: &Payload) -> String {
    indented(&String::from_utf8_lossy(arguments.as_bytes()))
}

/// Writes the arguments in YAML's flow style, which is JSON, so that no number is rounded.
fn as_yaml(mut approval: Approval) -> String {
    let arguments = approval.arguments.take();
    let fields = yaml(&approval);
    match arguments {
        Some(arguments) => {
            let arguments = arguments_text(&arguments).replace('\n', "\n  ");
            format!("arguments:\n  {arguments}\n{fields}")
        }
        None => fields,
    }
}

/// Describes an approval, with all of its arguments or diff.
pub(super) fn text(approval: &Approval, style: &Style) -> String {
    let title = format!(
        "{} {}: {}",
        approval.id,
        approval.target(),
        approval.status.name()
    );
    let mut lines = vec![style.bold(&escape_invisible(&title))];
    let chain = approval.chain.as_ref();
    let shown = |owner: &str| display_path(owner).into_owned();
    let fields = [
        ("caller", Some(shown(&approval.caller))),
        ("for", chain.map(|chain| shown(&chain.on_behalf_of))),
        ("via", chain.map(|chain| chain.via.join(", "))),
        ("request", chain.map(|chain| chain.request.clone())),
        ("policy", Some(approval.policy.clone())),
        ("reason", Some(approval.reason.clone())),
        (
            "created",
            Some(kgents_audit::timestamp(approval.created_ms)),
        ),
        ("expires", approval.expires_ms.map(kgents_audit::timestamp)),
        ("decided by", approval.decided_by.as_deref().map(shown)),
        ("comment", approval.comment.clone()),
    ];
    for (name, value) in fields {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            let name = style.dim(&format!("{name:<10}"));
            lines.push(format!("{name} {}", escape_invisible(&value)));
        }
    }
    lines.push(String::new());
    match &approval.arguments {
        Some(arguments) => lines.push(arguments_text(arguments)),
        None if approval.kind == Kind::Call => {
            lines.push(style.dim(
                "arguments are shown only while a call is pending, to its caller and reviewers",
            ));
        }
        None => {}
    }
    let diff = approval.diff.as_deref().unwrap_or_default();
    lines.extend(
        diff.split_terminator('\n')
            .map(escape_invisible)
            .map(|line| match line.chars().next() {
                Some('+') => style.green(&line),
                Some('-') => style.red(&line),
                _ => line,
            }),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reviewer_sees_exact_arguments_and_no_control_characters() {
        let approval: Approval = serde_json::from_str(
            r#"{"id":"apr-1","kind":"call","status":"pending","caller":"user/ada_40example.com","agent":"bank",
                "tool":"pay\u001b[2J","policy":"large","reason":"one\ntwo","createdMs":0,
                "arguments":{"amount":100.000000000000000001,"to":"a\u202eb"},"diff":"+x\u200b\n"}"#,
        )
        .unwrap();
        let shown = text(&approval, &Style::plain());
        for expected in [
            r"apr-1 Call/bank/pay\u001b[2J: pending",
            "user/ada@example.com",
            r"one\u000atwo",
            r#""amount": 100.000000000000000001,"#,
            r#""to": "a\u202eb""#,
            r"+x\u200b",
        ] {
            assert!(shown.contains(expected), "{shown}");
        }
        let shown = as_yaml(approval);
        assert!(shown.starts_with("arguments:\n  {\n    \"amount\": 100.000000000000000001,"));
    }
}
