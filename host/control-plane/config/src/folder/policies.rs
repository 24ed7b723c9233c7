//! Reads policies/: Cedar files, and YAML files of Policy resources.

use std::path::{Path, PathBuf};

use kgents_config_yaml::Mistake;

use super::PolicyFile;
use crate::files::{FileError, each, files, text_of};
use crate::layout::{POLICIES, endings};
use crate::read::{parse_node, resources};
use crate::resources::Policy;
use crate::walk::has_extension;

/// Reads all policies, or returns the errors of all files. Having no policies is valid, and
/// denies everything.
pub fn read_policies(dir: &Path) -> Result<Vec<PolicyFile>, Vec<FileError>> {
    each(dir, POLICIES, endings(POLICIES), policies_in).map(|all| all.concat())
}

/// Reads the policies, skipping files that are unreadable or invalid.
pub fn readable_policies(dir: &Path) -> Vec<PolicyFile> {
    let files = files(dir, POLICIES, endings(POLICIES)).unwrap_or_default();
    let read = |file: &PathBuf| policies_in(file, text_of(dir, file).ok()?).ok();
    files.iter().filter_map(read).flatten().collect()
}

/// Whether a file in policies/ is a Cedar file or contains a Policy resource.
pub(super) fn is_read(file: &Path, text: &str) -> bool {
    let compact = text.replace([' ', '"', '\''], "");
    has_extension(file, &["cedar"])
        || (text.contains("kgents.io/") && compact.contains("kind:Policy"))
}

fn policies_in(file: &Path, text: String) -> Result<Vec<PolicyFile>, Vec<Mistake>> {
    let name = file
        .strip_prefix(POLICIES)
        .unwrap_or(file)
        .to_string_lossy();
    if has_extension(file, &["cedar"]) {
        let name = name.into_owned();
        return Ok(vec![PolicyFile { name, text }]);
    }
    if !is_read(file, &text) {
        return Ok(Vec::new());
    }
    resources(&text, "Policy", |node| {
        let policy = parse_node::<Policy>(node)?;
        Ok(PolicyFile {
            // The last part names the policies that have no `@id`.
            name: format!("{name}/{}", policy.metadata.name),
            text: policy.spec.cedar,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_resource_is_read_and_other_yaml_is_not() {
        let resource = "apiVersion: policy.kgents.io/v1\nkind: Policy\nmetadata: {name: all}\n\
                        spec:\n  cedar: permit (principal, action, resource);\n";
        let read = |text: &str| policies_in(Path::new("policies/a.yaml"), text.to_owned());
        let [policy] = &read(resource).unwrap()[..] else {
            panic!("expected one policy");
        };
        assert_eq!(policy.name, "a.yaml/all");
        assert_eq!(policy.text, "permit (principal, action, resource);");
        assert!(read(&resource.replace("cedar:", "ceder:")).is_err());
        assert_eq!(read("resources: [a.cedar]\n").unwrap(), []);
    }
}
