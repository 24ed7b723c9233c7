//! Shortest round-trip formatting of doubles (Steele and White, with big integers), in about a
//! microsecond. Rust's own formatter is as exact, but its tables are larger than a whole rule.

/// Numbers of 32 bits that hold the largest double times ten, or the smallest's divisor.
const PARTS: usize = 36;

/// A whole number of any length that occurs here, its least part first.
#[derive(Clone, Copy)]
struct BigUint {
    parts: [u32; PARTS],
    /// Parts that may be other than zero.
    length: usize,
}

impl BigUint {
    const fn new(number: u64) -> Self {
        let mut parts = [0; PARTS];
        parts[0] = number as u32;
        parts[1] = (number >> 32) as u32;
        Self { parts, length: 2 }
    }

    fn multiply(&mut self, by: u32) {
        let mut carry = 0;
        for part in self.parts.iter_mut().take(self.length) {
            let product = u64::from(*part) * u64::from(by) + carry;
            *part = product as u32;
            carry = product >> 32;
        }
        if carry > 0
            && let Some(part) = self.parts.get_mut(self.length)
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

    /// Times ten to the power of `zeros`.
    fn shift(&mut self, zeros: u32) {
        self.power(1_000_000_000, zeros / 9);
        self.power(10, zeros % 9);
    }

    /// Times two to the power of `bits`.
    fn double(&mut self, bits: u32) {
        self.power(1 << 16, bits / 16);
        self.multiply(1 << (bits % 16));
    }

    fn add(&mut self, other: &Self) {
        let mut carry = 0;
        self.length = (self.length.max(other.length) + 1).min(PARTS);
        let others = other.parts.iter();
        for (part, other) in self.parts.iter_mut().zip(others).take(self.length) {
            let sum = u64::from(*part) + u64::from(*other) + carry;
            *part = sum as u32;
            carry = sum >> 32;
        }
    }

    /// Takes away what is not greater.
    fn subtract(&mut self, other: &Self) {
        let mut borrow = false;
        let others = other.parts.iter();
        for (part, other) in self.parts.iter_mut().zip(others).take(self.length) {
            let (rest, under) = part.overflowing_sub(*other);
            let (rest, again) = rest.overflowing_sub(u32::from(borrow));
            *part = rest;
            borrow = under || again;
        }
    }

    fn order(&self, other: &Self) -> core::cmp::Ordering {
        let length = self.length.max(other.length);
        let high = |long: &Self| long.parts.into_iter().take(length).rev();
        high(self).cmp(high(other))
    }
}

/// Digits of a number, at most 17.
pub struct Digits {
    text: [u8; 17],
    length: usize,
}

impl Digits {
    /// In ASCII, the first not zero unless it is the only one.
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

/// The digits of a finite double not below zero, and how many of them stand before the
/// point: `0.5` is 5 and 0, `500.0` is 5 and 3.
pub fn shortest(number: f64) -> (Digits, i32) {
    let mut digits = Digits {
        text: [b'0'; 17],
        length: 0,
    };
    let bits = number.to_bits();
    let (field, fraction) = ((bits >> 52) as i32, bits & ((1 << 52) - 1));
    if bits == 0 {
        digits.add(0);
        return (digits, 1);
    }
    // number = whole * 2^exponent
    let (whole, exponent) = if field == 0 {
        (fraction, -1_074)
    } else {
        (fraction | (1 << 52), field - 1_075)
    };
    // Below a power of two the next number is half as far away as above it.
    let uneven = fraction == 0 && field > 1;
    let even = whole.is_multiple_of(2);

    // number = rest / unit; above / unit and below / unit are half the way to the next.
    let (mut rest, mut unit) = (BigUint::new(whole), BigUint::new(1));
    let (mut above, mut below) = (BigUint::new(1), BigUint::new(1));
    let up = exponent.max(0) as u32;
    rest.double(up + 1 + u32::from(uneven));
    unit.double((-exponent).max(0) as u32 + 1 + u32::from(uneven));
    above.double(up + u32::from(uneven));
    below.double(up);

    // Digits before the point: by the logarithm, or one more.
    let top = exponent + 63 - whole.leading_zeros() as i32;
    let mut point = ((top * 78_913) >> 18) + 1;
    if point > 0 {
        unit.shift(point as u32);
    } else {
        for part in [&mut rest, &mut above, &mut below] {
            part.shift(point.unsigned_abs());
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

/// Whether the next number above is not below `unit`.
fn reaches(rest: &BigUint, above: &BigUint, unit: &BigUint, even: bool) -> bool {
    let mut sum = *rest;
    sum.add(above);
    let order = sum.order(unit);
    order.is_gt() || (even && order.is_eq())
}

/// Digit by digit, until what is left is nearer to this number than to its neighbours.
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
            // Where both would do, the nearer one.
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
