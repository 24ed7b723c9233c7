//! List indexing and comprehensions; a comprehension over a map iterates its keys. The `try_`
//! forms take a predicate that can fault.

use crate::arena::Arena;
use crate::fault::{Fault, Outcome};
use crate::map::Map;

/// A list or map that a comprehension can iterate.
pub trait Each {
    /// A list's item, or a map's key.
    type Item: Copy;
    /// Iterates in order.
    fn each(self) -> impl ExactSizeIterator<Item = Self::Item>;
}

impl<T: Copy> Each for &[T] {
    type Item = T;
    fn each(self) -> impl ExactSizeIterator<Item = T> {
        self.iter().copied()
    }
}

impl<K: Copy, V: Copy> Each for Map<'_, K, V> {
    type Item = K;
    fn each(self) -> impl ExactSizeIterator<Item = K> {
        self.pairs().iter().map(|pair| pair.key)
    }
}

/// `list[position]`. Fails if the index is out of range.
pub fn index<T: Copy>(list: &[T], position: i64) -> Outcome<T> {
    let position = usize::try_from(position).map_err(|_| Fault::Place)?;
    list.get(position).copied().ok_or(Fault::Place)
}

/// `collection.exists(x, test)`
pub fn any<E: Each>(collection: E, test: impl FnMut(E::Item) -> bool) -> bool {
    collection.each().any(test)
}

/// `collection.all(x, test)`
pub fn every<E: Each>(collection: E, test: impl FnMut(E::Item) -> bool) -> bool {
    collection.each().all(test)
}

/// `collection.exists_one(x, test)`
pub fn one<E: Each>(collection: E, test: impl FnMut(E::Item) -> bool) -> bool {
    count(collection, test) == 1
}

/// `collection.filter(x, test).size()`
pub fn count<E: Each>(collection: E, mut test: impl FnMut(E::Item) -> bool) -> i64 {
    collection.each().filter(|item| test(*item)).count() as i64
}

/// `collection.exists(x, test)`. Stops at the first true item.
///
/// # Errors
/// If no item is true: out of memory if that occurred, otherwise the first fault.
pub fn try_any<E: Each>(
    collection: E,
    mut test: impl FnMut(E::Item) -> Outcome<bool>,
) -> Outcome<bool> {
    try_every(collection, |item| test(item).map(|holds| !holds)).map(|none| !none)
}

/// `collection.all(x, test)`. Stops at the first false item.
///
/// # Errors
/// If no item is false: out of memory if that occurred, otherwise the first fault.
pub fn try_every<E: Each>(
    collection: E,
    mut test: impl FnMut(E::Item) -> Outcome<bool>,
) -> Outcome<bool> {
    let mut all = Ok(true);
    for item in collection.each() {
        match test(item) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(Fault::Memory) => all = Err(Fault::Memory),
            fault => all = all.and(fault),
        }
    }
    all
}

/// `collection.exists_one(x, test)`. Stops at the first fault.
pub fn try_one<E: Each>(
    collection: E,
    test: impl FnMut(E::Item) -> Outcome<bool>,
) -> Outcome<bool> {
    Ok(try_count(collection, test)? == 1)
}

/// `collection.filter(x, test).size()`. Stops at the first fault.
pub fn try_count<E: Each>(
    collection: E,
    mut test: impl FnMut(E::Item) -> Outcome<bool>,
) -> Outcome<i64> {
    let mut count = 0;
    for item in collection.each() {
        count += i64::from(test(item)?);
    }
    Ok(count)
}

/// `collection.filter(x, test)`. Stops at the first fault.
pub fn filter<E: Each>(
    arena: &Arena,
    collection: E,
    mut test: impl FnMut(E::Item) -> Outcome<bool>,
) -> Outcome<&[E::Item]> {
    map(arena, collection, |item| Ok(test(item)?.then_some(item)))
}

/// `collection.map(x, test, each)`. Skips items for which `each` returns `None`; stops at the first fault.
pub fn map<E: Each, T: Copy>(
    arena: &Arena,
    collection: E,
    mut each: impl FnMut(E::Item) -> Outcome<Option<T>>,
) -> Outcome<&[T]> {
    let items = collection.each();
    let mut list = arena.list(items.len())?;
    for item in items {
        if let Some(item) = each(item)? {
            list.add(item)?;
        }
    }
    Ok(list.done())
}
