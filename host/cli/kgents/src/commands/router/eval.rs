//! `kgents router eval`: routing metrics on labeled questions.

use kgents_evaluation::conversations::{Conversations, Turns};
use kgents_evaluation::evaluate;
use kgents_evaluation::figures::{Evaluation, From, threshold};

use super::{Bench, Progress, count, failed, share};
use crate::cli::EvalArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe, table};

/// How many confusions the text output shows. JSON output has more.
const CONFUSIONS_SHOWN: usize = 10;

pub async fn run(args: &EvalArgs, context: &Context) -> Result<Exit, Failure> {
    let progress = Progress::default();
    let bench = Bench::open(Some(&args.data), &args.routes, context, &progress).await?;
    let evaluation = threshold(&bench.trial, &bench.calibrate, &progress)
        .and_then(|threshold| evaluate(&bench.trial, &bench.data, threshold, &progress));
    progress.finish();
    let evaluation = evaluation.map_err(|error| failed(&error))?;
    context.output.show(&evaluation, |style| {
        text(&evaluation, context.output.columns, style)
    });
    Ok(Exit::Done)
}

fn text(evaluation: &Evaluation, columns: Option<usize>, style: &Style) -> String {
    let mut lines = vec![headline(evaluation, style), String::new()];
    let rows = rows(evaluation);
    lines.push(table(
        style,
        columns,
        &["", "", "MEANING"],
        &rows,
        |_, column, cell| match column {
            1 => style.bold(cell),
            2 => style.dim(cell),
            _ => cell.to_owned(),
        },
    ));
    let plain = |_: usize, _: usize, cell: &str| cell.to_owned();
    if let Some(conversations) = &evaluation.conversations {
        let head = ["IN CONVERSATIONS", "TURNS", "RIGHT", "WRONG", "REFUSED"];
        lines.push(String::new());
        lines.push(table(
            style,
            columns,
            &head,
            &turn_rows(conversations),
            plain,
        ));
    }
    let confused: Vec<Vec<String>> = evaluation
        .confusions
        .iter()
        .take(CONFUSIONS_SHOWN)
        .map(|confused| {
            let taken = confused.taken.as_deref().unwrap_or("nobody");
            vec![
                confused.count.to_string(),
                safe(&confused.right),
                safe(taken),
            ]
        })
        .collect();
    if !confused.is_empty() {
        lines.push(String::new());
        let head = ["QUESTIONS", "EXPECTED", "ROUTED TO"];
        lines.push(table(style, columns, &head, &confused, plain));
    }
    lines.join("\n")
}

fn turn_rows(conversations: &Conversations) -> Vec<Vec<String>> {
    let row = |(name, of): (&str, Turns)| {
        let parts = [of.right, of.wrong, of.refused].map(|part| match of.turns {
            0 => "-".to_owned(),
            turns => share(part as f64 / turns as f64),
        });
        [name.to_owned(), count(of.turns)]
            .into_iter()
            .chain(parts)
            .collect()
    };
    let kinds = [
        ("opening", conversations.opening),
        ("follow-up", conversations.follow_up),
        ("new subject", conversations.new_subject),
        ("all", conversations.all),
    ];
    kinds.map(row).into()
}

fn headline(evaluation: &Evaluation, style: &Style) -> String {
    let counts = &evaluation.counts;
    let encoder = evaluation
        .encoder
        .as_deref()
        .unwrap_or("no sentence encoder");
    format!(
        "{} questions, {} in scope, {} routes; tier {}, {encoder}",
        count(counts.lines),
        count(counts.in_scope),
        count(counts.routes),
        style.bold(evaluation.tier),
    )
}

fn rows(evaluation: &Evaluation) -> Vec<Vec<String>> {
    let figure = |figure: Option<f64>| figure.map_or("-".to_owned(), |f| format!("{f:.4}"));
    let row = |name: &str, figure: String, meaning: String| vec![name.to_owned(), figure, meaning];
    let from = match evaluation.threshold.from {
        From::Calibrate => "fitted on --calibrate",
        From::CrossValidation => "by cross-validation",
        From::Default => "default: no data to fit it on",
    };
    let at = evaluation.threshold.in_scope;
    let accepted = &evaluation.accepted;
    let part = |part: Option<f64>| part.map_or("-".to_owned(), share);
    let us = &evaluation.us;
    vec![
        row(
            "accuracy",
            figure(evaluation.accuracy),
            "top-1 accuracy on in-scope questions, before any threshold".to_owned(),
        ),
        row(
            "macro F1",
            figure(evaluation.macro_f1),
            "F1 averaged over routes, each weighted equally".to_owned(),
        ),
        row(
            "AUROC",
            figure(evaluation.oos_auroc),
            "chance that an in-scope question outscores an out-of-scope one".to_owned(),
        ),
        row(
            "F1",
            figure(evaluation.oos_f1),
            format!("out-of-scope detection at threshold {at:.3} ({from})"),
        ),
        row(
            "FPR95",
            figure(evaluation.fpr95),
            "out-of-scope questions accepted at 95 % in-scope recall".to_owned(),
        ),
        row(
            "ECE",
            figure(evaluation.ece),
            "expected calibration error of the confidences".to_owned(),
        ),
        row(
            "time",
            format!("{:.0} µs", evaluation.us_per_query),
            format!(
                "embedding {:.0}, other {:.0}; p99 {:.0}",
                us.encode, us.decide, us.p99
            ),
        ),
        row(
            "accepted",
            part(accepted.coverage),
            format!(
                "of in-scope questions at threshold {}, with {} precision",
                accepted.accept,
                part(accepted.precision)
            ),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_evaluation::figures::{Accepted, ConfusedPair, Counts, Microseconds, Threshold};
    use std::collections::BTreeMap;

    fn evaluation() -> Evaluation {
        Evaluation {
            conversations: None,
            accuracy: Some(0.95),
            macro_f1: Some(0.94),
            oos_auroc: None,
            oos_f1: None,
            fpr95: None,
            ece: Some(0.02),
            us_per_query: 41.0,
            us: Microseconds::default(),
            tier: "static",
            encoder: None,
            threshold: Threshold {
                in_scope: 0.5,
                from: From::CrossValidation,
            },
            accepted: Accepted {
                accept: 0.8,
                coverage: Some(0.9),
                precision: Some(0.975),
            },
            counts: Counts {
                lines: 3_100,
                in_scope: 3_000,
                out_of_scope: 100,
                routes: 150,
                examples: 15_000,
            },
            methods: BTreeMap::new(),
            confusions: vec![ConfusedPair {
                right: "a b".to_owned(),
                taken: None,
                count: 2,
            }],
            model: None,
        }
    }

    #[test]
    fn json_output_has_the_documented_metric_names() {
        let json = serde_json::to_value(evaluation()).unwrap();
        for name in [
            "accuracy",
            "macro_f1",
            "oos_auroc",
            "oos_f1",
            "fpr95",
            "ece",
            "us_per_query",
        ] {
            assert!(json.get(name).is_some(), "{name}");
        }
        assert_eq!(json["threshold"]["from"], "cross-validation");
    }

    #[test]
    fn text_output_explains_each_metric() {
        let text = text(&evaluation(), None, &Style::plain());
        for part in [
            "3,100 questions, 3,000 in scope, 150 routes; tier static, no sentence encoder",
            "0.9500",
            "90.0 %",
            "97.5 %",
            "a b       nobody",
        ] {
            assert!(text.contains(part), "no {part} in\n{text}");
        }
    }
}
