//! A merge join of two versions of a sorted map.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns each name of either map, with its old and its new value. A name that both maps share as
/// one `Arc` costs a pointer comparison.
pub(crate) fn pairs<'a, T>(
    old: &'a BTreeMap<Arc<str>, T>,
    new: &'a BTreeMap<Arc<str>, T>,
) -> impl Iterator<Item = (&'a Arc<str>, Option<&'a T>, Option<&'a T>)> {
    let mut old = old.iter().peekable();
    let mut new = new.iter().peekable();
    std::iter::from_fn(move || {
        let order = match (old.peek().copied(), new.peek().copied()) {
            (Some((old, _)), Some((new, _))) if Arc::ptr_eq(old, new) => Ordering::Equal,
            (Some((old, _)), Some((new, _))) => old.cmp(new),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let before = old.next_if(|_| order.is_le());
        let after = new.next_if(|_| order.is_ge());
        let (name, _) = after.or(before)?;
        Some((
            name,
            before.map(|entry| entry.1),
            after.map(|entry| entry.1),
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_appears_once_with_its_old_and_new_value() {
        let shared: Arc<str> = "b".into();
        let old = BTreeMap::from([("a".into(), 1), (Arc::clone(&shared), 2), ("d".into(), 3)]);
        let new = BTreeMap::from([
            (shared, 4),
            ("c".into(), 5),
            ("d".into(), 6),
            ("e".into(), 7),
        ]);
        let found: Vec<_> = pairs(&old, &new)
            .map(|(name, old, new)| (&**name, old.copied(), new.copied()))
            .collect();
        let expected = [
            ("a", Some(1), None),
            ("b", Some(2), Some(4)),
            ("c", None, Some(5)),
            ("d", Some(3), Some(6)),
            ("e", None, Some(7)),
        ];
        assert_eq!(found, expected);
    }
}
