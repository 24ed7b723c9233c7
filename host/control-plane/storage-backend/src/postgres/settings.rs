//! Turns a database URL into one connection configuration for each host. Pure.
//!
//! `tokio-postgres` parses the URL. It knows neither `sslrootcert` nor the modes that verify, and it
//! has no timeout for a host that accepts a connection and then hangs.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use crate::Error;

/// A connection whose peer has vanished is closed after about this time.
const DEAD_PEER: Duration = Duration::from_secs(5);
const ROOT_CERTIFICATE: &str = "sslrootcert=";

/// How to reach a mesh's database. It may hold a password, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// `postgres://USER:PASSWORD@HOST[:PORT][,HOST…]/DATABASE[?OPTIONS]`.
    pub url: String,
    /// The file with the key that encrypts the state.
    pub key_file: PathBuf,
}

/// A parsed URL.
pub(super) struct Servers {
    /// One for each host, in order.
    pub configs: Vec<Config>,
    /// The file with the CA certificates, if they are not the system's.
    pub roots: Option<PathBuf>,
    /// The hosts and the database's name, for messages.
    pub place: String,
}

impl Settings {
    /// The same settings for a process with another working folder.
    pub(crate) fn absolute(&self) -> Result<Self, Error> {
        let mut url = self.url.trim().to_owned();
        if let Some(roots) = self.servers()?.roots.filter(|roots| roots.is_relative()) {
            let folder = std::env::current_dir()?.join("");
            let folder = utf8_percent_encode(folder.to_str().unwrap_or_default(), NON_ALPHANUMERIC)
                .to_string();
            let start = url
                .rfind(ROOT_CERTIFICATE)
                .ok_or_else(|| Error::Url(format!("cannot resolve `{}`", roots.display())))?;
            url.insert_str(start + ROOT_CERTIFICATE.len(), &folder);
        }
        Ok(Self {
            url,
            key_file: std::path::absolute(&self.key_file)?,
        })
    }

    pub(super) fn servers(&self) -> Result<Servers, Error> {
        let invalid = |why: &str| Error::Url(why.to_owned());
        let schemes = ["postgres://", "postgresql://"];
        let rest = schemes
            .iter()
            .find_map(|scheme| self.url.trim().strip_prefix(scheme));
        let rest = rest.ok_or_else(|| invalid("it does not start with `postgres://`"))?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        // The text is not quoted below, since part of a password may have ended up anywhere.
        if database.contains('@') || query.contains('@') || authority.matches('@').count() > 1 {
            return Err(invalid(
                "its password or an option has an unencoded `@`, `/` or `?`",
            ));
        }
        let (user, hosts) = authority.split_at(authority.find('@').map_or(0, |at| at + 1));
        let (mut roots, mut tls, mut options) = (None, None, Vec::new());
        for option in query.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=').unwrap_or_default() {
                ("sslrootcert", "system") | ("sslmode", "prefer" | "allow") => {}
                ("sslrootcert", file) => {
                    roots = Some(PathBuf::from(
                        &*percent_decode_str(file).decode_utf8_lossy(),
                    ))
                }
                ("sslmode", "require" | "verify-ca" | "verify-full") => tls = Some(true),
                ("sslmode", "disable") => tls = Some(false),
                _ => options.push(option),
            }
        }
        let config = |host: &str| {
            let url = format!("postgres://{user}{host}/{database}?{}", options.join("&"));
            let mut config: Config = url
                .trim_end_matches('?')
                .parse()
                .map_err(|error| invalid(&super::describe(&error)))?;
            if config.get_hosts().is_empty() {
                return Err(invalid("it has no host"));
            }
            let uses_tls =
                tls.unwrap_or_else(|| roots.is_some() || !config.get_hosts().iter().all(is_local));
            config
                .ssl_mode(if uses_tls {
                    SslMode::Require
                } else {
                    SslMode::Disable
                })
                .target_session_attrs(TargetSessionAttrs::ReadWrite)
                .tcp_user_timeout(DEAD_PEER)
                .keepalives_idle(DEAD_PEER);
            if config.get_application_name().is_none() {
                config.application_name("kgents");
            }
            Ok(config)
        };
        let configs = hosts.split(',').map(config).collect::<Result<_, _>>()?;
        Ok(Servers {
            configs,
            roots,
            place: format!("postgres://{hosts}/{database}"),
        })
    }
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => {
            name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        }
        Host::Unix(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(url: &str) -> Result<Servers, Error> {
        Settings {
            url: url.to_owned(),
            key_file: PathBuf::new(),
        }
        .servers()
    }

    #[test]
    fn tls_is_required_for_every_host_but_this_one() {
        for (url, expected) in [
            (
                "postgres://u:p%40@db:5433,127.0.0.1,[::1]:1/m",
                vec![true, false, false],
            ),
            ("postgresql://u@db/m?sslmode=prefer\r\n", vec![true]),
            (
                "postgres://u@db/m?sslmode=disable&connect_timeout=3",
                vec![false],
            ),
            ("postgres://u@localhost/m?sslmode=verify-full", vec![true]),
            ("postgres://u@localhost/m?sslrootcert=ca.pem", vec![true]),
            ("postgres://u@/m?host=/run/postgresql", vec![false]),
        ] {
            let configs = servers(url).unwrap().configs;
            let found: Vec<_> = configs
                .iter()
                .map(|it| it.get_ssl_mode() == SslMode::Require)
                .collect();
            assert_eq!(found, expected, "{url}");
        }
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
