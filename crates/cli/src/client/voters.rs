//! Waiting until Raft's voters have followed the replicas to another region.

use std::time::{Duration, Instant};

use mds_health::{Finding, Health};

use super::Client;
use crate::output::Failure;

/// The pause between two looks at the cluster's health.
const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// The leader needs a few round trips, or an election first.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns once the primary region has the majority of the voters, or does not need it.
pub(crate) fn await_voters(client: &Client) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let obstacle = match client.get::<Health>("/v1/health") {
            Ok(health) => {
                let mut findings = health.findings.into_iter();
                match findings.find(|finding| finding.kind == Finding::VOTERS_ELSEWHERE) {
                    Some(finding) => finding.title,
                    None => return Ok(()),
                }
            }
            Err(failure) => failure.to_string(),
        };
        if began.elapsed() >= PATIENCE {
            return Err(Failure::unavailable(format!(
                "the ring has changed, but Raft's voters have not followed yet: see `mydatastore \
                 status`\n{obstacle}"
            )));
        }
        std::thread::sleep(LOOK_PAUSE);
    }
}
