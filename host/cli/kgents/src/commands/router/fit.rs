//! `kgents router fit`: finds the threshold for a target precision.

use kgents_evaluation::fit;
use kgents_evaluation::fit::{Fit, ThresholdMetrics};
use kgents_evaluation::lines::check_single;

use super::{Bench, Progress, count, failed, share};
use crate::cli::FitArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::Style;

pub async fn run(args: &FitArgs, context: &Context) -> Result<Exit, Failure> {
    let progress = Progress::default();
    let bench = Bench::open(args.questions(), &args.routes, context, &progress).await?;
    if let Some(file) = args.questions() {
        check_single(file, &bench.data, "`router fit`").map_err(|error| failed(&error.into()))?;
    }
    let held_out = args.questions().is_none();
    let target = args.target_precision;
    let fitted = fit(&bench.trial, &bench.data, held_out, target, &progress);
    progress.finish();
    let fitted = fitted.map_err(|error| failed(&error))?;
    context.output.show(&fitted, |style| text(&fitted, style));
    let reached = fitted.accept.is_some();
    Ok(if reached { Exit::Done } else { Exit::Failed })
}

fn text(fit: &Fit, style: &Style) -> String {
    let target = share(fit.target_precision);
    let mut lines = Vec::new();
    match &fit.mesh_yaml {
        Some(yaml) => {
            lines.push(format!("for {target} precision, add to mesh.yaml:"));
            let indented = yaml.lines().map(|line| format!("  {}", style.bold(line)));
            lines.extend(indented);
        }
        None => {
            lines.push(style.red(&format!("no threshold reaches {target}")));
            lines.push(format!(
                "{} add examples to the cards (`kgents router lint` shows which), or lower the \
                 target",
                style.cyan("hint:")
            ));
        }
    }
    lines.push(String::new());
    lines.push(at(&fit.reached));
    if (fit.default.accept - fit.reached.accept).abs() > 1e-9 {
        lines.push(style.dim(&at(&fit.default)));
    }
    let warnings = fit.warnings.iter();
    lines.extend(warnings.map(|warning| format!("{} {warning}", style.yellow("warning:"))));
    lines.join("\n")
}

fn at(figures: &ThresholdMetrics) -> String {
    let part = |part: Option<f64>, (low, high): (f64, f64)| {
        let part = part.map_or("-".to_owned(), share);
        format!("{part} ({} to {})", share(low), share(high))
    };
    format!(
        "at {}: {} of {} accepted questions correct, precision {}; coverage {}",
        figures.accept,
        count(figures.right),
        count(figures.accepted),
        part(figures.precision, figures.precision_interval),
        part(figures.coverage, figures.coverage_interval),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(accept: f64) -> ThresholdMetrics {
        ThresholdMetrics {
            accept,
            accepted: 1_000,
            right: 960,
            accepted_in_scope: 990,
            in_scope: 1_100,
            precision: Some(0.96),
            precision_interval: (0.946, 0.970),
            coverage: Some(0.9),
            coverage_interval: (0.881, 0.916),
        }
    }

    #[test]
    fn the_setting_is_shown_with_its_coverage() {
        let mut fit = Fit {
            target_precision: 0.95,
            accept: Some(0.734),
            reached: figures(0.734),
            default: figures(0.8),
            mesh_yaml: Some("thresholds:\n  accept: 0.734\n".to_owned()),
            warnings: vec!["few lines".to_owned()],
        };
        assert_eq!(
            text(&fit, &Style::plain()),
            "for 95.0 % precision, add to mesh.yaml:\n  thresholds:\n    accept: 0.734\n\n\
             at 0.734: 960 of 1,000 accepted questions correct, precision 96.0 % (94.6 % to 97.0 %); \
             coverage 90.0 % (88.1 % to 91.6 %)\n\
             at 0.8: 960 of 1,000 accepted questions correct, precision 96.0 % (94.6 % to 97.0 %); \
             coverage 90.0 % (88.1 % to 91.6 %)\n\
             warning: few lines"
        );
        fit.accept = None;
        fit.mesh_yaml = None;
        let text = text(&fit, &Style::plain());
        assert!(
            text.starts_with("no threshold reaches 95.0 %\nhint:"),
            "{text}"
        );
    }

    #[test]
    fn the_suggested_setting_is_valid_in_mesh_yaml() {
        let yaml = "thresholds:\n  accept: 0.734\n";
        let read: crate::config::MeshFile = crate::config::read::parse(yaml).unwrap();
        assert!((read.thresholds.accept - 0.734).abs() < 1e-6);
    }
}
