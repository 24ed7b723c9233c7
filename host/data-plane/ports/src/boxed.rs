//! Boxes large futures without copying them.

use std::pin::Pin;

/// Like `Box::pin(make())`, which builds the future on the stack and then copies all its kilobytes.
/// Allocating first lets the compiler build it in the box, and write only its arguments.
#[inline]
pub fn pin_in_place<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, make()))
}
