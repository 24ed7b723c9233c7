//! The last step of a start: connects the gateway, if there is one, and prints the addresses.

use std::net::SocketAddr;

use anyhow::Context as _;
use kgents_mesh::{EncoderStatus, GatewayKey, GatewayKeySource, Mesh};
use serde::Serialize;

use super::gateway_variables;
use super::suite::Suite;
use crate::cli::UpArgs;
use crate::config::Config;
use crate::config::run::{RUN_FILE, Run};
use crate::output::Output;

/// Announces a replica as a leader or as a standby.
pub struct Announcer<'a> {
    pub config: &'a Config,
    pub args: &'a UpArgs,
    pub output: Output,
}

/// The JSON and YAML output.
#[derive(Serialize)]
struct Announcement<'a> {
    #[serde(flatten)]
    run: &'a Run,
    /// The name of the suite's runtime.
    #[serde(skip_serializing_if = "Option::is_none")]
    runtime: Option<String>,
    /// The URL of the suite's deciders.
    #[serde(skip_serializing_if = "Option::is_none")]
    deciders: Option<String>,
}

impl Announcer<'_> {
    pub async fn leader(&self, mesh: &Mesh, mut suite: Option<&mut Suite>) -> anyhow::Result<()> {
        let run = mesh.run();
        let listen = mesh.listen_address();
        match (&mut suite, mesh.gateway_key()) {
            (Some(suite), Some(key)) => {
                suite
                    .serve_gateway(self.config, listen, &key.secret)
                    .await?;
                self.write_run_file(run)?;
            }
            (None, Some(key)) => return self.gateway_only(run, listen, key),
            (_, None) => {}
        }
        let routing = match mesh.encoder_status() {
            EncoderStatus::Ready => "by meaning and keywords",
            EncoderStatus::Waiting => {
                "by keywords only, until the embeddings endpoint responds (see the log)"
            }
            EncoderStatus::Missing => {
                "by keywords only (`kgents encoder install` adds routing by meaning)"
            }
        };
        let folder = run.mesh_dir.as_ref();
        let folder = folder.map(|dir| format!("  folder    {} (watched)\n", dir.display()));
        let details = format!(
            "{}  routing   {routing}\ntry:\n  curl -s {}/v1/route -H \"Authorization: Bearer $({} \
             token)\" -H 'Content-Type: application/json' -d '{{\"text\": \"how many tokens are \
             left?\"}}'\n",
            folder.unwrap_or_default(),
            run.listen,
            self.config.invocation
        );
        self.print_banner(run, suite.as_deref(), &details);
        Ok(())
    }

    /// With `--env-file` this never returns, since each new leader may replace a revoked key.
    pub async fn standby(
        &self,
        run: &Run,
        listen: SocketAddr,
        keys: &GatewayKeySource,
        mut suite: Option<&mut Suite>,
    ) -> anyhow::Result<()> {
        if let Some(suite) = &mut suite {
            suite
                .serve_gateway(self.config, listen, &keys.next(None).await.secret)
                .await?;
        } else if self.args.env_file.is_some() {
            self.write_run_file(run)?;
            let mut key = keys.next(None).await;
            loop {
                self.gateway_only(run, listen, &key)?;
                key = keys.next(Some(&key.secret)).await;
            }
        }
        self.write_run_file(run)?;
        let role = "  role      standby: it serves calls, and takes over if the leader stops\n";
        self.print_banner(run, suite.as_deref(), role);
        Ok(())
    }

    fn write_run_file(&self, run: &Run) -> anyhow::Result<()> {
        let _loan = kgents_storage_backend::space::Loan::for_start(&self.config.data_dir);
        let written = run.write(&self.config.data_dir);
        written.with_context(|| format!("cannot write `{RUN_FILE}`"))
    }

    fn gateway_only(&self, run: &Run, listen: SocketAddr, key: &GatewayKey) -> anyhow::Result<()> {
        let env_file = self.args.env_file.as_deref();
        gateway_variables::announce(self.config, run, (listen, key), env_file, self.output)
    }

    fn print_banner(&self, run: &Run, suite: Option<&Suite>, details: &str) {
        const TLS: &str = "other machines must use https, on the same port";
        let deciders = suite.and_then(|suite| suite.addresses().deciders);
        let announcement = Announcement {
            run,
            runtime: suite.map(Suite::runtime),
            deciders: deciders.map(|address| format!("http://{address}/v1/decide")),
        };
        self.output.show_next(&announcement, |style| {
            let sidecars = |url| format!("{url} (for sidecars and replicas only)");
            let rows = [
                (
                    "tls",
                    self.config.mesh.tls.is_required().then(|| TLS.to_owned()),
                ),
                ("runtime", announcement.runtime.clone()),
                ("deciders", announcement.deciders.clone()),
                ("nucleus", run.nucleus.as_ref().map(sidecars)),
                ("metrics", Some(format!("{}/metrics", run.admin))),
            ];
            let row =
                |(label, value): (&str, Option<String>)| Some(format!("  {label:<9} {}\n", value?));
            let rows: String = rows.into_iter().filter_map(row).collect();
            let listen = style.bold(&run.listen);
            format!(
                "kgents {} listens on {listen}\n{rows}{details}Ctrl-C stops it.",
                run.version
            )
        });
    }
}
