//! List indexing and comprehensions; a comprehension over a map iterates its keys. The `try_`
//! forms take a predicate that can fault.

use crate::arena::Arena;
use crate::fault::{Fault, Outcome};
use crate::map::Map;

/// What can be gone through.
pub trait Each {
    /// Of each.
    type Item: Copy;
    /// All of them, in order.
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

/// `list[place]`
///
/// # Errors
/// When the list has no such place.
pub fn index<T: Copy>(list: &[T], place: i64) -> Outcome<T> {
    let place = usize::try_from(place).map_err(|_| Fault::Place)?;
    list.get(place).copied().ok_or(Fault::Place)
}

/// `over.exists(x, test)`
pub fn any<E: Each>(over: E, test: impl FnMut(E::Item) -> bool) -> bool {
    over.each().any(test)
}

/// `over.all(x, test)`
pub fn every<E: Each>(over: E, test: impl FnMut(E::Item) -> bool) -> bool {
    over.each().all(test)
}

/// `over.exists_one(x, test)`
pub fn one<E: Each>(over: E, test: impl FnMut(E::Item) -> bool) -> bool {
    count(over, test) == 1
}

/// `over.filter(x, test).size()`
pub fn count<E: Each>(over: E, mut test: impl FnMut(E::Item) -> bool) -> i64 {
    over.each().filter(|item| test(*item)).count() as i64
}

/// `over.exists(x, test)`: true as soon as one is.
///
/// # Errors
/// The first there was, or that the memory is used up, if none is true.
pub fn try_any<E: Each>(over: E, mut test: impl FnMut(E::Item) -> Outcome<bool>) -> Outcome<bool> {
    try_every(over, |item| test(item).map(|holds| !holds)).map(|none| !none)
}

/// `over.all(x, test)`: false as soon as one is.
///
/// # Errors
/// The first there was, or that the memory is used up, if none is false.
pub fn try_every<E: Each>(
    over: E,
    mut test: impl FnMut(E::Item) -> Outcome<bool>,
) -> Outcome<bool> {
    let mut all = Ok(true);
    for item in over.each() {
        match test(item) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(Fault::Memory) => all = Err(Fault::Memory),
            fault => all = all.and(fault),
        }
    }
    all
}

/// `over.exists_one(x, test)`
///
/// # Errors
/// The first there was.
pub fn try_one<E: Each>(over: E, test: impl FnMut(E::Item) -> Outcome<bool>) -> Outcome<bool> {
    Ok(try_count(over, test)? == 1)
}

/// `over.filter(x, test).size()`
///
/// # Errors
/// The first there was.
pub fn try_count<E: Each>(over: E, mut test: impl FnMut(E::Item) -> Outcome<bool>) -> Outcome<i64> {
    let mut count = 0;
    for item in over.each() {
        count += i64::from(test(item)?);
    }
    Ok(count)
}

/// `over.filter(x, test)`
///
/// # Errors
/// The first there was, or when the memory is used up.
pub fn filter<E: Each>(
    arena: &Arena,
    over: E,
    mut test: impl FnMut(E::Item) -> Outcome<bool>,
) -> Outcome<&[E::Item]> {
    map(arena, over, |item| Ok(test(item)?.then_some(item)))
}

/// `over.map(x, test, each)`: of those that are given something.
///
/// # Errors
/// The first there was, or when the memory is used up.
pub fn map<E: Each, T: Copy>(
    arena: &Arena,
    over: E,
    mut each: impl FnMut(E::Item) -> Outcome<Option<T>>,
) -> Outcome<&[T]> {
    let items = over.each();
    let mut list = arena.list(items.len())?;
    for item in items {
        if let Some(item) = each(item)? {
            list.add(item)?;
        }
    }
    Ok(list.done())
}
