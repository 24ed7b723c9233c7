//! Every name in the last release's `surface.txt` is still offered, unless an upgrade step names it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, Setup, root, until};
use serde_json::{Value, json};

use super::upgrade_steps::UpgradeSteps;

const GONE: &str = "no longer offered, and no upgrade step in CHANGELOG.md names them";

/// Names, grouped by their parent (command, schema, path or package).
type Groups = BTreeMap<String, BTreeSet<String>>;

/// The names that must still be offered.
#[derive(Default)]
struct Surface {
    /// Flags by command. The root command is the empty string.
    flags: Groups,
    /// Members by schema.
    members: Groups,
    /// Methods by path.
    routes: Groups,
    /// Functions by WIT package.
    functions: Groups,
    metrics: BTreeSet<String>,
    actions: BTreeSet<String>,
    /// Dotted paths in the chart's values.
    values: BTreeSet<String>,
}

impl Surface {
    fn read() -> Self {
        let release = super::releases().pop().unwrap();
        let text = fs::read_to_string(release.join("surface.txt")).unwrap();
        Self::parse(&text, &UpgradeSteps::read())
    }

    fn parse(text: &str, steps: &UpgradeSteps) -> Self {
        let mut surface = Self::default();
        for line in text.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            if !steps.has(&written(&words)) {
                surface.add(&words);
            }
        }
        surface
    }

    fn add(&mut self, words: &[&str]) {
        let insert = |groups: &mut Groups, group: &str, name: &str| {
            let names = groups.entry(group.to_owned()).or_default();
            names.insert(name.to_owned());
        };
        match *words {
            ["command", ref command @ ..] => insert(&mut self.flags, &command.join(" "), "--help"),
            ["flag", ref command @ .., flag] => insert(&mut self.flags, &command.join(" "), flag),
            ["member", schema, member] => insert(&mut self.members, schema, member),
            ["route", method, path] => insert(&mut self.routes, path, method),
            ["wit", package, function] => insert(&mut self.functions, package, function),
            ["metric", metric] => self.metrics.extend([metric.to_owned()]),
            ["action", action] => self.actions.extend([action.to_owned()]),
            ["value", path] => self.values.extend([path.to_owned()]),
            _ => panic!("unknown kind of line: {words:?}"),
        }
    }
}

/// The name on a line of `surface.txt`, as the changelog writes it.
fn written(words: &[&str]) -> String {
    match *words {
        ["command" | "flag", ref command @ ..] => format!("kgents {}", command.join(" ")),
        ["route", method, path] => format!("{} {path}", method.to_uppercase()),
        _ => words.last().copied().unwrap_or_default().to_owned(),
    }
}

/// Fails with every released name that `offered` does not return for its group.
#[track_caller]
fn check(released: &Groups, offered: impl Fn(&str) -> BTreeSet<String>) {
    assert!(!released.is_empty());
    let mut missing = Vec::new();
    for (group, names) in released {
        let offered = offered(group);
        let lost = names.difference(&offered);
        missing.extend(lost.map(|name| format!("{group} {name}")));
    }
    assert!(missing.is_empty(), "{GONE}: {missing:#?}");
}

#[test]
#[should_panic(expected = "unknown kind of line")]
fn an_unknown_kind_of_line_fails() {
    Surface::default().add(&["header", "kgents-event"]);
}

#[test]
fn a_name_may_go_only_with_an_upgrade_step_of_the_newest_version() {
    let changelog = "# Changelog\n\n## Unreleased\n\n### Upgrade steps\n\n\
        1. Delete `limits.body`, and mind the window.\n\
        2. Replace `kgents up --spin` and `GET /v1/calls`. Then run `kgents check`.\n\n\
        ### Other changes\n\n- `listen` is faster.\n\n\
        ## 0.1.0\n\n### Upgrade steps\n\n1. Delete `admin`.\n";
    let lines = "member mesh body\nmember mesh limits\nmember mesh window\nmember mesh listen\n\
        member mesh admin\nflag up --spin\nflag demo --spin\nflag check --data\n\
        route get /v1/calls\nroute post /v1/calls\n";
    let surface = Surface::parse(lines, &UpgradeSteps::parse(changelog));
    assert_eq!(
        json!([surface.members, surface.flags, surface.routes]),
        json!([
            {"mesh": ["admin", "limits", "listen", "window"]},
            {"check": ["--data"], "demo": ["--spin"]},
            {"/v1/calls": ["post"]},
        ])
    );
}

#[test]
fn every_command_and_flag_is_still_offered() {
    let mesh = Mesh::folders(Setup::default());
    let steps = UpgradeSteps::read();
    let flags = Surface::read().flags;
    check(&flags, |command| {
        // Unlike `COMMAND --help`, this fails if the last word is not a subcommand.
        let mut args = vec!["help"];
        args.extend(command.split_whitespace());
        let help = mesh.cli(&args);
        // A command takes its flags with it.
        if help.code != 0 && steps.has(&format!("kgents {command}")) {
            return flags[command].clone();
        }
        help.stdout.lines().filter_map(defined_flag).collect()
    });
}

/// The long flag that a line of help defines. Descriptions are indented further.
fn defined_flag(line: &str) -> Option<String> {
    let (short, long) = line.split_at_checked(6)?;
    let is_definition = short.trim().is_empty() || short.starts_with("  -");
    let flag = long.split([' ', '.', '=', '[']).next()?;
    (is_definition && flag.starts_with("--")).then(|| flag.to_owned())
}

#[test]
fn every_schema_member_is_still_offered() {
    let mesh = Mesh::folders(Setup::default());
    check(&Surface::read().members, |schema| {
        properties(&mesh.cli(&["schema", schema]).ended(0).json())
    });
}

/// The property names at any depth of a JSON Schema.
fn properties(schema: &Value) -> BTreeSet<String> {
    match schema {
        Value::Object(fields) => {
            let own = schema["properties"].as_object().into_iter().flatten();
            let own = own.map(|(name, _)| name.clone());
            own.chain(fields.values().flat_map(properties)).collect()
        }
        Value::Array(items) => items.iter().flat_map(properties).collect(),
        _ => BTreeSet::new(),
    }
}

#[test]
fn every_route_is_still_documented_and_served() {
    let mesh = Mesh::start();
    let operator = mesh.client();
    assert!(!is_served(&operator, "get", "/v1/absent"));
    assert!(!is_served(&operator, "delete", "/v1/route"));
    let openapi = operator.get("/v1/openapi.json").json();
    check(&Surface::read().routes, |path| {
        let documented = openapi["paths"][path].as_object().into_iter().flatten();
        let methods = documented.map(|(method, _)| method.clone());
        methods
            .filter(|method| is_served(&operator, method, path))
            .collect()
    });
}

/// Whether the request reaches a handler. The handler may reject it: the body is empty and
/// the path parameters name nothing that exists.
fn is_served(client: &Client, method: &str, template: &str) -> bool {
    let path = template.replace(['{', '}'], "");
    let request = client.request(&method.to_uppercase(), &path);
    let response = match method {
        "post" => request.json(&json!({})).send(),
        _ => request.send(),
    };
    match response.status {
        404 => response.refusal().reason != "METHOD_NOT_FOUND",
        405 | 500.. => false,
        _ => true,
    }
}

#[test]
fn every_metric_is_still_exported() {
    let collector = Scripted::start(|_, reply| reply.head(200, &[]));
    let mesh = Mesh::with(Setup {
        env: vec![(
            "OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(),
            collector.url.clone(),
        )],
        ..Setup::default()
    });
    let agent = Agent::start();
    // A family with labels is exported once it has a sample.
    mesh.add(&agent);
    mesh.json(&["call", "parrot", "use 5"]);
    mesh.json(&["route", "parrot"]);
    for metric in Surface::read().metrics {
        let declaration = format!("# TYPE {metric} ");
        until(&format!("metric {metric}"), || {
            mesh.metrics().contains(&declaration).then_some(())
        });
    }
}

#[test]
fn every_cedar_action_still_validates() {
    let permit = |action: &str| {
        format!(
            "@id(\"may-{action}\") permit (principal, action in [Action::\"{action}\"], resource);\n"
        )
    };
    // Policies take effect only if all of them pass validation against the Cedar schema.
    let validate = |policies: String| {
        let mesh = Mesh::with(Setup {
            files: vec![("policies/released.cedar".to_owned(), policies)],
            ..Setup::default()
        });
        let is_allowed = mesh.client_of("ada").get("/v1/reflexes").status == 200;
        is_allowed.then_some(()).ok_or_else(|| mesh.log())
    };
    let actions = Surface::read().actions;
    let policies: String = actions.iter().map(|action| permit(action)).collect();
    assert_eq!(validate(policies.clone()), Ok(()));
    assert!(validate(policies + permit("absent").as_str()).is_err());
}

#[test]
fn every_wit_function_is_still_exported() {
    check(&Surface::read().functions, |name| {
        let mut resolve = wit_parser::Resolve::default();
        let (package, _) = resolve.push_dir(root().join("wit").join(name)).unwrap();
        let worlds = &resolve.packages[package].worlds;
        assert!(worlds.contains_key(name), "the world `{name}` is gone");
        let exports = worlds.values().map(|world| &resolve.worlds[*world].exports);
        let mut functions = BTreeSet::new();
        for export in exports.flat_map(|exports| exports.values()) {
            if let wit_parser::WorldItem::Interface { id, .. } = export {
                let exported = resolve.interfaces[*id].functions.values();
                functions.extend(exported.map(|function| function.item_name().to_owned()));
            }
        }
        functions
    });
}

#[test]
fn every_chart_value_still_has_a_default_and_passes_the_schema() {
    let read = |name: &str| fs::read_to_string(root().join("spinkube/chart").join(name)).unwrap();
    let defaults: Value = serde_saphyr::from_str(&read("values.yaml")).unwrap();
    let schema: Value = serde_json::from_str(&read("values.schema.json")).unwrap();
    let is_offered = |path: &str| {
        let pointer = format!("/{}", path.replace('.', "/"));
        defaults.pointer(&pointer).is_some() && accepts(&schema, path)
    };
    assert!(!accepts(&schema, "image.absent"));
    let mut values = Surface::read().values;
    assert!(!values.is_empty());
    values.retain(|path| !is_offered(path));
    assert!(values.is_empty(), "{GONE}: {values:#?}");
}

/// Whether a JSON Schema allows a member at this dotted path.
fn accepts(mut schema: &Value, path: &str) -> bool {
    for key in path.split('.') {
        match schema["properties"].get(key) {
            Some(member) => schema = member,
            None => return schema["additionalProperties"] != false,
        }
    }
    true
}
