//! Measured runs of the real nodes, for the sweeps of [`mds_sweep`].
//!
//! **Invariants**
//!
//! 1. A run depends only on its scenario.
//! 2. Whether a read is stale or a write is lost follows from the clients' [`history`] alone. The
//!    versions that the nodes give to writes play no part.
//! 3. A seed has the same requests under all parameters of the cluster.
//!
//! [`scenario`] parses a run, [`effect`] finds what is useless in it, and [`arrivals`] draws its
//! requests. [`workload`] performs it on the real nodes and [`wars`] on a model, and both fill a
//! [`tally`]. Nothing here touches a file.

mod arrivals;
mod effect;
mod history;
mod scenario;
mod tally;
mod wars;
mod workload;

use std::panic::{AssertUnwindSafe, catch_unwind};

use mds_sweep::{Idle, Measured, Metric, Stop, Subject, metrics};

use arrivals::Arrivals;
use scenario::Scenario;
use tally::Tally;

/// The code that this program was built from.
#[derive(Debug)]
pub struct Code;

/// Whether a scenario is measured, and not told event by event.
pub fn has_workload(query: &str) -> bool {
    mds_sweep::settings(query).any(|(name, _)| name == "ops")
}

/// A scenario that makes sense, with its requests. The model has none.
fn prepare(query: &str, window_ms: Option<u64>) -> Result<(Scenario, Option<Arrivals>), String> {
    let scenario = Scenario::parse(query)?;
    if scenario.is_model {
        return match window_ms {
            Some(_) => Err("system=wars has no time for --over-time".to_owned()),
            None => Ok((scenario, None)),
        };
    }
    effect::check_acts(&scenario)?;
    let arrivals = Arrivals::draw(&scenario, window_ms)?;
    Ok((scenario, Some(arrivals)))
}

impl Subject for Code {
    fn metrics(&self) -> &'static [Metric] {
        metrics::OF_CODE
    }

    fn check(&self, query: &str, window_ms: Option<u64>) -> Result<Idle, String> {
        prepare(query, window_ms).map(|(scenario, _)| effect::idle_parameters(&scenario))
    }

    fn measure(&self, query: &str, window_ms: Option<u64>) -> Result<Vec<Measured>, Stop> {
        let (scenario, arrivals) = prepare(query, window_ms).map_err(Stop::Refused)?;
        let run = || match &arrivals {
            Some(arrivals) => workload::run(&scenario, arrivals),
            None => wars::run(&scenario).map(|tally| vec![tally]),
        };
        let panicked = |_| Err("the simulation failed: see the panic message above".to_owned());
        let tallies = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(panicked);
        let tallies = tallies.map_err(Stop::Failed)?;
        Ok(tallies.iter().map(Tally::measured).collect())
    }
}

#[cfg(test)]
mod tests;
