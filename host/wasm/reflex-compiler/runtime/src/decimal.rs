//! Shortest round-trip formatting of doubles (Steele and White, with big integers), in about a
//! microsecond. Rust's own formatter is as exact, but its tables are larger than a whole rule.

/// Enough 32-bit limbs for ten times the largest double, or the smallest double's denominator.
const LIMBS: usize = 36;

/// An unsigned big integer, least significant limb first.
#[derive(Clone, Copy)]
struct BigUint {
    limbs: [u32; LIMBS],
    /// The number of limbs that may be nonzero.
    length: usize,
}

impl BigUint {
    const fn new(number: u64) -> Self {
        let mut limbs = [0; LIMBS];
        limbs[0] = number as u32;
        limbs[1] = (number >> 32) as u32;
        Self { limbs, length: 2 }
    }

    fn multiply(&mut self, by: u32) {
        let mut carry = 0;
        for part in self.limbs.iter_mut().take(self.length) {
            let product = u64::from(*part) * u64::from(by) + carry;
            *part = product as u32;
            carry = product >> 32;
        }
        if carry > 0
            && let Some(part) = self.limbs.get_mut(self.length)
        {
            *part = carry as u32;
            self.length += 1;
        }
    }

    fn power(&mut self, of: u32, times: u32) {
        for _ in 0..times {
            self.multiply(of);
        }
    }

    /// Multiplies by ten to the power of `zeros`.
    fn multiply_pow10(&mut self, zeros: u32) {
        self.power(1_000_000_000, zeros / 9);
        self.power(10, zeros % 9);
    }

    /// Multiplies by two to the power of `bits`.
    fn multiply_pow2(&mut self, bits: u32) {
        self.power(1 << 16, bits / 16);
        self.multiply(1 << (bits % 16));
    }

    fn add(&mut self, other: &Self) {
        let mut carry = 0;
        self.length = (self.length.max(other.length) + 1).min(LIMBS);
        let others = other.limbs.iter();
        for (part, other) in self.limbs.iter_mut().zip(others).take(self.length) {
            let sum = u64::from(*part) + u64::from(*other) + carry;
            *part = sum as u32;
            carry = sum >> 32;
        }
    }

    /// Subtracts `other`, which must not be greater than `self`.
    fn subtract(&mut self, other: &Self) {
        let mut borrow = false;
        let others = other.limbs.iter();
        for (part, other) in self.limbs.iter_mut().zip(others).take(self.length) {
            let (rest, borrowed) = part.overflowing_sub(*other);
            let (rest, borrowed_again) = rest.overflowing_sub(u32::from(borrow));
            *part = rest;
            borrow = borrowed || borrowed_again;
        }
    }

    fn order(&self, other: &Self) -> core::cmp::Ordering {
        let length = self.length.max(other.length);
        let high = |long: &Self| long.limbs.into_iter().take(length).rev();
        high(self).cmp(high(other))
    }
}

/// Digits of a number, at most 17.
pub struct Digits {
    text: [u8; 17],
    length: usize,
}

impl Digits {
    /// Returns ASCII digits without leading zeros.
    pub fn as_slice(&self) -> &[u8] {
        self.text.get(..self.length).unwrap_or_default()
    }

    fn add(&mut self, digit: u8) {
        if let Some(place) = self.text.get_mut(self.length) {
            *place = b'0' + digit;
            self.length += 1;
        }
    }
}

/// Returns the shortest digits of a finite, non-negative double, and the position of the decimal
/// point: `0.5` gives 5 and 0, `500.0` gives 5 and 3.
pub fn shortest(number: f64) -> (Digits, i32) {
    let mut digits = Digits {
        text: [b'0'; 17],
        length: 0,
    };
    let bits = number.to_bits();
    let field = (bits >> 52) as i32;
    let fraction = bits & ((1 << 52) - 1);
    if bits == 0 {
        digits.add(0);
        return (digits, 1);
    }
    // number = mantissa * 2^exponent
    let (mantissa, exponent) = if field == 0 {
        (fraction, -1_074)
    } else {
        (fraction | (1 << 52), field - 1_075)
    };
    // At a power of two, the gap to the next lower double is half the gap to the next higher one.
    let uneven = fraction == 0 && field > 1;
    let even = mantissa.is_multiple_of(2);

    // number = rest / unit. `above / unit` and `below / unit` are half the gaps to the neighbouring
    // doubles.
    let mut rest = BigUint::new(mantissa);
    let mut unit = BigUint::new(1);
    let mut above = BigUint::new(1);
    let mut below = BigUint::new(1);
    let up = exponent.max(0) as u32;
    rest.multiply_pow2(up + 1 + u32::from(uneven));
    unit.multiply_pow2((-exponent).max(0) as u32 + 1 + u32::from(uneven));
    above.multiply_pow2(up + u32::from(uneven));
    below.multiply_pow2(up);

    // Estimate the digits before the point from the logarithm; it can be one too low.
    let top = exponent + 63 - mantissa.leading_zeros() as i32;
    let mut point = ((top * 78_913) >> 18) + 1;
    if point > 0 {
        unit.multiply_pow10(point as u32);
    } else {
        for part in [&mut rest, &mut above, &mut below] {
            part.multiply_pow10(point.unsigned_abs());
        }
    }
    if reaches(&rest, &above, &unit, even) {
        point += 1;
    } else {
        for part in [&mut rest, &mut above, &mut below] {
            part.multiply(10);
        }
    }
    write(&mut digits, rest, &unit, above, below, even);
    (digits, point)
}

/// Whether the upper rounding boundary, `rest + above`, reaches `unit`.
fn reaches(rest: &BigUint, above: &BigUint, unit: &BigUint, even: bool) -> bool {
    let mut sum = *rest;
    sum.add(above);
    let order = sum.order(unit);
    order.is_gt() || (even && order.is_eq())
}

/// Generates digits until they identify this number and none of its neighbours.
fn write(
    digits: &mut Digits,
    mut rest: BigUint,
    unit: &BigUint,
    mut above: BigUint,
    mut below: BigUint,
    even: bool,
) {
    loop {
        let mut digit = 0;
        while rest.order(unit).is_ge() {
            rest.subtract(unit);
            digit += 1;
        }
        let order = rest.order(&below);
        let low = order.is_lt() || (even && order.is_eq());
        let high = reaches(&rest, &above, unit, even);
        if low || high {
            // If both digits would round-trip, take the nearer one.
            rest.multiply(2);
            let up = high && (!low || rest.order(unit).is_ge());
            digits.add(digit + u8::from(up));
            return;
        }
        digits.add(digit);
        for part in [&mut rest, &mut above, &mut below] {
            part.multiply(10);
        }
    }
}
