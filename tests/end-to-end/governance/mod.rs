//! Inference, policy tools, proposals, live anomalies, erasure and retention.

mod anomalies;
mod archive;
mod breakdown;
pub mod compression;
mod erasure;
mod expiry;
pub mod inference;
pub mod key_rotation;
pub mod ledger;
mod limits;
mod many_users;
mod policies;
mod policy_changes;
mod policy_tools;
mod proposal_effects;
mod proposals;
pub mod retention;
mod user_budgets;

use std::fs;
use std::path::Path;

use kgents_tests::{Mesh, Setup};

/// The setup of a mesh with this mesh.yaml and these further files.
pub fn setup(yaml: &str, files: &[(&str, &str)]) -> Setup {
    Setup {
        yaml: format!("upstreams: {{ allow: [loopback] }}\n{yaml}"),
        files: files
            .iter()
            .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()))
            .collect(),
        ..Setup::default()
    }
}

pub fn budget(account: &str, spec: &str) -> String {
    format!(
        "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata:\n  name: {account}\nspec:\n  account: {account}\n  {}\n",
        spec.replace(", ", "\n  ")
    )
}

/// Whether any file below `dir` contains this text.
pub fn is_stored(dir: &Path, text: &str) -> bool {
    fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .any(|path| {
            if path.is_dir() {
                is_stored(&path, text)
            } else {
                fs::read(path)
                    .is_ok_and(|bytes| memchr::memmem::find(&bytes, text.as_bytes()).is_some())
            }
        })
}

/// The compliance report over all dates.
pub fn report(mesh: &Mesh, extra_args: &[&str]) -> serde_json::Value {
    mesh.json(
        &[
            &[
                "compliance",
                "report",
                "--start",
                "2025-01-01",
                "--end",
                "9000-01-01",
            ],
            extra_args,
        ]
        .concat(),
    )
}

#[track_caller]
pub fn assert_has(text: impl AsRef<str>, part: &str) {
    assert!(
        text.as_ref().contains(part),
        "no `{part}` in: {}",
        text.as_ref()
    );
}
