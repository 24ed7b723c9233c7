//! `kgents router model`: shows the active routing model and its metrics.

use kgents_learning::{Calibrated, Report, RouteReport, TierReport};
use serde::{Deserialize, Serialize};

use super::{count, share};
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe, table};

/// How many skills the text output shows. JSON output has all.
const WEAKEST_SHOWN: usize = 10;

/// The admin listener's `/model` response.
#[derive(Deserialize, Serialize)]
struct Learning {
    /// The `state` label of the metric `kgents_router_model_state`.
    state: String,
    /// Why the newest model is not active.
    problem: Option<String>,
    /// The active model.
    model: Option<Report>,
}

pub async fn run(context: &Context) -> Result<Exit, Failure> {
    let page = context.mesh()?.admin("/model").await?;
    let learning: Learning = serde_json::from_str(&page).map_err(|error| {
        let message = format!("cannot parse the mesh's model report: {error}");
        Failure::new(Exit::Failed, "MODEL", message)
            .hint("restart the mesh with this version of kgents")
    })?;
    let columns = context.output.columns;
    context
        .output
        .show(&learning, |style| text(&learning, columns, style));
    Ok(Exit::Done)
}

fn text(learning: &Learning, columns: Option<usize>, style: &Style) -> String {
    let mut parts = vec![match &learning.model {
        Some(model) => headline(model, style),
        None => "no active model: routing uses search only".to_owned(),
    }];
    if let Some(problem) = &learning.problem {
        parts.push(style.yellow(&format!(
            "the newest model is not active: {}",
            safe(problem)
        )));
    } else if learning.state != "learnt" {
        parts.push(style.dim("training is in progress"));
    }
    if let Some(model) = &learning.model {
        let plain = |_: usize, _: usize, cell: &str| cell.to_owned();
        let head = ["TIER", "HELD OUT", "ACCURACY", "MACRO F1", "AUROC", "ECE"];
        parts.push(table(style, columns, &head, &tiers(model), plain));
        let weakest = weakest(model);
        if !weakest.is_empty() {
            let head = ["AGENT", "SKILL", "CORRECT", "MOST CONFUSED WITH"];
            parts.push(table(style, columns, &head, &weakest, plain));
        }
    }
    parts.join("\n\n")
}

fn headline(model: &Report, style: &Style) -> String {
    let calibrated = match model.calibrated {
        Calibrated::Shipped => "with the built-in defaults (too few examples to hold out)",
        Calibrated::Folds => "by cross-validation",
        Calibrated::Lines => "on labeled questions",
    };
    let mut text = format!(
        "model {}: {} training texts for {} skills, {} of them with examples\ncalibrated \
         {calibrated}",
        style.bold(&safe(&model.version)),
        count(model.lines),
        count(model.routes),
        count(model.taught),
    );
    if model.changes > 0 {
        let changes = count(model.changes);
        text.push_str(&format!(
            "; incremental updates since it was measured: {changes}"
        ));
    }
    text
}

fn tiers(model: &Report) -> Vec<Vec<String>> {
    let row = |(name, tier): (&str, &TierReport)| {
        let figures = [tier.accuracy, tier.macro_f1, tier.oos_auroc, tier.ece];
        let figures = figures.map(|one| one.map_or("-".to_owned(), |one| format!("{one:.4}")));
        let row = [name.to_owned(), count(tier.in_scope)].into_iter();
        row.chain(figures).collect()
    };
    let sentences = model.sentences.iter().map(|tier| ("sentences", tier));
    let all = sentences.chain([("words", &model.words)]);
    all.map(row).collect()
}

/// Returns the skills whose held-out examples were misrouted most often.
fn weakest(model: &Report) -> Vec<Vec<String>> {
    let right = |route: &RouteReport| route.right as f64 / route.held_out as f64;
    let routes = model.by_route.iter();
    let mut weak: Vec<_> = routes.filter(|one| one.right < one.held_out).collect();
    weak.sort_by(|one, other| right(one).total_cmp(&right(other)));
    let row = |route: &RouteReport| {
        let other = route.taken_by.as_ref();
        vec![
            safe(&route.agent),
            safe(&route.skill),
            format!("{} of {}", share(right(route)), count(route.held_out)),
            other.map_or_else(String::new, |other| safe(&other.agent)),
        ]
    };
    weak.into_iter().take(WEAKEST_SHOWN).map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mesh_without_a_model_says_why() {
        let learning = Learning {
            state: "too-large".to_owned(),
            problem: Some("5,000 routes".to_owned()),
            model: None,
        };
        assert_eq!(
            text(&learning, None, &Style::plain()),
            "no active model: routing uses search only\n\nthe newest model is not active: 5,000 routes"
        );
    }
}
