//! The files with which Homebrew and `cargo binstall` find a release's tarballs.

use std::fmt::{self, Write as _};

use super::assets::Platform;
use crate::dist::BINARY;
use crate::workspace::VERSION;

/// A platform, and the SHA-256 of its tarball.
pub type Tarball<'a> = (&'a Platform, String);

fn url(repository: &str, platform: &Platform) -> String {
    format!(
        "{repository}/releases/download/v{VERSION}/{}",
        platform.tarball()
    )
}

/// The Homebrew formula. It installs the whole tarball, so that kgents finds its sentence encoder.
pub fn homebrew(repository: &str, tarballs: &[Tarball]) -> Result<String, fmt::Error> {
    let mut systems = String::new();
    for group in tarballs.chunk_by(|(a, _), (b, _)| a.system == b.system) {
        let system = group.first().map_or("", |(platform, _)| platform.system);
        writeln!(systems, "  on_{system} do")?;
        for (platform, sha256) in group {
            let processor = match platform.architecture {
                "aarch64" => "arm",
                _ => "intel",
            };
            writeln!(systems, "    on_{processor} do")?;
            writeln!(systems, "      url \"{}\"", url(repository, platform))?;
            writeln!(systems, "      sha256 \"{sha256}\"")?;
            writeln!(systems, "    end")?;
        }
        writeln!(systems, "  end\n")?;
    }
    Ok(format!(
        r#"class Kgents < Formula
  desc "Agent mesh with routing, policies, budgets and an audit log"
  homepage "{repository}"
  version "{VERSION}"
  license "Apache-2.0"

{systems}  def install
    prefix.install "bin", "share"
  end

  test do
    system bin/"kgents", "encoder", "status"
  end
end
"#
    ))
}

/// A Cargo manifest for `cargo binstall --manifest-path`. kgents is not on crates.io, so binstall must
/// not look for a crate of that name when a download fails.
pub fn binstall(repository: &str, tarballs: &[Tarball]) -> Result<String, fmt::Error> {
    let mut manifest = format!(
        r#"# cargo binstall --manifest-path binstall.toml kgents
[package]
name = "kgents"
version = "{VERSION}"
edition = "2024"
repository = "{repository}"

[[bin]]
name = "kgents"
path = "src/main.rs"

[package.metadata.binstall]
pkg-fmt = "txz"
disabled-strategies = ["quick-install", "compile"]
"#
    );
    for (platform, _) in tarballs {
        writeln!(
            manifest,
            "\n[package.metadata.binstall.overrides.{}]",
            platform.target
        )?;
        writeln!(manifest, "pkg-url = \"{}\"", url(repository, platform))?;
        writeln!(manifest, "bin-dir = \"{}/{BINARY}\"", platform.folder())?;
    }
    Ok(manifest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::assets::PLATFORMS;

    #[test]
    fn each_platform_gets_its_own_tarball_and_checksum() {
        let tarballs = PLATFORMS
            .iter()
            .map(|one| (one, format!("sum of {}", one.target)));
        let tarballs: Vec<Tarball> = tarballs.collect();
        let download =
            format!("https://git.example/k/releases/download/v{VERSION}/kgents-{VERSION}");

        let formula = homebrew("https://git.example/k", &tarballs).unwrap();
        let words = formula.split_whitespace().collect::<Vec<_>>().join(" ");
        let macos = format!(
            "end end on_macos do \
             on_intel do url \"{download}-x86_64-macos.tar.xz\" sha256 \"sum of x86_64-apple-darwin\" end \
             on_arm do url \"{download}-aarch64-macos.tar.xz\" sha256 \"sum of aarch64-apple-darwin\" end \
             end def install"
        );
        assert!(words.contains(&macos), "{formula}");

        let manifest = binstall("https://git.example/k", &tarballs).unwrap();
        let arm_linux = format!(
            "aarch64-unknown-linux-gnu]\npkg-url = \"{download}-aarch64-linux.tar.xz\"\n\
             bin-dir = \"kgents-{VERSION}-aarch64-linux/bin/kgents\"\n"
        );
        assert!(manifest.contains(&arm_linux), "{manifest}");
    }
}
