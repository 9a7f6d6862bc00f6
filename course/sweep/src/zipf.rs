//! Keys of unequal popularity.

/// Chooses the key of rank k with a probability proportional to 1 / k^exponent.
#[derive(Debug)]
pub struct Zipf {
    /// The sum of the weights up to each key.
    cumulative: Vec<f64>,
}

impl Zipf {
    /// Keys, at most: each takes eight bytes.
    pub const KEYS_MAX: usize = 1_000_000;

    /// The exponent, at most.
    pub const EXPONENT_MAX: f64 = 10.0;

    /// There has to be at least one key.
    pub fn new(keys: usize, exponent: f64) -> Zipf {
        let mut total = 0.0;
        let accumulate = |rank: usize| {
            total += (rank as f64).powf(-exponent);
            total
        };
        let cumulative = (1..=keys).map(accumulate).collect();
        Zipf { cumulative }
    }

    /// The key, from 0 on, for a random number between 0 and 1.
    pub fn key(&self, fraction: f64) -> usize {
        let point = fraction * self.cumulative[self.cumulative.len() - 1];
        self.cumulative.partition_point(|&sum| sum < point)
    }
}
