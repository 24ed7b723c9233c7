//! The software bill of materials, in CycloneDX format.

use anyhow::Result;
use serde_json::{Value, json};

use crate::dependencies::Crate;
use crate::workspace::VERSION;

/// The web console's libraries: the name on npm, the version and the licence.
const CONSOLE_LIBRARIES: [(&str, &str, &str); 3] = [
    ("htm", "3.1.1", "Apache-2.0 AND MIT"),
    ("uplot", "1.6.32", "MIT"),
    ("@dagrejs/dagre", "3.1.5", "MIT"),
];
/// The sentence encoder: its name on Hugging Face, the revision and the licence.
const MODEL: (&str, &str, &str) = (
    "sentence-transformers/all-MiniLM-L6-v2",
    "1110a243fdf4706b3f48f1d95db1a4f5529b4d41",
    "Apache-2.0",
);

/// Lists these crates, the web console's libraries and the sentence encoder.
///
/// # Errors
/// When a crate declares no licence.
pub fn cyclonedx(crates: &[Crate]) -> Result<Value> {
    let mut components = Vec::new();
    for one in crates {
        components.push(component(
            "library",
            "cargo",
            (&one.name, &one.version, &one.license()?),
        ));
    }
    components.extend(CONSOLE_LIBRARIES.map(|library| component("library", "npm", library)));
    components.push(component("machine-learning-model", "huggingface", MODEL));
    let kgents = component("application", "generic", ("kgents", VERSION, "Apache-2.0"));
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "component": kgents },
        "components": components,
    }))
}

fn component(kind: &str, ecosystem: &str, (name, version, license): (&str, &str, &str)) -> Value {
    let encoded = |text: &str| text.replace('@', "%40").replace('+', "%2B");
    let package_url = format!("pkg:{ecosystem}/{}@{}", encoded(name), encoded(version));
    json!({
        "type": kind,
        "bom-ref": package_url,
        "name": name,
        "version": version,
        "purl": package_url,
        "licenses": [{ "expression": license }],
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::workspace::{Profile, Workspace};
    use crate::{licenses, model};

    #[test]
    fn the_bill_has_the_versions_of_the_console_libraries_and_the_model() {
        let root = Workspace::find(Profile::Dev).unwrap().root;
        let console = fs::read_to_string(root.join(licenses::CONSOLE)).unwrap();
        let console = console.to_lowercase();
        assert_eq!(
            console.matches(".js:").count() + console.matches(".css:").count(),
            CONSOLE_LIBRARIES.len()
        );
        for (name, version, _) in CONSOLE_LIBRARIES {
            assert!(console.contains(&format!("{name} {version}")), "{name}");
        }
        let notice = fs::read_to_string(root.join(model::NOTICE)).unwrap();
        assert!(notice.contains(&format!("{}\n  revision {}", MODEL.0, MODEL.1)));

        let bill = cyclonedx(&[]).unwrap();
        assert_eq!(
            bill["components"][2]["purl"],
            "pkg:npm/%40dagrejs/dagre@3.1.5"
        );
    }
}
