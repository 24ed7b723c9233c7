//! Runs the programs of local MCP servers.
//!
//! Each server has one process that always runs. It lists the tools and answers probes, and gets
//! calls only if the server is `shared`. Otherwise each user's first call starts her own process.
//!
//! Reading order: this file, `user_client`, `choice`, `pool`, `process`, `spawn`, `access`, `home`,
//! `confinement`, `roots`.

mod access;
mod choice;
mod confinement;
mod home;
mod pool;
mod process;
mod roots;
mod spawn;
mod user_client;

pub use access::{FilePolicy, ProgramPaths, resolved};
pub use confinement::{Confinement, starts_container};
pub(super) use pool::ProcessPool;
pub use pool::{PROCESS_IDLE, PROCESSES_MAX, ProgramSettings};
pub(super) use spawn::{Site, SpawnError};
pub(super) use user_client::UserClient;

use super::child::{Launch, StdioTransport};
use super::launch::LastOutput;
use super::multiplexer::Audience;
use super::sent_secrets::Sent;
use choice::Owner;
use futures_util::future::join_all;
use kgents_mcp::ask::Client;
use kgents_mcp::remote::Remote;
use kgents_types::resources::Program;
use parking_lot::Mutex;
use process::{Process, Usage};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A server that the mesh starts.
pub(super) struct ProgramServer {
    /// Differs for each configuration of a server.
    id: u64,
    name: String,
    program: Program,
    pool: Arc<ProcessPool>,
    output: Arc<LastOutput>,
    sent: Arc<Sent>,
    /// The process that always runs.
    transport: StdioTransport,
    /// Its client.
    pub remote: Remote,
    /// The client capabilities that it is initialized with.
    told: Client,
    /// Set when the server is removed or reconfigured.
    is_replaced: AtomicBool,
}

impl ProgramServer {
    /// Starts nothing yet. Each start of the process that always runs notifies `started`.
    pub fn new(
        name: &str,
        program: Program,
        pool: &Arc<ProcessPool>,
        started: watch::Sender<()>,
        output: Arc<LastOutput>,
        sent: Arc<Sent>,
    ) -> Self {
        let folder = if program.shared { "shared" } else { "lists" };
        let told = Client::with_elicitation();
        let transport = StdioTransport::new(Launch {
            name: name.to_owned(),
            program: program.clone(),
            site: pool.site(name, Some(folder)),
            client: told.clone(),
            audience: Audience::ManyUsers,
            started,
            output: Arc::clone(&output),
            sent: Arc::clone(&sent),
        });
        Self {
            id: pool.new_id(),
            name: name.to_owned(),
            program,
            pool: Arc::clone(pool),
            output,
            sent,
            remote: Remote::new(Arc::new(transport.clone())),
            transport,
            told,
            is_replaced: AtomicBool::new(false),
        }
    }

    /// A process for `owner` that has not started yet.
    fn process(&self, owner: Owner, client: &Client) -> Process {
        let (audience, info) = match owner {
            Owner::Lists => (Audience::ManyUsers, None),
            _ => (Audience::OneUser, client.info.clone()),
        };
        let user = owner.user().map(str::to_owned);
        let folder = owner.folder_key().as_deref().map(pool::folder_name);
        let transport = StdioTransport::new(Launch {
            name: self.name.clone(),
            program: self.program.clone(),
            site: Site {
                user,
                ..self.pool.site(&self.name, folder.as_deref())
            },
            client: Client {
                capabilities: client.capabilities.clone(),
                info,
                ..Client::default()
            },
            audience,
            started: watch::Sender::default(),
            output: Arc::clone(&self.output),
            sent: Arc::clone(&self.sent),
        });
        Process {
            id: self.pool.new_id(),
            server: self.id,
            owner,
            told: user_client::capabilities(client),
            remote: self.remote.of_same_program(Arc::new(transport.clone())),
            transport,
            rooted_for: std::sync::OnceLock::new(),
            suspended: Mutex::default(),
            usage: Mutex::new(Usage {
                requests: 0,
                last: Instant::now(),
            }),
        }
    }

    /// The end of what its processes have written to standard error.
    pub fn last_output(&self) -> String {
        self.output.tail()
    }

    /// Forgets what the process that always runs has printed.
    pub fn forget_output(&self) {
        self.transport.forget_output();
    }

    /// Stops all its processes. The next request starts a new one.
    pub async fn stop(&self, why: &str) {
        let of_users = self.pool.stop(|process| process.server == self.id);
        tokio::join!(of_users, self.transport.stop(why));
    }

    /// Restarts the process that always runs if it hangs, and any process whose secrets have changed.
    pub async fn check(&self, timeout: Duration) {
        self.transport.stop_if_hung(timeout).await;
        let transports: Vec<StdioTransport> = {
            let pool = self.pool.lock();
            let on_demand = pool.of_server(self.id).map(|one| &one.transport);
            on_demand.chain([&self.transport]).cloned().collect()
        };
        let transports = transports.iter();
        join_all(transports.map(|transport| transport.stop_if_secrets_changed(timeout))).await;
    }
}

/// A registered [`ProgramServer`]. Dropping it stops the users' processes once their calls end.
pub(super) struct Registration(pub Arc<ProgramServer>);

impl Drop for Registration {
    fn drop(&mut self) {
        let server = &self.0;
        server.is_replaced.store(true, Ordering::SeqCst);
        server.pool.remove(|process| process.server == server.id);
        server.pool.changes.send_replace(());
    }
}
