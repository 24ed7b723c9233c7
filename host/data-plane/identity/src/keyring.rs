//! Rotates the mesh's signing keys for one purpose. One key signs. The previous and next keys
//! are also published, so existing signatures and cached key sets stay valid across a rotation.

use arc_swap::ArcSwap;
use kgents_card_signing::{PrivateKey, jwks};
use kgents_storage_api::Documents;
use kgents_types::Payload;
use std::path::PathBuf;
use std::sync::Arc;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The age of the newest key at which the next one is generated.
const RENEWED_AFTER_MS: u64 = 90 * DAY_MS;
/// How long a key is published before it signs, since clients cache key sets for hours.
const ANNOUNCED_MS: u64 = DAY_MS;
/// How long a key stays published after its successor signs, since clients may cache a card.
const KEPT_MS: u64 = 30 * DAY_MS;
/// Key files are named `PURPOSE-CREATED_MS.p8`.
const EXTENSION: &str = ".p8";

/// The mesh's own keys cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use `{path}`, the key that signs {purpose}: {why}")]
pub struct Error {
    /// What it signs: `cards` or `notifications`.
    pub purpose: &'static str,
    /// The file, or its folder.
    pub path: PathBuf,
    /// What is wrong with it.
    pub why: String,
}

/// The keys of one purpose.
pub struct Keyring {
    dir: Documents,
    purpose: &'static str,
    current: ArcSwap<ActiveKeys>,
}

struct ActiveKeys {
    signing: Arc<PrivateKey>,
    published: Payload,
}

/// The rotation steps that are due. Keys are identified by their creation time.
#[derive(Debug, PartialEq)]
struct RotationPlan {
    /// Whether to generate a key.
    make: bool,
    /// The key that signs.
    signing: Option<u64>,
    /// The keys to delete.
    drop: Vec<u64>,
}

/// Plans the rotation. `created` is ascending. The schedule is ours; RFC 7517 prescribes none.
fn plan(created: &[u64], now_ms: u64) -> RotationPlan {
    let signs_from = |created: u64| created.saturating_add(ANNOUNCED_MS);
    let ready = created
        .iter()
        .rev()
        .find(|created| signs_from(**created) <= now_ms);
    let with_successor = created.iter().zip(created.iter().skip(1));
    let is_expired = |next: u64| signs_from(next).saturating_add(KEPT_MS) <= now_ms;
    RotationPlan {
        make: created
            .last()
            .is_none_or(|newest| newest.saturating_add(RENEWED_AFTER_MS) <= now_ms),
        // The first key signs at once, since no client has cached an earlier key set.
        signing: ready.or(created.first()).copied(),
        drop: with_successor
            .filter(|(_, next)| is_expired(**next))
            .map(|(created, _)| *created)
            .collect(),
    }
}

impl Keyring {
    /// Opens the files `PURPOSE-*.p8` in `dir`, making one (mode 0600) on first use.
    pub fn open(
        dir: impl Into<Documents>,
        purpose: &'static str,
        now_ms: u64,
    ) -> Result<Self, Error> {
        let dir: Documents = dir.into();
        let current = load(&dir, purpose, now_ms)?;
        Ok(Self {
            dir,
            purpose,
            current: ArcSwap::from_pointee(current),
        })
    }

    /// Generates, activates and deletes keys as the schedule requires.
    pub fn renew(&self, now_ms: u64) -> Result<(), Error> {
        let current = load(&self.dir, self.purpose, now_ms)?;
        self.current.store(Arc::new(current));
        Ok(())
    }

    /// The key that signs now.
    pub fn signing(&self) -> Arc<PrivateKey> {
        Arc::clone(&self.current.load().signing)
    }

    /// The JWKS of all keys that verify.
    pub fn published(&self) -> Payload {
        self.current.load().published.clone()
    }
}

fn load(dir: &Documents, purpose: &'static str, now_ms: u64) -> Result<ActiveKeys, Error> {
    let prefix = format!("{purpose}-");
    let fail = |name: &str, why: String| Error {
        purpose,
        path: dir.place(name).into(),
        why,
    };
    let io = |name: &str| {
        let name = name.to_owned();
        move |error: std::io::Error| fail(&name, error.to_string())
    };
    let mut created = Vec::new();
    for name in dir.list().map_err(io(""))? {
        let name = name.strip_prefix(&prefix);
        let time = name.and_then(|name| name.strip_suffix(EXTENSION));
        created.extend(time.and_then(|time| time.parse::<u64>().ok()));
    }
    created.sort_unstable();
    let file = |created: u64| format!("{prefix}{created}{EXTENSION}");
    if plan(&created, now_ms).make {
        let key = PrivateKey::generate().map_err(|error| fail("", error.to_string()))?;
        dir.create(&file(now_ms), &key).map_err(io(&file(now_ms)))?;
        created.push(now_ms);
    }
    let plan = plan(&created, now_ms);
    for old in &plan.drop {
        dir.remove(&file(*old)).map_err(io(&file(*old)))?;
    }
    created.retain(|created| !plan.drop.contains(created));
    let mut keys = Vec::new();
    for created in created {
        let path = file(created);
        let der = dir.read_existing(&path).map_err(io(&path))?;
        let key = PrivateKey::of_pkcs8(&der);
        let key = key.map_err(|error| {
            fail(
                &path,
                format!("{error}; move it away to generate a new one"),
            )
        })?;
        keys.push((created, Arc::new(key)));
    }
    let published = jwks(keys.iter().map(|(_, key)| &**key));
    let signing = keys
        .iter()
        .find(|(created, _)| Some(*created) == plan.signing);
    let signing = signing.map(|(_, key)| Arc::clone(key));
    Ok(ActiveKeys {
        signing: signing.ok_or_else(|| fail("", "no signing key found".to_owned()))?,
        published: Payload::parse(published.into()).map_err(|error| fail("", error.to_string()))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_overlap_before_and_after_they_sign() {
        let day = |days: u64| days * DAY_MS;
        let check = |created: &[u64], now, make, signing, drop: &[u64]| {
            let created: Vec<u64> = created.iter().map(|created| day(*created)).collect();
            let expected = RotationPlan {
                make,
                signing: Option::<u64>::map(signing, day),
                drop: drop.iter().map(|created| day(*created)).collect(),
            };
            assert_eq!(
                plan(&created, day(now)),
                expected,
                "{created:?} on day {now}"
            );
        };
        check(&[], 0, true, None, &[]);
        check(&[10], 10, false, Some(10), &[]);
        check(&[10], 99, false, Some(10), &[]);
        check(&[10], 100, true, Some(10), &[]);
        check(&[10, 100], 100, false, Some(10), &[]);
        check(&[10, 100], 101, false, Some(100), &[]);
        check(&[10, 100], 130, false, Some(100), &[]);
        check(&[10, 100], 131, false, Some(100), &[10]);
        // A clock that was set back, and a mesh that was stopped for a year.
        check(&[10, 100], 5, false, Some(10), &[]);
        check(&[10, 100], 500, true, Some(100), &[10]);
    }

    #[test]
    fn keys_persist_with_owner_only_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let first = Keyring::open(dir.path(), "cards", DAY_MS).unwrap();
        let again = Keyring::open(dir.path(), "cards", 2 * DAY_MS).unwrap();
        assert_eq!(first.signing().id, again.signing().id);
        let file = dir.path().join(format!("cards-{DAY_MS}{EXTENSION}"));
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt as _;
            let mode = file.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        let id = again.signing().id.clone();
        let later = 200 * DAY_MS;
        again.renew(later).unwrap();
        let published = String::from_utf8(again.published().as_bytes().to_vec()).unwrap();
        assert_eq!(published.matches("\"kid\"").count(), 2, "{published}");
        assert_eq!(again.signing().id, id, "the new key does not sign yet");
        again.renew(later + ANNOUNCED_MS).unwrap();
        assert_ne!(again.signing().id, id);
        std::fs::write(&file, "no key").unwrap();
        let error = again.renew(later).unwrap_err().to_string();
        assert!(error.contains("move it away"), "{error}");
    }
}
