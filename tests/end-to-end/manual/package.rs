//! The unpacked package from which a reader follows the manual.

use std::env;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use kgents_tests::root;

/// The variable in which `cargo xtask test package` names the unpacked tarball.
const UNPACKED: &str = "KGENTS_TEST_UNPACKED";
/// The files and folders of the checkout that a package has.
const SHARED: &str = include_str!("../../../xtask/src/dist/share.txt");

/// The folder of the unpacked tarball under test. Without one, this links `program` and only the shared
/// files into a folder below `home`, so that a page fails if it needs more of the checkout.
pub fn unpacked(home: &Path, program: &Path) -> PathBuf {
    if let Some(folder) = env::var_os(UNPACKED) {
        return folder.into();
    }
    let folder = home.join("package");
    let link = |target: &Path, path: &str| {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        symlink(target, path).unwrap();
    };
    link(program, "bin/kgents");
    for path in SHARED.lines() {
        link(&root().join(path), &format!("share/kgents/{path}"));
    }
    folder
}

/// The folder that has the manual: that of the tarball under test, else the checkout.
pub fn share() -> PathBuf {
    env::var_os(UNPACKED).map_or_else(root, |folder| Path::new(&folder).join("share/kgents"))
}
