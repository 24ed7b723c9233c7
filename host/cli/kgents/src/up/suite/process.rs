//! One process of the suite, which serves one component.

use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};

use crate::up::gateway_variables::reachable;

/// Every Spin runtime serves this once its components are compiled.
const HEALTH_PATH: &str = "/.well-known/spin/health";
/// How often a starting process is probed.
const POLL_EVERY: Duration = Duration::from_millis(25);
/// How long a process gets to exit. The nucleus has already drained the calls.
const STOP_MAX: Duration = Duration::from_secs(2);

/// An address for a process that is started later. Spin does not accept port 0.
pub struct Reservation {
    pub address: SocketAddr,
    /// On Linux a bound socket that does not listen keeps the port from being assigned again, and
    /// still lets the process bind it.
    _socket: Option<TcpSocket>,
}

impl Reservation {
    /// Fails if the address is in use.
    pub fn new(address: SocketAddr) -> std::io::Result<Self> {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4(),
            SocketAddr::V6(_) => TcpSocket::new_v6(),
        }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok(Self {
            address: socket.local_addr()?,
            _socket: cfg!(target_os = "linux").then_some(socket),
        })
    }
}

/// A running process. Dropping it kills its group, since `spin up` serves from a child.
pub struct Process {
    child: Child,
    group: Option<Pid>,
    address: SocketAddr,
}

impl Process {
    /// Starts `command` in a process group of its own. Ctrl-C then reaches only the nucleus, which
    /// needs the suite until it has drained its calls.
    pub fn start(mut command: Command, address: SocketAddr) -> std::io::Result<Self> {
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.process_group(0);
        #[cfg(target_os = "linux")]
        {
            // Without this, a killed nucleus would leave a process that holds the mesh's port.
            let end_with_parent = || {
                rustix::process::set_parent_process_death_signal(Some(Signal::TERM))
                    .map_err(Into::into)
            };
            // SAFETY: the closure makes one system call, and does not allocate.
            #[expect(unsafe_code, reason = "the signal must be set between fork and exec")]
            unsafe {
                command.pre_exec(end_with_parent)
            };
        }
        let child = command.spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        Ok(Self {
            child,
            group,
            address,
        })
    }

    /// Waits until the process serves, or returns how it ended. Compiling may take minutes.
    pub(super) async fn serving(&mut self) -> Result<(), String> {
        let url = format!("http://{}", reachable(self.address));
        let client = kgents_client::Client::new(&url).map_err(|error| error.to_string())?;
        let probe = async {
            while client.text(HEALTH_PATH).await.is_err() {
                tokio::time::sleep(POLL_EVERY).await;
            }
        };
        tokio::select! {
            () = probe => Ok(()),
            ended = self.ended() => Err(ended),
        }
    }

    /// Waits until the process ends, and describes how.
    pub async fn ended(&mut self) -> String {
        let status: std::io::Result<ExitStatus> = self.child.wait().await;
        status.map_or_else(|error| error.to_string(), |status| status.to_string())
    }

    /// Sends SIGTERM, and waits briefly.
    pub async fn stop(mut self) {
        if let Some(pid) = self.group.filter(|_| self.child.id().is_some()) {
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = tokio::time::timeout(STOP_MAX, self.child.wait()).await;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that no process is left.
        let _ = self
            .group
            .map(|group| kill_process_group(group, Signal::KILL));
    }
}
