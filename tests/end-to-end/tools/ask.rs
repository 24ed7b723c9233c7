//! `kgents ask` with a question that reaches a tool that needs arguments and may write.

use std::process::Command;

use kgents_tests::process::{has, run};
use kgents_tests::{Mesh, until};
use serde_json::json;

use super::server::{DONE, Server};
use crate::governance::setup;
use crate::terminal::Terminal;

const QUESTION: &str = "Returns money to a customer";

struct Shop {
    mesh: Mesh,
    server: Server,
}

fn shop() -> Shop {
    let server = Server::start();
    let yaml = format!("mcp: {{ shop: {{ url: '{}' }} }}", server.url());
    let mesh = Mesh::with(setup(&yaml, &[]));
    let shop = Shop { mesh, server };
    until("the question to reach the tool", || {
        let asked = shop.mesh.cli(&["ask", QUESTION]);
        asked.stderr.contains("`refund` of `shop`").then_some(())
    });
    shop
}

#[test]
fn a_terminal_prompts_for_the_arguments_and_confirms() {
    if !has("tmux") {
        return;
    }
    let shop = shop();
    let terminal = Terminal::asking(&shop.mesh, QUESTION);
    for (confirmation, exit) in [("n", "exit 1"), ("y", "exit 0")] {
        terminal.answer("order (string, required)", "17");
        terminal.answer("amount (integer, required)", "many");
        terminal.answer("amount (integer, required)", "30");
        shop.server.assert_not_called();
        terminal.answer("It may write. [y/N]", confirmation);
        terminal.answer(exit, "again");
    }
    assert_eq!(
        shop.server.calls(),
        [json!({ "order": "17", "amount": 30 })]
    );
}

#[test]
fn without_a_terminal_ask_prints_a_command_that_runs() {
    let shop = shop();
    let token = shop.mesh.token(&[]);
    let file = shop.mesh.scratch().join("it's a token");
    std::fs::write(&file, &token).unwrap();
    run(Command::new("chmod").arg("600").arg(&file)).unwrap();
    let remote = [
        "--server",
        shop.mesh.url(),
        "--token-file",
        file.to_str().unwrap(),
    ];
    for flags in [&remote[..], &[]] {
        let asked = shop
            .mesh
            .cli(&[flags, &["ask", QUESTION]].concat())
            .ended(1);
        assert!(!asked.stderr.contains(&token));
        let mut lines = asked.stderr.lines();
        let command = lines.find(|line| line.contains(" call shop ")).unwrap();
        assert_eq!(command.contains("--server"), !flags.is_empty(), "{command}");
        let answer = run(Command::new("sh")
            .args(["-c", command])
            .env("USER", "tester"))
        .unwrap();
        assert!(answer.contains(DONE), "{answer}");
    }
    let example = json!({ "order": "ORDER", "amount": 0 });
    assert_eq!(shop.server.calls(), [example.clone(), example]);
}
