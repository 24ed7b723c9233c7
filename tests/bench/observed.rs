//! The cost of metering and tracing, and the views' requests with many agents.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, Setup};
use serde_json::json;

use crate::agent::{self, Agent};
use crate::load::{Load, StopCondition, Target};
use crate::table::{Cell, Table};
use crate::timing::Times;
use crate::{Settings, process};

/// Measures metering, tracing and views.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let mut table = Table::new("Metering, tracing and views", &["measure", "value"]);
    let scale = if settings.quick { 1 } else { 10 };
    for (name, value) in [first_token(scale)?, tracing(scale)?, views(scale)?].concat() {
        table.row([Cell::text(name), Cell::Number(value, 2)]);
    }
    Ok(vec![table])
}

fn median_ms(nanoseconds: Vec<u32>) -> f64 {
    Times::of(nanoseconds).median().as_secs_f64() * 1e3
}

fn first_token(scale: u32) -> Result<Vec<(&'static str, f64)>> {
    let provider = Scripted::start(|_, reply| {
        reply.head(200, &[("content-type", "text/event-stream")]);
        reply.write("data: {\"choices\":[{}],\"usage\":{\"prompt_tokens\":1}}\n\ndata: [DONE]\n\n");
    });
    let yaml = format!(
        "reservations: estimate\nproviders: {{ p: {{ url: '{}/v1', models: [m] }} }}",
        provider.url
    );
    let mesh = Mesh::with(Setup {
        yaml,
        ..Setup::default()
    });
    let request = |turns: usize, text: &str| {
        let messages = vec![json!({ "role": "user", "content": text }); turns];
        json!({ "model": "m", "stream": true, "messages": messages }).to_string()
    };
    let long = request(400, &"Read the file, and run its tests. ".repeat(29));
    let [direct, metered] = first_token_ms(&provider, &mesh, &request(1, "hello"), 100 * scale)?;
    let [long_direct, long_metered] = first_token_ms(&provider, &mesh, &long, 10 * scale)?;
    Ok(vec![
        ("first token, direct, p50 ms", direct),
        ("first token, metered, p50 ms", metered),
        ("first token of 400 KB, direct, p50 ms", long_direct),
        ("first token of 400 KB, metered, p50 ms", long_metered),
    ])
}

/// The median times to the first token, directly and through the mesh.
fn first_token_ms(provider: &Scripted, mesh: &Mesh, body: &str, calls: u32) -> Result<[f64; 2]> {
    let mut sides =
        [Client::new(&provider.url, None), mesh.client()].map(|client| (client, Vec::new()));
    for _ in 0..calls {
        for (client, times) in &mut sides {
            let began = Instant::now();
            let mut stream = client
                .request("POST", "/v1/chat/completions")
                .header("content-type", "application/json")
                .body(body)
                .open();
            ensure!(
                stream.status == 200 && stream.try_event()?.is_some(),
                "no token"
            );
            times.push(began.elapsed().as_nanos().try_into()?);
            while stream.try_event()?.is_some() {}
        }
    }
    Ok(sides.map(|(_, times)| median_ms(times)))
}

fn tracing(scale: u32) -> Result<Vec<(&'static str, f64)>> {
    let agent = Agent::start()?;
    let collector = Scripted::start(|_, reply| reply.head(200, &[]));
    let on = vec![(
        "OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(),
        collector.url.clone(),
    )];
    let mut sides = [Vec::new(), on].map(|env| {
        (
            Mesh::with(Setup {
                env,
                ..Setup::default()
            }),
            Duration::ZERO,
            0,
        )
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    for _ in 0..scale {
        for (mesh, cpu, requests) in &mut sides {
            mesh.client()
                .post("/v1/agents", &agent.registration(agent::NAME)?);
            let target = Target::message(
                mesh.url().trim_start_matches("http://"),
                &format!("/agents/{}", agent::NAME),
                Some(&mesh.token(&[])),
            );
            let before = process::cpu(mesh.pid()).context("no processor time")?;
            let round = runtime.block_on(async {
                Load::open(&target, 32)
                    .await?
                    .run(StopCondition::Time(Duration::from_secs(1)))
                    .await
            })?;
            // Spans are exported, and the trail is read for the status, after the calls.
            std::thread::sleep(Duration::from_millis(1200));
            *cpu += process::cpu(mesh.pid())
                .unwrap_or_default()
                .saturating_sub(before);
            *requests += round.nanoseconds.len();
        }
    }
    let [off, on] = sides.map(|(_, cpu, requests)| cpu.as_secs_f64() * 1e6 / requests as f64);
    Ok(vec![
        ("CPU a call, tracing off, µs", off),
        ("CPU a call, all sampled, µs", on),
        ("CPU added by tracing, %", (on / off - 1.0) * 100.0),
    ])
}

fn views(scale: u32) -> Result<Vec<(&'static str, f64)>> {
    let agent = Agent::start()?;
    let mesh = Mesh::start();
    let client = mesh.client();
    for number in 0..1000 * scale {
        let added = client.post(
            "/v1/agents",
            &agent.registration(&format!("agent-{number}"))?,
        );
        ensure!(added.status < 300, "{}", added.text());
    }
    let time = |path: &str| {
        let once = |_| {
            // Longer than a status is reused for.
            std::thread::sleep(Duration::from_millis(600));
            let began = Instant::now();
            ensure!(client.get(path).status == 200, "`{path}` failed");
            Ok(began.elapsed().as_nanos().try_into()?)
        };
        (0..5).map(once).collect::<Result<_>>().map(median_ms)
    };
    Ok(vec![
        ("agents", f64::from(1000 * scale)),
        ("GET /v1/status, ms", time("/v1/status")?),
        ("GET /v1/agents, ms", time("/v1/agents")?),
    ])
}
