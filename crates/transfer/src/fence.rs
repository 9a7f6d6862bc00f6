//! Makes the masters of a source refuse writes during a cut-over.
//!
//! **Invariant**: their old settings are in the import's note before the first is changed, and
//! until all are restored. So another command can lift the fence of one that was killed.

use serde::{Deserialize, Serialize};

use crate::error::refuse;
use crate::redis::{Master, Reply};
use crate::{Error, Result, Session};

const REPLICAS: &str = "min-replicas-to-write";
const LAG: &str = "min-replicas-max-lag";

/// No master has so many replicas.
const FENCE_REPLICAS: i64 = 9999;

/// Any lag but 0, which disables the check.
const FENCE_LAG_S: i64 = 10;

/// The settings that a master had before it was fenced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fence {
    address: String,
    replicas: i64,
    lag_s: i64,
}

fn get(master: &mut Master, name: &str) -> Result<i64> {
    let value = master
        .call(&["CONFIG", "GET", name])?
        .elements()
        .get(1)
        .map(Reply::text);
    match value.and_then(|it| mds_commands::integer(&it)) {
        Some(value) => Ok(value),
        None => refuse(format!(
            "{} has no setting {name}",
            master.connection.address
        )),
    }
}

fn set(master: &mut Master, name: &str, value: i64) -> Result<()> {
    master
        .call(&["CONFIG", "SET", name, &value.to_string()])
        .map(drop)
}

/// Whether all masters let this user change the setting. It is set to the value that it has.
pub fn is_possible(masters: &mut [Master]) -> bool {
    let set_again =
        |master: &mut Master| get(master, LAG).and_then(|lag_s| set(master, LAG, lag_s));
    masters.iter_mut().try_for_each(set_again).is_ok()
}

/// Fences the masters that a session follows.
pub(crate) fn raise(session: &mut Session<'_>, masters: &mut [Master]) -> Result<()> {
    let mut fences = Vec::new();
    for (number, master) in masters.iter_mut().enumerate() {
        let (replicas, lag_s) = match (get(master, REPLICAS)?, session.note().fences.get(number)) {
            (FENCE_REPLICAS, Some(earlier)) => (earlier.replicas, earlier.lag_s),
            (replicas, _) => (replicas, get(master, LAG)?),
        };
        let address = master.connection.address.clone();
        fences.push(Fence {
            address,
            replicas,
            lag_s,
        });
    }
    session.amend(|note| note.fences.clone_from(&fences))?;
    masters.iter_mut().try_for_each(|master| {
        set(master, REPLICAS, FENCE_REPLICAS)?;
        set(master, LAG, FENCE_LAG_S)
    })
}

/// Restores the settings of all masters that are still fenced.
///
/// # Errors
/// One of them has failed, or is not among `masters`. The others are restored.
pub fn lift(fences: &[Fence], masters: &mut [Master]) -> Result<()> {
    let lift = |fence: &Fence| {
        let master = masters
            .iter_mut()
            .find(|it| it.connection.address == fence.address);
        let master = master
            .ok_or_else(|| Error::Refused(format!("the URL does not lead to {}", fence.address)))?;
        if get(master, REPLICAS)? == FENCE_REPLICAS {
            set(master, LAG, fence.lag_s)?;
            set(master, REPLICAS, fence.replicas)?;
        }
        Ok(())
    };
    Vec::from_iter(fences.iter().map(lift))
        .into_iter()
        .collect()
}

/// Makes sure that a replica will accept writes as a master. It may still have the fence of the
/// import that once moved its data here.
pub(crate) fn allow_writes_after_promotion(replica: &mut Master) -> Result<()> {
    match get(replica, REPLICAS) {
        Ok(FENCE_REPLICAS) => set(replica, REPLICAS, 0),
        Ok(needed @ 1..) if needed > replica.replication()?.replicas => refuse(format!(
            "{} would refuse writes as a master, because its {REPLICAS} is {needed}",
            replica.connection.address
        )),
        // Without `CONFIG`, it cannot have been fenced.
        Ok(_) | Err(Error::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Lines that say how to lift fences by hand, to follow a sentence.
pub fn advice(fences: &[Fence]) -> String {
    let line = |Fence {
                    address,
                    replicas,
                    lag_s,
                }: &Fence| {
        let lag = match *lag_s {
            FENCE_LAG_S => String::new(),
            _ => format!(" and `CONFIG SET {LAG} {lag_s}`"),
        };
        format!(
            "\n{address} was fenced. It refuses writes until its restart, or `CONFIG SET \
             {REPLICAS} {replicas}`{lag}."
        )
    };
    fences.iter().map(line).collect()
}
