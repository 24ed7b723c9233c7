//! Renders a report as a self-contained HTML page without scripts.

use std::collections::BTreeMap;

use jiff::ToSpan as _;
use jiff::civil::Date;

use super::TITLE;
use super::sections::{Section, number, period, sections};
use crate::report::Report;

const STYLE: &str = include_str!("report.css");
/// The chart's size, in its own units.
const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 120.0;

/// Renders the report as HTML.
pub fn html(report: &Report) -> String {
    let period = escape(&period(report));
    let warnings: String = report
        .warnings
        .iter()
        .map(|text| format!("<p class=warning>{}</p>", escape(text)))
        .collect();
    let mut charts = [chart(report)].into_iter();
    let body: String = sections(report)
        .iter()
        .map(|one| section(one, &charts.next().flatten().unwrap_or_default()))
        .collect();
    format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content=\"width=device-width\">\
         <meta http-equiv=Content-Security-Policy content=\"default-src 'none'; style-src 'unsafe-inline'\">\
         <title>{TITLE}, {period}</title><style>{STYLE}</style>\n<h1>{TITLE}</h1><p class=period>{period}</p>{warnings}\n{body}\
         <footer>This report is evidence, and no certification. Its JSON form can be checked with <code>kgents compliance verify</code>.</footer></html>"
    )
}

fn section(section: &Section, chart: &str) -> String {
    let figures: String = section
        .figures
        .iter()
        .map(|(label, value)| {
            format!(
                "<div><dt>{}</dt><dd>{}</dd></div>",
                escape(label),
                escape(value)
            )
        })
        .collect();
    let items: String = section
        .items
        .iter()
        .map(|(item, events)| {
            format!(
                "<li>{}<small>{}</small></li>",
                escape(item),
                escape(&events.join(", "))
            )
        })
        .collect();
    format!(
        "<section><h2>{}</h2><dl>{figures}</dl>{chart}<ul>{items}</ul></section>\n",
        section.title
    )
}

/// Draws a bar chart of interactions per day, from the first day with any to the last.
fn chart(report: &Report) -> Option<String> {
    let by_day: &BTreeMap<String, u64> = &report.interactions.as_ref()?.by_day;
    let first: Date = by_day.keys().next()?.parse().ok()?;
    let last: Date = by_day.keys().next_back()?.parse().ok()?;
    let days: Vec<String> = first
        .series(1.day())
        .take_while(|day| *day <= last)
        .map(|day| day.to_string())
        .collect();
    let most = *by_day.values().max()?;
    let step = WIDTH / days.len() as f64;
    let bar = |(index, day): (usize, &String)| {
        let count = *by_day.get(day)?;
        let height = (HEIGHT * count as f64 / most as f64).max(1.0);
        let class = if report
            .anomalies
            .iter()
            .flatten()
            .any(|one| one.date == *day)
        {
            "unusual"
        } else {
            "usual"
        };
        let x = step * (index as f64 + 0.1);
        let y = HEIGHT - height;
        let width = step * 0.8;
        Some(format!(
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.2}\" height=\"{height:.1}\"><title>{day}: {}</title></rect>",
            number(count)
        ))
    };
    let bars: String = days.iter().enumerate().filter_map(bar).collect();
    Some(format!(
        "<figure><svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=img aria-label=\"Interactions by day\">{bars}</svg>\
         <figcaption><span>{first}</span><span>Interactions by day, at most {}. Orange: a day with an anomaly.</span><span>{last}</span></figcaption></figure>",
        number(most)
    ))
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}
