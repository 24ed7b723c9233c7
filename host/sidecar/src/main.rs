//! `kgents-sidecar`: runs the exchange beside one agent, over a snapshot of cards and policies.
//!
//! The agent calls it on loopback without a token. The sidecar routes, authorizes, forwards and
//! audits with the same code and deciders as the nucleus. It is a preview: it reads its snapshot
//! once, and has no budgets, reflexes, trained model or admin API.
//!
//! Invariant: it links no compiler, database, trainer or OCI client. Build it alone, with
//! `cargo build --release -p kgents-sidecar`, since a workspace build unifies features.

mod audit;
mod catalog;
mod local;
mod snapshot;
mod wiring;

use anyhow::{Context as _, ensure};
use clap::Parser;
use kgents_server::serve::GRACE;
use snapshot::Snapshot;
use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

/// Route, authorize and audit the outbound calls of one agent (preview)
#[derive(Parser)]
#[command(version)]
struct Args {
    /// JSON file with this agent's identity, the agent cards and the policies
    #[arg(long, value_name = "FILE")]
    snapshot: PathBuf,
    /// Folder with the precompiled router and policy deciders
    #[arg(long, value_name = "DIR")]
    deciders: PathBuf,
    /// Folder for the audit log and its keys
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Loopback address on which the agent calls the sidecar
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8422")]
    listen: SocketAddr,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .init();
    ensure!(
        args.listen.ip().is_loopback(),
        "`--listen {}` is not a loopback address; every caller acts as the agent, so use 127.0.0.1",
        args.listen
    );
    let snapshot = Snapshot::read(&args.snapshot)?;
    let listener = TcpListener::bind(args.listen)
        .await
        .with_context(|| format!("cannot listen on {}", args.listen))?;
    let address = listener.local_addr()?;
    let log = audit::open(&args.data, &snapshot.cluster)?;
    let handler = Arc::new(wiring::handler(
        snapshot,
        &args.deciders,
        log.clone(),
        address,
    )?);

    let mut terminate = signal(SignalKind::terminate())?;
    let (stop, stopping) = tokio::sync::watch::channel(false);
    let exchange = handler.exchange.clone();
    let mut serving = tokio::spawn(handler.serve(listener, stopping));
    println!("listening on http://{address}");
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    stop.send_replace(true);
    if timeout(GRACE, &mut serving).await.is_err() {
        exchange.cut_off();
        serving.await?;
    }
    exchange.dial.close_servers().await;
    log.close().await.context("cannot close the audit log")
}
