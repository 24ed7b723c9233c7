//! `kgents proposals`.

use kgents_proposals::{Phase, Proposal};
use kgents_types::AdminOperation as O;
use kgents_types::caller::display;
use serde_json::{Value, json};

use super::{Context, read_text};
use crate::cli::{ProposalsCommand, VerdictArgs};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Style, ago, one_line, safe, table};

pub async fn run(command: ProposalsCommand, context: &Context) -> Result<Exit, Failure> {
    let checked = |id: &str| {
        if kgents_types::is_label(id) {
            Ok(id.to_owned())
        } else {
            Err(Failure::new(
                Exit::Usage,
                "USAGE",
                format!("`{id}` is not a proposal's ID"),
            )
            .hint("see: kgents proposals list"))
        }
    };
    let comment =
        |args: &VerdictArgs| Some(json!({ "comment": args.reason.as_deref().unwrap_or_default() }));
    let (operation, id, body) = match command {
        ProposalsCommand::List => return list(context).await,
        ProposalsCommand::Show { id } => (O::GetProposal, checked(&id)?, None),
        ProposalsCommand::Approve(args) => (O::ApproveProposal, checked(&args.id)?, comment(&args)),
        ProposalsCommand::Reject(args) => (O::RejectProposal, checked(&args.id)?, comment(&args)),
        ProposalsCommand::Create(args) => {
            let read = |file: &Option<std::path::PathBuf>| {
                file.as_deref()
                    .map(|file| read_text(file, context))
                    .transpose()
            };
            (
                O::CreateProposal,
                String::new(),
                Some(
                    json!({ "target": args.target, "content": read(&args.file)?.or(args.value), "delete": args.delete, "tests": read(&args.tests)?, "reason": args.reason }),
                ),
            )
        }
    };
    let mesh = context.mesh()?;
    let proposal: Proposal = mesh.call_route(operation.route(), &id, &body).await?;
    context
        .output
        .show(&proposal, |style| text(&proposal, style));
    Ok(
        if body.is_some()
            && matches!(
                proposal.phase,
                Phase::Failed | Phase::RollingBack | Phase::Superseded
            )
        {
            Exit::Failed
        } else {
            Exit::Done
        },
    )
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let list: Value = context
        .mesh()?
        .call_route(O::ListProposals.route(), "", &())
        .await?;
    let row = |proposal: &Value| {
        let text = |pointer: &str| {
            proposal
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or("-")
                .to_owned()
        };
        let created = ago(
            proposal
                .get("created_ms")
                .and_then(Value::as_u64)
                .unwrap_or(0),
            clock::now_ms(),
        );
        vec![
            text("/id"),
            text("/target"),
            text("/phase"),
            text("/risk/level"),
            display(&text("/proposer")).into_owned(),
            created,
            text("/reason"),
        ]
    };
    let rows: Vec<_> = list
        .get("proposals")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .map(row)
        .collect();
    context.output.show(&list, |style| {
        if rows.is_empty() {
            "no proposals; see `kgents proposals create --help`".to_owned()
        } else {
            table(
                style,
                context.output.columns,
                &[
                    "ID", "TARGET", "PHASE", "RISK", "PROPOSER", "CREATED", "REASON",
                ],
                &rows,
                |_, _, cell| cell.to_owned(),
            )
        }
    });
    Ok(Exit::Done)
}

fn text(proposal: &Proposal, style: &Style) -> String {
    let mut lines = vec![
        format!(
            "{} {}  {}",
            style.bold(&proposal.id),
            proposal.target,
            style.bold(&format!("{:?}", proposal.phase))
        ),
        one_line(&format!(
            "{}: {}",
            display(&proposal.proposer),
            proposal.reason
        )),
        String::new(),
    ];
    lines.extend(
        safe(&proposal.diff)
            .lines()
            .map(|line| match line.chars().next() {
                Some('+') => style.green(line),
                Some('-') => style.red(line),
                _ => style.dim(line),
            }),
    );
    lines.push(String::new());
    lines.extend(proposal.checks.iter().map(|check| {
        format!(
            "{} {}: {}",
            if check.passed {
                style.green("ok    ")
            } else {
                style.red("failed")
            },
            check.name,
            one_line(&check.detail)
        )
    }));
    if let Some(risk) = &proposal.risk {
        lines.push(format!(
            "\nrisk {:.2}, {}; approvals: {} of {}",
            risk.score,
            style.bold(&risk.level),
            proposal.approvers.len(),
            risk.approvals
        ));
        lines.extend(risk.terms.iter().map(|term| {
            format!(
                "  × {:.2} {:<9} {}",
                term.value,
                term.name,
                style.dim(&term.reason)
            )
        }));
        lines.extend(risk.widens_rights.then(|| {
            "  it may change permissions or routing, so it never merges automatically".to_owned()
        }));
    }
    lines.push(String::new());
    lines.extend(proposal.steps.iter().map(|step| {
        format!(
            "{} {:<11} {}",
            style.dim(&kgents_audit::timestamp(step.at_ms)),
            format!("{:?}", step.phase),
            one_line(&format!(
                "{}: {}",
                step.by.as_deref().map_or("mesh".into(), display),
                step.message
            ))
        )
    }));
    lines.join("\n")
}
