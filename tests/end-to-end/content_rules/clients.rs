//! The official Python clients read streams that a rule has changed. The calls are in
//! `tests/clients/content_rules.py`; `SEED` chooses other splits.

use std::process::Command;

use kgents_tests::process::run;
use kgents_tests::python::python;
use kgents_tests::root;

use super::secret::expand;
use super::{World, redacting_rules};

#[test]
#[ignore = "slow"]
fn the_official_clients_assemble_the_unstreamed_result_however_a_stream_is_split() {
    let world = World::start(&redacting_rules()[1..]);
    let folder = root().join("tests/clients");
    for (clients, requirements, streams) in [
        ("models", "models/requirements.txt", 60),
        ("a2a", "requirements.txt", 20),
        ("mcp", "requirements-mcp.txt", 2),
    ] {
        let Ok(interpreter) = python(&folder.join(requirements))
            .inspect_err(|why| println!("skipped: {clients}: {why}"))
        else {
            continue;
        };
        let mut script = Command::new(interpreter);
        script
            .arg(folder.join("content_rules.py"))
            .arg(clients)
            .env("KGENTS_MESH", world.mesh.url())
            .env("KGENTS_TOKEN", world.mesh.token(&["--user", "ada"]))
            .env("UPSTREAM", world.upstream.url())
            .env("SECRET", expand("$SECRET"))
            .env("CARD", expand("$CARD"))
            .env("NO_PROXY", "*");
        let output = run(&mut script).unwrap_or_else(|output| panic!("{clients}: {output}"));
        assert_eq!(output.trim().parse(), Ok(streams), "{clients}");
    }
}
