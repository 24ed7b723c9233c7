//! Turns a database URL into one connection configuration for each host.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::{Deserialize, Serialize};
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslNegotiation, TargetSessionAttrs};

use super::conninfo::{Conninfo, invalid};
use crate::Error;

/// By default, a connection whose peer has vanished is closed after about this time.
const DEAD_PEER_SECONDS: u32 = 5;
/// The default time for one address to accept a login. libpq's is unlimited, and so never fails over.
const CONNECT_TIMEOUT_SECONDS: u32 = 3;

/// How to reach a mesh's database. It may hold a password, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// `postgres://USER:PASSWORD@HOST[:PORT][,HOST…]/DATABASE[?OPTIONS]`.
    pub url: String,
    /// The file with the key that encrypts the state.
    pub key_file: PathBuf,
}

/// libpq's `sslmode`, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// One host of a URL.
#[derive(Clone)]
pub(super) struct Server {
    /// A name, an IP address or the folder of a Unix socket.
    pub host: String,
    /// The address to connect to, instead of those of `host`.
    pub address: Option<IpAddr>,
    pub port: u16,
    pub mode: Mode,
}

/// A parsed URL.
pub(super) struct Servers {
    pub list: Vec<Server>,
    pub conninfo: Conninfo,
    /// The connection parameters shared by all hosts.
    pub config: Config,
    pub connect_timeout: Duration,
    /// The hosts and the database's name, for messages.
    pub place: String,
}

impl Settings {
    /// The same settings for a process with another working folder.
    pub(crate) fn absolute(&self) -> Result<Self, Error> {
        let mut url = self.url.trim().to_owned();
        for (name, path) in Conninfo::parse(&self.url, |_| None)?.paths() {
            if Path::new(path).is_relative() {
                let path = std::path::absolute(path)?.into_os_string();
                let path = percent_encode(path.as_encoded_bytes(), NON_ALPHANUMERIC);
                // The last value of a parameter counts.
                url = format!("{url}&{name}={path}");
            }
        }
        Ok(Self {
            url,
            key_file: std::path::absolute(&self.key_file)?,
        })
    }

    /// The files with the state key, and with the password or key for the database's login.
    ///
    /// # Errors
    /// If the URL is invalid.
    pub fn secret_files(&self) -> Result<Vec<PathBuf>, Error> {
        let servers = self.servers()?;
        let password = servers.file("passfile", ".pgpass");
        let key = servers.file("sslkey", ".postgresql/postgresql.key");
        Ok([Some(self.key_file.clone()), password, key]
            .into_iter()
            .flatten()
            .collect())
    }

    pub(super) fn servers(&self) -> Result<Servers, Error> {
        let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
        Servers::new(Conninfo::parse(&self.url, variable)?)
    }
}

impl Servers {
    fn new(conninfo: Conninfo) -> Result<Self, Error> {
        let [hosts, addresses, ports] = ["host", "hostaddr", "port"].map(|name| {
            Vec::from_iter(
                conninfo
                    .get(name)
                    .into_iter()
                    .flat_map(|list| list.split(',')),
            )
        });
        let count = hosts.len().max(addresses.len()).max(1);
        let ports = ports.repeat(if ports.len() == 1 { count } else { 1 });
        let lists = [hosts, addresses, ports];
        if lists.iter().any(|list| ![0, count].contains(&list.len())) {
            return Err(invalid(
                "`host`, `hostaddr` and `port` list different numbers of values",
            ));
        }
        let mut list = Vec::new();
        let mut places = Vec::new();
        for index in 0..count {
            let [host, address, port] = lists
                .each_ref()
                .map(|list| list.get(index).copied().filter(|value| !value.is_empty()));
            let host = host
                .or(address)
                .ok_or_else(|| invalid("it has no host; for a Unix socket, add `?host=FOLDER`"))?;
            let address = address.map(str::parse);
            let number = port.map_or(Ok(5432), str::parse);
            let mut server = Server {
                host: host.to_owned(),
                address: address
                    .transpose()
                    .map_err(|_| invalid("`hostaddr` is not an IP address"))?,
                port: number.map_err(|_| invalid("`port` is not a port number"))?,
                mode: Mode::Disable,
            };
            if !server.is_socket() {
                server.mode = mode(&conninfo, server.is_local());
            }
            list.push(server);
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            places.push(if host.contains(':') {
                format!("[{host}]{port}")
            } else {
                format!("{host}{port}")
            });
        }
        let database = conninfo.get("dbname").unwrap_or_default();
        Ok(Self {
            list,
            config: config(&conninfo)?,
            connect_timeout: match conninfo.number("connect_timeout") {
                Some(0) => Duration::MAX,
                given => seconds(given.unwrap_or(CONNECT_TIMEOUT_SECONDS)),
            },
            place: format!("postgres://{}/{database}", places.join(",")),
            conninfo,
        })
    }
}

impl Server {
    pub fn is_socket(&self) -> bool {
        self.address.is_none() && self.host.starts_with('/')
    }

    pub fn is_local(&self) -> bool {
        let is_loopback =
            self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        self.is_socket() || (is_loopback && self.address.is_none_or(|ip| ip.is_loopback()))
    }

    /// The name or address to connect to over TCP, and the port.
    pub fn target(&self) -> (String, u16) {
        let address = self.address.map(|address| address.to_string());
        (address.unwrap_or_else(|| self.host.clone()), self.port)
    }
}

fn mode(conninfo: &Conninfo, is_local: bool) -> Mode {
    let has = |name, value| conninfo.get(name) == Some(value);
    let files = ["sslrootcert", "sslcert", "sslcrl", "sslcrldir"];
    match conninfo.get("sslmode") {
        Some("disable") => Mode::Disable,
        // Anyone can get a certificate from a public CA, so only the name proves anything.
        _ if has("sslrootcert", "system") => Mode::VerifyFull,
        Some("allow") => Mode::Allow,
        Some("prefer") => Mode::Prefer,
        Some("require") => Mode::Require,
        Some("verify-ca") => Mode::VerifyCa,
        Some(_) => Mode::VerifyFull,
        None if !is_local || conninfo.is_in_url("sslrootcert") => Mode::VerifyFull,
        None if has("requiressl", "1") || has("channel_binding", "require") => Mode::Require,
        None if files.iter().any(|name| conninfo.get(name).is_some()) => Mode::Prefer,
        None => Mode::Allow,
    }
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

fn config(conninfo: &Conninfo) -> Result<Config, Error> {
    let user = conninfo
        .get("user")
        .map(str::to_owned)
        .or_else(|| whoami::username().ok());
    let user = user.ok_or_else(|| invalid("it has no user"))?;
    let application = conninfo
        .get("application_name")
        .or(conninfo.get("fallback_application_name"));
    let timeout_ms = conninfo
        .number("tcp_user_timeout")
        .unwrap_or(DEAD_PEER_SECONDS * 1000);
    let mut config = Config::new();
    config
        .dbname(conninfo.get("dbname").unwrap_or(&user))
        .user(&user)
        .application_name(application.unwrap_or("kgents"))
        // A writable server also satisfies `primary` and `any`.
        .target_session_attrs(TargetSessionAttrs::ReadWrite)
        .tcp_user_timeout(Duration::from_millis(timeout_ms.into()))
        .keepalives(conninfo.number("keepalives") != Some(0))
        .channel_binding(match conninfo.get("channel_binding") {
            Some("disable") => ChannelBinding::Disable,
            Some("require") => ChannelBinding::Require,
            _ => ChannelBinding::Prefer,
        });
    if let idle @ 1.. = conninfo
        .number("keepalives_idle")
        .unwrap_or(DEAD_PEER_SECONDS)
    {
        config.keepalives_idle(seconds(idle));
    }
    if let Some(interval @ 1..) = conninfo.number("keepalives_interval") {
        config.keepalives_interval(seconds(interval));
    }
    if let Some(count @ 1..) = conninfo.number("keepalives_count") {
        config.keepalives_retries(count);
    }
    if let Some(options) = conninfo.get("options") {
        config.options(options);
    }
    if conninfo.get("sslnegotiation") == Some("direct") {
        if mode(conninfo, false) < Mode::Require {
            return Err(invalid(
                "`sslnegotiation=direct` needs `sslmode=require` or stronger",
            ));
        }
        config.ssl_negotiation(SslNegotiation::Direct);
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::Mode::*;
    use super::*;

    fn servers(url: &str) -> Result<Servers, Error> {
        Servers::new(Conninfo::parse(url, |_| None)?)
    }

    #[test]
    fn by_default_tls_is_verified_for_every_host_but_this_one() {
        for (rest, expected) in [
            (
                "db:5433,127.0.0.1,[::1]:1/m",
                vec![VerifyFull, Allow, Allow],
            ),
            ("localhost/m?hostaddr=192.0.2.1", vec![VerifyFull]),
            ("localhost/m?host=db", vec![VerifyFull]),
            ("db/m?sslmode=&requiressl=0", vec![VerifyFull]),
            ("db/m?sslmode=prefer", vec![Prefer]),
            ("db/m?sslmode=disable", vec![Disable]),
            ("db/m?sslmode=require&sslrootcert=system", vec![VerifyFull]),
            ("localhost/m?sslrootcert=ca.pem", vec![VerifyFull]),
            ("/m?host=/run/postgresql&sslmode=require", vec![Disable]),
        ] {
            let list = servers(&format!("postgres://u@{rest}")).unwrap().list;
            let found: Vec<_> = list.iter().map(|server| server.mode).collect();
            assert_eq!(found, expected, "{rest}");
        }
    }

    #[test]
    fn timeouts_replace_the_defaults() {
        let query = "connect_timeout=20&tcp_user_timeout=9000&keepalives_idle=60&keepalives_interval=7&keepalives_count=2";
        let Servers {
            config,
            connect_timeout,
            ..
        } = servers(&format!("postgres://u@db?{query}")).unwrap();
        assert_eq!(connect_timeout, seconds(20));
        assert_eq!(config.get_tcp_user_timeout(), Some(&seconds(9)));
        assert_eq!(config.get_keepalives_idle(), seconds(60));
        assert_eq!(config.get_keepalives_interval(), Some(seconds(7)));
        assert_eq!(config.get_keepalives_retries(), Some(2));
    }

    #[test]
    fn relative_paths_are_stored_as_absolute_ones() {
        let settings = Settings {
            url: "postgres://u@db?passfile=a%20b&sslrootcert=system".to_owned(),
            key_file: "key".into(),
        };
        let stored = settings.absolute().unwrap();
        assert!(stored.absolute().unwrap() == stored);
        let conninfo = servers(&stored.url).unwrap().conninfo;
        assert_eq!(
            conninfo.get("passfile"),
            std::path::absolute("a b").unwrap().to_str()
        );
        assert_eq!(conninfo.get("sslrootcert"), Some("system"));
    }

    #[test]
    fn no_message_has_the_password() {
        assert_eq!(
            servers("postgres://u:secret@a,b:1/m").unwrap().place,
            "postgres://a,b:1/m"
        );
        for url in [
            "mysql://u:secret@db/m",
            "postgres://u:se/secret@db/m",
            "postgres://u:a@secret@db/m",
            "postgres://u:secret@db/m?nope=1",
            "postgres://u:secret@db:port/m",
            "postgres://u:secret@/m",
        ] {
            let message = servers(url).err().unwrap().to_string();
            assert!(!message.contains("secret"), "{message}");
        }
    }
}
