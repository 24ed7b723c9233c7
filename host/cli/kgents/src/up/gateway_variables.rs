//! The Spin variables with which a gateway reaches its mesh: as an environment, as shell commands,
//! or in a `.env` file.

use crate::config::Config;
use crate::config::run::Run;
use crate::exit::{Exit, Failure};
use crate::output::{Output, shell_word as quoted};
use kgents_mesh::GatewayKey;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// The prefix of the environment variables that Spin reads.
const PREFIX: &str = "SPIN_VARIABLE_";
const TOKEN: &str = "SPIN_VARIABLE_GATEWAY_TOKEN";
const PUBLIC_URL: &str = "SPIN_VARIABLE_PUBLIC_URL";

/// Environment variables by name. They include a secret.
pub type Variables = BTreeMap<String, String>;

/// The JSON and YAML output.
#[derive(Serialize)]
struct Announcement<'a> {
    #[serde(flatten)]
    run: &'a Run,
    /// Omitted if they are in `env_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    variables: Option<&'a Variables>,
    #[serde(skip_serializing_if = "Option::is_none")]
    env_file: Option<&'a Path>,
    key_id: &'a str,
    /// When the key expires, in RFC 3339.
    token_expires_at: &'a str,
    /// A file with the key, readable only by its owner.
    token_file: &'a PathBuf,
}

/// Returns every variable of a gateway that reaches the nucleus at `listen`.
pub fn variables(config: &Config, listen: SocketAddr, token: &str) -> Variables {
    let public_url = config.mesh.public_url.as_ref().map_or("", |url| url.get());
    let variables = [
        ("NUCLEUS_URL", format!("http://{}", reachable(listen))),
        ("GATEWAY_TOKEN", token.to_owned()),
        ("BODY_MAX", config.mesh.limits.body.to_string()),
        ("PUBLIC_URL", public_url.to_owned()),
    ];
    let named = |(name, value): (&str, String)| (format!("{PREFIX}{name}"), value);
    variables.into_iter().map(named).collect()
}

/// Writes the variables to `env_file`, or else prints them as `export` lines. The instructions go
/// to stderr.
pub fn announce(
    config: &Config,
    run: &Run,
    (listen, key): (SocketAddr, &GatewayKey),
    env_file: Option<&Path>,
    output: Output,
) -> anyhow::Result<()> {
    let mut variables = variables(config, listen, &key.secret);
    let token_file = config.data_dir.join("gateway.token");
    crate::templates::put_with_mode(&token_file, &key.secret, 0o600)?;
    match env_file {
        Some(path) => write_env_file(path, &variables)?,
        None => variables.retain(|name, value| name != PUBLIC_URL || !value.is_empty()),
    }
    let expires = UNIX_EPOCH + Duration::from_millis(key.expires_ms);
    let expires = humantime::format_rfc3339_seconds(expires).to_string();
    let announcement = Announcement {
        run,
        variables: env_file.is_none().then_some(&variables),
        env_file,
        key_id: &key.id,
        token_expires_at: &expires,
        token_file: &token_file,
    };
    // Output that is not a terminal may be a log, so there the key is read from its file.
    let key_file = (!std::io::stdout().is_terminal()).then_some(token_file.as_path());
    output.show_next(&announcement, |_| match env_file {
        Some(path) => format!("wrote the gateway's variables to {}", path.display()),
        None => exports(&variables, key_file),
    });
    let next = match env_file {
        Some(_) => "run `spin up` in that file's folder",
        None => "paste the lines above into the shell that starts Spin, or use --env-file",
    };
    output.note(&format!(
        "kgents {} serves only gateways at {}\n  metrics   {}/metrics\n  API key   {}, valid \
         until {expires}\n{next}\nCtrl-C stops it.",
        run.version, run.listen, run.admin, key.id
    ));
    Ok(())
}

fn exports(variables: &Variables, key_file: Option<&Path>) -> String {
    let line = |(name, value): (&String, &String)| match key_file.filter(|_| name == TOKEN) {
        Some(file) => format!(
            "export {name}=\"$(cat {})\"\n",
            quoted(&file.to_string_lossy())
        ),
        None => format!("export {name}={}\n", quoted(value)),
    };
    variables.iter().map(line).collect()
}

fn write_env_file(path: &Path, variables: &Variables) -> Result<(), Failure> {
    let write = || {
        let existing = match std::fs::read_to_string(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            read => read?,
        };
        // Replaces the target of a link, not the link.
        let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        kgents_atomic_file::write(&target, merged(&existing, variables).as_bytes(), 0o600)
    };
    write().map_err(|error| {
        let message = format!("cannot update `{}`: {error}", path.display());
        Failure::new(Exit::Failed, "ENV_FILE", message)
            .hint("pass a writable UTF-8 file to --env-file, such as DIR/.env")
    })
}

/// Returns a `.env` file with these variables, and every other line of `existing`.
fn merged(existing: &str, variables: &Variables) -> String {
    let is_replaced = |line: &&str| {
        let name = line.split('=').next().unwrap_or_default().trim();
        variables.contains_key(name.trim_start_matches("export ").trim())
    };
    let lines = existing.trim_start_matches('\u{feff}').lines();
    let kept = lines
        .filter(|line| !is_replaced(line))
        .map(|line| format!("{line}\n"));
    let own = variables
        .iter()
        .map(|(name, value)| format!("{name}={}\n", quoted(value)));
    kept.chain(own).collect()
}

/// Replaces a wildcard address by loopback, so that a client can connect to it.
pub fn reachable(mut listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => listen.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => listen.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    listen
}

#[cfg(test)]
mod tests {
    use super::*;

    const AWKWARD: &str = "https://m.example/a'b $(c)#d";

    fn example() -> Variables {
        let pairs = [(TOKEN, "kgk_1"), (PUBLIC_URL, AWKWARD)];
        pairs
            .map(|(name, value)| (name.into(), value.into()))
            .into()
    }

    #[test]
    fn a_shell_reads_the_exports_and_the_key_from_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("it's a key");
        std::fs::write(&file, "kgk_1").unwrap();
        assert!(!exports(&example(), Some(&file)).contains("kgk_1"));
        for key_file in [None, Some(file.as_path())] {
            let print = format!("printf %s \"${TOKEN} ${PUBLIC_URL}\"");
            let script = exports(&example(), key_file) + print.as_str();
            let shell = std::process::Command::new("sh")
                .args(["-c", &script])
                .output();
            assert_eq!(shell.unwrap().stdout, format!("kgk_1 {AWKWARD}").as_bytes());
        }
    }

    #[test]
    fn an_env_file_keeps_other_lines_and_replaces_its_own() {
        let existing = format!("\u{feff}# mine\r\nOTHER=1\r\nexport {TOKEN} = old\r\nLAST=2");
        let text = merged(&existing, &example());
        assert!(
            text.starts_with("# mine\n") && !text.contains("old"),
            "{text}"
        );
        assert_eq!(merged(&text, &example()), text);
        let read: Variables = dotenvy::from_read_iter(text.as_bytes())
            .map(Result::unwrap)
            .collect();
        let mut expected = example();
        expected.extend([("OTHER".into(), "1".into()), ("LAST".into(), "2".into())]);
        assert_eq!(read, expected);
    }

    #[test]
    fn a_wildcard_address_is_reached_on_loopback() {
        for (listen, expected) in [
            ("0.0.0.0:1", "127.0.0.1:1"),
            ("[::]:1", "[::1]:1"),
            ("10.0.0.1:1", "10.0.0.1:1"),
        ] {
            assert_eq!(reachable(listen.parse().unwrap()).to_string(), expected);
        }
    }
}
