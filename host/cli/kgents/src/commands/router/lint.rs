//! `kgents router lint`: reports routing problems in agent cards.

use std::sync::Arc;

use kgents_evaluation::lint::{Finding, Kind, Lint};
use kgents_evaluation::{AllowAll, Plan, Tier, Trial, lint};

use super::{Progress, agents, count, encoder, failed, mesh_dir, router, share};
use crate::cli::LintArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe};

pub async fn run(args: &LintArgs, context: &Context) -> Result<Exit, Failure> {
    let progress = Progress::default();
    let cards = args.cards.as_ref();
    let cards = cards.map(|file| context.environment.current_dir.join(file));
    let (agents, input) = agents(None, cards.as_deref(), context).await?;
    let mesh_dir = mesh_dir(cards.is_none(), context);
    let encoder = encoder(Tier::Full, mesh_dir.as_deref(), context);
    let plan = Plan {
        agents,
        training_input: input,
        tier: Tier::Full,
        encoder: encoder.map_err(|error| failed(&error))?,
        router: router(mesh_dir.as_deref(), context)?,
        policy: Arc::new(AllowAll::default()),
        calibrate: &[],
    };
    let trial = Trial::open(plan, &progress).map_err(|error| failed(&error))?;
    let mut found = lint(&trial, &progress);
    progress.finish();
    if args.cards.is_none() {
        // The built-in cards are constants that tests validate, so this cannot fail.
        let built_in = kgents_nucleus::builtin_agents::cards().unwrap_or_default();
        let built_in: Vec<&str> = built_in.iter().map(|(name, _)| name.as_str()).collect();
        found.ignore_agents(&built_in);
    }
    context.output.show(&found, |style| text(&found, style));
    let is_failed = args.strict && !found.findings.is_empty();
    Ok(if is_failed { Exit::Failed } else { Exit::Done })
}

fn text(lint: &Lint, style: &Style) -> String {
    let mut lines: Vec<String> = lint
        .findings
        .iter()
        .map(|finding| finding_text(finding, style))
        .collect();
    if let Some(why) = &lint.unlearnt {
        lines.push(style.yellow(&format!("examples were not compared: {}", safe(why))));
    }
    let mut last = format!(
        "{} agents with {} skills: ",
        count(lint.agents),
        count(lint.skills)
    );
    last.push_str(&match lint.findings.len() {
        0 => style.green("no problems"),
        1 => style.yellow("1 problem"),
        many => style.yellow(&format!("{} problems", count(many))),
    });
    if let Some(accuracy) = lint.accuracy {
        let accuracy = share(accuracy);
        last.push_str(&format!("; {accuracy} accuracy on held-out card text"));
    }
    lines.push(last);
    lines.join("\n")
}

fn finding_text(finding: &Finding, style: &Style) -> String {
    let skill = finding.skill.as_deref();
    let skill = skill.map_or_else(String::new, |skill| format!(" ({skill})"));
    let kind = match finding.kind {
        Kind::NoSkills | Kind::Unreadable | Kind::OutOfReach => style.red(name(finding.kind)),
        Kind::Alike | Kind::Contradiction | Kind::NoName | Kind::FewExamples => {
            style.yellow(name(finding.kind))
        }
    };
    format!(
        "{kind}  {}{}: {}\n  {} {}",
        style.bold(&safe(&finding.agent)),
        safe(&skill),
        safe(&finding.what),
        style.cyan("fix:"),
        safe(&finding.fix)
    )
}

const fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::NoSkills => "no skills",
        Kind::Unreadable => "unreadable",
        Kind::OutOfReach => "out of reach",
        Kind::Alike => "alike",
        Kind::Contradiction => "contradiction",
        Kind::NoName => "no name",
        Kind::FewExamples => "few examples",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_shown_with_its_fix() {
        let mut lint = Lint {
            agents: 2,
            skills: 3,
            encoder: None,
            accuracy: Some(0.912),
            unlearnt: None,
            findings: vec![Finding {
                kind: Kind::OutOfReach,
                agent: "atlas".to_owned(),
                skill: Some("plan".to_owned()),
                other: Some("b".to_owned()),
                what: "3 of its 4 examples go to `b`".to_owned(),
                fix: "add examples".to_owned(),
            }],
        };
        assert_eq!(
            text(&lint, &Style::plain()),
            "out of reach  atlas (plan): 3 of its 4 examples go to `b`\n  fix: add examples\n\
             2 agents with 3 skills: 1 problem; \
             91.2 % accuracy on held-out card text"
        );
        lint.findings.clear();
        lint.accuracy = None;
        assert_eq!(
            text(&lint, &Style::plain()),
            "2 agents with 3 skills: no problems"
        );
    }
}
