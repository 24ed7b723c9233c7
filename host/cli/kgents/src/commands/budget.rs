//! `kgents budget list` and `show`.

use kgents_monitor::BudgetView;
use kgents_status::number;
use serde::{Deserialize, Serialize};

use super::Context;
use crate::cli::BudgetCommand;
use crate::exit::{Exit, Failure};
use crate::output::{one_line, table};

const HEAD: [&str; 8] = [
    "ACCOUNT",
    "PARENT",
    "WINDOW",
    "LIMIT",
    "USED",
    "PER MINUTE",
    "PROJECTED",
    "COST",
];

#[derive(Serialize, Deserialize)]
struct List {
    budgets: Vec<BudgetView>,
}

pub async fn run(command: BudgetCommand, context: &Context) -> Result<Exit, Failure> {
    let list: List = context.mesh()?.get("/v1/budgets").await?;
    let BudgetCommand::Show { account } = command else {
        let rows: Vec<_> = list.budgets.iter().map(row).collect();
        context.output.show(&list, |style| {
            table(style, context.output.columns, &HEAD, &rows, |_, _, cell| {
                cell.to_owned()
            })
        });
        return Ok(Exit::Done);
    };
    let view = list
        .budgets
        .iter()
        .find(|view| view.account == account)
        .ok_or_else(|| {
            Failure::new(
                Exit::Failed,
                "NO_ACCOUNT",
                format!("no account that you may read is named `{account}`"),
            )
            .hint("see: kgents budget list")
        })?;
    context.output.show(view, |style| {
        let fields = HEAD
            .into_iter()
            .map(str::to_lowercase)
            .zip(row(view))
            .chain([("reserved".to_owned(), number(view.reserved))]);
        let consumers = view.top_consumers.iter().map(|(name, tokens)| {
            (
                "consumer".to_owned(),
                format!("{name}: {}", number(*tokens)),
            )
        });
        fields
            .chain(consumers)
            .map(|(label, value)| {
                format!(
                    "{} {}",
                    style.dim(&format!("{label:<11}")),
                    one_line(&value)
                )
            })
            .collect::<Vec<_>>()
            .join("\n")
    });
    Ok(Exit::Done)
}

fn row(view: &BudgetView) -> Vec<String> {
    let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    vec![
        view.account.clone(),
        or_dash(view.parent.clone()),
        view.window.name().to_owned(),
        format!(
            "{}{}",
            number(view.limit),
            if view.warn_only { " (warn only)" } else { "" }
        ),
        number(view.used),
        or_dash(view.burn_per_minute.map(|rate| format!("{rate:.1}"))),
        or_dash(view.projected.map(number)),
        format!(
            "{:.4}{}",
            view.cost_used,
            view.cost_limit
                .map(|limit| format!(" of {limit}"))
                .unwrap_or_default()
        ),
    ]
}
