//! Reads policies/: Cedar files, and YAML files of Policy resources.

use std::path::Path;

use kgents_config_yaml::Mistake;

use super::PolicyFile;
use crate::files::{FileError, each, each_valid};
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
    scan_policies(dir).policies
}

/// The files of policies/, valid or not. Their names are paths below that folder.
#[derive(Debug, Default)]
pub struct PolicyScan {
    /// The policies of the files that could be read.
    pub policies: Vec<PolicyFile>,
    /// The errors of the other files.
    pub errors: Vec<FileError>,
    /// The names of those files; the empty name if the folder cannot be listed.
    pub unreadable: Vec<String>,
    /// The names of the files that hold at most white space.
    pub emptied: Vec<String>,
}

/// Reads each policy file that it can.
pub fn scan_policies(dir: &Path) -> PolicyScan {
    let mut scan = PolicyScan::default();
    let read = each_valid(dir, POLICIES, endings(POLICIES), |file, text| {
        if text.trim().is_empty() {
            scan.emptied.push(name_of(file));
        }
        policies_in(file, text)
    });
    match read {
        Ok((policies, errors)) => {
            scan.policies = policies.concat();
            scan.unreadable = errors.iter().map(|error| name_of(&error.file)).collect();
            scan.errors = errors;
        }
        Err(errors) => {
            scan.unreadable = vec![String::new()];
            scan.errors = errors;
        }
    }
    scan
}

/// Whether a file in policies/ is a Cedar file or contains a Policy resource. Two of a resource's
/// three marks are enough, so that a typo in one is an error and does not drop its `forbid`s.
pub(crate) fn is_read(file: &Path, text: &str) -> bool {
    let compact = text.replace([' ', '"', '\''], "");
    let marks = ["kgents.io/", "kind:Policy", "cedar:"].into_iter();
    has_extension(file, &["cedar"]) || marks.filter(|mark| compact.contains(mark)).count() >= 2
}

fn name_of(file: &Path) -> String {
    let name = file.strip_prefix(POLICIES).unwrap_or(file);
    name.to_string_lossy().into_owned()
}

fn policies_in(file: &Path, text: String) -> Result<Vec<PolicyFile>, Vec<Mistake>> {
    let name = name_of(file);
    if has_extension(file, &["cedar"]) {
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
        for (right, typo) in [
            ("cedar:", "ceder:"),
            ("Policy", "Polcy"),
            ("kgents", "kgent"),
        ] {
            assert!(read(&resource.replace(right, typo)).is_err(), "{typo}");
        }
        assert_eq!(read("resources: [a.cedar]\n").unwrap(), []);
    }
}
