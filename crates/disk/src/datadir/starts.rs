//! The numbers that were drawn at the starts of a directory.
//!
//! A copy that was taken before a start never has that start's number, however often it is started.
//! So the cluster tells a copy from its original by the last start that it has acknowledged.
//!
//! **Invariant**: the last start that is known to be acknowledged is among the first
//! [`STARTS_KEPT`] numbers. Further starts never push those out, so a crash loop cannot make an
//! intact directory look like a copy.

use super::{DataDirError, STARTS};
use crate::Disk;
use crate::cell::DurableCell;

/// A directory remembers so many starts up to the last acknowledged one, and so many after them.
pub const STARTS_KEPT: usize = 512;

/// Stores the number of this start. Returns those of the earlier starts, oldest first.
///
/// # Errors
/// If the cell is damaged or the disk fails. This start must not be announced then.
pub fn note_start(disk: &dyn Disk, number: u64) -> Result<Vec<u64>, DataDirError> {
    let earlier = read(disk)?;
    let mut starts = earlier.clone();
    starts.push(number);
    if starts.len() > 2 * STARTS_KEPT {
        starts.remove(STARTS_KEPT);
    }
    write(disk, &starts)?;
    Ok(earlier)
}

/// Moves an acknowledged start among the first [`STARTS_KEPT`], in place of the oldest. The starts
/// that it passes were not acknowledged, and are dropped.
///
/// # Errors
/// If the cell is damaged or the disk fails.
pub fn keep_start(disk: &dyn Disk, acknowledged: u64) -> Result<(), DataDirError> {
    let mut starts = read(disk)?;
    let position = starts.iter().position(|start| *start == acknowledged);
    let Some(position) = position.filter(|position| *position >= STARTS_KEPT) else {
        return Ok(());
    };
    starts.drain(STARTS_KEPT..position);
    starts.remove(0);
    write(disk, &starts)
}

fn read(disk: &dyn Disk) -> Result<Vec<u64>, DataDirError> {
    let bytes = DurableCell::new(STARTS).read(disk)?.unwrap_or_default();
    let (numbers, []) = bytes.as_chunks() else {
        let why = format!("{STARTS} is not a list of numbers");
        return Err(DataDirError::Damaged(why));
    };
    Ok(numbers.iter().copied().map(u64::from_le_bytes).collect())
}

fn write(disk: &dyn Disk, starts: &[u64]) -> Result<(), DataDirError> {
    let bytes = Vec::from_iter(starts.iter().flat_map(|start| start.to_le_bytes()));
    Ok(DurableCell::new(STARTS).write(disk, &bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultyDisk;

    #[test]
    fn failed_starts_do_not_push_out_the_acknowledged_one() {
        let disk = FaultyDisk::new(1);
        let mut numbers = 1..;
        let mut acknowledged = None;
        for failures in [0, STARTS_KEPT - 2, 0, 2 * STARTS_KEPT, 1, 2 * STARTS_KEPT] {
            for number in numbers.by_ref().take(failures) {
                note_start(&disk, number).unwrap();
            }
            let number = numbers.next().unwrap();
            let earlier = note_start(&disk, number).unwrap();
            assert!(earlier.len() <= 2 * STARTS_KEPT);
            assert!(acknowledged.is_none_or(|last| earlier.contains(&last)));
            keep_start(&disk, number).unwrap();
            acknowledged = Some(number);
        }
    }
}
