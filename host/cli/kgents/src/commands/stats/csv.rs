//! Statistics as CSV (RFC 4180).

use kgents_cli_base::output::one_line;
use kgents_compliance::render::csv_cell;
use kgents_stats::{Figures, Series};

use super::View;

const FIGURES: &str =
    "start,end,calls,failures,denials,p50_ms,p95_ms,agent_tokens,model_tokens,cost,currency";

/// Renders a line for each row, or for each step of a row that has a series.
pub fn render(view: &View<'_>) -> String {
    let stats = view.stats;
    let cell = |text: &str| csv_cell(&one_line(text));
    let names = Vec::from_iter(view.columns().map(|(name, _)| name));
    let mut csv = format!("{},{FIGURES}\r\n", names.join(","));
    for row in &stats.rows {
        let labels = view
            .columns()
            .map(|(_, value)| cell(value(&row.labels).as_deref().unwrap_or_default()));
        let labels = Vec::from_iter(labels).join(",");
        let mut add_line = |range_ms: [u64; 2], figures: &Figures| {
            let [start, end] = range_ms.map(|at_ms| view.time(at_ms, "%FT%T%:z"));
            let [p50, p95] = [figures.p50_ms, figures.p95_ms]
                .map(|ms| ms.map(|ms| ms.to_string()).unwrap_or_default());
            let Figures {
                calls,
                failures,
                denials,
                agent_tokens,
                model_tokens,
                cost,
                ..
            } = figures;
            csv.push_str(&format!(
                "{labels},{start},{end},{calls},{failures},{denials},{p50},{p95},{agent_tokens},{model_tokens},{cost},{}\r\n",
                cell(&stats.currency)
            ));
        };
        let Some(series) = &row.series else {
            add_line([stats.since_ms, stats.until_ms], &row.figures);
            continue;
        };
        for (step, start_ms) in stats.steps_ms.iter().enumerate() {
            let end_ms = stats.steps_ms.get(step + 1).unwrap_or(&stats.until_ms);
            add_line([*start_ms, *end_ms], &figures_of(series, step));
        }
    }
    csv
}

fn figures_of(series: &Series, step: usize) -> Figures {
    let count = |values: &[u64]| values.get(step).copied().unwrap_or(0);
    Figures {
        calls: count(&series.calls),
        failures: count(&series.failures),
        denials: count(&series.denials),
        p50_ms: series.p50_ms.get(step).copied().flatten(),
        p95_ms: series.p95_ms.get(step).copied().flatten(),
        agent_tokens: count(&series.agent_tokens),
        model_tokens: count(&series.model_tokens),
        cost: series.cost.get(step).copied().unwrap_or(0.0),
        ..Figures::default()
    }
}
