//! Checked arithmetic and numeric conversions. Infallible operations (comparisons and double
//! arithmetic) use Rust's own operators instead.

use crate::fault::{Fault, Outcome};

/// What `+` takes.
pub trait Plus<B = Self> {
    /// Of the sum.
    type Sum;
    /// `self + other`, unless that is out of range.
    fn plus(self, other: B) -> Option<Self::Sum>;
}

/// What `-` takes.
pub trait Minus<B = Self> {
    /// Of the difference.
    type Difference;
    /// `self - other`, unless that is out of range.
    fn minus(self, other: B) -> Option<Self::Difference>;
}

/// Whole numbers.
pub trait Whole: Copy + PartialEq {
    /// `0`
    const ZERO: Self;
    /// `self * other`
    fn multiply(self, other: Self) -> Option<Self>;
    /// `self / other`, towards zero
    fn divide(self, other: Self) -> Option<Self>;
    /// `self % other`, with the sign of `self`
    fn remainder(self, other: Self) -> Option<Self>;
}

macro_rules! whole {
    ($of:ty) => {
        impl Plus for $of {
            type Sum = Self;
            fn plus(self, other: Self) -> Option<Self> {
                self.checked_add(other)
            }
        }

        impl Minus for $of {
            type Difference = Self;
            fn minus(self, other: Self) -> Option<Self> {
                self.checked_sub(other)
            }
        }

        impl Whole for $of {
            const ZERO: Self = 0;
            fn multiply(self, other: Self) -> Option<Self> {
                self.checked_mul(other)
            }
            fn divide(self, other: Self) -> Option<Self> {
                self.checked_div(other)
            }
            fn remainder(self, other: Self) -> Option<Self> {
                self.checked_rem(other)
            }
        }
    };
}

whole!(i64);
whole!(u64);

/// `a + b`, of whole numbers and times.
///
/// # Errors
/// When the sum is out of range.
pub fn add<A: Plus<B>, B>(a: A, b: B) -> Outcome<A::Sum> {
    a.plus(b).ok_or(Fault::Range)
}

/// `a - b`, of whole numbers and times.
///
/// # Errors
/// When the difference is out of range.
pub fn subtract<A: Minus<B>, B>(a: A, b: B) -> Outcome<A::Difference> {
    a.minus(b).ok_or(Fault::Range)
}

/// `a * b`
///
/// # Errors
/// When the product is out of range.
pub fn multiply<N: Whole>(a: N, b: N) -> Outcome<N> {
    a.multiply(b).ok_or(Fault::Range)
}

/// `a / b`, towards zero.
///
/// # Errors
/// When `b` is zero, or the quotient is out of range.
pub fn divide<N: Whole>(a: N, b: N) -> Outcome<N> {
    if b == N::ZERO {
        return Err(Fault::Zero);
    }
    a.divide(b).ok_or(Fault::Range)
}

/// `a % b`, with the sign of `a`.
///
/// # Errors
/// When `b` is zero, or the quotient is out of range.
pub fn remainder<N: Whole>(a: N, b: N) -> Outcome<N> {
    if b == N::ZERO {
        return Err(Fault::Zero);
    }
    a.remainder(b).ok_or(Fault::Range)
}

/// `-a`
///
/// # Errors
/// When that is out of range.
pub fn negate(a: i64) -> Outcome<i64> {
    a.checked_neg().ok_or(Fault::Range)
}

/// What converts to a number or a truth value.
pub trait Convert: Sized {
    /// `int(self)`
    ///
    /// # Errors
    /// When it is no whole number, or out of range.
    fn int(self) -> Outcome<i64>;
    /// `uint(self)`
    ///
    /// # Errors
    /// When it is no natural number, or out of range.
    fn uint(self) -> Outcome<u64>;
}

impl Convert for i64 {
    fn int(self) -> Outcome<i64> {
        Ok(self)
    }
    fn uint(self) -> Outcome<u64> {
        u64::try_from(self).map_err(|_| Fault::Range)
    }
}

impl Convert for u64 {
    fn int(self) -> Outcome<i64> {
        i64::try_from(self).map_err(|_| Fault::Range)
    }
    fn uint(self) -> Outcome<u64> {
        Ok(self)
    }
}

impl Convert for f64 {
    /// Both ends of the range are excluded, as the specification has it.
    fn int(self) -> Outcome<i64> {
        const LIMIT: f64 = 9_223_372_036_854_775_808.0;
        if self > -LIMIT && self < LIMIT {
            Ok(self as i64)
        } else {
            Err(Fault::Range)
        }
    }
    fn uint(self) -> Outcome<u64> {
        const LIMIT: f64 = 18_446_744_073_709_551_616.0;
        if (0.0..LIMIT).contains(&self) {
            Ok(self as u64)
        } else {
            Err(Fault::Range)
        }
    }
}

impl Convert for &str {
    fn int(self) -> Outcome<i64> {
        self.parse().map_err(|_| Fault::Unreadable)
    }
    fn uint(self) -> Outcome<u64> {
        self.parse().map_err(|_| Fault::Unreadable)
    }
}

/// `int(x)`: doubles are cut towards zero, timestamps are seconds since the epoch.
///
/// # Errors
/// When it is no whole number, or out of range.
pub fn int(x: impl Convert) -> Outcome<i64> {
    x.int()
}

/// `uint(x)`: doubles are cut towards zero.
///
/// # Errors
/// When it is no natural number, or out of range.
pub fn uint(x: impl Convert) -> Outcome<u64> {
    x.uint()
}

/// `double(text)`
///
/// # Errors
/// When the text is no number.
pub fn double(text: &str) -> Outcome<f64> {
    text.parse().map_err(|_| Fault::Unreadable)
}

/// `bool(text)`
///
/// # Errors
/// When the text is neither.
pub fn boolean(text: &str) -> Outcome<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(Fault::Unreadable),
    }
}
