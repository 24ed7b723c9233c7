//! Checked arithmetic and numeric conversions. Infallible operations (comparisons and double
//! arithmetic) use Rust's own operators instead.

use crate::fault::{Fault, Outcome};

/// Operands of `+`.
pub trait Plus<B = Self> {
    /// The result type.
    type Sum;
    /// `self + other`, unless that is out of range.
    fn plus(self, other: B) -> Option<Self::Sum>;
}

/// Operands of `-`.
pub trait Minus<B = Self> {
    /// The result type.
    type Difference;
    /// `self - other`, unless that is out of range.
    fn minus(self, other: B) -> Option<Self::Difference>;
}

/// Checked integer arithmetic.
pub trait Integer: Copy + PartialEq {
    /// `0`
    const ZERO: Self;
    /// `self * other`
    fn multiply(self, other: Self) -> Option<Self>;
    /// `self / other`, towards zero
    fn divide(self, other: Self) -> Option<Self>;
    /// `self % other`, with the sign of `self`
    fn remainder(self, other: Self) -> Option<Self>;
}

macro_rules! integer {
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

        impl Integer for $of {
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

integer!(i64);
integer!(u64);

/// `a + b` for integers and times. Fails on overflow.
pub fn add<A: Plus<B>, B>(a: A, b: B) -> Outcome<A::Sum> {
    a.plus(b).ok_or(Fault::Range)
}

/// `a - b` for integers and times. Fails on overflow.
pub fn subtract<A: Minus<B>, B>(a: A, b: B) -> Outcome<A::Difference> {
    a.minus(b).ok_or(Fault::Range)
}

/// `a * b`. Fails on overflow.
pub fn multiply<N: Integer>(a: N, b: N) -> Outcome<N> {
    a.multiply(b).ok_or(Fault::Range)
}

/// `a / b`, rounded towards zero. Fails on overflow or if `b` is zero.
pub fn divide<N: Integer>(a: N, b: N) -> Outcome<N> {
    if b == N::ZERO {
        return Err(Fault::Zero);
    }
    a.divide(b).ok_or(Fault::Range)
}

/// `a % b`, with the sign of `a`. Fails on overflow or if `b` is zero.
pub fn remainder<N: Integer>(a: N, b: N) -> Outcome<N> {
    if b == N::ZERO {
        return Err(Fault::Zero);
    }
    a.remainder(b).ok_or(Fault::Range)
}

/// `-a`. Fails on overflow.
pub fn negate(a: i64) -> Outcome<i64> {
    a.checked_neg().ok_or(Fault::Range)
}

/// Conversions to integers. They fail if the value is out of range or cannot be parsed.
pub trait Convert: Sized {
    /// `int(self)`
    fn int(self) -> Outcome<i64>;
    /// `uint(self)`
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
    /// The CEL specification excludes both ends of the range.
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

/// `int(x)`. Truncates doubles, and converts timestamps to seconds since the epoch.
pub fn int(x: impl Convert) -> Outcome<i64> {
    x.int()
}

/// `uint(x)`. Truncates doubles.
pub fn uint(x: impl Convert) -> Outcome<u64> {
    x.uint()
}

/// `double(text)`
pub fn double(text: &str) -> Outcome<f64> {
    text.parse().map_err(|_| Fault::Unreadable)
}

/// `bool(text)`
pub fn boolean(text: &str) -> Outcome<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(Fault::Unreadable),
    }
}
