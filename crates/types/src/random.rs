//! Numbers drawn from a seed, the same on every machine and in every version.
//!
//! A trace, a test or a plan that a seed made once has to come out the same after every upgrade of
//! a dependency, so the generator is written out here. It chooses faults, spreads load and breaks
//! ties; secrets are not made with it.

/// SplitMix64 (Steele, Lea, Flood: *Fast Splittable Pseudorandom Number Generators*, OOPSLA 2014):
/// tiny, seeded, all 2^64 states on one cycle.
#[derive(Clone, Debug, Default)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// The generator of this seed.
    pub const fn new(seed: u64) -> SplitMix64 {
        SplitMix64(seed)
    }

    /// The next 64 random bits.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// The next 128 random bits.
    pub fn next_u128(&mut self) -> u128 {
        (u128::from(self.draw()) << 64) | u128::from(self.draw())
    }

    /// A number in `0..bound`; zero if the bound is. Off from equal chances by `bound` in 2^64 at
    /// most.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.draw()) * u128::from(bound)) >> 64) as u64
    }

    /// True in half of the cases.
    pub fn coin(&mut self) -> bool {
        self.draw() & 1 == 0
    }

    /// A generator whose stream is unrelated to what is drawn here afterwards.
    pub fn split(&mut self) -> SplitMix64 {
        SplitMix64(self.draw())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_of_a_seed_never_changes() {
        // The published test vector of SplitMix64 for seed 1234567.
        let mut random = SplitMix64::new(1_234_567);
        let drawn: [u64; 3] = std::array::from_fn(|_| random.draw());
        assert_eq!(
            drawn,
            [
                6_457_827_717_110_365_317,
                3_203_168_211_198_807_973,
                9_817_491_932_198_370_423
            ]
        );
        let mut random = SplitMix64::new(0);
        assert_eq!(
            random.next_u128(),
            0xe220_a839_7b1d_cdaf_6e78_9e6a_a1b9_65f4
        );
    }

    #[test]
    fn numbers_are_below_their_bound_and_reach_all_of_it() {
        let mut random = SplitMix64::new(1);
        let mut seen = [0; 10];
        for _ in 0..10_000 {
            seen[random.below(10) as usize] += 1;
        }
        let is_fair = |count: &u32| (850..1_150).contains(count);
        assert!(seen.iter().all(is_fair), "{seen:?}");
        assert_eq!((random.below(1), random.below(0)), (0, 0));
    }
}
