//! `kgents up --gateway-only`: prints the environment variables for the gateway in
//! `spin.toml` as shell commands. Output that is not a terminal may be a log, so there the
//! token is read from a file instead.

use crate::config::Config;
use crate::config::run::Run;
use crate::output::{Output, shell_word as quoted};
use kgents_identity::{Authority, Grant, TTL_MAX};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

/// The gateway's name in its token.
const GATEWAY: &str = "spin";
/// The prefix of the environment variables that Spin reads.
const PREFIX: &str = "SPIN_VARIABLE_";

/// The settings that a gateway needs to reach its mesh, including a secret token.
#[derive(Serialize)]
pub struct GatewayEnv {
    /// The environment variables, by name.
    variables: BTreeMap<String, String>,
    /// When the token expires, in RFC 3339.
    token_expires_at: String,
    /// A file with the token, readable only by its owner.
    token_file: PathBuf,
}

/// The JSON and YAML output.
#[derive(Serialize)]
struct Announcement<'a> {
    #[serde(flatten)]
    run: &'a Run,
    #[serde(flatten)]
    gateway: &'a GatewayEnv,
}

impl GatewayEnv {
    /// Issues a token for a gateway that reaches the mesh at `listen`, and writes it to a file.
    pub fn new(
        config: &Config,
        listen: SocketAddr,
        authority: &Authority,
        now_ms: u64,
    ) -> anyhow::Result<Self> {
        let grant = Grant {
            path: format!("/gateways/{GATEWAY}"),
            audience: config.mesh.trust_domain.get().to_owned(),
            // The maximum, since the token has to be replaced by hand when it expires.
            ttl: TTL_MAX,
        };
        let token = authority.issue(&grant, now_ms)?;
        let token_file = config.data_dir.join("gateway.token");
        crate::templates::put_with_mode(&token_file, &token, 0o600)?;
        let expires = UNIX_EPOCH + Duration::from_millis(now_ms) + TTL_MAX;
        let mut variables = vec![
            ("NUCLEUS_URL", format!("http://{}", reachable(listen))),
            ("GATEWAY_TOKEN", token),
            ("BODY_MAX", config.mesh.limits.body.to_string()),
        ];
        if let Some(url) = &config.mesh.public_url {
            variables.push(("PUBLIC_URL", url.get().to_owned()));
        }
        let named = |(name, value): (&str, String)| (format!("{PREFIX}{name}"), value);
        Ok(Self {
            variables: variables.into_iter().map(named).collect(),
            token_file,
            token_expires_at: humantime::format_rfc3339_seconds(expires).to_string(),
        })
    }

    /// Prints the `export` lines to stdout, and the instructions to stderr.
    pub fn announce(&self, run: &Run, output: Output, invocation: &str) {
        let gateway = self;
        output.show_next(&Announcement { run, gateway }, |_| {
            self.lines(std::io::stdout().is_terminal())
        });
        output.note(&format!(
            "kgents {} serves only gateways at {}\n  metrics   {}/metrics\npaste the lines \
             above into the shell that starts Spin\nthe token expires at {}; renew it with: \
             {invocation} token --gateway {GATEWAY} --ttl 24h\nCtrl-C stops it.",
            run.version, run.listen, run.admin, self.token_expires_at
        ));
    }

    fn lines(&self, shows_token: bool) -> String {
        let line =
            |(name, value): (&String, &String)| match name.ends_with("_TOKEN") && !shows_token {
                true => format!(
                    "export {name}=\"$(cat {})\"\n",
                    quoted(&self.token_file.to_string_lossy())
                ),
                false => format!("export {name}={}\n", quoted(value)),
            };
        self.variables.iter().map(line).collect()
    }
}

/// Replaces a wildcard address by loopback, so that a client can connect to it.
fn reachable(mut listen: SocketAddr) -> SocketAddr {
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
    use crate::config::{Environment, Start};

    fn config() -> Config {
        let empty = tempfile::tempdir().unwrap();
        let environment = Environment {
            login: Some("ada".into()),
            current_dir: empty.path().to_owned(),
            ..Environment::default()
        };
        Config::load(&environment, Start::default()).unwrap()
    }

    #[test]
    fn the_gateway_settings_are_printed_as_shell_exports() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open(dir.path(), "mesh.local").unwrap();
        let listen = "0.0.0.0:8420".parse().unwrap();
        let mut config = config();
        let data = tempfile::tempdir().unwrap();
        config.data_dir = data.path().join("it's data");
        let gateway = GatewayEnv::new(&config, listen, &authority, 1_000).unwrap();
        let lines = gateway.lines(true);
        let lines: Vec<&str> = lines.lines().collect();
        assert_eq!(lines[0], "export SPIN_VARIABLE_BODY_MAX='4194304'");
        let token = lines[1].strip_prefix("export SPIN_VARIABLE_GATEWAY_TOKEN='");
        let token = token.unwrap().trim_end_matches('\'');
        let principal = authority.verify(token, 2_000).unwrap();
        assert_eq!(principal.name(), "spin");
        let redacted = gateway.lines(false);
        assert!(!redacted.contains(token));
        let script = redacted + "printf %s \"$SPIN_VARIABLE_GATEWAY_TOKEN\"";
        let shell = std::process::Command::new("sh")
            .args(["-c", &script])
            .output();
        assert_eq!(shell.unwrap().stdout, token.as_bytes());
        assert_eq!(
            principal.kind(),
            kgents_ports::principal::PrincipalKind::Gateway
        );
        assert_eq!(
            lines[2],
            "export SPIN_VARIABLE_NUCLEUS_URL='http://127.0.0.1:8420'"
        );
        assert_eq!(lines.len(), 3);
        assert_eq!(gateway.token_expires_at, "1970-01-02T00:00:01Z");

        config.mesh.public_url = Some("https://m.example".parse().unwrap());
        let gateway = GatewayEnv::new(&config, listen, &authority, 1_000).unwrap();
        let url = "export SPIN_VARIABLE_PUBLIC_URL='https://m.example";
        assert!(gateway.lines(true).contains(url), "the token aside");
    }

    #[test]
    fn values_cannot_escape_their_shell_quotes() {
        assert_eq!(quoted("a'b $(c)"), r"'a'\''b $(c)'");
        let check = |listen: &str, expected: &str| {
            let listen = listen.parse().unwrap();
            assert_eq!(reachable(listen).to_string(), expected);
        };
        check("[::]:1", "[::1]:1");
        check("10.0.0.1:1", "10.0.0.1:1");
    }
}
