//! Parses a connection URL, its environment variables and a password file, as libpq does. Pure.
//!
//! Source: PostgreSQL's manual, "Connection Strings", "Environment Variables" and "The Password
//! File". The parser of `tokio-postgres` knows a third of the parameters, and appends where libpq
//! replaces. No message quotes a value, since part of a password may have ended up anywhere.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use crate::Error;
use Values::{Integer, OneOf, Path, Text, Unsupported};

/// The values that a parameter may have.
enum Values {
    Text,
    Path,
    Integer,
    /// Separated by `, `.
    OneOf(&'static str),
    /// With what to do instead.
    Unsupported(&'static str),
}

const OTHER_LOGIN: Values = Unsupported("log in with a password or a client certificate");

/// Each parameter with its environment variable. Any other name in a URL is refused.
#[rustfmt::skip]
const PARAMETERS: &[(&str, &str, Values)] = &[
    ("host", "PGHOST", Text),
    ("hostaddr", "PGHOSTADDR", Text),
    ("port", "PGPORT", Text),
    ("dbname", "PGDATABASE", Text),
    ("user", "PGUSER", Text),
    ("password", "PGPASSWORD", Text),
    ("passfile", "PGPASSFILE", Path),
    ("options", "PGOPTIONS", Text),
    ("application_name", "PGAPPNAME", Text),
    ("fallback_application_name", "", Text),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Integer),
    ("keepalives", "", Integer),
    ("keepalives_idle", "", Integer),
    ("keepalives_interval", "", Integer),
    ("keepalives_count", "", Integer),
    ("tcp_user_timeout", "", Integer),
    ("channel_binding", "PGCHANNELBINDING", OneOf("disable, prefer, require")),
    ("client_encoding", "PGCLIENTENCODING", OneOf("UTF8, utf8, UTF-8, utf-8, auto")),
    ("target_session_attrs", "PGTARGETSESSIONATTRS", OneOf("read-write, primary, any")),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", OneOf("disable, random")),
    ("sslmode", "PGSSLMODE", OneOf("disable, allow, prefer, require, verify-ca, verify-full")),
    ("requiressl", "PGREQUIRESSL", OneOf("0, 1")),
    ("sslnegotiation", "PGSSLNEGOTIATION", OneOf("postgres, direct")),
    ("sslrootcert", "PGSSLROOTCERT", Path),
    ("sslcert", "PGSSLCERT", Path),
    ("sslkey", "PGSSLKEY", Path),
    ("sslcrl", "PGSSLCRL", Path),
    ("sslcrldir", "PGSSLCRLDIR", Path),
    ("sslcertmode", "PGSSLCERTMODE", OneOf("disable, allow")),
    ("sslsni", "PGSSLSNI", OneOf("0, 1")),
    ("sslcompression", "PGSSLCOMPRESSION", OneOf("0")),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", OneOf("TLSv1, TLSv1.1, TLSv1.2, TLSv1.3")),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", OneOf("TLSv1.2, TLSv1.3")),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", OneOf("3.0")),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION", OneOf("3.0")),
    ("replication", "", OneOf("0, false, off, no")),
    ("gssencmode", "PGGSSENCMODE", OneOf("disable, prefer")),
    ("gssdelegation", "PGGSSDELEGATION", OneOf("0")),
    ("gsslib", "PGGSSLIB", OTHER_LOGIN),
    ("krbsrvname", "PGKRBSRVNAME", OTHER_LOGIN),
    ("sslpassword", "", Unsupported("decrypt the key with `openssl pkey`")),
    ("require_auth", "PGREQUIREAUTH", Unsupported("`channel_binding=require` enforces SCRAM")),
    ("requirepeer", "PGREQUIREPEER", Unsupported("let only the server write the socket's folder")),
    ("service", "PGSERVICE", Unsupported("put the service's parameters into the URL")),
];

/// The valid parameters of a connection. They may hold a password, so there is no `Debug`.
pub struct Conninfo {
    values: BTreeMap<&'static str, Vec<u8>>,
    in_url: Vec<&'static str>,
}

pub(super) fn invalid(why: impl Into<String>) -> Error {
    Error::Url(why.into())
}

impl Conninfo {
    /// Parses `url`, and takes the parameters that it lacks from `variable`.
    ///
    /// # Errors
    /// If the URL is malformed, or a parameter cannot be honoured. The message names the parameter.
    pub fn parse(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let mut given = split(url)?;
        let mut values = BTreeMap::new();
        let mut in_url = Vec::new();
        for (name, variable_name, allowed) in PARAMETERS {
            let (source, value) = match given.remove(*name) {
                Some(value) => (name, percent_decode_str(&value).collect()),
                None if variable_name.is_empty() => continue,
                None => (
                    variable_name,
                    Vec::from(variable(variable_name).unwrap_or_default()),
                ),
            };
            let why = match (allowed, str::from_utf8(&value)) {
                (_, Ok("")) => continue,
                (_, Err(_)) if *name != "password" => "is not UTF-8".to_owned(),
                (Unsupported(instead), _) => format!("is not supported; {instead}"),
                (Integer, Ok(text)) if text.trim().parse::<i32>().is_err() => {
                    "is not an integer".to_owned()
                }
                (OneOf(list), Ok(text)) if !list.split(", ").any(|known| known == text) => {
                    format!("supports only: {list}")
                }
                _ => {
                    in_url.extend((source == name).then_some(name));
                    values.insert(*name, value);
                    continue;
                }
            };
            return Err(invalid(format!("`{source}` {why}")));
        }
        match given.into_keys().next() {
            Some(name) => Err(invalid(format!("`{name}` is not a supported parameter"))),
            None => Ok(Self { values, in_url }),
        }
    }

    /// The value of a parameter; never empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.values.get(name)?).ok()
    }

    pub(super) fn password(&self) -> Option<Vec<u8>> {
        self.values.get("password").cloned()
    }

    /// A negative number counts as 0.
    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.get(name).map(|text| text.trim().parse().unwrap_or(0))
    }

    pub(super) fn is_in_url(&self, name: &str) -> bool {
        self.in_url.contains(&name)
    }

    /// The parameters that name a file or a folder, with their values.
    pub(super) fn paths(&self) -> impl Iterator<Item = (&str, &str)> {
        let paths = PARAMETERS
            .iter()
            .filter(|(.., values)| matches!(values, Path));
        paths
            .filter_map(|(name, ..)| Some((*name, self.get(name)?)))
            .filter(|path| *path != ("sslrootcert", "system"))
    }
}

/// Splits a URL into parameters, whose values are still percent-encoded. The last of a name counts.
fn split(url: &str) -> Result<BTreeMap<String, String>, Error> {
    let Some(("postgres" | "postgresql", rest)) =
        url.trim_start_matches('\u{feff}').trim().split_once("://")
    else {
        return Err(invalid("it does not start with `postgres://`"));
    };
    let credentials = rest
        .split_once('@')
        .filter(|(before, _)| !before.contains('/'));
    let (credentials, rest) = credentials.unwrap_or(("", rest));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let unencoded = || invalid("its password or an option has an unencoded `@`, `/`, `?` or `&`");
    if rest.contains('@') || user.contains('?') {
        return Err(unencoded());
    }
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = authority
        .split(',')
        .map(|host| {
            host.rsplit_once(':')
                .filter(|_| !host.ends_with(']'))
                .unwrap_or((host, ""))
        })
        .map(|(host, port)| (host.trim_matches(['[', ']']), port))
        .unzip();
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let names = ["user", "password", "dbname", "host", "port"].map(str::to_owned);
    let parts = [user, password, database, &hosts, &ports].map(str::to_owned);
    let mut given: BTreeMap<_, _> = names.into_iter().zip(parts).collect();
    given.retain(|_, value| !value.is_empty());
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let (name, value) = option
            .split_once('=')
            .ok_or_else(|| invalid("a parameter has no `=`"))?;
        let name = percent_decode_str(name).decode_utf8_lossy();
        let (name, value) = match (&*name, value) {
            ("ssl", "true") | ("requiressl", "1") => ("sslmode", "require"),
            // The name in `tokio-postgres`, which earlier releases accepted.
            ("keepalives_retries", _) => ("keepalives_count", value),
            other => other,
        };
        if query.contains('@') && !PARAMETERS.iter().any(|(known, ..)| *known == name) {
            return Err(unencoded());
        }
        given.insert(name.to_owned(), value.to_owned());
    }
    Ok(given)
}

/// The password in the first line of a password file that matches a host, port, database and user.
pub fn find_password(file: &[u8], wanted: [&str; 4]) -> Option<Vec<u8>> {
    let lines = file.split(|byte| *byte == b'\n');
    lines
        .filter(|line| !line.starts_with(b"#"))
        .find_map(|line| {
            let mut rest = line.strip_suffix(b"\r").unwrap_or(line).iter();
            for value in wanted {
                let is_wildcard = rest.as_slice().starts_with(b"*:");
                let (field, has_colon) = take_field(&mut rest);
                if !(has_colon && (is_wildcard || field == value.as_bytes())) {
                    return None;
                }
            }
            Some(take_field(&mut rest).0)
        })
}

/// Unescapes the next field. Also returns whether a colon ends it.
fn take_field(rest: &mut std::slice::Iter<'_, u8>) -> (Vec<u8>, bool) {
    let mut field = Vec::new();
    loop {
        match rest.next() {
            end @ (None | Some(b':')) => return (field, end.is_some()),
            Some(b'\\') => field.push(*rest.next().unwrap_or(&b'\\')),
            Some(byte) => field.push(*byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_query_overrides_the_authority_and_both_override_the_environment() {
        let variable = |name: &str| (name == "PGPORT").then(|| "7".to_owned());
        for (url, name, expected) in [
            ("postgres://[::1]/m", "port", Some("7")),
            ("postgres://a:1,[::1]:2,c/m", "port", Some("1,2,")),
            (
                "postgres://a:1,[::1]:2,%2Frun/m",
                "host",
                Some("a,::1,/run"),
            ),
            ("postgres://a:1/m?port=2&port=3", "port", Some("3")),
            ("postgres://a/m?port=", "port", None),
            ("postgres://u@a/m?user=me@corp", "user", Some("me@corp")),
            ("postgres://u:a?b:+100%@a", "password", Some("a?b:+100%")),
            (
                "\u{feff}postgresql://a?ssl=true\r\n",
                "sslmode",
                Some("require"),
            ),
            (
                "postgres://a?keepalives_retries=2",
                "keepalives_count",
                Some("2"),
            ),
        ] {
            assert_eq!(
                Conninfo::parse(url, variable).unwrap().get(name),
                expected,
                "{url}"
            );
        }
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name_and_without_its_value() {
        let unknown = [("oauth_client_secret", "", OTHER_LOGIN)];
        let all = PARAMETERS.iter().chain(&unknown);
        for (name, variable, _) in all.filter(|(.., values)| !matches!(values, Text | Path)) {
            let by_url = Conninfo::parse(&format!("postgres://a?{name}=hunter2"), |_| None);
            let by_variable = Conninfo::parse("postgres://a", |asked| {
                (asked == *variable).then(|| "hunter2".to_owned())
            });
            let results = [(name, by_url), (variable, by_variable)];
            for (source, result) in results.into_iter().filter(|(source, _)| !source.is_empty()) {
                let message = result.err().unwrap().to_string();
                assert!(
                    message.contains(source) && !message.contains("hunter2"),
                    "{message}"
                );
            }
        }
    }

    proptest! {
        #[test]
        fn any_password_survives_a_url(password in prop::collection::vec(any::<u8>(), 1..20)) {
            let url = format!("postgres://u:{}@a/m", percent_encode(&password, NON_ALPHANUMERIC));
            prop_assert_eq!(Conninfo::parse(&url, |_| None).unwrap().password(), Some(password));
        }

        #[test]
        fn an_unencoded_password_is_never_quoted(password in "(hunter2|[@/?&=:,%1]){1,8}") {
            let shown = match Conninfo::parse(&format!("postgres://u:{password}@a/m"), |_| None) {
                Ok(parsed) => format!("{:?}", ["host", "port", "dbname"].map(|name| parsed.get(name))),
                Err(error) => error.to_string(),
            };
            prop_assert!(!shown.contains("hunter2"), "{}", shown);
        }

        #[test]
        fn escaped_fields_survive_a_password_file(user in r"[a:\\*é]{1,6}", password in r"[a:\\* #é]{0,9}") {
            let escape = |text: &str| text.replace('\\', r"\\").replace(':', r"\:");
            let file = format!(
                "#:*:*:*:no\n\\*:*:*:*:no\n*:1:m\n*:1:m:{}:{}\r\n*:*:*:*:no",
                escape(&user),
                escape(&password)
            );
            prop_assert_eq!(find_password(file.as_bytes(), ["#", "1", "m", &user]), Some(password.into_bytes()));
        }
    }
}
