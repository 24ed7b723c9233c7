//! Finds the edits of a subfolder that can apply while another one is invalid.

use std::collections::BTreeMap;

/// Returns `valid` with those of `paths` as they are in `latest` that `accepts` allows: all of them
/// together, or else one at a time. A path that `latest` lacks is deleted.
pub fn take_valid<K: Clone + Ord, V: Clone>(
    mut valid: BTreeMap<K, V>,
    latest: &BTreeMap<K, V>,
    mut paths: Vec<K>,
    mut accepts: impl FnMut(&BTreeMap<K, V>) -> bool,
) -> BTreeMap<K, V> {
    let mut take = |paths: &[K]| {
        let mut trial = valid.clone();
        for path in paths {
            match latest.get(path) {
                Some(file) => trial.insert(path.clone(), file.clone()),
                None => trial.remove(path),
            };
        }
        let is_accepted = accepts(&trial);
        if is_accepted {
            valid = trial;
        }
        is_accepted
    };
    if !take(&paths) {
        // One edit may need another, such as a Budget its parent.
        let mut count = usize::MAX;
        while paths.len() < count {
            count = paths.len();
            paths.retain(|path| !take(std::slice::from_ref(path)));
        }
    }
    valid
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_applies_after_the_one_that_it_needs_and_beside_an_invalid_one() {
        let valid = BTreeMap::from([("gone", 1), ("typo", 1)]);
        let latest = BTreeMap::from([("child", 1), ("parent", 1), ("typo", 2)]);
        let paths = vec!["child", "gone", "parent", "typo"];
        let taken = take_valid(valid, &latest, paths, |files| {
            files["typo"] == 1 && (files.contains_key("parent") || !files.contains_key("child"))
        });
        assert_eq!(taken, [("child", 1), ("parent", 1), ("typo", 1)].into());
    }
}
