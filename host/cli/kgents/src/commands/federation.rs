//! `kgents federation`: shows and changes the membership of the running mesh.

use kgents_federation::operator::{self, Command};
use kgents_federation::{PeerStatus, Status};
use kgents_types::FailureKind;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::Context;
use kgents_cli_args::FederationCommand;
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::input::message_text;
use kgents_cli_base::output::{Style, ago, safe, table};

/// Runs `kgents federation`.
pub async fn run(command: FederationCommand, context: &Context) -> Result<Exit, Failure> {
    let (shown, message) = match command {
        FederationCommand::Status => {
            let status = status(context).await?;
            context.output.show(&status, |style| {
                text(&status, style, context.output.columns)
            });
            return Ok(Exit::Done);
        }
        FederationCommand::Invite { ttl } => {
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let (token, expires_ms): (String, u64) =
                send(&Command::Invite(ttl_ms), context).await?;
            (
                json!({ "token": token, "expires_at": kgents_audit::timestamp(expires_ms) }),
                token,
            )
        }
        FederationCommand::Join { token } => {
            let cluster: String = send(&Command::Join(message_text(&token)?), context).await?;
            (
                json!({ "joined": cluster }),
                format!("joined the federation of `{cluster}`; see: kgents federation status"),
            )
        }
        FederationCommand::Leave => {
            let status = status(context).await?;
            let notified: usize = send(&Command::Leave, context).await?;
            let message = if notified == 0 && status.peers.iter().any(|peer| peer.key.is_some()) {
                format!(
                    "left, but no member could be notified; run on a member: kgents federation evict {}",
                    status.cluster
                )
            } else {
                "left the federation".to_owned()
            };
            (json!({ "told": notified }), message)
        }
        FederationCommand::Evict { cluster } => {
            send::<()>(&Command::Evict(cluster.get().to_owned()), context).await?;
            (
                json!({ "evicted": cluster.get() }),
                format!("evicted `{cluster}`"),
            )
        }
        FederationCommand::RotateKey => {
            send::<()>(&Command::RotateKey, context).await?;
            let key = status(context).await?.key.unwrap_or_default();
            (json!({ "key": key }), format!("the new key is {key}"))
        }
    };
    context.output.show(&shown, |_| message);
    Ok(Exit::Done)
}

/// Sends an operator command to the running mesh.
pub(super) async fn send<T: DeserializeOwned>(
    command: &Command,
    context: &Context,
) -> Result<T, Failure> {
    let listen = status(context).await?.listen;
    let documents = kgents_cli_base::state::open(&context.data_dir)?.documents();
    operator::send(&documents, listen, command, clock::now_ms())
        .await
        .map_err(|failure| {
            let exit = match failure.kind {
                FailureKind::Unreachable | FailureKind::TimedOut => Exit::Unavailable,
                _ => Exit::Failed,
            };
            let converted = Failure::new(exit, failure.kind.code(), safe(&failure.message));
            failure
                .hint
                .into_iter()
                .fold(converted, |converted, hint| converted.hint(safe(&hint)))
        })
}

async fn status(context: &Context) -> Result<Status, Failure> {
    let page = context.mesh()?.admin("/federation").await?;
    let status: Option<Status> = serde_json::from_str(&page).map_err(|error| {
        Failure::new(
            Exit::Failed,
            "MALFORMED_ANSWER",
            format!("cannot read the federation's status: {error}"),
        )
    })?;
    status.ok_or_else(|| {
        Failure::new(Exit::Failed, "NOT_FEDERATED", "this mesh has no listener for other clusters")
            .hint("add `federation: {listen: IP:PORT}` to mesh.yaml, with a `cluster` and `trust_domain` of its own, and restart it")
    })
}

fn text(status: &Status, style: &Style, columns: Option<usize>) -> String {
    let mut lines = vec![format!(
        "{} at {}; agents exported: {}",
        style.bold(&status.cluster),
        status.address,
        status.exported
    )];
    let row = |peer: &PeerStatus| {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        vec![
            peer.cluster.clone(),
            or_dash(peer.region.clone()),
            peer.state.clone(),
            or_dash(peer.heard_ms_ago.map(|ms| ago(0, ms))),
            or_dash(peer.lag_ms.map(|ms| format!("{} s", ms / 1000))),
            format!("{} of {}", peer.imported, peer.exported),
            or_dash(peer.address.clone()),
        ]
    };
    let rows: Vec<_> = status.peers.iter().map(row).collect();
    let head = [
        "CLUSTER",
        "REGION",
        "STATE",
        "LAST CONTACT",
        "LAG",
        "IMPORTED",
        "ADDRESS",
    ];
    lines.push(if !rows.is_empty() {
        table(style, columns, &head, &rows, |_, _, cell| cell.to_owned())
    } else if status.key.is_none() {
        "not a member".to_owned()
    } else {
        "no other clusters; invite one: kgents federation invite".to_owned()
    });
    let of_peers = status
        .peers
        .iter()
        .map(|peer| (&peer.cluster, &peer.problems));
    for (cluster, problems) in [(&status.cluster, &status.problems)]
        .into_iter()
        .chain(of_peers)
    {
        lines.extend(
            problems.iter().map(|problem| {
                format!("{} {}", style.yellow(&format!("{cluster}:")), safe(problem))
            }),
        );
    }
    if !rows.is_empty()
        && status.exported == 0
        && status.peers.iter().all(|peer| peer.imported == 0)
    {
        lines.push(style.dim("agents are shared only where policies permit `export` and `import`; see docs/operate/federation.md"));
    }
    lines.join("\n")
}
