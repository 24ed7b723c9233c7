//! The process environment, read once, and the location and permissions of the data folder.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The name of the default data folder.
const DATA_NAME: &str = "default";
/// The name of the state database in the data folder.
pub const STATE_FILE: &str = "state.redb";
/// The subfolders of the data folder that only the owner may access: keys, the audit trail,
/// compiled reflexes (which are run without validation), and the routing history.
pub const PRIVATE_DIRS: [&str; 5] = ["identity", "audit", "reflexes", "history", "history/keys"];
/// The operator's name if the login is unknown or unusable in a SPIFFE ID.
const LOGIN_UNKNOWN: &str = "operator";
/// Logins are truncated to this length, the mesh's limit for a SPIFFE path segment.
const LOGIN_CHARS: usize = 128;

/// The values that the mesh reads from the process environment.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// `KGENTS_DATA`: the data folder, unless the command line gives one.
    pub chosen_data: Option<PathBuf>,
    /// `XDG_DATA_HOME`, or the platform's equivalent.
    pub data_home: Option<PathBuf>,
    /// `XDG_CACHE_HOME`.
    pub cache_home: Option<OsString>,
    /// `KGENTS_COMPILE_CACHE`: where processes share compiled code.
    pub compile_cache: Option<PathBuf>,
    /// `HOME`.
    pub home: Option<OsString>,
    /// `USER`, else `LOGNAME`, else the output of `id -un`.
    pub login: Option<String>,
    /// `HF_ENDPOINT`: a mirror of the Hugging Face hub, which the sentence encoder comes from.
    pub model_hub: Option<String>,
    /// `HF_TOKEN` as an `Authorization` value, marked sensitive so that it is never printed.
    pub model_hub_token: Option<http::HeaderValue>,
    /// Whether `KGENTS_NO_ENCODER` is on, so that `init` downloads nothing.
    pub no_encoder: bool,
    /// Whether `HF_HUB_OFFLINE` is on, so that `init` downloads nothing.
    pub model_hub_offline: bool,
    /// Whether `NO_COLOR` is set and not empty. Source: no-color.org.
    pub no_color: bool,
    /// The working directory.
    pub current_dir: PathBuf,
    /// Folders of `PATH`, in order.
    pub search_path: Vec<PathBuf>,
    /// The path of the running executable.
    pub program: Option<PathBuf>,
}

/// The default data folder is needed, and the user has no home folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot find a home folder for the data")]
pub struct NoHomeFolder;

impl Environment {
    /// Reads the environment of this process.
    pub fn read() -> Self {
        let text = |name| {
            std::env::var(name)
                .ok()
                .filter(|value: &String| !value.is_empty())
        };
        Self {
            chosen_data: std::env::var_os("KGENTS_DATA")
                .filter(|dir| !dir.is_empty())
                .map(PathBuf::from),
            data_home: directories::BaseDirs::new().map(|dirs| dirs.data_dir().to_owned()),
            cache_home: std::env::var_os("XDG_CACHE_HOME"),
            compile_cache: std::env::var_os("KGENTS_COMPILE_CACHE")
                .filter(|dir| !dir.is_empty())
                .map(PathBuf::from),
            home: std::env::var_os("HOME"),
            login: text("USER")
                .or_else(|| text("LOGNAME"))
                .or_else(login_from_id),
            model_hub: text("HF_ENDPOINT"),
            model_hub_token: text("HF_TOKEN").and_then(|token| {
                let mut value =
                    http::HeaderValue::try_from(format!("Bearer {}", token.trim())).ok()?;
                value.set_sensitive(true);
                Some(value)
            }),
            no_encoder: text("KGENTS_NO_ENCODER").is_some_and(|value| is_on(&value)),
            model_hub_offline: text("HF_HUB_OFFLINE").is_some_and(|value| is_on(&value)),
            no_color: text("NO_COLOR").is_some(),
            current_dir: std::env::current_dir().unwrap_or_else(|_| PathBuf::from(".")),
            search_path: std::env::var_os("PATH")
                .map(|path| std::env::split_paths(&path).collect())
                .unwrap_or_default(),
            program: std::env::current_exe().ok(),
        }
    }

    /// Returns the absolute data folder: `given`, else `KGENTS_DATA`, else the user's default.
    /// Fails if the default is needed and there is no home folder.
    pub fn data_dir(&self, given: Option<&Path>) -> Result<PathBuf, NoHomeFolder> {
        match given.or(self.chosen_data.as_deref()) {
            Some(dir) => Ok(self.current_dir.join(dir)),
            None => self.default_data_dir().ok_or(NoHomeFolder),
        }
    }

    fn default_data_dir(&self) -> Option<PathBuf> {
        let home = self.data_home.as_ref()?;
        Some(home.join("kgents").join(DATA_NAME))
    }

    /// Returns a command prefix that reaches this data folder's mesh when pasted into any shell.
    pub fn invocation(&self, data_dir: &Path) -> String {
        let words = std::iter::once(self.program_word()).chain(self.data_flag(data_dir));
        words.collect::<Vec<_>>().join(" ")
    }

    /// Returns the shell word that runs this program.
    pub fn program_word(&self) -> String {
        let name = format!("kgents{}", std::env::consts::EXE_SUFFIX);
        let found = self.search_path.iter().map(|dir| dir.join(&name));
        let first = found.into_iter().find(|path| path.is_file());
        let same = |path: &Path| path.canonicalize().ok() == self.program_file();
        match (&first, &self.program) {
            (Some(path), _) if same(path) => "kgents".to_owned(),
            (_, Some(program)) => quoted(program),
            (_, None) => "kgents".to_owned(),
        }
    }

    /// Returns the shell line that puts this program on the PATH, unless `kgents` already runs it.
    pub fn path_export(&self) -> Option<String> {
        let folder = self.program.as_deref()?.parent()?;
        let line = format!("export PATH={}:\"$PATH\"", quoted(folder));
        (self.program_word() != "kgents").then_some(line)
    }

    /// Returns `--data DIR` for a shell, unless this is the default folder. Another shell may not
    /// have `KGENTS_DATA` set.
    pub fn data_flag(&self, data_dir: &Path) -> Option<String> {
        let is_default = self.default_data_dir().as_deref() == Some(data_dir);
        (!is_default).then(|| format!("--data {}", quoted(data_dir)))
    }

    fn program_file(&self) -> Option<PathBuf> {
        self.program.as_deref()?.canonicalize().ok()
    }

    /// Returns the local operator's name as a SPIFFE path segment: 1 to 128 letters,
    /// digits, `.`, `_` and `-`.
    pub fn operator(&self) -> String {
        self.login
            .as_deref()
            .map_or_else(|| LOGIN_UNKNOWN.to_owned(), sanitised)
    }

    /// Returns the path of the sentence encoder, which all data folders share: the user's copy,
    /// else the package's, else where the user's copy would be installed. In each place the
    /// multilingual model comes before the English one.
    pub fn model_path(&self) -> Option<PathBuf> {
        let cached = self.cached_model_path();
        let folders = [cached.clone(), self.packaged_model_path()];
        let mut files = folders.into_iter().flatten().flat_map(|english| {
            [
                english.with_file_name(kgents_encoder::MULTILINGUAL.packed_file),
                english,
            ]
        });
        files.find(|file| file.is_file()).or(cached)
    }

    /// Returns where `kgents encoder install` writes the English sentence encoder.
    pub fn cached_model_path(&self) -> Option<PathBuf> {
        kgents_encoder::default_path(self.cache_home.as_deref(), self.home.as_deref())
    }

    /// Returns the folder in which all data folders share the reflex runtime library: below
    /// `KGENTS_COMPILE_CACHE`, else beside the user's models.
    pub fn reflex_runtime_dir(&self) -> Option<PathBuf> {
        let cache = match &self.compile_cache {
            Some(dir) => self.current_dir.join(dir),
            None => self.cached_model_path()?.parent()?.parent()?.to_owned(),
        };
        Some(cache.join("reflex-runtime"))
    }

    /// Returns the English sentence encoder's place in `PREFIX/share`, if the program is in `PREFIX/bin`.
    fn packaged_model_path(&self) -> Option<PathBuf> {
        let share = self.program_file()?.parent()?.parent()?.join("share");
        kgents_encoder::default_path(Some(share.as_os_str()), None)
    }
}

/// Whether a variable's value means "yes".
fn is_on(value: &str) -> bool {
    ["1", "true", "yes", "on"]
        .iter()
        .any(|word| value.eq_ignore_ascii_case(word))
}

/// The folder in the data folder for temporary files that local MCP servers must not reach.
pub const SCRATCH: &str = ".run";

/// Where to put a temporary file with a secret. [`SCRATCH`] exists once the mesh has confined a local
/// MCP server, which can read the system's temporary folder.
pub fn private_temp_dir(data_dir: &Path) -> PathBuf {
    let scratch = Some(data_dir.join(SCRATCH)).filter(|scratch| scratch.is_dir());
    scratch.unwrap_or_else(std::env::temp_dir)
}

/// Creates the data folder with owner-only access, unless it exists.
pub fn make_data_dir(dir: &Path) -> std::io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    if let Some(parent) = dir.parent() {
        std::fs::create_dir_all(parent)?;
    }
    let mut builder = std::fs::DirBuilder::new();
    // With `recursive`, it is not an error if another command creates it concurrently.
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(dir)
}

/// Restricts the private files and subfolders of the data folder to their owner, regardless of
/// the data folder's own permissions.
///
/// # Errors
/// Stops at the first I/O error. Errors for the history are ignored: the mesh can run without
/// it, and opening it reports them.
#[cfg(unix)]
pub fn restrict_to_owner(data_dir: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    for name in PRIVATE_DIRS {
        let dir = data_dir.join(name);
        let mut builder = std::fs::DirBuilder::new();
        let created = builder.recursive(true).mode(0o700).create(&dir);
        let result = created.and_then(|()| restrict(&dir, 0o700));
        if !name.starts_with("history") {
            result?;
        }
    }
    // With `fsGroup`, the kubelet makes a volume's files group-readable at every mount.
    for key in data_dir.join("identity").read_dir()? {
        let key = key?;
        if key.file_type()?.is_file() {
            restrict(&key.path(), 0o600)?;
        }
    }
    match restrict(&data_dir.join(STATE_FILE), 0o600) {
        // The store creates the file later, with owner-only access.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(unix)]
fn restrict(path: &Path, mode: u32) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    let mut permissions = path.metadata()?.permissions();
    if permissions.mode() & 0o077 == 0 {
        return Ok(());
    }
    permissions.set_mode(mode);
    std::fs::set_permissions(path, permissions)
}

/// Does nothing: without Unix modes, the administrator manages access lists.
#[cfg(not(unix))]
pub fn restrict_to_owner(_data_dir: &Path) -> std::io::Result<()> {
    Ok(())
}

/// Quotes a path for a POSIX shell.
pub fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,+@%".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

fn login_from_id() -> Option<String> {
    let output = std::process::Command::new("id").arg("-un").output().ok()?;
    let name = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !name.is_empty()).then_some(name)
}

/// Replaces the characters of a login that SPIFFE does not allow with `-`. Source:
/// SPIFFE ID specification, section 2.2.
fn sanitised(login: &str) -> String {
    // Strip a Windows domain, as in `DOMAIN\ada`.
    let name = login.rsplit('\\').next().unwrap_or(login);
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let clean: String = name
        .chars()
        .take(LOGIN_CHARS)
        .map(|c| if fits(c) { c } else { '-' })
        .collect();
    if clean.chars().all(|c| matches!(c, '.' | '-')) {
        LOGIN_UNKNOWN.to_owned()
    } else {
        clean
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_encoder_of_a_package_is_found_unless_the_user_has_one() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        let create = |path: &Path| {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        };
        let program = root.join("package/bin/kgents");
        create(&program);
        let environment = Environment {
            cache_home: Some(root.join("cache").into()),
            program: Some(program),
            ..Environment::default()
        };
        let cached = environment.cached_model_path().unwrap();
        let packaged = root.join("package/share/kgents/models/all-minilm-l6-v2.kgmodel");
        assert_eq!(environment.model_path().unwrap(), cached);
        create(&packaged);
        assert_eq!(environment.model_path().unwrap(), packaged);
        create(&cached);
        assert_eq!(environment.model_path().unwrap(), cached);
    }

    #[test]
    fn a_login_becomes_a_spiffe_path_segment() {
        for (login, expected) in [
            ("ada", "ada"),
            ("ACME\\ada", "ada"),
            ("ada lovelace", "ada-lovelace"),
            ("..", "operator"),
            ("é", "operator"),
            ("", "operator"),
        ] {
            assert_eq!(sanitised(login), expected);
        }
    }

    #[test]
    fn the_data_folder_defaults_to_the_home_folder() {
        let environment = Environment {
            data_home: Some("/home/ada/.local/share".into()),
            current_dir: "/here".into(),
            ..Environment::default()
        };
        let check = |given: Option<&str>, expected: &str| {
            assert_eq!(
                environment.data_dir(given.map(Path::new)),
                Ok(PathBuf::from(expected))
            );
        };
        check(None, "/home/ada/.local/share/kgents/default");
        check(Some("/d"), "/d");
        check(Some("d"), "/here/d");
        assert!(Environment::default().data_dir(None).is_err());
    }

    #[test]
    fn the_flag_overrides_the_variable_which_overrides_the_default() {
        let base = Environment {
            data_home: Some("/home/ada/share".into()),
            current_dir: "/here".into(),
            ..Environment::default()
        };
        let chosen = Environment {
            chosen_data: Some("chosen".into()),
            ..base.clone()
        };
        let check = |environment: &Environment, given: Option<&str>, expected: &str| {
            let found = environment.data_dir(given.map(Path::new)).unwrap();
            assert_eq!(found, Path::new(expected));
        };
        check(&base, None, "/home/ada/share/kgents/default");
        check(&chosen, None, "/here/chosen");
        check(&chosen, Some("/given"), "/given");
        let printed = chosen.invocation(Path::new("/here/chosen"));
        assert!(printed.ends_with(" --data /here/chosen"), "{printed}");
        assert!(Environment::default().data_dir(None).is_err());
    }

    #[test]
    fn a_printed_command_reaches_the_same_mesh_from_another_shell() {
        let bin = tempfile::tempdir().unwrap();
        let program = bin
            .path()
            .join(format!("kgents{}", std::env::consts::EXE_SUFFIX));
        std::fs::write(&program, "").unwrap();
        let installed = Environment {
            data_home: Some("/home/ada/share".into()),
            search_path: vec!["/nowhere".into(), bin.path().to_owned()],
            program: Some(program.clone()),
            ..Environment::default()
        };
        let default = Path::new("/home/ada/share/kgents/default");
        assert_eq!(installed.invocation(default), "kgents");
        assert_eq!(
            installed.invocation(Path::new("/tmp/it's")),
            r"kgents --data '/tmp/it'\''s'"
        );
        let not_on_path = Environment {
            search_path: Vec::new(),
            ..installed
        };
        assert_eq!(
            not_on_path.invocation(default),
            program.display().to_string()
        );
    }

    #[cfg(unix)]
    #[test]
    fn private_files_in_an_open_data_folder_become_owner_only() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let mode = |name: &str| {
            let metadata = dir.path().join(name).metadata().unwrap();
            metadata.permissions().mode() & 0o777
        };
        let set = |name: &str, mode| {
            let permissions = std::fs::Permissions::from_mode(mode);
            std::fs::set_permissions(dir.path().join(name), permissions).unwrap();
        };
        set("", 0o755);
        restrict_to_owner(dir.path()).unwrap();
        // An empty state file would be treated as corrupt.
        assert!(!dir.path().join(STATE_FILE).exists());
        drop(kgents_records::store::Store::open(&dir.path().join(STATE_FILE)).unwrap());
        for _new_then_old in 0..2 {
            restrict_to_owner(dir.path()).unwrap();
            for (name, expected) in [("identity", 0o700), ("audit", 0o700), (STATE_FILE, 0o600)] {
                assert_eq!(mode(name), expected, "{name}");
                set(name, 0o755);
            }
        }
        std::fs::write(dir.path().join(STATE_FILE), "kept").unwrap();
        restrict_to_owner(dir.path()).unwrap();
        let kept = std::fs::read_to_string(dir.path().join(STATE_FILE));
        assert_eq!(kept.unwrap(), "kept");
    }

    proptest! {
        #[test]
        fn every_sanitised_login_is_valid_in_spiffe(login in "\\PC{0,300}") {
            let name = sanitised(&login);
            prop_assert!((1..=LOGIN_CHARS).contains(&name.len()));
            prop_assert!(name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)));
            prop_assert!(name != "." && name != "..");
        }
    }
}
