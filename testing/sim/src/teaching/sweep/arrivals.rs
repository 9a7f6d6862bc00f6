//! The requests of a run, and the windows into which they fall. Times count from its beginning.

use mds_sweep::{WINDOWS_MAX, Zipf};

use super::scenario::Scenario;
use crate::random::Random;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};

/// A workload lasts at most so long, simulated time.
const HOURS_MAX: u64 = 1;

/// The names of a workload's keys begin with this.
pub(super) const KEY_PREFIX: &str = "key-";

/// A request that arrives on schedule.
pub(super) struct Arrival {
    pub(super) at_ns: u64,
    pub(super) key: u64,
    pub(super) is_read: bool,
}

pub(super) struct Arrivals {
    pub(super) requests: Vec<Arrival>,
    /// Where each window ends. Empty: the run is measured as a whole.
    pub(super) window_ends_ns: Vec<u64>,
}

impl Arrivals {
    /// # Errors
    /// The requests take too long, or end too early for an act or for the windows.
    pub(super) fn draw(scenario: &Scenario, window_ms: Option<u64>) -> Result<Arrivals, String> {
        let seed = scenario.play.seed;
        let mut random = Random::new(seed).part("workload", 0).part("requests", 0);
        let is_skewed = scenario.zipf > 0.0;
        let zipf = is_skewed.then(|| Zipf::new(scenario.keys as usize, scenario.zipf));
        let mut requests = Vec::new();
        let mut at_ns = 0;
        for _ in 0..scenario.ops {
            at_ns += scenario.every.draw_ns(&mut random);
            let key = match &zipf {
                Some(zipf) => zipf.key(random.fraction()) as u64,
                None => random.below(scenario.keys),
            };
            requests.push(Arrival {
                at_ns,
                key,
                is_read: random.chance(scenario.reads_ppm),
            });
        }
        if at_ns > HOURS_MAX * 3_600 * SECOND_NS {
            return Err(format!("ops times every is more than {HOURS_MAX} hour"));
        }
        let last_ms = at_ns / MILLISECOND_NS;
        let end = format!("with seed {seed} the last request begins at {last_ms} ms");
        let mut acts = scenario.play.acts.iter();
        if let Some((act_ns, _)) = acts.find(|(act_ns, _)| *act_ns > at_ns) {
            let act_ms = *act_ns as f64 / 1e6;
            return Err(format!(
                "the act at {act_ms} ms has no effect: {end}. Raise `ops`"
            ));
        }
        let mut window_ends_ns = Vec::new();
        if let Some(window_ms) = window_ms {
            // The rest at the end would have too few requests to be compared with a whole window.
            let windows = last_ms.checked_div(window_ms).unwrap_or(0);
            if !(2..=WINDOWS_MAX).contains(&windows) {
                return Err(format!(
                    "--over-time needs from 2 to {WINDOWS_MAX} windows, but {end}"
                ));
            }
            window_ends_ns.extend((1..=windows).map(|count| count * window_ms * MILLISECOND_NS));
        }
        Ok(Arrivals {
            requests,
            window_ends_ns,
        })
    }
}
