//! Statistics as a table, with sparklines on a terminal.

use kgents_cli_base::output::{Style, one_line, table};
use kgents_stats::{Figures, Labels, Series};
use kgents_types::caller::{CallerRef, PrincipalKind, display_path};

use super::View;

/// The widest sparkline that a table never cuts.
const SPARKLINE_WIDTH: usize = 16;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Renders the range, the table and the notes. `width` is the terminal's, if there is one.
pub fn render(view: &View<'_>, style: &Style, width: Option<usize>) -> String {
    let stats = view.stats;
    let [since, until] = [stats.since_ms, stats.until_ms].map(|at_ms| view.time(at_ms, "%F %R %Z"));
    let mut lines = match stats.total.calls {
        0 => vec![
            format!("no matching calls from {since} to {until}"),
            style.dim(
                "try an earlier --since, fewer filters, or --by user to count all kinds of call",
            ),
        ],
        _ => vec![format!("{since} to {until}"), rows(view, style, width)],
    };
    lines.extend(view.notes().iter().map(|note| style.yellow(note)));
    lines.join("\n")
}

fn rows(view: &View<'_>, style: &Style, width: Option<usize>) -> String {
    let stats = view.stats;
    let columns = Vec::from_iter(view.columns().filter(|(name, _)| !name.ends_with("_id")));
    let line = |mut cells: Vec<String>, figures: &Figures, series: Option<&Series>| {
        cells.resize(columns.len(), String::new());
        cells.extend(figure_cells(figures, &stats.total).map(|(_, cell)| cell));
        cells.extend(
            series
                .filter(|_| width.is_some())
                .map(|series| sparkline(&series.calls)),
        );
        cells
    };
    let mut lines = Vec::from_iter(stats.rows.iter().map(|row| {
        let names = columns.iter().map(|(column, value)| {
            let value = value(&row.labels).as_deref().unwrap_or("-");
            label_cell(column, value, &row.labels)
        });
        line(names.collect(), &row.figures, row.series.as_ref())
    }));
    lines.push(line(
        vec!["total".to_owned()],
        &stats.total,
        Some(&stats.series),
    ));
    let mut head = Vec::from_iter(columns.iter().map(|(name, _)| name.to_uppercase()));
    head.extend(
        figure_cells(&stats.total, &stats.total).map(|(title, _)| match title {
            "COST" => format!("COST ({})", one_line(&stats.currency)),
            _ => title.to_owned(),
        }),
    );
    head.extend(width.map(|_| "CALLS OVER TIME".to_owned()));
    let head = Vec::from_iter(head.iter().map(String::as_str));
    table(
        style,
        width,
        &head,
        &lines,
        |row, column, cell| match head.get(column) {
            _ if row == stats.rows.len() => style.bold(cell),
            Some(&"FAILED") if cell != "0" => style.red(cell),
            _ => cell.to_owned(),
        },
    )
}

/// Formats a label's value. An agent that calls is marked, since it can have the name of a user.
fn label_cell(column: &str, value: &str, labels: &Labels) -> String {
    let id = match column {
        "user" => labels.user_id.as_deref(),
        "caller" => labels.caller_id.as_deref(),
        _ => return value.to_owned(),
    };
    match id.and_then(CallerRef::of).map(CallerRef::kind) {
        Some(PrincipalKind::Agent) => format!("{value} (agent)"),
        _ => display_path(value).into_owned(),
    }
}

/// Each figure with its title. Tokens and cost are left out if the `total` has none.
fn figure_cells(
    figures: &Figures,
    total: &Figures,
) -> impl Iterator<Item = (&'static str, String)> + use<> {
    let latency = |ms: Option<u64>| ms.map_or("-".to_owned(), |ms| format!("{ms} ms"));
    // Rounded down, so that one failure never shows as 100 %.
    let success = figures
        .success_rate
        .map(|rate| format!("{:.1}%", (rate * 1000.0 + 1e-9).floor() / 10.0));
    let has_models = total.model_tokens > 0 || total.cost > 0.0;
    [
        (true, "CALLS", figures.calls.to_string()),
        (true, "SUCCESS", success.unwrap_or("-".to_owned())),
        (true, "FAILED", figures.failures.to_string()),
        (true, "DENIED", figures.denials.to_string()),
        (true, "P50", latency(figures.p50_ms)),
        (true, "P95", latency(figures.p95_ms)),
        (
            total.agent_tokens > 0,
            "AGENT TOKENS",
            figures.agent_tokens.to_string(),
        ),
        (has_models, "MODEL TOKENS", figures.model_tokens.to_string()),
        (has_models, "COST", format!("{:.4}", figures.cost)),
    ]
    .into_iter()
    .filter_map(|(is_shown, title, cell)| is_shown.then_some((title, cell)))
}

/// Draws `values` at a fixed width, scaled to their peak. Only zero has the lowest bar.
pub fn sparkline(values: &[u64]) -> String {
    // Each value is repeated once for each bar, so that all bars cover the same length of time.
    let repeated = Vec::from_iter(
        values
            .iter()
            .flat_map(|value| [u128::from(*value); SPARKLINE_WIDTH]),
    );
    let sums: Vec<u128> = repeated
        .chunks(values.len().max(1))
        .map(|chunk| chunk.iter().sum())
        .collect();
    let peak = sums.iter().copied().max().unwrap_or(0).max(1);
    sums.iter()
        .filter_map(|sum| BARS.get((sum * 7).div_ceil(peak) as usize))
        .collect()
}
