//! The thread that syncs the upper bound of the clock, so that no write waits behind that.
//!
//! **Invariant**: the core uses a bound only after it is durable, and asks for one at a time. So
//! these syncs need no order with those of the WAL.

use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use mds_disk::Disk;
use mds_node::store_io::{StoreDone, sync_mark};
use mds_types::Hlc;

use crate::store_thread::DoneQueue;

/// Starts the thread. It ends when the sender is dropped.
pub(super) fn spawn(
    disk: Arc<dyn Disk>,
    queue: Arc<DoneQueue>,
) -> std::io::Result<(Sender<Hlc>, JoinHandle<()>)> {
    let (sender, marks) = channel();
    let thread = crate::spawn_thread("mds-clock", move || {
        for mark in marks {
            let mut done = StoreDone::default();
            sync_mark(&*disk, mark, &mut done);
            *queue.mark.lock() = Some(done);
            queue.notify.notify_one();
        }
    })?;
    Ok((sender, thread))
}
