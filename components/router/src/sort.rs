//! Sorting of short lists.

use std::cmp::Ordering;

/// Collects the items in a stable sort by `compare`.
///
/// Uses binary insertion: lists here hold a few dozen items, and the standard sort, instantiated
/// for each type, would be half of the guest's code.
#[must_use]
pub fn ordered<T>(items: impl Iterator<Item = T>, compare: impl Fn(&T, &T) -> Ordering) -> Vec<T> {
    let mut list = Vec::with_capacity(items.size_hint().1.unwrap_or(0));
    for item in items {
        let place = list.partition_point(|placed| compare(placed, &item) != Ordering::Greater);
        list.insert(place, item);
    }
    list
}
