//! Checks a component's imports and exports. Unsupported ones are rejected by name at load
//! time, not on the first request.

use wasmtime::component::Component;

use crate::error::RunError;

/// The interfaces that guests may import, by package: WASI 0.2 and Spin's.
const SUPPORTED_IMPORTS: [(&str, &[&str]); 8] = [
    ("wasi:io", &["error", "poll", "streams"]),
    ("wasi:clocks", &["monotonic-clock", "wall-clock"]),
    ("wasi:random", &["random", "insecure", "insecure-seed"]),
    (
        "wasi:cli",
        &[
            "environment",
            "exit",
            "stdin",
            "stdout",
            "stderr",
            "terminal-input",
            "terminal-output",
            "terminal-stdin",
            "terminal-stdout",
            "terminal-stderr",
        ],
    ),
    ("wasi:filesystem", &["types", "preopens"]),
    (
        // Linked because standard libraries import them. Every socket operation is denied.
        "wasi:sockets",
        &[
            "network",
            "instance-network",
            "ip-name-lookup",
            "tcp",
            "tcp-create-socket",
            "udp",
            "udp-create-socket",
        ],
    ),
    ("wasi:http", &["types", "outgoing-handler"]),
    ("fermyon:spin", &["key-value", "variables"]),
];

/// Name of an interface: `PACKAGE/INTERFACE@VERSION`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Name<'a> {
    package: &'a str,
    interface: &'a str,
    version: &'a str,
}

impl<'a> Name<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        let (package, rest) = name.split_once('/')?;
        let (interface, version) = rest.split_once('@').unwrap_or((rest, ""));
        Some(Self {
            package,
            interface,
            version,
        })
    }

    fn is_supported(&self) -> bool {
        let version = if self.package == "fermyon:spin" {
            self.version == "2.0.0"
        } else {
            is_stable_wasi_0_2(self.version)
        };
        let listed = |(package, interfaces): &(&str, &[&str])| {
            *package == self.package && interfaces.contains(&self.interface)
        };
        version && SUPPORTED_IMPORTS.iter().any(listed)
    }
}

/// Whether this is a released version of WASI 0.2.
fn is_stable_wasi_0_2(version: &str) -> bool {
    version
        .strip_prefix("0.2.")
        .is_some_and(|patch| !patch.is_empty() && patch.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Suggests a fix for an unsupported import.
fn hint(import: &str) -> &'static str {
    let Some(name) = Name::parse(import) else {
        return "compose it with a component that exports it (`dependencies` in spin.toml)";
    };
    match (name.package, name.interface) {
        ("fermyon:spin" | "spin:sqlite", "sqlite") => {
            "SQLite databases are not supported; use a key-value store"
        }
        ("fermyon:spin", "llm") => "language models are not supported",
        ("fermyon:spin", "redis" | "mysql" | "postgres" | "mqtt" | "rdbms-types")
        | ("spin:postgres" | "spin:redis" | "spin:mqtt" | "spin:mysql", _) => {
            "databases and queues can be reached only over HTTP"
        }
        ("fermyon:spin" | "spin:key-value" | "spin:variables", _) => {
            "build it with spin-sdk 5, which imports fermyon:spin@2.0.0"
        }
        ("wasi:keyvalue" | "wasi:config" | "wasi:otel", _) => {
            "draft WASI interfaces are not supported; use Spin's own interfaces (spin-sdk 5)"
        }
        ("wasi:http" | "wasi:cli" | "wasi:io" | "wasi:clocks" | "wasi:random", _)
        | ("wasi:filesystem" | "wasi:sockets", _)
            if !is_stable_wasi_0_2(name.version) =>
        {
            "build it for WASI 0.2 (target wasm32-wasip2, spin-sdk 5)"
        }
        _ => "compose it with a component that exports it (`dependencies` in spin.toml)",
    }
}

/// Rejects a component that has an unsupported import or exports no HTTP handler.
pub(crate) fn component(
    id: &str,
    engine: &wasmtime::Engine,
    component: &Component,
) -> Result<(), RunError> {
    let kind = component.component_type();
    let imports = kind.imports(engine).map(|(name, _)| name);
    check_imports(id, imports)?;
    let exports: Vec<&str> = kind.exports(engine).map(|(name, _)| name).collect();
    check_exports(id, &exports)
}

fn check_imports<'a>(id: &str, imports: impl Iterator<Item = &'a str>) -> Result<(), RunError> {
    for import in imports {
        if !Name::parse(import).is_some_and(|name| name.is_supported()) {
            return Err(RunError::Import {
                component: id.to_owned(),
                import: import.to_owned(),
                hint: hint(import).to_owned(),
            });
        }
    }
    Ok(())
}

fn check_exports(id: &str, exports: &[&str]) -> Result<(), RunError> {
    let names = || exports.iter().filter_map(|export| Name::parse(export));
    let is_handler = |name: Name<'_>| {
        (name.package, name.interface) == ("wasi:http", "incoming-handler")
            && is_stable_wasi_0_2(name.version)
    };
    if names().any(is_handler) {
        return Ok(());
    }
    let is_other_handler = |name: &Name<'_>| {
        matches!(
            (name.package, name.interface),
            ("wasi:http", "handler" | "incoming-handler") | ("fermyon:spin", "inbound-http")
        )
    };
    let (found, hint) = match names().find(is_other_handler) {
        Some(name) if name.package == "wasi:http" => (
            exported_name(name),
            "build it for WASI 0.2: spin-sdk 5 with `#[http_component]`",
        ),
        Some(name) => (
            exported_name(name),
            "Spin 1's interface is not supported; build it with spin-sdk 5",
        ),
        None => (
            "exports no HTTP handler".to_owned(),
            "a component with a route must handle HTTP requests",
        ),
    };
    Err(RunError::Export {
        component: id.to_owned(),
        found,
        hint: hint.to_owned(),
    })
}

fn exported_name(name: Name<'_>) -> String {
    let Name {
        package,
        interface,
        version,
    } = name;
    let at = if version.is_empty() { "" } else { "@" };
    format!("exports `{package}/{interface}{at}{version}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_imports_of_the_spin_sdk_are_supported() {
        let imports = [
            "wasi:io/poll@0.2.0",
            "wasi:io/streams@0.2.6",
            "wasi:cli/terminal-stdout@0.2.6",
            "wasi:http/outgoing-handler@0.2.10",
            "wasi:sockets/tcp@0.2.6",
            "fermyon:spin/key-value@2.0.0",
            "fermyon:spin/variables@2.0.0",
        ];
        assert!(check_imports("web", imports.into_iter()).is_ok());
    }

    #[test]
    fn any_other_import_is_refused_by_its_name() {
        for import in [
            "wasi:io/poll@0.3.0",
            "wasi:io/poll@0.2.0-rc-2023-11-10",
            "wasi:io/poll@0.2.",
            "wasi:io/poll",
            "wasi:http/client@0.3.0",
            "wasi:keyvalue/store@0.2.0-draft2",
            "fermyon:spin/key-value",
            "fermyon:spin/sqlite@2.0.0",
            "spin:postgres/postgres@4.0.0",
            "kgents:router/router@0.1.0",
            "log",
            "",
        ] {
            let error = check_imports("web", [import].into_iter()).unwrap_err();
            let text = error.to_string();
            assert!(text.contains("`web`"), "{text}");
            assert!(text.contains(&format!("`{import}`")), "{text}");
        }
    }

    #[test]
    fn a_missing_handler_is_reported_with_the_export_found() {
        assert!(check_exports("web", &["wasi:http/incoming-handler@0.2.0"]).is_ok());
        assert!(check_exports("web", &["x", "wasi:http/incoming-handler@0.2.6"]).is_ok());
        for (exports, expected) in [
            (
                &["wasi:http/handler@0.3.0"][..],
                "`wasi:http/handler@0.3.0`",
            ),
            (
                &["wasi:http/incoming-handler@0.2.0-rc-2023-11-10"],
                "`wasi:http/incoming-handler@0.2.0-rc-2023-11-10`",
            ),
            (&["fermyon:spin/inbound-http"], "Spin 1's interface"),
            (&["wasi:cli/run@0.2.0"], "no HTTP handler"),
            (&[], "no HTTP handler"),
        ] {
            let text = check_exports("web", exports).unwrap_err().to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}
