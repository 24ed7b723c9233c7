//! Composes a component with its dependencies, as Spin does.
//!
//! It uses the same crate as Spin. Like Spin, it registers each dependency under its package
//! name, without interface or version, so two dependencies from one package collide.
//!
//! **Permissions.** In Spin a dependency gets only the permissions that it inherits
//! (`inherit_configuration`), and an adapter that traps satisfies its other privileged imports.
//! This crate has no such adapter, so it rejects a dependency with a privileged import that it
//! does not inherit. Other dependencies are composed unchanged, as in Spin.
//!
//! Composition is one level deep. A dependency that needs another dependency is refused.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use wac_graph::types::Package;
use wac_graph::{CompositionGraph, EncodeOptions, NodeId};

use crate::component::{Interfaces, interfaces};
use crate::error::AppError;
use crate::lock::Inherit;
use crate::names::{DependencyName, ImportName, quoted};

/// A component that satisfies imports of another.
#[derive(Debug, Clone)]
pub struct Dependency {
    /// The imports that it satisfies.
    pub name: DependencyName,
    /// The dependency's WebAssembly component.
    pub wasm: Bytes,
    /// The export to use, if its name differs from the import's.
    pub export: Option<String>,
    /// The permissions that it inherits from the importing component.
    pub inherit: Inherit,
}

/// Composes the component `id` with its dependencies. Without any, returns it unchanged.
///
/// Fails if an input is not a component, if two dependencies share an import or a package, or if
/// a dependency matches no import, lacks the export, needs a permission that it does not inherit
/// or has a dependency of its own.
pub fn compose(id: &str, wasm: &Bytes, dependencies: &[Dependency]) -> Result<Bytes, AppError> {
    let location = format!("component.{id}");
    let component_interfaces =
        interfaces(wasm).map_err(|problem| problem.at(format!("{location}.source")))?;
    if dependencies.is_empty() {
        return Ok(wasm.clone());
    }
    let location = format!("{location}.dependencies");
    let matched_imports = imports_by_dependency(&component_interfaces, dependencies, &location)?;
    for dependency in dependencies {
        check_dependency(dependency, &location)?;
    }
    // `wac-graph` panics on some unexpected components, and these are untrusted.
    let composed = catch_unwind(AssertUnwindSafe(|| {
        encode_composition(id, wasm, dependencies, &matched_imports)
    }));
    composed
        .unwrap_or_else(|_| Err(ComposeError::Panicked))
        .map(Bytes::from)
        .map_err(|error| AppError::invalid(location, format!("{:#}", anyhow::Error::new(error))))
}

/// Joins two components without imports into one, which has the exports of `upper`, and those of
/// `lower` that `upper` lacks. Spin allows only one dependency for all interfaces of a package.
///
/// Fails if an input is not a valid component. `name` names `upper` in the error.
pub fn overlay(name: &str, upper: &Bytes, lower: &Bytes) -> Result<Bytes, AppError> {
    catch_unwind(AssertUnwindSafe(|| encode_overlay(upper, lower)))
        .unwrap_or_else(|_| Err(ComposeError::Panicked))
        .map(Bytes::from)
        .map_err(|error| AppError::invalid(name, format!("{:#}", anyhow::Error::new(error))))
}

fn encode_overlay(upper: &Bytes, lower: &Bytes) -> Result<Vec<u8>, ComposeError> {
    let mut graph = CompositionGraph::new();
    let (lower, lower_exports) = register(&mut graph, "lower", lower)?;
    let (upper, upper_exports) = register(&mut graph, "upper", upper)?;
    let mut forward = |instance, export: &str, name: &str| {
        let alias = graph
            .alias_instance_export(instance, export)
            .map_err(ComposeError::graph)?;
        graph.export(alias, name).map_err(ComposeError::graph)
    };
    for (index, export) in lower_exports.iter().enumerate() {
        if upper_exports.contains(export) {
            // A later export may use its types, and a component must export every type that it uses.
            forward(lower, export, &format!("replaced{index}"))?;
        } else {
            forward(lower, export, export)?;
        }
    }
    for export in &upper_exports {
        forward(upper, export, export)?;
    }
    graph
        .encode(EncodeOptions::default())
        .map_err(ComposeError::graph)
}

/// Lists the imports that each dependency satisfies, in the order of `dependencies`.
fn imports_by_dependency(
    component_interfaces: &Interfaces,
    dependencies: &[Dependency],
    location: &str,
) -> Result<Vec<Vec<String>>, AppError> {
    let mut taken: BTreeMap<&str, &DependencyName> = BTreeMap::new();
    let mut packages: BTreeMap<String, &DependencyName> = BTreeMap::new();
    let mut matched_imports = Vec::with_capacity(dependencies.len());
    for Dependency { name, .. } in dependencies {
        let imports: Vec<String> = component_interfaces
            .imports
            .iter()
            .filter(|import| name.matches(import))
            .cloned()
            .collect();
        if imports.is_empty() {
            return Err(AppError::invalid(
                location,
                format!(
                    "no import of the component matches {}; it imports {}",
                    quoted(&name.to_string()),
                    format_names(&component_interfaces.imports)
                ),
            ));
        }
        for import in component_interfaces
            .imports
            .iter()
            .filter(|import| name.matches(import))
        {
            if let Some(other) = taken.insert(import, name) {
                return Err(AppError::invalid(
                    location,
                    format!(
                        "{} and {} both match the import {}; an import can have only one source",
                        quoted(&other.to_string()),
                        quoted(&name.to_string()),
                        quoted(import)
                    ),
                ));
            }
        }
        if let Some(other) = packages.insert(registered_name(name), name) {
            return Err(AppError::invalid(
                location,
                format!(
                    "{} and {} belong to the same package, and Spin allows one dependency per \
                     package; compose them first",
                    quoted(&other.to_string()),
                    quoted(&name.to_string())
                ),
            ));
        }
        matched_imports.push(imports);
    }
    Ok(matched_imports)
}

fn registered_name(name: &DependencyName) -> String {
    match name {
        DependencyName::Plain(name) => name.clone(),
        DependencyName::Package { package, .. } => package.clone(),
    }
}

fn format_names(names: &[String]) -> String {
    const SHOWN: usize = 20;
    match names {
        [] => "nothing".to_owned(),
        names => names
            .iter()
            .take(SHOWN)
            .map(|name| quoted(name))
            .collect::<Vec<_>>()
            .join(", "),
    }
}

/// Checks that a dependency's own imports are harmless or inherited.
fn check_dependency(dependency: &Dependency, location: &str) -> Result<(), AppError> {
    let location = format!("{location}.{}", quoted(&dependency.name.to_string()));
    let component_interfaces =
        interfaces(&dependency.wasm).map_err(|problem| problem.at(&location))?;
    for import in &component_interfaces.imports {
        let requirement = classify_import(import);
        let inherited = match (&requirement, &dependency.inherit) {
            (Requirement::Nothing, _) => true,
            (Requirement::Dependency, _) => {
                return Err(AppError::unsupported(
                    location,
                    format!("a dependency that itself depends on {}", quoted(import)),
                    "composition is one level deep, so compose the two first with `wac plug`",
                ));
            }
            (_, Inherit::All) => true,
            (Requirement::Permission(name), Inherit::Some(named)) => {
                named.iter().any(|n| n == name)
            }
            (Requirement::Unknown, Inherit::Some(_)) => false,
        };
        if !inherited {
            return Err(AppError::unsupported(
                location,
                format!(
                    "a dependency that imports {} without inheriting it",
                    quoted(import)
                ),
                match requirement {
                    Requirement::Permission(name) => format!(
                        "add `inherit_configuration = [\"{name}\"]` to share the component's \
                         permission, or build the dependency without that import"
                    ),
                    _ => "add `inherit_configuration = true` to share the component's \
                         permissions, or build the dependency without that import"
                        .to_owned(),
                },
            ));
        }
    }
    Ok(())
}

/// The requirement behind one import of a dependency.
#[derive(Debug, PartialEq, Eq)]
enum Requirement {
    /// No permission, for example clocks, randomness or stdout.
    Nothing,
    /// The inheritable permission with this name.
    Permission(&'static str),
    /// A host interface whose permission is unknown.
    Unknown,
    /// Another component, since it is not a host interface.
    Dependency,
}

/// Classifies an import as Spin's adapter does, ignoring its version.
fn classify_import(import: &str) -> Requirement {
    let Some(ImportName {
        package, interface, ..
    }) = ImportName::of(import)
    else {
        return Requirement::Dependency;
    };
    match (package, interface) {
        ("wasi:io" | "wasi:clocks" | "wasi:random", _) => Requirement::Nothing,
        ("wasi:cli", "environment") => Requirement::Permission("environment"),
        ("wasi:cli", _) => Requirement::Nothing,
        ("wasi:http" | "wasi:filesystem", "types") => Requirement::Nothing,
        ("wasi:http", "outgoing-handler" | "client") => {
            Requirement::Permission("allowed_outbound_hosts")
        }
        ("wasi:sockets", "network" | "instance-network" | "types") => Requirement::Nothing,
        ("wasi:sockets", _) => Requirement::Permission("allowed_outbound_hosts"),
        ("wasi:filesystem", "preopens") => Requirement::Permission("files"),
        ("wasi:keyvalue", _) => Requirement::Permission("key_value_stores"),
        ("wasi:config", _) => Requirement::Permission("variables"),
        ("fermyon:spin", "http" | "mysql" | "postgres" | "redis" | "mqtt")
        | ("spin:mqtt" | "spin:mysql" | "spin:postgres" | "spin:redis", _) => {
            Requirement::Permission("allowed_outbound_hosts")
        }
        ("fermyon:spin", "key-value") | ("spin:key-value", _) => {
            Requirement::Permission("key_value_stores")
        }
        ("fermyon:spin", "variables" | "config") | ("spin:variables", _) => {
            Requirement::Permission("variables")
        }
        ("fermyon:spin", "sqlite") | ("spin:sqlite", _) => {
            Requirement::Permission("sqlite_databases")
        }
        ("fermyon:spin", "llm") => Requirement::Permission("ai_models"),
        (package, _)
            if ["wasi:", "spin:", "fermyon:"]
                .iter()
                .any(|host| package.starts_with(host)) =>
        {
            Requirement::Unknown
        }
        _ => Requirement::Dependency,
    }
}

/// Why the composition graph cannot be built or encoded.
#[derive(Debug, thiserror::Error)]
enum ComposeError {
    #[error("{}", quoted(.name))]
    Component { name: String, source: anyhow::Error },
    #[error(
        "{} does not export {} for the import {}; it exports {}",
        quoted(.dependency),
        quoted(.export),
        quoted(.import),
        format_names(.exports)
    )]
    NoExport {
        dependency: String,
        export: String,
        import: String,
        exports: Vec<String>,
    },
    #[error(
        "{} exports {} with a type that differs from the component's import ({mismatch:#}); build \
         both from the same WIT",
        quoted(.dependency),
        quoted(.export)
    )]
    ExportType {
        dependency: String,
        export: String,
        mismatch: anyhow::Error,
    },
    #[error(transparent)]
    Graph(anyhow::Error),
    #[error("a component has a structure that cannot be composed")]
    Panicked,
}

impl ComposeError {
    fn graph(error: impl Into<anyhow::Error>) -> Self {
        Self::Graph(error.into())
    }
}

/// Builds and encodes the composition graph, in the same order as Spin.
fn encode_composition(
    id: &str,
    wasm: &Bytes,
    dependencies: &[Dependency],
    matched_imports: &[Vec<String>],
) -> Result<Vec<u8>, ComposeError> {
    let mut graph = CompositionGraph::new();
    let (root, exports) = register(&mut graph, id, wasm)?;
    for (dependency, imports) in dependencies.iter().zip(matched_imports) {
        let name = registered_name(&dependency.name);
        let (instance, dependency_exports) = register(&mut graph, &name, &dependency.wasm)?;
        for import in imports {
            let export = dependency.export.as_ref().unwrap_or(import);
            if !dependency_exports.contains(export) {
                return Err(ComposeError::NoExport {
                    dependency: dependency.name.to_string(),
                    export: export.clone(),
                    import: import.clone(),
                    exports: dependency_exports,
                });
            }
            let argument = graph
                .alias_instance_export(instance, export)
                .map_err(ComposeError::graph)?;
            graph
                .set_instantiation_argument(root, import, argument)
                .map_err(|error| ComposeError::ExportType {
                    dependency: dependency.name.to_string(),
                    export: export.clone(),
                    mismatch: error.into(),
                })?;
        }
    }
    for export in exports {
        let alias = graph
            .alias_instance_export(root, &export)
            .map_err(ComposeError::graph)?;
        graph.export(alias, &export).map_err(ComposeError::graph)?;
    }
    graph
        .encode(EncodeOptions::default())
        .map_err(ComposeError::graph)
}

/// Adds an instance of a component to the graph. Returns its node and its export names.
fn register(
    graph: &mut CompositionGraph,
    name: &str,
    wasm: &Bytes,
) -> Result<(NodeId, Vec<String>), ComposeError> {
    let in_component = |source| ComposeError::Component {
        name: name.to_owned(),
        source,
    };
    let package =
        Package::from_bytes(name, None, wasm.to_vec(), graph.types_mut()).map_err(in_component)?;
    let world = package.ty();
    let package = graph
        .register_package(package)
        .map_err(|error| in_component(error.into()))?;
    let exports = graph.types()[world].exports.keys().cloned().collect();
    Ok((graph.instantiate(package), exports))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{decider, front, with_imports};

    fn dependency(name: &str, wasm: Bytes) -> Dependency {
        Dependency {
            name: name.parse().unwrap(),
            wasm,
            export: None,
            inherit: Inherit::default(),
        }
    }

    fn compose_error(wasm: &Bytes, dependencies: &[Dependency]) -> String {
        compose("decide", wasm, dependencies)
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn a_dependency_named_by_its_package_satisfies_all_imports_of_it() {
        let front = front(&["kgents:router/route@0.1.0", "kgents:policy/judge@0.1.0"]);
        let composed = compose(
            "decide",
            &front,
            &[
                dependency("kgents:router", decider(&["kgents:router/route@0.1.0"])),
                dependency("kgents:policy", decider(&["kgents:policy/judge@0.1.0"])),
            ],
        )
        .unwrap();
        let component_interfaces = interfaces(&composed).unwrap();
        assert!(
            component_interfaces.imports.is_empty(),
            "{component_interfaces:?}"
        );
        assert_eq!(
            component_interfaces.exports,
            ["wasi:http/incoming-handler@0.2.0"]
        );
    }

    #[test]
    fn imports_without_a_dependency_remain_imports() {
        let front = front(&["kgents:router/route@0.1.0", "wasi:clocks/wall-clock@0.2.0"]);
        let router = dependency("kgents:router", decider(&["kgents:router/route@0.1.0"]));
        let composed = compose("decide", &front, &[router]).unwrap();
        assert_eq!(
            interfaces(&composed).unwrap().imports,
            ["wasi:clocks/wall-clock@0.2.0"]
        );
    }

    #[test]
    fn a_component_without_dependencies_is_unchanged() {
        let front = front(&["kgents:router/route@0.1.0"]);
        assert_eq!(compose("decide", &front, &[]).unwrap(), front);
    }

    #[test]
    fn a_dependency_can_select_an_export_with_another_name() {
        let front = front(&["kgents:router/route@0.1.0"]);
        let mut other = dependency(
            "kgents:router/route@0.1.0",
            decider(&["other:router/route@2.0.0"]),
        );
        assert!(compose_error(&front, std::slice::from_ref(&other)).contains("does not export"));
        other.export = Some("other:router/route@2.0.0".to_owned());
        let composed = compose("decide", &front, &[other]).unwrap();
        assert!(interfaces(&composed).unwrap().imports.is_empty());
    }

    #[test]
    fn two_dependencies_of_one_package_collide() {
        let front = front(&["kgents:router/route@0.1.0", "kgents:router/ladder@0.1.0"]);
        let error = compose_error(
            &front,
            &[
                dependency(
                    "kgents:router/route",
                    decider(&["kgents:router/route@0.1.0"]),
                ),
                dependency(
                    "kgents:router/ladder",
                    decider(&["kgents:router/ladder@0.1.0"]),
                ),
            ],
        );
        assert!(error.contains("one dependency per package"), "{error}");
    }

    #[test]
    fn two_dependencies_of_one_import_are_refused() {
        let front = front(&["kgents:router/route@0.1.0"]);
        let router = decider(&["kgents:router/route@0.1.0"]);
        let error = compose_error(
            &front,
            &[
                dependency("kgents:router", router.clone()),
                dependency("kgents:router/route", router),
            ],
        );
        assert!(
            error.contains("an import can have only one source"),
            "{error}"
        );
    }

    #[test]
    fn an_unused_dependency_is_refused_and_the_imports_are_listed() {
        let front = front(&["kgents:router/route@0.1.0"]);
        let health = dependency("kgents:health", decider(&["kgents:health/judge@0.1.0"]));
        let error = compose_error(&front, &[health]);
        assert!(error.contains("`kgents:router/route@0.1.0`"), "{error}");
    }

    #[test]
    fn a_dependency_of_another_type_is_refused() {
        let front = front(&["kgents:router/route@0.1.0"]);
        let other = Bytes::from(
            wat::parse_str(
                r#"(component
                     (core module $m (func (export "ask") (result i32) i32.const 1))
                     (core instance $i (instantiate $m))
                     (func $ask (result u32) (canon lift (core func $i "ask")))
                     (instance $out (export "ask" (func $ask)))
                     (export "kgents:router/route@0.1.0" (instance $out)))"#,
            )
            .unwrap(),
        );
        let error = compose_error(&front, &[dependency("kgents:router", other)]);
        assert!(error.contains("build both from the same WIT"), "{error}");
    }

    #[test]
    fn a_dependency_that_needs_another_is_refused_even_when_it_inherits_everything() {
        let front = front(&["kgents:router/route@0.1.0"]);
        let mut router = dependency(
            "kgents:router",
            with_imports(&["kgents:policy/judge@0.1.0"], "kgents:router/route@0.1.0"),
        );
        router.inherit = Inherit::All;
        let error = compose_error(&front, &[router]);
        assert!(
            error.contains("one level deep") && error.contains("kgents:policy"),
            "{error}"
        );
    }

    #[test]
    fn a_dependency_has_the_permissions_it_inherits_and_is_refused_otherwise() {
        let front = front(&["kgents:router/route@0.1.0"]);
        let check = |import: &str, inherit: Inherit| {
            let wasm = with_imports(&[import], "kgents:router/route@0.1.0");
            let mut router = dependency("kgents:router", wasm);
            router.inherit = inherit;
            compose("decide", &front, &[router])
        };
        let named = |name: &str| Inherit::Some(vec![name.to_owned()]);
        let clock = "wasi:clocks/wall-clock@0.2.0";
        assert!(check(clock, Inherit::default()).is_ok());
        for (import, permission) in [
            ("wasi:http/outgoing-handler@0.2.0", "allowed_outbound_hosts"),
            ("wasi:cli/environment@0.2.6", "environment"),
            ("fermyon:spin/key-value@2.0.0", "key_value_stores"),
        ] {
            let error = check(import, Inherit::default()).unwrap_err().to_string();
            assert!(
                error.contains(import) && error.contains(permission),
                "{error}"
            );
            assert!(check(import, named("files")).is_err());
            let composed = check(import, named(permission)).unwrap();
            assert_eq!(interfaces(&composed).unwrap().imports, [import]);
            assert!(check(import, Inherit::All).is_ok());
        }
        assert!(check("wasi:nn/graph@0.2.0", named("files")).is_err());
        assert!(check("wasi:nn/graph@0.2.0", Inherit::All).is_ok());
    }

    #[test]
    fn a_dependency_that_is_a_core_module_is_refused() {
        let front = front(&["kgents:router/route@0.1.0"]);
        let module = Bytes::from(wat::parse_str("(module)").unwrap());
        let error = compose_error(&front, &[dependency("kgents:router", module.clone())]);
        assert!(error.contains("core module"), "{error}");
        assert!(compose_error(&module, &[]).contains("core module"));
    }
}
