//! Gossip among simulated clusters, and the cost of a call between two real ones.

use anyhow::{Context as _, Result};
use kgents_replication::gossip::simulation::Network;
use kgents_tests::{Mesh, Setup, until};

use crate::agent::{self, Agent};
use crate::load::Target;
use crate::table::{Cell, Table};
use crate::{Settings, sidecars};

const LOSS_PERCENT: u64 = 20;

/// Measures gossip and calls.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    Ok(vec![gossip(settings.quick)?, calls(settings.quick)?])
}

fn gossip(is_quick: bool) -> Result<Table> {
    let mut table = Table::new(
        "Gossip, in simulated time",
        &["clusters", "converge s", "heal s", "idle bytes/s a cluster"],
    );
    let (sizes, trials): (&[usize], usize) = if is_quick {
        (&[100], 2)
    } else {
        (&[10, 100, 1000], 5)
    };
    for &clusters in sizes {
        let mut network = Network::joined(clusters, 1)?;
        (0..100).for_each(|_| network.step());
        // Each byte is sent by one cluster and received by another.
        let idle = 2.0 * network.bytes as f64 / 10.0 / clusters as f64;
        let mut converge_ms = 0;
        for trial in 0..trials {
            network.loss_percent = LOSS_PERCENT;
            network.change(trial, 3)?;
            converge_ms = converge_ms.max(network.converge().context("no convergence")?);
        }
        network
            .sides
            .iter_mut()
            .skip(clusters / 2)
            .for_each(|side| *side = 1);
        network.change(0, 3)?;
        network.change(clusters - 1, 3)?;
        (0..600).for_each(|_| network.step());
        network.sides.fill(0);
        let heal_ms = network.converge().context("no healing")?;
        let seconds = |ms: u64| Cell::Number(ms as f64 / 1e3, 1);
        table.row([
            Cell::Number(clusters as f64, 0),
            seconds(converge_ms),
            seconds(heal_ms),
            Cell::Number(idle, 0),
        ]);
    }
    table.note("20 % of exchanges fail. Converge: the slowest of several changes. Heal: after a 60 s partition into two halves. Bytes count both directions, without HTTP and TLS.");
    Ok(table)
}

fn calls(is_quick: bool) -> Result<Table> {
    let agent = Agent::start()?;
    let [us, eu] = ["us", "eu"].map(|name| {
        let budget = "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: { name: mesh }\nspec: { account: mesh, tokens: 1000000000000, window: day }\n";
        Mesh::with(Setup {
            yaml: format!("cluster: {name}\ntrust_domain: {name}.example\nupstreams: {{ allow: [loopback] }}\nfederation: {{ listen: '127.0.0.1:0' }}\n"),
            files: [
                ("policies/all.cedar", "permit (principal, action, resource);".to_owned()),
                ("budgets/mesh.yaml", budget.to_owned()),
                ("agents/card.json", agent::card_of("plain", &agent.authority, agent::MESSAGES)),
            ].map(|(path, text)| (path.to_owned(), text)).into(),
            ..Setup::default()
        })
    });
    us.cli(&[
        "federation",
        "join",
        eu.cli(&["federation", "invite"]).stdout.trim(),
    ])
    .ended(0);
    until("the remote agent", || {
        (us.cli(&["agents", "show", "plain--eu"]).code == 0).then_some(())
    });
    let authority = us.url().trim_start_matches("http://");
    let token = us.token(&[]);
    let cases = [
        (
            "one hop",
            Target::message(authority, "/agents/plain", Some(&token)),
            vec![us.pid()],
        ),
        (
            "two clusters",
            Target::message(authority, "/agents/plain--eu", Some(&token)),
            vec![us.pid(), eu.pid()],
        ),
    ];
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(sidecars::compare(&cases, us.pid(), is_quick))
}
