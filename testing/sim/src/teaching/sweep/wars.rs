//! A Monte Carlo run of the WARS model (Bailis et al., *Probabilistically Bounded Staleness for
//! Practical Partial Quorums*, 2012). None of the database's code runs here.
//!
//! For each replica four delays are drawn independently: of the **w**rite, its
//! **a**cknowledgement, the **r**ead, and its re**s**ponse. The write takes `disk`, the others take
//! `link`. The read asks R replicas, as this database does; the paper's asks all N.

use super::scenario::Scenario;
use super::tally::Tally;
use crate::random::Random;
use crate::world::distribution::Distribution;

/// The delays of links and disks, and the time between acknowledgement and read.
pub(super) fn inputs(scenario: &Scenario) -> Result<(&Distribution, &Distribution, u64), String> {
    let (play, conditions) = (&scenario.play, &scenario.play.conditions);
    let has_faults = conditions.loss_ppm > 0 || scenario.down + scenario.missed > 0;
    if has_faults || !play.acts.is_empty() || !play.regions.is_empty() || play.database.is_some() {
        return Err("system=wars has no loss, down, missed, acts, regions or db".to_owned());
    }
    match (&conditions.link, &conditions.disk, scenario.after_ns) {
        (Some(link), Some(disk), Some(after_ns)) if scenario.reads_ppm == 0 => {
            Ok((link, disk, after_ns))
        }
        _ => Err("system=wars needs link, disk, after and reads=0".to_owned()),
    }
}

pub(super) fn run(scenario: &Scenario) -> Result<Tally, String> {
    let (link, disk, after_ns) = inputs(scenario)?;
    let quorums = &scenario.play.quorums;
    let (n, r, w) = (quorums.replicas, quorums.read, quorums.write);
    let random = &mut Random::new(scenario.play.seed).part("wars", 0);
    let mut tally = Tally::default();
    for _ in 0..scenario.ops {
        let written_ns: Vec<u64> = (0..n).map(|_| disk.draw_ns(random)).collect();
        let mut acks_ns = Vec::from_iter(written_ns.iter().map(|ns| ns + link.draw_ns(random)));
        acks_ns.sort_unstable();
        let committed_ns = acks_ns[usize::from(w) - 1];
        let (mut is_fresh, mut read_ns) = (false, 0);
        for &written_ns in &written_ns[..r.into()] {
            let request_ns = link.draw_ns(random);
            is_fresh |= written_ns <= committed_ns + after_ns + request_ns;
            read_ns = read_ns.max(request_ns + link.draw_ns(random));
        }
        tally.writes.latencies_ns.push(committed_ns);
        tally.reads.latencies_ns.push(read_ns);
        tally.stale.count(!is_fresh);
    }
    Ok(tally)
}
