//! Collects the licences and copyright notices of everything that other projects contribute to a
//! package or an image.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::dependencies::{self, Crate};
use crate::model;
use crate::workspace::{Workspace, file_names, output, read, read_text};

/// Where a package has the text, under its prefix.
pub const PACKAGED: &str = "share/doc/kgents/THIRD-PARTY-LICENSES.txt";
/// The licences of the web console's libraries, in the checkout.
pub const CONSOLE: &str = "host/data-plane/listener/console/assets/vendor/LICENSES.txt";
/// The page whose last section has the licences of the classifier's word vectors.
const WORD_VECTORS: &str = "host/matching/classifier/table/README.md";
/// How the names of licence files start, in upper case.
const FILE_PREFIXES: [&str; 6] = [
    "LICENSE",
    "LICENCE",
    "COPYING",
    "COPYRIGHT",
    "NOTICE",
    "UNLICENSE",
];
/// The folders of a crate that are not compiled into its users.
const NOT_COMPILED: [&str; 6] = ["benches", "examples", "fuzz", "test", "testdata", "tests"];
const RULE: &str =
    "================================================================================";
const INTRODUCTION: &str = "\
kgents includes the work of the projects below. Where a crate offers a choice of licences, or has no
licence file, its declared licence applies; this file has the text of each such licence.

The binaries also link the Rust standard library (MIT OR Apache-2.0). The container images add, unchanged
from the build machine's distribution, the GNU C Library (LGPL-2.1-or-later), GCC's runtime library
(GPL-3.0-or-later WITH GCC-exception-3.1) and Mozilla's CA certificates (MPL-2.0). The toolchain image
adds rustc (MIT OR Apache-2.0), LLVM (Apache-2.0 WITH LLVM-exception) and zlib (Zlib).
";

/// The text for this machine's package and images.
///
/// # Errors
/// As [`text`], or when cargo fails.
pub fn for_this_machine(workspace: &Workspace) -> Result<String> {
    let host = output(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let crates = dependencies::shipped(workspace, &[host.trim()])?;
    text(&workspace.root, &crates)
}

/// Lists the crates, and then each distinct licence file once, with the crates that have it.
///
/// # Errors
/// When a crate declares no licence, or a file cannot be read.
pub fn text(checkout: &Path, crates: &[Crate]) -> Result<String> {
    let mut list = String::new();
    let mut users = BTreeMap::<String, Vec<String>>::new();
    for one in crates {
        let title = format!("{} {}", one.name, one.version);
        writeln!(list, "{title}: {}", one.license()?)?;
        for line in one.repository.iter().chain(&one.authors) {
            writeln!(list, "    {line}")?;
        }
        for file in license_files(&one.manifest_path.with_file_name(""))? {
            let text = String::from_utf8_lossy(&read(&file)?).replace("\r\n", "\n");
            let titles = users.entry(text.trim().to_owned()).or_default();
            if !titles.contains(&title) {
                titles.push(title.clone());
            }
        }
    }
    let word_vectors = read_text(&checkout.join(WORD_VECTORS))?;
    let (_, word_vectors) = word_vectors
        .split_once("## Licences")
        .with_context(|| format!("`{WORD_VECTORS}` has no section on licences"))?;

    let mut result = INTRODUCTION.to_owned();
    let mut section =
        |title: &str, text: &str| writeln!(result, "\n{RULE}\n{title}\n{RULE}\n\n{}", text.trim());
    section("Models", &read_text(&checkout.join(model::NOTICE))?)?;
    section("Word vectors", word_vectors)?;
    section("Web console", &read_text(&checkout.join(CONSOLE))?)?;
    section("Rust crates", &list)?;
    for (text, titles) in &users {
        section(&titles.join("\n"), text)?;
    }
    Ok(result)
}

/// The licence files below a crate's folder, including those of the C libraries that it bundles.
fn license_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for name in file_names(folder)? {
        let path = folder.join(&name);
        let upper = name.to_uppercase();
        let is_source = path.extension().is_some_and(|extension| extension == "rs");
        if path.is_dir() && !NOT_COMPILED.contains(&name.as_str()) {
            files.extend(license_files(&path)?);
        } else if !is_source && FILE_PREFIXES.iter().any(|start| upper.starts_with(start)) {
            files.push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::Profile;

    #[test]
    fn the_licences_cover_the_binary_and_its_components_but_not_the_tests() {
        let text = for_this_machine(&Workspace::find(Profile::Dev).unwrap()).unwrap();
        for shipped in [
            "\nwasmtime ",
            // Only the policy component has it.
            "\ncedar-policy ",
            // The C source inside `libmimalloc-sys`.
            "Microsoft Corporation, Daan Leijen",
            "WordNet 3.0 Copyright",
            "uPlot",
            "Mozilla Public License Version 2.0",
        ] {
            assert!(text.contains(shipped), "{shipped}");
        }
        for absent in ["\nproptest ", "\nkgents-mesh "] {
            assert!(!text.contains(absent), "{absent}");
        }
    }
}
