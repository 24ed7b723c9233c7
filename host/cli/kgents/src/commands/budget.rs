//! `kgents budget list` and `show`.

use kgents_admin::api;
use kgents_admin::monitor::{Breakdown, BreakdownRow, BudgetList, BudgetView};
use kgents_status::number;
use kgents_types::admin::queries::BudgetQuery;
use kgents_types::caller::{
    CallerName, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, PrincipalKind, USER_ACCOUNT_PREFIX,
    display_account, display_path, is_same_person,
};
use kgents_types::spelling::{similar, suggest};

use super::Context;
use super::audit::query::issuer_prefix;
use crate::cli::{AnyName, BudgetCommand, BudgetGrouping};
use crate::exit::{Exit, Failure};
use crate::output::{Style, one_line, table};

const HEAD: [&str; 9] = [
    "ACCOUNT",
    "PARENT",
    "WINDOW",
    "LIMIT",
    "USED",
    "PER MINUTE",
    "PROJECTED",
    "COST",
    "SHARE USED",
];
/// The columns of a breakdown that follow its names.
const FIGURES: [&str; 8] = [
    "CALLS",
    "FAILED",
    "INPUT",
    "CACHED",
    "OUTPUT",
    "ESTIMATED",
    "COST",
    "FIRST TOKEN",
];

/// The JSON of `show`.
#[derive(serde::Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    view: &'a BudgetView,
    currency: &'a str,
}

pub async fn run(command: BudgetCommand, context: &Context) -> Result<Exit, Failure> {
    let wanted = match &command {
        BudgetCommand::Show { account, .. } => Some(account.as_str()),
        BudgetCommand::List => None,
    };
    let list = fetch(context, wanted).await?;
    let currency = list.currency.as_str();
    let BudgetCommand::Show { account, by } = command else {
        let rows: Vec<_> = list
            .budgets
            .iter()
            .map(|view| row(view, currency))
            .collect();
        context.output.show(&list, |style| {
            let text = table(style, context.output.columns, &HEAD, &rows, |_, _, cell| {
                cell.to_owned()
            });
            match list.unlisted_users {
                0 => text,
                count => format!("{text}\nand {count} users who have used less of the default"),
            }
        });
        return Ok(Exit::Done);
    };
    // An earlier release does not send its prefixes.
    let prefix = list.user_prefixes.first().cloned();
    let prefix = prefix.or_else(|| issuer_prefix(context));
    let prefix = prefix.as_deref().unwrap_or(OAUTH_PREFIX_DEFAULT);
    let mut view = find(&list, &account, prefix)?.clone();
    if let Some(by) = by {
        group(&mut view, by)?;
    }
    let view = &view;
    context.output.show(&Shown { view, currency }, |style| {
        let fields = HEAD
            .into_iter()
            .map(str::to_lowercase)
            .zip(row(view, currency))
            .chain(details(view, currency).map(|(label, value)| (label.to_owned(), value)));
        let consumers = view.top_consumers.iter().map(|(name, tokens)| {
            (
                "consumer".to_owned(),
                format!("{}: {}", display_path(name), number(*tokens)),
            )
        });
        let breakdown = view.breakdown.as_ref();
        let models = breakdown.and_then(|breakdown| {
            breakdown_table(breakdown, currency, style, context.output.columns)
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
            .chain(models)
            .collect::<Vec<_>>()
            .join("\n")
    });
    Ok(Exit::Done)
}

/// Gets all accounts, unless the first page has the one that is `wanted`.
async fn fetch(context: &Context, wanted: Option<&str>) -> Result<BudgetList, Failure> {
    let mesh = context.mesh()?;
    let first = BudgetQuery::default();
    let mut list = mesh.call::<api::ListBudgets>("", &first).await?;
    let is_wanted = |view: &BudgetView| wanted == Some(view.account.as_str());
    if list.unlisted_users == 0 || list.budgets.iter().any(is_wanted) {
        return Ok(list);
    }
    let mut users = Vec::new();
    let mut after = Some(USER_ACCOUNT_PREFIX.to_owned());
    while after.is_some() {
        let query = BudgetQuery { after };
        let page = match mesh.call::<api::ListBudgets>("", &query).await {
            Ok(page) => page,
            // An earlier release has no pages. Its list counts the users that it leaves out.
            Err(_) if users.is_empty() => return Ok(list),
            Err(error) => return Err(error.into()),
        };
        users.extend(page.budgets.into_iter().filter(|view| view.is_default));
        let last = users.last().filter(|_| page.unlisted_users > 0);
        after = last.map(|view| view.account.clone());
    }
    users.sort_by(|a, b| b.used_share.total_cmp(&a.used_share));
    list.budgets.retain(|view| !view.is_default);
    list.budgets.extend(users);
    list.unlisted_users = 0;
    Ok(list)
}

/// The name in policies of the user whose account this is.
fn user_of(view: &BudgetView) -> Option<&str> {
    view.user
        .as_deref()
        .or_else(|| view.account.strip_prefix(USER_ACCOUNT_PREFIX))
}

/// Finds the account of a user. A local user comes before an identity provider's, and the Budget
/// that names her before her default one.
fn find_by_user<'a>(
    list: &'a BudgetList,
    user: &CallerName,
    prefix: &str,
) -> Option<&'a BudgetView> {
    // Accounts have no trust domain, so any will do.
    let ids = user
        .ids("any", &[prefix, OAUTH_PREFIX_DEFAULT, KUBERNETES_PREFIX])
        .ok()?;
    let mut users = ids.iter().filter(|id| id.kind() == PrincipalKind::User);
    users.find_map(|id| {
        list.budgets
            .iter()
            .filter(|view| user_of(view).is_some_and(|user| is_same_person(user, id.name())))
            .min_by_key(|view| view.user.is_none())
    })
}

/// Finds an account by its name, or by its user's name or email address. `prefix` is the issuer's.
fn find<'a>(
    list: &'a BudgetList,
    account: &AnyName,
    prefix: &str,
) -> Result<&'a BudgetView, Failure> {
    let is_named = |view: &&BudgetView| {
        view.account == account.as_str() || display_account(&view.account) == account.as_str()
    };
    let named = list.budgets.iter().find(is_named);
    let found = named.or_else(|| find_by_user(list, account.caller()?, prefix));
    found.ok_or_else(|| {
        let accounts: Vec<_> = list
            .budgets
            .iter()
            .map(|view| display_account(&view.account))
            .collect();
        let meant = similar(account.as_str(), accounts.iter().map(|name| &**name))
            .first()
            .copied();
        let otherwise = if list.budgets.iter().any(|view| view.per_user.is_some()) {
            "`kgents budget list` has the users who have called in this window"
        } else {
            "see: kgents budget list"
        };
        let message = format!("no account that you may read is named `{account}`");
        Failure::new(Exit::Failed, "NO_ACCOUNT", message).hint(suggest(meant, otherwise))
    })
}

/// The lines that `show` adds to the columns of `list`.
fn details(view: &BudgetView, currency: &str) -> impl Iterator<Item = (&'static str, String)> {
    let time = |ms: u64| format!("{:.16} UTC", kgents_audit::timestamp(ms).replace('T', " "));
    let forecast = view.forecast.map(|forecast| {
        let tokens = number(forecast.tokens);
        let cost = forecast.cost;
        let end = time(forecast.at_ms);
        format!("{tokens} tokens and {cost:.4} {currency} by {end}")
    });
    let runs_out = view.forecast.and_then(|forecast| forecast.exhausted_at_ms);
    let per_user = view.per_user.map(|terms| {
        let cost = terms
            .cost_limit
            .map(|cost| format!(" and {cost} {currency}"));
        let note = if terms.warn_only { " (warn only)" } else { "" };
        format!(
            "{} tokens{}{note}",
            number(terms.limit),
            cost.unwrap_or_default()
        )
    });
    let source = "`perUser` in the Budget of `mesh`";
    [
        ("reserved", Some(number(view.reserved))),
        ("forecast", forecast),
        (
            "runs out",
            runs_out.filter(|_| view.used_share < 1.0).map(time),
        ),
        ("per user", per_user),
        ("set by", view.is_default.then(|| source.to_owned())),
    ]
    .into_iter()
    .filter_map(|(label, value)| Some((label, value?)))
}

fn group(view: &mut BudgetView, by: BudgetGrouping) -> Result<(), Failure> {
    let Some(breakdown) = &mut view.breakdown else {
        let message = format!(
            "the mesh did not send the model calls of `{}`",
            display_account(&view.account)
        );
        let failure = Failure::new(Exit::Failed, "NO_BREAKDOWN", message);
        return Err(failure.hint("reading them needs the action `top-consumers` on the account"));
    };
    breakdown.group_by(|row| match by {
        BudgetGrouping::Caller => &mut row.caller,
        BudgetGrouping::Model => &mut row.model,
        BudgetGrouping::Provider => &mut row.provider,
    });
    Ok(())
}

/// Formats the model calls after an empty line; `None` if there are none.
fn breakdown_table(
    breakdown: &Breakdown,
    currency: &str,
    style: &Style,
    columns: Option<usize>,
) -> Option<String> {
    let first = breakdown.rows.first()?;
    let names = [
        ("CALLER", &first.caller),
        ("MODEL", &first.model),
        ("PROVIDER", &first.provider),
    ];
    let titles = names.into_iter().filter(|(_, name)| name.is_some());
    let head: Vec<&str> = titles.map(|(title, _)| title).chain(FIGURES).collect();
    let rows: Vec<_> = breakdown
        .rows
        .iter()
        .map(|row| breakdown_row(row, currency))
        .collect();
    let text = table(style, columns, &head, &rows, |_, _, cell| cell.to_owned());
    let tokens = number(breakdown.other_tokens);
    let cost = breakdown.other_cost;
    Some(if breakdown.other_tokens > 0 || cost > 0.0 {
        format!(
            "\n{text}\nother usage, such as calls of agents and calls cut off by a crash: {tokens} tokens, {cost:.4} {currency}"
        )
    } else {
        format!("\n{text}")
    })
}

fn breakdown_row(row: &BreakdownRow, currency: &str) -> Vec<String> {
    let caller = row
        .caller
        .as_deref()
        .map(|name| display_path(name).into_owned());
    let names = [caller, row.model.clone(), row.provider.clone()];
    let counts = [
        row.calls,
        row.failed_calls,
        row.input_tokens,
        row.cached_input_tokens,
        row.output_tokens,
        row.estimated_tokens,
    ];
    let first_token = row
        .mean_first_token_ms
        .map_or_else(|| "-".to_owned(), |ms| format!("{ms:.0} ms"));
    names
        .into_iter()
        .flatten()
        .chain(counts.map(number))
        .chain([format!("{:.4} {currency}", row.cost), first_token])
        .collect()
}

fn row(view: &BudgetView, currency: &str) -> Vec<String> {
    let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    vec![
        display_account(&view.account).into_owned(),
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
            "{:.4}{} {currency}",
            view.cost_used,
            view.cost_limit
                .map(|limit| format!(" of {limit}"))
                .unwrap_or_default()
        ),
        // Rounded down, so that 80% and 100% agree with the alerts.
        format!("{}%", (view.used_share * 100.0 + 1e-9).floor()),
    ]
}
