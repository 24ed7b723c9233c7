//! `kgents up --spin`: runs the gateway and the deciders beside the nucleus.
//!
//! Each has a process of its own. So the deciders, which have no authentication, are never behind
//! `--listen`, and open streams cannot take the instances that they need.

pub mod files;
mod process;
mod runtime;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::ValueEnum as _;
use kgents_mesh::{GatewayKeySource, SuiteAddresses};
use tokio::process::Command;

use super::gateway_variables::{Variables, variables};
use crate::cli::{LogFormat, UpArgs};
use crate::config::Config;
use crate::exit::{Exit, Failure};
use process::{Process, Reservation};
use runtime::Runtime;

/// The application's folder, below the data folder.
const APP_DIR: &str = "apps/suite";
const ANY_LOCAL_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The gateway and the deciders of one mesh. Dropping it kills them.
pub struct Suite {
    launcher: Launcher,
    nucleus: SocketAddr,
    gateway: Part,
    /// The secret that the gateway was started with.
    gateway_key: Option<String>,
    /// `None` if mesh.yaml names other deciders.
    deciders: Option<Part>,
}

/// One component, and its process once that is started.
struct Part {
    component: &'static str,
    reservation: Reservation,
    process: Option<Process>,
}

/// Builds the commands of the processes.
struct Launcher {
    runtime: Runtime,
    data_dir: PathBuf,
    log: LogFormat,
}

impl Suite {
    /// Chooses the runtime and reserves the addresses.
    ///
    /// # Errors
    /// If `--listen` is in use, or the mesh has TLS settings.
    pub fn prepare(config: &Config, args: &UpArgs) -> anyhow::Result<Self> {
        if config.mesh.tls.is_required() {
            let message = "the gateway serves only plain HTTP, but mesh.yaml sets `tls`";
            let hint = "start without --spin, or remove that key and end TLS at a proxy";
            return Err(Failure::new(Exit::Failed, "SUITE", message)
                .hint(hint)
                .into());
        }
        let part = |component, address| {
            let reservation = Reservation::new(address).map_err(|error| {
                super::failure(kgents_mesh::cannot_listen(address, "listen", &error))
            })?;
            Ok::<_, Failure>(Part {
                component,
                reservation,
                process: None,
            })
        };
        // A replacement runs in the nucleus, beside the suite's other deciders.
        let has_deciders = config.mesh.deciders.as_ref().is_none_or(|deciders| {
            deciders.urls().next().is_none() && deciders.replacements().next().is_some()
        });
        Ok(Self {
            launcher: Launcher {
                runtime: Runtime::find(),
                data_dir: std::path::absolute(&config.data_dir)?,
                log: args.log,
            },
            nucleus: args.nucleus_listen.map_or(ANY_LOCAL_PORT, |at| at.get()),
            gateway: part("gateway", config.mesh.listen.get())?,
            gateway_key: None,
            deciders: has_deciders
                .then(|| part("decide", ANY_LOCAL_PORT))
                .transpose()?,
        })
    }

    pub fn addresses(&self) -> SuiteAddresses {
        SuiteAddresses {
            gateway: self.gateway.reservation.address,
            nucleus: self.nucleus,
            deciders: self.deciders.as_ref().map(|part| part.reservation.address),
        }
    }

    /// Names the runtime, and says why if it is not Spin.
    pub fn runtime(&self) -> String {
        self.launcher.runtime.to_string()
    }

    /// Writes the application, and waits until the deciders serve. The data folder must be locked.
    pub async fn serve_deciders(&mut self, config: &Config) -> Result<(), Failure> {
        files::write_suite(&self.launcher.data_dir.join(APP_DIR), &[], true)?;
        tracing::info!(
            runtime = self.runtime(),
            "starting the suite; the first start compiles it"
        );
        let Some(deciders) = &mut self.deciders else {
            return Ok(());
        };
        // The application requires these variables, and the deciders see none of them.
        let unused = variables(config, SocketAddr::from((Ipv4Addr::LOCALHOST, 9)), "unused");
        deciders.serve(&self.launcher, &unused).await
    }

    /// Starts the gateway unless it runs with `key`, and waits until it serves. Safe to cancel.
    pub async fn serve_gateway(
        &mut self,
        config: &Config,
        nucleus: SocketAddr,
        key: &str,
    ) -> Result<(), Failure> {
        if self.gateway_key.as_deref() != Some(key) {
            self.gateway_key = None;
            if let Some(process) = self.gateway.process.take() {
                tracing::info!("restarting the gateway with a new key");
                process.stop().await;
            }
            self.gateway_key = Some(key.to_owned());
        }
        let variables = variables(config, nucleus, key);
        self.gateway.serve(&self.launcher, &variables).await
    }

    /// Restarts the gateway whenever its key is replaced, since every command passes through the
    /// gateway. Resolves when one of the processes ends. Safe to cancel.
    pub async fn supervise(
        &mut self,
        config: &Config,
        nucleus: SocketAddr,
        keys: &GatewayKeySource,
    ) -> Failure {
        loop {
            let in_use = self.gateway_key.clone();
            let key = tokio::select! {
                failure = self.ended() => return failure,
                key = keys.next(in_use.as_deref()) => key,
            };
            if let Err(failure) = self.serve_gateway(config, nucleus, &key.secret).await {
                return failure;
            }
        }
    }

    /// Resolves when one of the processes ends.
    async fn ended(&mut self) -> Failure {
        let deciders = async {
            match &mut self.deciders {
                Some(deciders) => deciders.ended(&self.launcher).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            failure = self.gateway.ended(&self.launcher) => failure,
            failure = deciders => failure,
        }
    }

    /// Stops both processes.
    pub async fn stop(self) {
        let parts = self.deciders.into_iter().chain([self.gateway]);
        let stopping = parts.filter_map(|part| part.process).map(Process::stop);
        futures_util::future::join_all(stopping).await;
    }
}

impl Part {
    async fn serve(&mut self, launcher: &Launcher, variables: &Variables) -> Result<(), Failure> {
        let component = self.component;
        let address = self.reservation.address;
        let failed = |why: String| launcher.failure(component, &format!("did not start: {why}"));
        let process = match &mut self.process {
            Some(process) => process,
            empty => {
                let started = launcher
                    .command(component, address)
                    .and_then(|mut command| {
                        command.envs(variables);
                        Process::start(command, address)
                    });
                empty.insert(started.map_err(|error| failed(error.to_string()))?)
            }
        };
        process.serving().await.map_err(failed)
    }

    async fn ended(&mut self, launcher: &Launcher) -> Failure {
        let Some(process) = &mut self.process else {
            return std::future::pending().await;
        };
        let how = process.ended().await;
        let failure =
            launcher.failure(self.component, &format!("ended ({how}), so the mesh stops"));
        tracing::error!("{}", failure.message);
        failure
    }
}

impl Launcher {
    fn command(&self, component: &str, address: SocketAddr) -> std::io::Result<Command> {
        let mut command = match self.runtime {
            Runtime::Spin(_) => {
                let mut spin = Command::new("spin");
                // Without a state folder Spin writes no log files, which would grow without limit.
                // Spin 4.0.2 refuses an empty `--log-dir`.
                spin.args(["up", "--state-dir", ""]);
                spin
            }
            Runtime::Own(_) => {
                let mut own = Command::new(std::env::current_exe()?);
                own.arg("up").arg("--data").arg(&self.data_dir);
                let format = self.log.to_possible_value();
                own.args(format.map(|format| format!("--log={}", format.get_name())));
                own
            }
        };
        command
            .args(["--from", "spin.toml", "--component-id", component])
            .args(["--listen", &address.to_string()])
            .current_dir(self.data_dir.join(APP_DIR));
        // Settings for the nucleus or for another application would misconfigure this one.
        let foreign = [
            "KGENTS_STATE",
            "KGENTS_STATE_KEY",
            "SPIN_TLS_CERT",
            "SPIN_TLS_KEY",
        ];
        for name in foreign.into_iter().chain([super::POD_VARIABLE]) {
            command.env_remove(name);
        }
        Ok(command)
    }

    fn failure(&self, component: &str, what: &str) -> Failure {
        let message = format!("the component `{component}` on {} {what}", self.runtime);
        Failure::new(Exit::Unavailable, "SUITE", message)
            .hint("its output is in the log above; start the mesh again")
    }
}
