//! The six panels, and the sparklines.

use kgents_status::Status;
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::{Block, BorderType, Padding, Paragraph, Sparkline};

pub(crate) const ACCENT: Color = Color::Indexed(72);

pub(crate) fn frame_with(title: &str) -> Block<'static> {
    Block::bordered()
        .border_type(BorderType::Rounded)
        .border_style(Style::new().fg(Color::DarkGray))
        .title(format!(" {title} ").fg(ACCENT).bold())
        .padding(Padding::horizontal(1))
}

/// Draws the panels in two columns, or three if there is room. Returns the area below them.
pub(crate) fn panels(frame: &mut Frame<'_>, area: Rect, status: &Status) -> Rect {
    let columns = if area.width >= 120 { 3 } else { 2 };
    let heights = if columns == 3 {
        vec![6, 7]
    } else {
        vec![6, 7, 5]
    };
    let rows = Layout::vertical(heights.into_iter().map(Length).chain([Fill(1)])).split(area);
    let cells = rows.iter().flat_map(|row| {
        Layout::horizontal(vec![Fill(1); columns])
            .split(*row)
            .to_vec()
    });
    for ((title, mut figures), cell) in status.panels().into_iter().zip(cells) {
        let is_alarm =
            title == "Alerts" && !(status.alerts.is_empty() && status.missing.is_empty());
        let hidden = figures
            .split_off(figures.len().min(cell.height.saturating_sub(2).into()))
            .len();
        let line = |(label, value): (String, String)| {
            let colour = match label.as_str() {
                _ if value == "no data" => Color::DarkGray,
                _ if is_alarm => Color::Yellow,
                "Failed" if value != "0" => Color::Red,
                "Degraded" | "Paused" | "Review queue" | "Waiting approvals" if value != "0" => {
                    Color::Yellow
                }
                _ => Color::Reset,
            };
            Line::from(vec![format!("{label:<17} ").dim(), value.fg(colour)])
        };
        let block = frame_with(title).title_bottom(
            Line::from(if hidden > 0 {
                format!(" {hidden} more ")
            } else {
                String::new()
            })
            .right_aligned(),
        );
        frame.render_widget(
            Paragraph::new(figures.into_iter().map(line).collect::<Vec<_>>()).block(block),
            cell,
        );
    }
    rows.last().copied().unwrap_or_default()
}

/// Calls and tokens over time, side by side.
pub(crate) fn sparklines(frame: &mut Frame<'_>, area: Rect, status: &Status) {
    let series = [
        ("Calls per 10 s", status.requests.as_deref()),
        (
            "Tokens per 10 s",
            status
                .tokens
                .as_ref()
                .map(|tokens| tokens.history.as_slice()),
        ),
    ];
    for ((title, values), cell) in series
        .into_iter()
        .zip(Layout::horizontal([Fill(1); 2]).areas::<2>(area))
    {
        let width = usize::from(cell.width.saturating_sub(4));
        let values = values.unwrap_or_default();
        let repeats = (width / 30).max(1);
        let shown: Vec<u64> = values
            .iter()
            .rev()
            .flat_map(|value| std::iter::repeat_n(*value, repeats))
            .take(width)
            .collect();
        let title = shown.iter().max().map_or_else(
            || format!("{title}: no data"),
            |peak| format!("{title}, peak {}", kgents_status::number(*peak)),
        );
        frame.render_widget(
            Sparkline::default()
                .data(&shown)
                .direction(ratatui::widgets::RenderDirection::RightToLeft)
                .fg(ACCENT)
                .block(frame_with(&title)),
            cell,
        );
    }
}
