//! Time from saving a reflex file until the rule is active.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::mesh::{Mesh, MeshFolders};
use crate::table::{Cell, Table};
use crate::timing::{Times, milliseconds, nanoseconds};
use crate::{Settings, process};

/// The polling interval. Each poll is a request to the mesh.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Saves rules one at a time, and waits until each is active.
pub fn run(settings: &Settings, count: usize) -> Result<Table> {
    let mut table = Table::new(
        "Reflexes: from saving a file to an active rule",
        &["", "median", "worst", "target"],
    );
    let mut rules = rules()?;
    let folders = MeshFolders::new(&settings.work.join("live"))?;
    let folder = folders.folder().join("reflexes");
    std::fs::create_dir_all(&folder)?;
    let mesh = folders.up()?;
    let token = mesh.token()?;
    let spent = || process::cpu_with_children(mesh.pid()).context("no /proc");
    let mut live = |number: usize| -> Result<(u32, Duration)> {
        // Each rule differs, so the build cache does not help.
        let index = number % rules.len();
        let (name, text) = rules.get_mut(index).context("no rules found")?;
        let fresh = format!("{name}-{number}");
        let text = text.replace(&format!("name: {name} "), &format!("name: {fresh} "));
        let began = Instant::now();
        let before = spent()?;
        std::fs::write(folder.join(format!("{fresh}.yaml")), text)?;
        while !is_live(&mesh, &token, &fresh)? {
            ensure!(
                began.elapsed() < TIMEOUT,
                "timed out waiting for `{fresh}` to become active"
            );
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok((nanoseconds(began.elapsed()), spent()? - before))
    };
    // The first build also compiles the shared runtime.
    let (first, _) = live(count)?;
    let all = (0..count).map(&mut live).collect::<Result<Vec<_>>>()?;
    let cpu: Duration = all.iter().map(|(_, cpu)| *cpu).sum();
    let times = Times::of(all.into_iter().map(|(wall, _)| wall).collect());
    table.row([
        Cell::text("wall, ms"),
        milliseconds(times.median(), 0),
        milliseconds(times.quantile(1.0), 0),
        Cell::Number(1_000.0, 0),
    ]);
    table.row([
        Cell::text("mean CPU, ms"),
        milliseconds(cpu / u32::try_from(count)?, 0),
        Cell::Missing,
        Cell::Number(300.0, 0),
    ]);
    table.note(format!(
        "{count} rules, each saved to the mesh folder and polled every {} ms until it is active: \
         detected, checked, compiled and tested on its examples. CPU time includes the mesh's \
         compiler processes. The first rule took {} ms, because it also compiles the runtime.",
        POLL_INTERVAL.as_millis(),
        first / 1_000_000
    ));
    mesh.stop()?;
    Ok(table)
}

/// The rules of `reflexes/`, by their names.
fn rules() -> Result<Vec<(String, String)>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../reflexes");
    let mut rules = Vec::new();
    for file in std::fs::read_dir(folder)? {
        let path = file?.path();
        if path.extension().is_some_and(|ending| ending == "yaml") {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            rules.push((name.into_owned(), std::fs::read_to_string(&path)?));
        }
    }
    rules.sort();
    Ok(rules)
}

fn is_live(mesh: &Mesh, token: &str, name: &str) -> Result<bool> {
    let mut stream = TcpStream::connect(&mesh.authority)?;
    let authority = &mesh.authority;
    write!(
        stream,
        "GET /v1/reflexes/{name} HTTP/1.1\r\nhost: {authority}\r\n\
         authorization: Bearer {token}\r\nconnection: close\r\n\r\n"
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.split(' ').nth(1);
    ensure!(!matches!(status, Some("401" | "403")), "{answer}");
    Ok(status == Some("200"))
}
