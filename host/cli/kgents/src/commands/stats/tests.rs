use kgents_cli_base::output::Style;
use kgents_stats::{Figures, Row, Series};

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// Two hours of one group's calls.
fn stats(group: &str) -> Stats {
    let figures = Figures {
        calls: 3001,
        failures: 1,
        denials: 1,
        success_rate: Some(2999.0 / 3000.0),
        p50_ms: Some(12),
        p95_ms: Some(80),
        p99_ms: Some(90),
        agent_tokens: 7,
        model_tokens: 20,
        cost: 1.5,
    };
    let labels = Labels {
        group: Some(group.to_owned()),
        ..Labels::default()
    };
    let rows = vec![Row {
        labels,
        figures: figures.clone(),
        series: None,
    }];
    Stats {
        until_ms: 2 * HOUR_MS,
        currency: "EUR".to_owned(),
        complete: true,
        total: figures,
        steps_ms: vec![0, HOUR_MS],
        rows,
        ..Stats::default()
    }
}

fn with_series(mut stats: Stats) -> Stats {
    stats.series = Series {
        calls: vec![0, 3001],
        p50_ms: vec![None, Some(12)],
        cost: vec![0.0, 1.5],
        ..Series::default()
    };
    stats.rows[0].series = Some(stats.series.clone());
    stats
}

/// Returns the text and the CSV.
fn render(stats: &Stats, width: Option<usize>) -> (String, String) {
    let by = &["group".to_owned()];
    let zone = TimeZone::get("Europe/Berlin").unwrap();
    let view = View { stats, by, zone };
    (
        text::render(&view, &Style::plain(), width),
        csv::render(&view),
    )
}

#[test]
fn a_table_has_the_range_a_total_the_currency_and_each_kind_of_token() {
    assert_eq!(
        render(&stats("ops"), None).0,
        "1970-01-01 01:00 CET to 1970-01-01 03:00 CET\n\
         GROUP  CALLS  SUCCESS  FAILED  DENIED  P50    P95    AGENT TOKENS  MODEL TOKENS  COST (EUR)\n\
         ops    3001   99.9%    1       1       12 ms  80 ms  7             20            1.5000\n\
         total  3001   99.9%    1       1       12 ms  80 ms  7             20            1.5000"
    );
}

#[test]
fn only_a_terminal_gets_sparklines_and_they_have_one_width() {
    let stats = with_series(stats("ops"));
    assert_eq!(
        render(&stats, Some(80))
            .0
            .matches("▁▁▁▁▁▁▁▁████████")
            .count(),
        2
    );
    assert!(!render(&stats, None).0.contains('▁'));
    for (values, expected) in [
        (vec![], ""),
        (vec![0; 3], "▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁"),
        (vec![5; 169], "████████████████"),
        (vec![0, 1, 500, 1000], "▁▁▁▁▂▂▂▂▅▅▅▅████"),
    ] {
        assert_eq!(text::sparkline(&values), expected);
    }
}

#[test]
fn each_limit_of_the_figures_has_a_note() {
    let limited = Stats {
        complete: false,
        own_only: true,
        generated_calls: 9,
        unlisted_rows: 4,
        ..stats("ops")
    };
    let text = render(&limited, None).0;
    for note in [
        "still counting",
        "your own",
        "9 of these calls",
        "not shown: 4",
        "each of its user's groups",
    ] {
        assert!(text.contains(note), "{note}: {text}");
    }
    let empty = render(&Stats::default(), None).0;
    assert!(empty.starts_with("no matching calls") && empty.contains("still counting"));
}

#[test]
fn csv_has_a_line_for_each_row_or_for_each_step() {
    let lines = |stats| Vec::from_iter(render(&stats, None).1.lines().skip(1).map(str::to_owned));
    let [one, two, three] = [1, 2, 3].map(|hour| format!("1970-01-01T0{hour}:00:00+01:00"));
    assert_eq!(
        lines(stats("ops")),
        [format!(
            "\"ops\",{one},{three},3001,1,1,12,80,7,20,1.5,\"EUR\""
        )]
    );
    assert_eq!(
        lines(with_series(stats("ops"))),
        [
            format!("\"ops\",{one},{two},0,0,0,,,0,0,0,\"EUR\""),
            format!("\"ops\",{two},{three},3001,0,0,12,,0,0,1.5,\"EUR\"")
        ]
    );
}

#[test]
fn a_name_cannot_move_the_cursor_add_a_line_or_become_a_formula() {
    let (text, csv) = render(&stats("\u{7}=1+\"2\"\u{1b}[2J\r\ntotal\u{202e}"), None);
    assert_eq!(text.lines().count(), 4);
    assert!(text.contains("\n=1+\"2\"[2J total  3001"), "{text:?}");
    assert!(
        csv.contains("\r\n\"'=1+\"\"2\"\"[2J total\",1970"),
        "{csv:?}"
    );
}
