//! Whole numbers without a bound, as far as reading and writing decimal numbers needs them.

use std::cmp::Ordering;

/// A number of any size, its lowest 32 bits first, and without zeroes at the top.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Big(Vec<u32>);

impl Big {
    pub(super) fn of(number: u64) -> Big {
        let mut big = Big(vec![number as u32, (number >> 32) as u32]);
        big.trim();
        big
    }

    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    /// Bits up to the highest that is one.
    pub(super) fn bits(&self) -> u32 {
        let top = self.0.last().map_or(32, |top| top.leading_zeros());
        (self.0.len().max(1) as u32) * 32 - top
    }

    /// Becomes `self * factor + summand`.
    pub(super) fn multiply_add(&mut self, factor: u32, summand: u32) {
        let mut carry = u64::from(summand);
        for part in &mut self.0 {
            carry += u64::from(*part) * u64::from(factor);
            *part = carry as u32;
            carry >>= 32;
        }
        if carry > 0 {
            self.0.push(carry as u32);
        }
    }

    /// Becomes `self * 10^exponent`.
    pub(super) fn multiply_power_of_ten(&mut self, exponent: u32) {
        const STEP: u32 = 9;
        (0..exponent / STEP).for_each(|_| self.multiply_add(10_u32.pow(STEP), 0));
        self.multiply_add(10_u32.pow(exponent % STEP), 0);
    }

    /// Is divided; returns the remainder.
    fn divide(&mut self, divisor: u32) -> u32 {
        let mut remainder = 0;
        for part in self.0.iter_mut().rev() {
            let dividend = remainder << 32 | u64::from(*part);
            *part = (dividend / u64::from(divisor)) as u32;
            remainder = dividend % u64::from(divisor);
        }
        self.trim();
        remainder as u32
    }

    pub(super) fn shift_left(&mut self, bits: u32) {
        self.multiply_add(1 << (bits % 32), 0);
        if !self.is_zero() {
            let zeroes = std::iter::repeat_n(0, bits as usize / 32);
            self.0.splice(0..0, zeroes);
        }
    }

    /// Takes a number away that is not greater.
    pub(super) fn subtract(&mut self, other: &Big) {
        let mut is_borrowed = false;
        let others = other.0.iter().copied().chain(std::iter::repeat(0));
        for (part, other) in self.0.iter_mut().zip(others) {
            let (difference, is_below) = part.overflowing_sub(other);
            let (difference, is_below_too) = difference.overflowing_sub(u32::from(is_borrowed));
            *part = difference;
            is_borrowed = is_below || is_below_too;
        }
        self.trim();
    }
}

impl Ord for Big {
    fn cmp(&self, other: &Big) -> Ordering {
        let by_length = self.0.len().cmp(&other.0.len());
        by_length.then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }
}

impl PartialOrd for Big {
    fn partial_cmp(&self, other: &Big) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl std::fmt::Display for Big {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const GROUP: u32 = 1_000_000_000;
        let (mut rest, mut groups) = (self.clone(), Vec::new());
        while !rest.is_zero() {
            groups.push(rest.divide(GROUP));
        }
        write!(formatter, "{}", groups.pop().unwrap_or(0))?;
        groups
            .iter()
            .rev()
            .try_for_each(|group| write!(formatter, "{group:09}"))
    }
}
