//! Draws the header, the view, the footer and the detail window.

use std::time::{Duration, Instant};

use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Margin, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Clear, Paragraph, Row, Table, Wrap};

use crate::overview::{self, ACCENT, frame_with};
use crate::rows;
use crate::state::{Mode, State, VIEWS, View, text};

/// An older status is marked as stale.
const STATUS_AGE_MAX: Duration = Duration::from_secs(6);

/// The width of the tabs with a space after each number. Without those they fit 80 columns.
const TABS_COLUMNS: u16 = 89;

/// A narrower table leaves out its optional columns.
const WIDE_COLUMNS: u16 = 130;

pub(crate) fn draw(frame: &mut Frame<'_>, state: &mut State, now: Instant) {
    let [head, tabs, body, foot] =
        Layout::vertical([Length(1), Length(1), Fill(1), Length(1)]).areas(frame.area());
    header(frame, head, tabs, state, now);
    match (
        state.view,
        state.status.as_ref().map(|(status, _)| status.clone()),
    ) {
        (View::Overview, Some(status)) => {
            let mut rest = overview::panels(frame, body, &status);
            if rest.height >= 14 {
                let [charts, below] = Layout::vertical([Length(6), Fill(1)]).areas(rest);
                overview::sparklines(frame, charts, &status);
                rest = below;
            }
            if rest.width >= 120 {
                let [left, right] = Layout::horizontal([Fill(3), Fill(2)]).areas(rest);
                table(frame, right, state, View::Pheromones);
                rest = left;
            }
            table(frame, rest, state, View::Decisions);
        }
        (View::Tokens, Some(status)) => {
            let [charts, below] = Layout::vertical([Length(8), Fill(1)]).areas(body);
            overview::sparklines(frame, charts, &status);
            table(frame, below, state, View::Tokens);
        }
        (view, _) => table(frame, body, state, view),
    }
    frame.render_widget(footer(state), foot);
    if let Mode::Detail(text, scroll) = &state.mode {
        let area = body.inner(Margin::new(2, 1));
        let paint = |line: &str| match line.chars().next() {
            Some('+') => Color::Green,
            Some('-') => Color::Red,
            _ => Color::Reset,
        };
        frame.render_widget(Clear, area);
        let lines: Vec<_> = text
            .lines()
            .map(|line| Line::from(line).fg(paint(line)))
            .collect();
        frame.render_widget(
            Paragraph::new(lines)
                .wrap(Wrap { trim: false })
                .scroll((*scroll, 0))
                .block(frame_with("Detail").border_style(ACCENT)),
            area,
        );
    }
}

fn header(frame: &mut Frame<'_>, head: Rect, tabs: Rect, state: &State, now: Instant) {
    let age = state.status.as_ref().map(|(_, at)| now.duration_since(*at));
    let connection = match (age, state.errors.get(&View::Overview)) {
        (None, _) => "connecting".yellow(),
        (Some(age), Some(error)) => format!("● stale for {} s: {error}", age.as_secs()).red(),
        (Some(age), None) if age > STATUS_AGE_MAX => {
            format!("● stale for {} s", age.as_secs()).red()
        }
        (Some(_), None) => "● live".green(),
    };
    let clusters = state
        .status
        .as_ref()
        .map(|(status, _)| status.clusters.join(" + "))
        .unwrap_or_default();
    frame.render_widget(
        Line::from(vec![
            " terrarium ".black().bg(ACCENT).bold(),
            format!("  {clusters}  ").bold(),
            connection,
        ]),
        head,
    );
    let tab = |(number, view): (u8, View)| {
        let key = match number {
            _ if tabs.width >= TABS_COLUMNS => format!(" {number} "),
            1 => number.to_string(),
            _ => format!(" {number}"),
        };
        [
            key.dim(),
            Span::styled(
                format!("{view:?}"),
                if view == state.view {
                    Style::new().fg(ACCENT).bold().underlined()
                } else {
                    Style::new()
                },
            ),
        ]
    };
    frame.render_widget((1..).zip(VIEWS).flat_map(tab).collect::<Line<'_>>(), tabs);
}

/// Builds only the rows that fit, so a long list costs no more than its filter.
fn table(frame: &mut Frame<'_>, area: Rect, state: &mut State, view: View) {
    let mut derived = Vec::new();
    let items = rows::matching(state, view, &mut derived);
    let is_focused = view == state.view;
    let block = frame_with(&format!("{view:?} ({})", items.len()));
    if let Some(message) = state
        .errors
        .get(&view)
        .map(|error| format!("{error} (open the view again to retry)"))
        .or(items
            .is_empty()
            .then(|| "no items are visible to you".to_owned()))
    {
        frame.render_widget(
            Paragraph::new(message)
                .dim()
                .wrap(Wrap { trim: true })
                .block(block),
            area,
        );
        state.item = None;
        return;
    }
    let has_header = area.height > 5;
    let selected = if is_focused {
        state.selected.min(items.len() - 1)
    } else {
        0
    };
    let height = usize::from(area.height.saturating_sub(2 + u16::from(has_header))).max(1);
    let is_shown = |title: &str| area.width >= WIDE_COLUMNS || !rows::is_optional(title);
    let titles = rows::columns(view).iter().map(|(title, _)| *title);
    let titled = |item: &serde_json::Value| titles.clone().zip(rows::cells(view, item));
    let left_out = items
        .get(selected)
        .into_iter()
        .flat_map(|item| titled(item));
    let left_out = left_out
        .filter(|(title, _)| !is_shown(title))
        .flat_map(|(title, cell)| {
            [
                format!(" {title} ").dim(),
                format!("{cell} ").fg(Color::Reset),
            ]
        });
    let block = block.title_bottom(left_out.collect::<Line<'_>>());
    let row = |(number, item): (usize, &&serde_json::Value)| {
        let cells = titled(item).filter(|(title, _)| is_shown(title));
        Row::new(cells.map(|(_, cell)| cell)).style(if is_focused && number == selected {
            Style::new().bg(Color::Indexed(237)).fg(Color::White)
        } else {
            Style::new()
        })
    };
    let mut columns = rows::columns(view).to_vec();
    columns.retain(|(title, _)| is_shown(title));
    let mut table = Table::new(
        items
            .iter()
            .enumerate()
            .skip(selected / height * height)
            .take(height)
            .map(row),
        columns.iter().map(|(_, width)| *width),
    )
    .block(block);
    if has_header {
        table = table.header(Row::new(columns.iter().map(|(title, _)| *title)).dim());
    }
    frame.render_widget(table, area);
    if is_focused {
        state.item = items.get(selected).copied().cloned();
        state.selected = selected;
    }
}

fn footer(state: &State) -> Line<'static> {
    let keys = |pairs: &[(&str, &str)]| {
        pairs
            .iter()
            .flat_map(|(key, action)| {
                [
                    format!(" {key} ").fg(ACCENT).bold(),
                    format!("{action} ").dim(),
                ]
            })
            .collect()
    };
    let prompt = |label: &str, typed: &str| {
        Line::from(vec![
            format!(" {label} ").fg(ACCENT).bold(),
            format!("{typed}▏").into(),
        ])
    };
    match &state.mode {
        Mode::Filter => prompt("filter:", &state.filter),
        Mode::Ask(question) => prompt("ask:", question),
        // The target comes last, so that a long tool name cannot push the question off the screen.
        Mode::Confirm(verb, approval) if state.view == View::Approvals => Line::from(format!(
            " {verb} {}? y/N  {}",
            text(approval, "/id"),
            rows::approval_target(approval)
        ))
        .yellow()
        .bold(),
        Mode::Confirm(verb, proposal) => Line::from(format!(
            " {verb} {} ({})? y/N",
            text(proposal, "/target"),
            text(proposal, "/id")
        ))
        .yellow()
        .bold(),
        Mode::Detail(..) => keys(&[("↑↓", "scroll"), ("esc", "close")]),
        Mode::Browse if !state.filter.is_empty() => keys(&[
            ("enter", "detail"),
            ("esc", &format!("clear the filter `{}`", state.filter)),
        ]),
        Mode::Browse if matches!(state.view, View::Proposals | View::Approvals) => keys(&[
            ("enter", "review"),
            ("p", "approve"),
            (
                "x",
                if state.view == View::Approvals {
                    "deny"
                } else {
                    "reject"
                },
            ),
            ("/", "filter"),
            ("q", "quit"),
        ]),
        Mode::Browse => keys(&[
            ("tab", "view"),
            ("enter", "detail"),
            ("/", "filter"),
            ("a", "ask"),
            (
                "c",
                if state.all_clusters {
                    "this cluster"
                } else {
                    "all clusters"
                },
            ),
            ("q", "quit"),
        ]),
    }
}
