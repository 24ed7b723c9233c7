//! `kgents demo`: starts a temporary mesh, sends it A2A requests, shows each decision,
//! verifies the audit trail and cleans up. Every step checks its result, so the demo is also
//! a smoke test. `scenario` lists the steps.

// `println!` panics on a closed pipe, as with `| head`. `output` does not.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod agents;
mod clusters;
mod commands;
mod folder;
mod history;
mod live;
mod process;
mod reporter;
mod requests;
mod scenario;
mod sidecars;
mod terminate;

use std::time::Instant;

use kgents_types::error_chain;
use serde::Serialize;

use folder::Folder;
use kgents_cli_args::DemoArgs;
use kgents_cli_base::Context;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Format, Style};
use kgents_cli_base::signal::shutdown_signal;
use kgents_config::templates;
use kgents_config::values::Address;
use process::MeshProcess;
use reporter::{Reporter, Step, milliseconds};
use scenario::RunInfo;

/// The default listen address of the demo's mesh: any free loopback port.
const LISTEN: &str = "127.0.0.1:0";
/// The policy for all callers, in addition to those that `agents add` writes.
const VISITORS: (&str, &str) = ("visitors.cedar", include_str!("visitors.cedar"));

/// The demo's result in JSON or YAML output.
#[derive(Serialize)]
struct Report<'a> {
    ok: bool,
    #[serde(flatten)]
    facts: &'a RunInfo,
    steps: &'a [Step],
    took_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<String>,
}

async fn serve_agent(listen: Address, context: &Context) -> Result<Exit, Failure> {
    let failed = |error: std::io::Error| {
        let message = format!("cannot listen on {}: {error}", listen.get());
        Failure::new(Exit::Failed, "ADDRESS", message)
    };
    let listener = tokio::net::TcpListener::bind(listen.get()).await;
    let agent = std::sync::Arc::new(agents::Calc);
    let server = agents::open_on(agent, listener.map_err(failed)?).map_err(failed)?;
    let card = server.card_url();
    let shown = serde_json::json!({ "card": card });
    let signal = shutdown_signal();
    context
        .output
        .show_next(&shown, |_| format!("the agent's card is at {card}"));
    signal.await;
    server.close().await;
    Ok(Exit::Done)
}

/// Runs the demo. `reflex` is the compiled `reflexes/deny-secrets.yaml`.
///
/// # Errors
/// When the mesh does not start, or the demo is interrupted. A failed step instead returns exit
/// code 1.
pub async fn run(args: &DemoArgs, reflex: &[u8], context: &Context) -> Result<Exit, Failure> {
    if let Some(listen) = args.listen.filter(|_| args.agent) {
        return serve_agent(listen, context).await;
    }
    let began = Instant::now();
    let folder = Folder::make(args.keep).map_err(|error| {
        let message = format!("cannot create the demo folder: {error}");
        Failure::new(Exit::Failed, "DEMO_FOLDER", message)
    })?;
    let mut reporter = Reporter::new(context.output);
    let mut facts = RunInfo::default();
    let operator = context.environment.operator();
    if args.live {
        let result = tokio::select! {
            biased;
            () = shutdown_signal() => Ok(Exit::Done),
            result = live::run(&folder, &operator, context) => result,
        };
        return result;
    }
    let result = match args.clusters {
        None => one_mesh(args, reflex, context, &folder, &mut reporter, &mut facts).await,
        Some(count) => tokio::select! {
            biased;
            () = shutdown_signal() => Err(interrupted()),
            result = clusters::run(&mut reporter, count.into(), &folder, &operator) => result,
        },
    };
    print_folder(&folder, context);
    result?;
    let report = Report {
        ok: reporter.steps().iter().all(|step| step.ok),
        facts: &facts,
        steps: reporter.steps(),
        took_ms: milliseconds(began.elapsed()),
        folder: folder
            .is_kept()
            .then(|| folder.path().display().to_string()),
    };
    context
        .output
        .show(&report, |style| summary(&report, context, style));
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

async fn one_mesh(
    args: &DemoArgs,
    reflex: &[u8],
    context: &Context,
    folder: &Folder,
    reporter: &mut Reporter,
    facts: &mut RunInfo,
) -> Result<(), Failure> {
    write_mesh(folder, &context.environment.operator())?;
    let listen = match args.listen {
        Some(listen) => listen,
        None => LISTEN
            .parse::<Address>()
            .map_err(|error| Failure::new(Exit::Failed, "DEMO_START", error.to_string()))?,
    };
    let demo_context = Context {
        output: context.output,
        data_dir: folder.data(),
        remote: None,
        environment: context.environment.clone(),
    };
    let refunds = if args.sidecars {
        None
    } else {
        scenario::components::deploy_reflex(folder, reflex)?;
        Some(scenario::delegation::prepare(folder).await?)
    };
    let signal = shutdown_signal();
    // Dropping `mesh` kills the process, so it is owned outside the cancellable scenario.
    let mut mesh = if args.spin {
        MeshProcess::start_with_suite(folder, &listen)?
    } else {
        MeshProcess::start(folder, &listen)?
    };
    let result = tokio::select! {
        biased;
        () = signal => Err(interrupted()),
        result = async {
            match &refunds {
                None => sidecars::run(reporter, facts, &mut mesh, &demo_context, folder).await,
                Some(refunds) => {
                    scenario::run(reporter, facts, &mut mesh, &demo_context, folder, refunds).await
                }
            }
        } => result,
    };
    if result.is_err() {
        let _ = mesh.stop().await;
    }
    result
}

/// Writes the default mesh folder and the visitors' policy.
fn write_mesh(folder: &Folder, operator: &str) -> Result<(), Failure> {
    let (name, text) = VISITORS;
    templates::write(&folder.mesh(), operator, false)
        .and_then(|_| templates::put(&folder.mesh().join("policies").join(name), text))
        .map_err(|error| Failure::new(Exit::Failed, "DEMO_FOLDER", error_chain(&error)))
}

fn interrupted() -> Failure {
    Failure::new(
        Exit::Failed,
        "INTERRUPTED",
        "the demo was interrupted and its mesh was stopped",
    )
}

fn print_folder(folder: &Folder, context: &Context) {
    if !folder.is_kept() || context.output.format != Format::Text {
        return;
    }
    let mesh = folder.mesh();
    let data = folder.data();
    context.output.write(&format!(
        "\nfiles kept in {}; read the audit trail, or start the mesh again:\n  kgents audit \
         tail --data {data}\n  kgents up {mesh} --data {data}",
        folder.path().display(),
        mesh = mesh.display(),
        data = data.display(),
    ));
}

fn summary(report: &Report<'_>, context: &Context, style: &Style) -> String {
    let bad = report.steps.iter().filter(|step| !step.ok).count();
    let verdict = match bad {
        0 => style.green(&format!("all {} steps passed", report.steps.len())),
        _ => style.red(&format!("{bad} of {} steps failed", report.steps.len())),
    };
    let mut facts = vec![format!("{:.1} s total", report.took_ms / 1000.0)];
    if let Some(first_ms) = report.facts.first_answer_ms {
        facts.push(format!(
            "first response {:.2} s after the start",
            first_ms / 1000.0
        ));
    }
    let mut text = format!(
        "\n{verdict} {}",
        style.dim(&format!("({})", facts.join(", ")))
    );
    if report.facts.encoder.is_none() && report.facts.first_answer_ms.is_some() {
        text.push_str(&format!(
            "\n{} requests were routed by keywords only; `kgents encoder install` adds routing by \
             meaning",
            style.cyan("hint:")
        ));
    }
    if let Some(line) = context.environment.path_export() {
        text.push_str(&format!("\n\nto run this binary as `kgents`:\n  {line}"));
    }
    text
}
