//! An rmcp server with the fixtures of the MCP conformance suite, for the stateful and stateless
//! revisions.
//!
//! Modules: [`fixtures`] (data), [`rounds`] (multi-round requests), [`work`] (tools), [`server`]
//! (handlers).

mod fixtures;
mod rounds;
mod server;
mod work;

use std::io::Write as _;
use std::sync::{Arc, Mutex};

use anyhow::Result;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rmcp::task_manager::TaskManager;
use rmcp::transport::streamable_http_server::session::local::LocalSessionManager;
use rmcp::transport::{StreamableHttpServerConfig, StreamableHttpService};
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use fixtures::Fixtures;
use rounds::Rounds;
use server::Server;

/// Serves on a free loopback port until stdin closes. Prints its URL as one line of JSON.
fn main() -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}/mcp", listener.local_addr()?);
        let server = Arc::new(Server {
            fixtures: Fixtures::read()?,
            rounds: Rounds::new()?,
            tasks: TaskManager::new(),
            listeners: Mutex::default(),
            next_listener: Default::default(),
        });
        let service = StreamableHttpService::new(
            move || Ok(Arc::clone(&server)),
            Arc::new(LocalSessionManager::default()),
            StreamableHttpServerConfig::default(),
        );
        println!("{}", json!({"url": url}));
        std::io::stdout().flush()?;
        let mut input = tokio::io::stdin();
        let mut ignored = [0; 64];
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let (stream, _) = accepted?;
                    let service = TowerToHyperService::new(service.clone());
                    tokio::spawn(async move {
                        let connection = Builder::new(TokioExecutor::new());
                        let _ = connection.serve_connection(TokioIo::new(stream), service).await;
                    });
                }
                read = input.read(&mut ignored) => {
                    if read? == 0 {
                        return Ok(());
                    }
                }
            }
        }
    })
}
