//! `kgents demo --clusters N`: clusters join, find and call each other's agents, and survive a
//! network partition. Each cluster sits behind a TCP relay, which the demo stops to partition it.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::agents::{Agent, Calc, Compliance, TextStats, open};
use super::commands::{eventually, failed, kgents};
use super::folder::Folder;
use super::process::MeshProcess;
use super::reporter::{Outcome, Reporter, Step, ensure};
use kgents_cli_base::exit::Failure;
use kgents_config::templates;

const NAMES: [&str; 8] = [
    "us-west", "eu", "apac", "us-east", "latam", "africa", "india", "canada",
];
const POLICY: &str = "@id(\"share\")\npermit (principal, action in [Action::\"export\", Action::\"import\"], resource);\n\
    @id(\"visitors\")\npermit (principal in Group::\"clusters\", action in Action::\"use\", resource);\n";
const QUESTION: &str = "Who handles GDPR compliance?";
const REQUEST: &str = "Do we need consent under the GDPR?";

pub(super) struct Cluster {
    name: &'static str,
    mesh: MeshProcess,
    pub folder: Folder,
}

/// Runs the demo.
///
/// # Errors
/// When a process does not start. Other failures are recorded in the steps.
pub async fn run(
    reporter: &mut Reporter,
    count: usize,
    home: &Folder,
    operator: &str,
) -> Result<(), Failure> {
    let step = reporter.begin("Start the clusters, each with one agent");
    let is_connected = watch::Sender::new(true);
    let mut clusters = Vec::new();
    let mut servers = Vec::new();
    let agents: [Arc<dyn Agent>; 3] = [Arc::new(Calc), Arc::new(Compliance), Arc::new(TextStats)];
    for (name, agent) in NAMES.into_iter().take(count).zip(agents.iter().cycle()) {
        let cluster = Cluster::start(
            name,
            (home.inner(name), ""),
            operator,
            is_connected.subscribe(),
        )
        .await?;
        let server = open(Arc::clone(agent)).await.map_err(failed)?;
        kgents(&cluster.folder, &["agents", "add", &server.card_url()]).await?;
        reporter.print(&format!("{name} has {}", agent.name()));
        clusters.push(cluster);
        servers.push(server);
    }
    reporter.end(step, Ok(()));
    let [us, eu, ..] = clusters.as_slice() else {
        return Err(failed("the demo needs two clusters"));
    };

    let mut step = reporter.begin("Each cluster joins the one before it");
    for (member, cluster) in clusters.iter().zip(clusters.iter().skip(1)) {
        reporter.command(
            &mut step,
            format!("{}$ kgents federation invite", member.name),
        );
        let token = kgents(&member.folder, &["federation", "invite"]).await?;
        reporter.command(
            &mut step,
            format!("{}$ kgents federation join TOKEN", cluster.name),
        );
        reporter.print(&kgents(&cluster.folder, &["federation", "join", &token]).await?);
    }
    let outcome = us.show_peers(reporter, &mut step, count - 1, "live").await;
    reporter.end(step, outcome);

    let mut step = reporter.begin("A question finds an agent in another cluster");
    let outcome = us
        .show(reporter, &mut step, &["ask", QUESTION], "cluster eu")
        .await;
    let outcome = outcome.and(
        us.show(reporter, &mut step, &["route", REQUEST], "federated")
            .await,
    );
    let outcome = outcome.and(
        us.show(reporter, &mut step, &["ask", REQUEST], "article 7")
            .await,
    );
    let outcome = outcome.and(
        eu.show(
            reporter,
            &mut step,
            &["audit", "tail", "-n", "1"],
            "compliance-gent",
        )
        .await,
    );
    reporter.end(step, outcome);

    let mut step = reporter
        .begin("Partition the network: remote agents become unavailable, local ones still work");
    is_connected.send_replace(false);
    let outcome = us
        .show_peers(reporter, &mut step, count - 1, "unavailable")
        .await;
    let outcome = outcome.and(
        us.show(
            reporter,
            &mut step,
            &["ask", "What is the sum of 12 and 30?"],
            "42",
        )
        .await,
    );
    let twin = open(Arc::new(Calc)).await.map_err(failed)?;
    let outcome = outcome.and(
        eu.show(
            reporter,
            &mut step,
            &["agents", "add", &twin.card_url()],
            "calc",
        )
        .await,
    );
    reporter.end(step, outcome);

    let mut step = reporter.begin("Heal the partition: the agent that was added meanwhile appears");
    is_connected.send_replace(true);
    let outcome = us.show_peers(reporter, &mut step, count - 1, "live").await;
    let outcome = outcome.and(
        us.show(reporter, &mut step, &["agents", "list"], "calc--eu")
            .await,
    );
    reporter.end(step, outcome);

    let mut step = reporter.begin("The other clusters witness the audit trail");
    let outcome = us
        .show(
            reporter,
            &mut step,
            &["audit", "verify", "--witnesses"],
            "confirmed by",
        )
        .await;
    reporter.end(step, outcome);
    for cluster in &mut clusters {
        cluster.mesh.stop().await?;
    }
    Ok(())
}

impl Cluster {
    /// Starts a cluster in `folder`, with `more_settings` in its mesh.yaml.
    pub async fn start(
        name: &'static str,
        (folder, more_settings): (Folder, &str),
        operator: &str,
        is_connected: watch::Receiver<bool>,
    ) -> Result<Self, Failure> {
        let relay = TcpListener::bind("127.0.0.1:0").await.map_err(failed)?;
        let settings = format!(
            "cluster: {name}\ntrust_domain: {name}.example\nregion: {name}\nupstreams: {{ allow: [loopback] }}\nhealth: {{ every: 1s }}\n\
             federation: {{ listen: '127.0.0.1:0', advertise: '{}', stale_after: 1s }}\n{more_settings}",
            relay.local_addr().map_err(failed)?
        );
        templates::write(&folder.mesh(), operator, false).map_err(failed)?;
        templates::put(&folder.mesh().join("mesh.yaml"), &settings).map_err(failed)?;
        templates::put(&folder.mesh().join("policies/federation.cedar"), POLICY).map_err(failed)?;
        let mut mesh = MeshProcess::start(&folder, &"127.0.0.1:0".parse().map_err(failed)?)?;
        mesh.listening().await?;
        let cluster = Self { name, mesh, folder };
        let listen = cluster.status().await.map_err(failed)?.listen;
        tokio::spawn(forward(relay, listen, is_connected));
        Ok(cluster)
    }

    async fn status(&self) -> Result<kgents_federation::Status, String> {
        let status = kgents(&self.folder, &["federation", "status", "--output", "json"]).await;
        serde_json::from_str(&status.map_err(|failure| failure.to_string())?)
            .map_err(|error| error.to_string())
    }

    /// Waits until `count` peers are in `state` with their agents imported, then shows the status.
    async fn show_peers(
        &self,
        reporter: &Reporter,
        step: &mut Step,
        count: usize,
        state: &str,
    ) -> Outcome {
        eventually(async || {
            let peers = self.status().await?.peers;
            let ready = peers
                .iter()
                .filter(|peer| peer.state == state && peer.imported > 0)
                .count();
            ensure(ready == count, || {
                format!("{ready} of {count} peers are {state}")
            })
        })
        .await?;
        self.show(reporter, step, &["federation", "status"], state)
            .await
    }

    /// Shows a command's output once it contains `expected`.
    async fn show(
        &self,
        reporter: &Reporter,
        step: &mut Step,
        arguments: &[&str],
        expected: &str,
    ) -> Outcome {
        let quoted = arguments.iter().map(|word| {
            if word.contains(' ') {
                format!("\"{word}\"")
            } else {
                (*word).to_owned()
            }
        });
        reporter.command(
            step,
            format!(
                "{}$ kgents {}",
                self.name,
                quoted.collect::<Vec<_>>().join(" ")
            ),
        );
        eventually(async || {
            let output = kgents(&self.folder, arguments)
                .await
                .map_err(|failure| failure.to_string())?;
            ensure(output.contains(expected), || {
                format!("expected `{expected}` in: {output}")
            })?;
            reporter.print(&output);
            Ok(())
        })
        .await
    }
}

/// Relays connections to `to`, and closes them during the partition.
async fn forward(relay: TcpListener, to: SocketAddr, is_connected: watch::Receiver<bool>) {
    while let Ok((mut inbound, _)) = relay.accept().await {
        let mut is_connected = is_connected.clone();
        tokio::spawn(async move {
            let relaying = async {
                let mut outbound = TcpStream::connect(to).await?;
                inbound.set_nodelay(true).and(outbound.set_nodelay(true))?;
                tokio::io::copy_bidirectional(&mut inbound, &mut outbound).await
            };
            tokio::select! {
                biased;
                _ = is_connected.wait_for(|is_connected| !is_connected) => {}
                _ = relaying => {}
            }
        });
    }
}
