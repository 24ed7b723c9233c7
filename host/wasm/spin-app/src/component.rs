//! Inspects WebAssembly: checks that it is a component and lists its imports and exports.

use wasmparser::{Encoding, Parser, Payload};

use crate::error::AppError;
use crate::names::quoted;
use crate::problem::Problem;

/// A component larger than this is refused; interpreters of scripting languages take 40 MiB.
pub(crate) const BYTES_MAX: u64 = 128 << 20;

/// A component's top-level imports and exports, in declaration order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interfaces {
    /// Import names, such as `wasi:io/streams@0.2.6`.
    pub imports: Vec<String>,
    /// Export names, such as `wasi:http/incoming-handler@0.2.0`.
    pub exports: Vec<String>,
}

/// Reads a component's imports and exports without validating its code. Fails for a core module
/// or invalid WebAssembly.
pub fn interfaces(wasm: &[u8]) -> Result<Interfaces, Problem> {
    let mut interfaces = Interfaces::default();
    let mut depth = 0usize;
    if !wasm.starts_with(b"\0asm") {
        return Err(Problem::new(
            "is not WebAssembly; build the component and point to its `.wasm` file",
        ));
    }
    let invalid = |error: wasmparser::BinaryReaderError| {
        Problem::new(format!("is not valid WebAssembly ({error})"))
    };
    for payload in Parser::new(0).parse_all(wasm) {
        match payload.map_err(invalid)? {
            Payload::Version {
                encoding: Encoding::Module,
                ..
            } if depth == 0 => {
                return Err(Problem::new(
                    "is a core module, not a component; build it for `wasm32-wasip2`, or wrap it \
                     with `wasm-tools component new`",
                ));
            }
            // A nested module or component starts with its section and ends with `End`.
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(imports) if depth == 0 => {
                for import in imports {
                    interfaces
                        .imports
                        .push(import.map_err(invalid)?.name.name.to_owned());
                }
            }
            Payload::ComponentExportSection(exports) if depth == 0 => {
                for export in exports {
                    interfaces
                        .exports
                        .push(export.map_err(invalid)?.name.name.to_owned());
                }
            }
            _ => {}
        }
    }
    Ok(interfaces)
}

/// Checks that a component exports `wasi:http/incoming-handler@0.2`, the only supported handler.
pub(crate) fn check_http_handler(interfaces: &Interfaces, at: &str) -> Result<(), AppError> {
    const HANDLER: &str = "wasi:http/incoming-handler@0.2.";
    let rebuild = "build it with spin-sdk 5.2 or another toolchain that exports \
         `wasi:http/incoming-handler@0.2`";
    let exports = |prefix: &str| {
        interfaces
            .exports
            .iter()
            .find(|export| export.starts_with(prefix))
            .cloned()
    };
    let released = interfaces
        .exports
        .iter()
        .any(|export| export.starts_with(HANDLER) && !export.contains("-rc-"));
    if released {
        return Ok(());
    }
    let other = exports("wasi:http/handler@")
        .or_else(|| exports("wasi:http/incoming-handler"))
        .or_else(|| exports("fermyon:spin/inbound-http"))
        .or_else(|| exports("wasi:cli/run"));
    if let Some(other) = other {
        return Err(AppError::unsupported(
            at,
            format!("a component with {}", quoted(&other)),
            rebuild,
        ));
    }
    let found = match interfaces.exports.as_slice() {
        [] => "nothing".to_owned(),
        exports => exports
            .iter()
            .take(5)
            .map(|export| quoted(export))
            .collect::<Vec<_>>()
            .join(", "),
    };
    Err(AppError::invalid(
        at,
        format!("has no HTTP handler: it exports {found}; {rebuild}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn wat(text: &str) -> Vec<u8> {
        wat::parse_str(text).unwrap()
    }

    #[test]
    fn only_top_level_imports_and_exports_are_listed() {
        let component = wat(r#"(component
                 (import "a:b/c@0.1.0" (instance $c))
                 (component
                   (import "inner" (instance $i))
                   (export "inner-out" (instance $i)))
                 (core module)
                 (export "d:e/f@0.2.0" (instance $c)))"#);
        let found = interfaces(&component).unwrap();
        assert_eq!(found.imports, ["a:b/c@0.1.0"]);
        assert_eq!(found.exports, ["d:e/f@0.2.0"]);
    }

    #[test]
    fn a_core_module_is_refused_with_a_hint() {
        let error = interfaces(&wat("(module)")).unwrap_err().to_string();
        assert!(
            error.contains("core module") && error.contains("wasm32-wasip2"),
            "{error}"
        );
        for bytes in [&b""[..], b"(component)", b"\0asm", b"\0asm\x0d\0\x01\0\xff"] {
            assert!(interfaces(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn unsupported_handlers_are_refused_by_name() {
        let check = |export: &str| {
            let interfaces = Interfaces {
                imports: vec![],
                exports: vec![export.to_owned()],
            };
            check_http_handler(&interfaces, "component.x.source")
        };
        assert!(check("wasi:http/incoming-handler@0.2.0").is_ok());
        assert!(check("wasi:http/incoming-handler@0.2.6").is_ok());
        for other in [
            "wasi:http/handler@0.3.0",
            "wasi:http/handler@0.3.0-rc-2026-03-15",
            "wasi:http/incoming-handler@0.2.0-rc-2023-11-10",
            "fermyon:spin/inbound-http",
            "wasi:cli/run@0.2.0",
            "kgents:router/route@0.1.0",
        ] {
            let error = check(other).unwrap_err().to_string();
            assert!(
                error.contains(other) && error.contains("spin-sdk 5.2"),
                "{error}"
            );
        }
        let nothing = check_http_handler(&Interfaces::default(), "x").unwrap_err();
        assert!(nothing.to_string().contains("exports nothing"));
    }

    proptest! {
        #[test]
        fn a_corrupted_component_is_read_or_refused(at: prop::sample::Index, byte: u8) {
            let mut wasm = crate::fixtures::front(&["wasi:io/poll@0.2.0"]).to_vec();
            *at.get_mut(&mut wasm) = byte;
            if let Ok(found) = interfaces(&wasm) {
                let _ = check_http_handler(&found, "web");
            }
        }
    }
}
