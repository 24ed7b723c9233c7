//! The table of each view.

use kgents_status::{AgentCalls, number};
use kgents_types::caller::display_path;
use kgents_types::json::escape_invisible;
use ratatui::layout::Constraint::{self, Fill, Length};
use ratatui::style::{Color, Stylize as _};
use ratatui::text::{Line, Span};
use serde_json::{Value, json};

use crate::state::{State, View, contains, text};

pub(crate) fn columns(view: View) -> &'static [(&'static str, Constraint)] {
    match view {
        View::Agents => &[
            ("AGENT", Fill(2)),
            ("HEALTH", Length(10)),
            ("CLUSTER", Fill(1)),
            ("CALLS/MIN", Length(9)),
            ("SUCCESS", Length(7)),
            ("P50", Length(7)),
            ("P95", Length(7)),
            ("LAST FAILURE", Length(27)),
            ("DESCRIPTION", Fill(4)),
        ],
        View::Pheromones => &[
            ("TYPE", Length(11)),
            ("TARGET", Length(10)),
            ("NOW", Length(4)),
            ("EARLIER →", Fill(1)),
        ],
        View::Tokens => &[
            ("ACCOUNT", Fill(2)),
            ("WINDOW", Length(6)),
            ("", Length(12)),
            ("USED", Fill(2)),
            ("LIMIT", Fill(2)),
            ("PROJECTED", Fill(2)),
        ],
        View::Proposals => &[
            ("ID", Length(14)),
            ("TARGET", Fill(2)),
            ("PHASE", Length(13)),
            ("RISK", Length(8)),
            ("REASON", Fill(2)),
        ],
        View::Approvals => &[
            ("ID", Length(16)),
            ("KIND", Length(4)),
            ("TARGET", Fill(3)),
            ("CALLER", Fill(2)),
            ("REASON", Fill(3)),
        ],
        View::Clusters => &[
            ("CLUSTER", Fill(1)),
            ("STATE", Length(15)),
            ("CALLS OUT", Length(12)),
            ("CALLS IN", Length(12)),
        ],
        View::Overview | View::Decisions => &[
            ("UTC", Length(8)),
            ("CALLER", Fill(2)),
            ("TARGET", Fill(3)),
            ("TOOL", Fill(2)),
            ("BY", Length(10)),
            ("MS", Length(4)),
            ("OUTCOME", Fill(2)),
        ],
    }
}

/// Whether a narrow table leaves out this column, and shows it for the selected row only.
pub(crate) fn is_optional(title: &str) -> bool {
    matches!(title, "P50" | "P95" | "LAST FAILURE")
}

/// Returns a view's items that match the filter. `derived` holds items computed for the view.
pub(crate) fn matching<'a>(
    state: &'a State,
    view: View,
    derived: &'a mut Vec<Value>,
) -> Vec<&'a Value> {
    match (view, &state.status) {
        (View::Pheromones, _) => derived.extend(state.heat.iter().map(|((kind, target), samples)| json!({ "type": kind, "target": target, "intensities": samples }))),
        (View::Clusters, Some((status, _))) => {
            let local = status.clusters.first().map(|name| (name, "this cluster"));
            let rate = |matches: &dyn Fn(&kgents_status::Traffic) -> bool| status.requests.as_ref().map(|_| format!("{:.1}/min", status.traffic.iter().filter(|flow| matches(flow)).fold(0.0, |sum, flow| sum + flow.per_minute)));
            let all = local.into_iter().chain(status.peers.iter().map(|peer| (&peer.cluster, peer.state.as_str())));
            derived.extend(all.map(|(name, state)| json!({ "cluster": name, "state": state, "out": rate(&|flow| flow.from == *name), "in": rate(&|flow| flow.to == *name) })));
        }
        _ => {}
    }
    let filter = state.filter.to_lowercase();
    let all = state.lists.get(&view).unwrap_or(derived);
    all.iter()
        .filter(|item| filter.is_empty() || contains(item, &filter))
        .collect()
}

pub(crate) fn cells(view: View, item: &Value) -> Vec<Line<'static>> {
    let plain = |pointer: &str| Line::from(text(item, pointer));
    let name = |pointer: &str| Line::from(display_path(&text(item, pointer)).into_owned());
    let count = |name: &str| item.get(name).and_then(Value::as_u64);
    let amount = |name: &str| Line::from(count(name).map_or_else(|| "-".to_owned(), number));
    match view {
        View::Agents => agent_cells(item),
        View::Pheromones => {
            let samples: Vec<f64> = crate::state::items(item, "/intensities")
                .iter()
                .filter_map(Value::as_f64)
                .collect();
            vec![
                plain("/type").bold(),
                plain("/target"),
                format!("{:.2}", samples.first().unwrap_or(&0.0)).into(),
                samples.into_iter().map(heat).collect(),
            ]
        }
        View::Tokens => {
            let filled = (count("used").unwrap_or(0) as f64
                / count("limit").unwrap_or(1).max(1) as f64
                * 12.0)
                .ceil()
                .min(12.0) as usize;
            let bar = Line::from(vec![
                "━".repeat(filled).fg(if filled > 10 {
                    Color::Red
                } else {
                    Color::Green
                }),
                "─".repeat(12 - filled).dim(),
            ]);
            vec![
                name("/account").bold(),
                plain("/window"),
                bar,
                amount("used"),
                amount("limit"),
                amount("projected"),
            ]
        }
        View::Proposals => vec![
            plain("/id").dim(),
            plain("/target").bold(),
            badge(text(item, "/phase")),
            plain("/risk/level"),
            plain("/reason"),
        ],
        View::Approvals => vec![
            plain("/id").dim(),
            plain("/kind"),
            Line::from(approval_target(item)).bold(),
            display_path(&escaped(item, "/caller").unwrap_or_default())
                .into_owned()
                .into(),
            escaped(item, "/reason").unwrap_or_default().into(),
        ],
        View::Clusters => vec![
            plain("/cluster").bold(),
            badge(text(item, "/state")),
            plain("/out"),
            plain("/in"),
        ],
        View::Overview | View::Decisions => {
            let time = text(item, "/spec/timestamp")
                .chars()
                .skip(11)
                .take(8)
                .collect::<String>();
            let outcome = text(item, "/spec/decision/outcome");
            let reason = if outcome == "ALLOWED" {
                "ok".to_owned()
            } else {
                text(item, "/spec/decision/reason").to_lowercase()
            };
            let tool = ["tool", "prompt", "resource", "skill"]
                .iter()
                .find_map(|name| escaped(item, &format!("/spec/action/{name}")));
            vec![
                Line::from(time).dim(),
                name("/spec/agent/name"),
                name("/spec/action/target").bold(),
                Line::from(tool.unwrap_or_default()),
                plain("/spec/routing/method").dim(),
                plain("/spec/decision/latency_ms").dim(),
                Line::from(reason).fg(colour(&outcome)),
            ]
        }
    }
}

fn agent_cells(agent: &Value) -> Vec<Line<'static>> {
    let plain = |pointer: &str| Line::from(text(agent, pointer));
    let state = match agent.get("paused") {
        Some(Value::Bool(true)) => "paused".to_owned(),
        _ => text(agent, "/health"),
    };
    let calls = agent.get("calls").cloned();
    let calls = calls.and_then(|calls| serde_json::from_value::<AgentCalls>(calls).ok());
    let figures = calls.as_ref().map(AgentCalls::figures);
    let figures = figures.unwrap_or_else(|| ["-"; 4].map(str::to_owned));
    let failure = calls.and_then(|calls| calls.last_failure).map(|failure| {
        let minutes = failure.at_ms / 60_000;
        let reason = escape_invisible(&failure.reason);
        format!("{reason}, {:02}:{:02} UTC", minutes / 60 % 24, minutes % 60)
    });
    let mut cells = vec![plain("/name").bold(), badge(state), plain("/cluster")];
    cells.extend(figures.map(Line::from));
    cells.push(failure.unwrap_or_else(|| "-".to_owned()).into());
    cells.push(plain("/description").dim());
    cells
}

/// The string at a JSON pointer, with its invisible characters escaped.
fn escaped(item: &Value, pointer: &str) -> Option<String> {
    item.pointer(pointer)?.as_str().map(escape_invisible)
}

/// The agent of an approval, and its tool if it has one.
pub(crate) fn approval_target(approval: &Value) -> String {
    let names = [escaped(approval, "/agent"), escaped(approval, "/tool")];
    names.into_iter().flatten().collect::<Vec<_>>().join("/")
}

/// One cell of the heat map. Shape and colour both carry the intensity.
fn heat(intensity: f64) -> Span<'static> {
    let (symbol, colour) = match intensity {
        0.8.. => ("█", 226),
        0.6.. => ("█", 214),
        0.4.. => ("▓", 202),
        0.2.. => ("▒", 161),
        0.01.. => ("░", 90),
        _ => ("·", 238),
    };
    symbol.fg(Color::Indexed(colour))
}

fn badge(word: String) -> Line<'static> {
    Line::from(format!("● {word}")).fg(colour(&word))
}

fn colour(word: &str) -> Color {
    match word.to_lowercase().as_str() {
        "healthy" | "live" | "merged" | "allowed" | "this cluster" => Color::Green,
        "failed" | "denied" | "rejected" | "unavailable" | "rollingback" => Color::Red,
        "unknown" | "expired" | "superseded" => Color::DarkGray,
        _ => Color::Yellow,
    }
}
