//! The files of the Spin application that the binary embeds: the checkout's `spin.toml`, the
//! gateway, and the deciders with their WIT.

mod replacement;

use std::borrow::Cow;

use kgents_engine::checksummed::Digest;

use crate::deciders;
pub use replacement::Replacement;

macro_rules! embedded {
    ($path:literal) => {
        include_bytes!(concat!(env!("KGENTS_COMPONENTS"), "/", $path))
    };
}

macro_rules! wit {
    ($name:literal) => {
        (
            concat!("wit/", $name, "/", $name, ".wit"),
            include_str!(concat!("../../../../wit/", $name, "/", $name, ".wit")),
        )
    };
}

/// The path and text of each decider's WIT, for the author of a replacement who has no checkout.
const WIT: [(&str, &str); 5] = [
    wit!("router"),
    wit!("policy"),
    wit!("pheromone"),
    wit!("health"),
    wit!("agents"),
];
const MANIFEST: &str = include_str!("../../../../spin.toml");
const HEADER: &str = "# The gateway and the deciders of kgents, written by `kgents app export`.
# `kgents up --gateway-only --env-file .env` writes the variables; `spin up` then serves them.
";
static GATEWAY: &[u8] = embedded!("suite/gateway.wasm");
/// The HTTP adapters: one for all deciders, and one for each.
static ADAPTERS: [(&str, &[u8]); 5] = [
    ("decide", embedded!("suite/decide.wasm")),
    ("decide-router", embedded!("suite/decide-router.wasm")),
    ("decide-policy", embedded!("suite/decide-policy.wasm")),
    ("decide-pheromone", embedded!("suite/decide-pheromone.wasm")),
    ("decide-health", embedded!("suite/decide-health.wasm")),
];
/// The compiled `reflexes/deny-secrets.yaml`, for the demo.
pub static DEMO_REFLEX: &[u8] = embedded!("reflexes/deny-secrets.wasm");

/// Returns the application's files by their relative paths, the manifest last.
pub fn files(replacements: &[Replacement]) -> Vec<(String, Cow<'_, [u8]>)> {
    let deciders = deciders::OF_SUITE.map(|decider| {
        match replacements.iter().find(|one| one.name == decider.name) {
            Some(replacement) => (replacement.file_stem.as_str(), &*replacement.wasm),
            None => (decider.name, decider.wasm),
        }
    });
    let mut files = Vec::new();
    for (name, wasm) in [("gateway", GATEWAY)]
        .into_iter()
        .chain(ADAPTERS)
        .chain(deciders)
    {
        files.push((format!("components/{name}.wasm"), wasm.into()));
    }
    files.extend(WIT.map(|(path, text)| (path.to_owned(), text.as_bytes().into())));
    files.push((".gitignore".to_owned(), b".env\n.spin\n".into()));
    files.push((
        "spin.toml".to_owned(),
        manifest(replacements).into_bytes().into(),
    ));
    files
}

/// Returns the manifest without its build commands, and with the paths and digests of [`files`].
fn manifest(replacements: &[Replacement]) -> String {
    let is_build = |table: &&str| table.lines().any(|line| line.ends_with(".build]"));
    let start = MANIFEST.find("\nspin_manifest_version").unwrap_or_default();
    let tables = MANIFEST.get(start..).unwrap_or_default().split("\n\n");
    let tables: Vec<&str> = tables.filter(|table| !is_build(table)).collect();
    let mut text = format!("{HEADER}{}", tables.join("\n\n"))
        .replace("target/components/suite/", "components/")
        .replace("target/components/", "components/");
    for Replacement {
        name, file_stem, ..
    } in replacements
    {
        text = text.replace(&format!("/{name}.wasm"), &format!("/{file_stem}.wasm"));
    }
    let digests = deciders::OF_SUITE.into_iter().filter_map(|decider| {
        let digest = match replacements.iter().find(|one| one.name == decider.name) {
            Some(replacement) => replacement.digest.clone(),
            None => deciders::digest(decider)?,
        };
        Some((decider.name, digest))
    });
    let gateway = ("gateway", format!("sha256:{}", Digest::of(GATEWAY)));
    digests.chain([gateway]).fold(text, |text, (name, digest)| {
        let key = format!("KGENTS_DIGEST_{}", name.to_uppercase());
        text.replace(&format!("{key} = \"\""), &format!("{key} = \"{digest}\""))
    })
}
