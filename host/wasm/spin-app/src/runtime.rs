//! Parses the operator's `runtime-config.toml`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use crate::error::AppError;
use crate::files::read_document;
use crate::names::{quoted, store_label, variable_name};

/// Size limit of the file, far above any real one.
const BYTES_MAX: u64 = 1 << 20;

const DOCUMENT: &str = "runtime configuration";

/// The operator's settings for an application's stores and variables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuntimeConfig {
    /// Key-value store backends by label. Only the `default` store works without an entry.
    pub key_value_stores: BTreeMap<String, KeyValueStore>,
    /// Variable providers, in order of precedence.
    pub variables_providers: Vec<VariablesProvider>,
}

/// The backend of a key-value store.
#[derive(Clone, PartialEq, Eq)]
pub enum KeyValueStore {
    /// A local file.
    Spin {
        /// Absolute, or relative to the runner's data folder.
        path: Option<PathBuf>,
    },
    /// On a Redis server.
    Redis {
        /// `redis://…`, possibly with a password.
        url: String,
    },
}

/// A source of variable values.
#[derive(Clone, PartialEq, Eq)]
pub enum VariablesProvider {
    /// The environment: `<prefix>_<NAME>`, `SPIN_VARIABLE_<NAME>` without a prefix.
    Env {
        /// Replaces `SPIN_VARIABLE`.
        prefix: Option<String>,
    },
    /// Written in the configuration.
    Static {
        /// Values by variable name.
        values: BTreeMap<String, String>,
    },
}

/// Unsupported Spin keys, each with a hint for the error.
const NOT_SUPPORTED: [(&str, &str); 9] = [
    (
        "sqlite_database",
        "remove it, since components cannot use SQLite databases here",
    ),
    (
        "llm_compute",
        "remove it, since components cannot use language models here",
    ),
    (
        "outbound_http",
        "remove it, since connections are always pooled",
    ),
    (
        "outbound_networking",
        "remove it, and restrict requests with `allowed_outbound_hosts`",
    ),
    (
        "client_tls",
        "remove it, since the system's certificates are used",
    ),
    (
        "state_dir",
        "remove it, and set the data directory on the command line",
    ),
    (
        "log_dir",
        "remove it, since component output goes to the runner's log",
    ),
    (
        "max_instance_memory",
        "set a limit per component with `memory` in `[component.NAME.tool.kgents]`",
    ),
    (
        "tls",
        "remove it, and use a proxy that presents the certificate",
    ),
];

impl RuntimeConfig {
    /// Reads the file. A missing file is an empty configuration, because SpinKube always passes a
    /// path.
    pub fn read(path: &Path) -> Result<RuntimeConfig, AppError> {
        let read = read_document(path, DOCUMENT, BYTES_MAX);
        match read.and_then(|text| RuntimeConfig::parse(&text)) {
            Err(AppError::Read { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                Ok(RuntimeConfig::default())
            }
            read => read.map_err(|error| error.in_file(path, DOCUMENT)),
        }
    }

    /// Parses the TOML, and rejects unknown and unsupported keys. Errors never quote values, which
    /// may be passwords or tokens.
    pub fn parse(text: &str) -> Result<RuntimeConfig, AppError> {
        let table: Table = toml::from_str(text)
            .map_err(|error| crate::error::document_error(DOCUMENT, text, &error))?;
        let mut config = RuntimeConfig::default();
        let mut has_providers = false;
        for (key, value) in table {
            match key.as_str() {
                "key_value_store" => config.key_value_stores = stores(value)?,
                "variables_provider" | "config_provider" => {
                    if has_providers {
                        return Err(AppError::invalid(
                            key,
                            "`config_provider` is the old name of `variables_provider`; use \
                             only one of them",
                        ));
                    }
                    has_providers = true;
                    config.variables_providers = providers(value, &key)?;
                }
                other => {
                    return Err(
                        match NOT_SUPPORTED.iter().find(|(name, _)| *name == other) {
                            Some((name, hint)) => {
                                AppError::unsupported(DOCUMENT, quoted(name), *hint)
                            }
                            None => unknown_key_error(
                                DOCUMENT,
                                other,
                                "`key_value_store` and `variables_provider`",
                            ),
                        },
                    );
                }
            }
        }
        Ok(config)
    }
}

fn stores(value: Value) -> Result<BTreeMap<String, KeyValueStore>, AppError> {
    let mut stores = BTreeMap::new();
    for (label, store) in table(value, "key_value_store")? {
        store_label(&label).map_err(|problem| problem.at("key_value_store"))?;
        let location = format!("key_value_store.{label}");
        let mut fields = Fields::of(store, &location)?;
        let store = match fields.text("type")?.as_deref() {
            Some("spin") => KeyValueStore::Spin {
                path: fields.text("path")?.map(PathBuf::from),
            },
            Some("redis") => {
                let url = fields
                    .text("url")?
                    .filter(|url| url.starts_with("redis://") || url.starts_with("rediss://"));
                let url = url.ok_or_else(|| {
                    AppError::invalid(
                        format!("{location}.url"),
                        "expected a server URL such as `redis://host:port`",
                    )
                })?;
                KeyValueStore::Redis { url }
            }
            other => return Err(type_error(other, &location, "`spin` or `redis`")),
        };
        fields.reject_unknown("`type`, and `path` or `url`")?;
        stores.insert(label, store);
    }
    Ok(stores)
}

fn providers(value: Value, key: &str) -> Result<Vec<VariablesProvider>, AppError> {
    let Value::Array(entries) = value else {
        return Err(AppError::invalid(
            key,
            format!("must be a list; write `[[{key}]]`"),
        ));
    };
    let mut providers = Vec::new();
    for (index, entry) in entries.into_iter().enumerate() {
        let location = format!("{key}[{index}]");
        let mut fields = Fields::of(entry, &location)?;
        let provider = match fields.text("type")?.as_deref() {
            Some("env") => {
                if fields.rest.contains_key("dotenv_path") {
                    return Err(AppError::unsupported(
                        location,
                        "`dotenv_path`",
                        "load the file into the environment before starting",
                    ));
                }
                VariablesProvider::Env {
                    prefix: fields.text("prefix")?,
                }
            }
            Some("static") => VariablesProvider::Static {
                values: values(&mut fields)?,
            },
            other => return Err(type_error(other, &location, "`env` or `static`")),
        };
        fields.reject_unknown("`type`, and `prefix` or `values`")?;
        providers.push(provider);
    }
    Ok(providers)
}

fn values(fields: &mut Fields) -> Result<BTreeMap<String, String>, AppError> {
    let location = format!("{}.values", fields.location);
    let value = fields.rest.remove("values").ok_or_else(|| {
        AppError::invalid(
            &location,
            "is missing; write `values = { name = \"value\" }`",
        )
    })?;
    let mut values = BTreeMap::new();
    for (name, value) in table(value, &location)? {
        variable_name(&name).map_err(|problem| problem.at(&location))?;
        let Value::String(value) = value else {
            return Err(AppError::invalid(
                format!("{location}.{name}"),
                "must be a string; put the value in quotes",
            ));
        };
        values.insert(name, value);
    }
    Ok(values)
}

/// Removes a table's fields as they are read, so that leftovers can be reported as unknown.
struct Fields {
    location: String,
    rest: Table,
}

impl Fields {
    fn of(value: Value, location: &str) -> Result<Fields, AppError> {
        Ok(Fields {
            location: location.to_owned(),
            rest: table(value, location)?,
        })
    }

    fn text(&mut self, key: &str) -> Result<Option<String>, AppError> {
        match self.rest.remove(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(AppError::invalid(
                format!("{}.{key}", self.location),
                "must be a string; put the value in quotes",
            )),
        }
    }

    fn reject_unknown(self, known: &str) -> Result<(), AppError> {
        match self.rest.keys().next() {
            None => Ok(()),
            Some(key) => Err(unknown_key_error(&self.location, key, known)),
        }
    }
}

fn table(value: Value, location: &str) -> Result<Table, AppError> {
    match value {
        Value::Table(table) => Ok(table),
        _ => Err(AppError::invalid(location, "must be a table")),
    }
}

fn unknown_key_error(location: &str, key: &str, known: &str) -> AppError {
    AppError::invalid(
        location,
        format!("unknown key {}; expected {known}", quoted(key)),
    )
}

fn type_error(found: Option<&str>, location: &str, known: &str) -> AppError {
    match found {
        None => AppError::invalid(
            format!("{location}.type"),
            format!("is missing; write {known}"),
        ),
        Some(found) => AppError::unsupported(
            format!("{location}.type"),
            quoted(found),
            format!("write {known}"),
        ),
    }
}

impl fmt::Debug for KeyValueStore {
    /// Omits the Redis URL, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyValueStore::Spin { path } => f.debug_struct("Spin").field("path", path).finish(),
            KeyValueStore::Redis { .. } => f.write_str("Redis"),
        }
    }
}

impl fmt::Debug for VariablesProvider {
    /// Omits the values, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VariablesProvider::Env { prefix } => {
                f.debug_struct("Env").field("prefix", prefix).finish()
            }
            VariablesProvider::Static { values } => f.debug_set().entries(values.keys()).finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn stores_and_providers_are_read() {
        let config = RuntimeConfig::parse(
            r#"
            [key_value_store.default]
            type = "redis"
            url = "redis://user:hush@host:6379/1"
            [key_value_store.notes]
            type = "spin"
            path = "notes.db"
            [[variables_provider]]
            type = "env"
            prefix = "MINE"
            [[variables_provider]]
            type = "static"
            values = { token = "hush" }
            "#,
        )
        .unwrap();
        assert_eq!(
            config.key_value_stores.get("notes"),
            Some(&KeyValueStore::Spin {
                path: Some("notes.db".into())
            })
        );
        assert_eq!(config.variables_providers.len(), 2);
        let shown = format!("{config:?}");
        assert!(shown.contains("Redis") && shown.contains("token") && !shown.contains("hush"));
    }

    #[test]
    fn unknown_and_unsupported_keys_are_named_without_their_values() {
        for (text, word) in [
            ("x = 1", "`x`"),
            ("state_dir = 'hush'", "`state_dir`"),
            (
                "[sqlite_database.default]\ntype = 'spin'",
                "`sqlite_database`",
            ),
            ("[key_value_store.a]\ntype = 'aws_dynamo'", "`aws_dynamo`"),
            (
                "[key_value_store.a]\nurl = 'hush'",
                "key_value_store.a.type",
            ),
            (
                "[key_value_store.a]\ntype = 'redis'\nurl = 'hush'",
                "key_value_store.a.url",
            ),
            ("[key_value_store.a]\ntype = 'spin'\nurl = 'hush'", "`url`"),
            ("[key_value_store.'a b']\ntype = 'spin'", "`a b`"),
            (
                "[[variables_provider]]\ntype = 'vault'\ntoken = 'hush'",
                "`vault`",
            ),
            (
                "[[variables_provider]]\ntype = 'env'\ndotenv_path = 'hush'",
                "`dotenv_path`",
            ),
            (
                "[[variables_provider]]\ntype = 'static'\nvalues = { a = 1 }",
                "values.a",
            ),
            (
                "[[variables_provider]]\ntype = 'static'\nvalues = 'hush'",
                "values",
            ),
            ("[variables_provider]\ntype = 'hush'", "variables_provider"),
            ("token = 'hush", DOCUMENT),
        ] {
            let error = RuntimeConfig::parse(text).unwrap_err().to_string();
            assert!(
                error.contains(word) && !error.contains("hush"),
                "{text}: {error}"
            );
        }
        let both = "variables_provider = []\nconfig_provider = []";
        assert!(RuntimeConfig::parse(both).is_err());
    }

    #[test]
    fn a_missing_file_is_an_empty_configuration() {
        let folder = tempfile::tempdir().unwrap();
        let config = RuntimeConfig::read(&folder.path().join("runtime-config.toml")).unwrap();
        assert_eq!(config, RuntimeConfig::default());
    }

    #[test]
    fn errors_name_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("mine.toml");
        for (text, location) in [
            ("x = ", "mine.toml: line 1: "),
            ("x = 1", "mine.toml: unknown key `x`"),
            (
                "[key_value_store.a]\ntype = 'x'",
                "mine.toml: key_value_store.a.type: ",
            ),
        ] {
            std::fs::write(&path, text).unwrap();
            let error = RuntimeConfig::read(&path).unwrap_err().to_string();
            assert!(error.contains(location), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_table_is_read_or_refused_without_showing_a_value(
            head in r"\[key_value_store\.[a-c_]{1,3}\]|\[\[(variables|config)_provider\]\]",
            kind in "spin|redis|env|static|other",
            fields in prop::collection::btree_map(
                "path|url|prefix|values|dotenv_path|x",
                r"'hush'|'redis://hush'|1|\['hush'\]|\{ [aA_] = ('hush'|1) \}",
                0..3,
            ),
        ) {
            let mut text = format!("{head}\ntype = '{kind}'\n");
            for (key, value) in fields {
                text += &format!("{key} = {value}\n");
            }
            if let Err(error) = RuntimeConfig::parse(&text) {
                prop_assert!(!error.to_string().contains("hush"), "{}", error);
            }
        }
    }
}
