//! The floating-point numbers of a JSON text, in a form that is compared with a tolerance.
//!
//! RedisJSON reads some numbers up to two units in the last place off, so a correct copy of a
//! document may have another text there.

/// The units in the last place by which each number may differ.
const TOLERANCE: u64 = 4;

/// The bits of each number, without its sign.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Floats(Vec<u64>);

impl Floats {
    /// Splits a text into its floating-point numbers, and the rest with a mark for each.
    pub(crate) fn split(mut text: &[u8]) -> (Floats, Vec<u8>) {
        let mut floats = Floats::default();
        let mut rest = Vec::new();
        let mut is_in_string = false;
        while let Some(first) = text.first() {
            is_in_string ^= *first == b'"';
            let length = match first {
                b'\\' => text.len().min(2),
                b'0'..=b'9' if !is_in_string => text
                    .iter()
                    .take_while(|byte| b"0123456789.eE+-".contains(byte))
                    .count(),
                _ => 1,
            };
            let token;
            (token, text) = text.split_at(length);
            if let Some(number) = float(token) {
                floats.0.push(number.to_bits());
                rest.push(b'.');
            } else {
                rest.extend_from_slice(token);
            }
        }
        (floats, rest)
    }

    pub(crate) fn is_near(&self, other: &Floats) -> bool {
        let mut pairs = self.0.iter().zip(&other.0);
        self.0.len() == other.0.len()
            && pairs.all(|(left, right)| left.abs_diff(*right) <= TOLERANCE)
    }
}

fn float(token: &[u8]) -> Option<f64> {
    if token.len() == 1 || token.iter().all(u8::is_ascii_digit) {
        return None;
    }
    str::from_utf8(token).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_digits_of_floats_may_differ() {
        for (one, other, is_same) in [
            ("[0.3,1e30]", "[0.30000000000000004,1e30]", true),
            ("0.3", "0.30000000000001", false),
            ("0.3", "-0.3", false),
            ("[1.0,1.25]", "[1.5,1.0]", false),
            ("[0.1,0.2]", "[0.2,0.1]", false),
            ("9007199254740993", "9007199254740992", false),
            (r#""\"0.3""#, r#""\"0.30000000000000004""#, false),
        ] {
            let [left, right] = [one, other].map(|text| Floats::split(text.as_bytes()));
            assert_eq!(
                left.0.is_near(&right.0) && left.1 == right.1,
                is_same,
                "{other}"
            );
        }
    }
}
