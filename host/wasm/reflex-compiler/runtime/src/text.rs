//! String and bytes functions. String length is counted in Unicode code points.

use crate::arena::Arena;
use crate::fault::{Fault, Outcome};
use crate::map::Map;

/// Operands of `size`.
pub trait Measure {
    /// How many code points, bytes or members.
    fn size(self) -> usize;
}

impl Measure for &str {
    fn size(self) -> usize {
        // Each code point has exactly one byte that is not a continuation byte.
        self.bytes().filter(|byte| byte & 0xc0 != 0x80).count()
    }
}

impl<T> Measure for &[T] {
    fn size(self) -> usize {
        self.len()
    }
}

impl<K, V> Measure for Map<'_, K, V> {
    fn size(self) -> usize {
        self.pairs().len()
    }
}

/// `size(x)`: code points, bytes or members.
pub fn size(x: impl Measure) -> i64 {
    x.size() as i64
}

/// Coerces an array reference to a slice, for list literals in generated code.
pub const fn list<T>(items: &[T]) -> &[T] {
    items
}

/// Values that `+` concatenates.
pub trait Concat<'a>: Copy {
    /// `self + other`
    fn chain(self, arena: &'a Arena, other: Self) -> Outcome<Self>;
}

impl<'a> Concat<'a> for &'a str {
    fn chain(self, arena: &'a Arena, other: Self) -> Outcome<Self> {
        let mut text = arena.text();
        text.add(self)?;
        text.add(other)?;
        Ok(text.done())
    }
}

impl<'a, T: Copy> Concat<'a> for &'a [T] {
    fn chain(self, arena: &'a Arena, other: Self) -> Outcome<Self> {
        let mut list = arena.list(self.len() + other.len())?;
        for item in self.iter().chain(other) {
            list.add(*item)?;
        }
        Ok(list.done())
    }
}

/// `a + b` for strings, bytes or lists.
pub fn concat<'a, T: Concat<'a>>(arena: &'a Arena, a: T, b: T) -> Outcome<T> {
    a.chain(arena, b)
}

/// `text.contains(part)`
pub fn contains(text: &str, part: &str) -> bool {
    text.split_once(part).is_some()
}

/// `text.lowerAscii()`
pub fn lower_ascii<'a>(arena: &'a Arena, text: &str) -> Outcome<&'a str> {
    #[cfg(target_family = "wasm")]
    if let Some((original, lowered)) = arena.lowered.get()
        && core::ptr::eq(original, text)
    {
        // SAFETY: `lowered` is in the arena, whose reset clears this cache.
        return Ok(unsafe { &*lowered });
    }
    let lowered = each_ascii(arena, text, |byte| byte.to_ascii_lowercase())?;
    // INVARIANT: a rule's strings are static or in the arena, so an address identifies one.
    #[cfg(target_family = "wasm")]
    arena.lowered.set(Some((text, lowered)));
    Ok(lowered)
}

/// `text.upperAscii()`
pub fn upper_ascii<'a>(arena: &'a Arena, text: &str) -> Outcome<&'a str> {
    each_ascii(arena, text, |byte| byte.to_ascii_uppercase())
}

fn each_ascii<'a>(arena: &'a Arena, text: &str, change: fn(&u8) -> u8) -> Outcome<&'a str> {
    let mut bytes = arena.list(text.len())?;
    for byte in text.as_bytes() {
        bytes.add(change(byte))?;
    }
    str::from_utf8(bytes.done()).map_err(|_| Fault::NoText)
}

/// `text.trim()`: removes Unicode white space at both ends.
pub fn trim(text: &str) -> &str {
    text.trim()
}

/// `text.replace(old, new)`. An empty `old` matches before, between and after all code points.
pub fn replace<'a>(arena: &'a Arena, text: &str, old: &str, new: &str) -> Outcome<&'a str> {
    joined(arena, text.split(old), new)
}

/// `text.split(separator)`. An empty separator splits into code points.
pub fn split<'a>(arena: &'a Arena, text: &'a str, separator: &str) -> Outcome<&'a [&'a str]> {
    // An empty separator also matches at both ends, which gives two empty pieces.
    let ends = usize::from(separator.is_empty());
    let pieces = text.split(separator).count() - 2 * ends;
    let mut list = arena.list(pieces)?;
    for piece in text.split(separator).skip(ends).take(pieces) {
        list.add(piece)?;
    }
    Ok(list.done())
}

/// `list.join(separator)`
pub fn join<'a>(arena: &'a Arena, list: &[&str], separator: &str) -> Outcome<&'a str> {
    joined(arena, list.iter().copied(), separator)
}

fn joined<'a, 't>(
    arena: &'a Arena,
    pieces: impl Iterator<Item = &'t str>,
    separator: &str,
) -> Outcome<&'a str> {
    let mut joined = arena.text();
    for (index, piece) in pieces.enumerate() {
        if index > 0 {
            joined.add(separator)?;
        }
        joined.add(piece)?;
    }
    Ok(joined.done())
}

/// `bytes(text)`
pub const fn bytes(text: &str) -> &[u8] {
    text.as_bytes()
}

/// A hash of a text, 0 to 2^63 − 1, for splitting traffic: FNV-1a with SplitMix64's finalizer.
// INVARIANT: it never changes, or callers would move between the groups of a split.
pub fn hash(text: &str) -> i64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, step);
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((hash ^ (hash >> 31)) >> 1) as i64
}
