//! The connection on which `import --follow` reads changed JSON documents from one master.
//!
//! **Invariant**: a failed read only holds the checkpoint back, and the spool is still loaded. The
//! thread that receives the stream decides when the source is lost.

use std::time::{Duration, Instant};

use mds_transfer::redis::Master;
use mds_transfer::reread::Replayer;
use mds_transfer::{Error, Result};

use super::node::now_ms;
use super::redis::Server;
use crate::output;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct DocumentReader<'a> {
    server: &'a Server,
    address: String,
    /// `None` before the first read, and after a failure.
    master: Option<Master>,
    failed_at: Option<Instant>,
}

impl<'a> DocumentReader<'a> {
    pub(super) fn new(server: &'a Server, address: String) -> DocumentReader<'a> {
        DocumentReader {
            server,
            address,
            master: None,
            failed_at: None,
        }
    }

    /// Makes one round of reads, if one is due.
    pub(super) fn read(&mut self, replayer: &mut Replayer<'_>, replication_id: &str) {
        let is_pausing = self.failed_at.is_some_and(|at| at.elapsed() < RETRY_PAUSE);
        if is_pausing || !replayer.needs_reads() {
            return;
        }
        let failure = self.try_read(replayer, replication_id).err();
        if let Some(why) = failure.as_ref().filter(|_| self.failed_at.is_none()) {
            output::note(format!(
                "cannot read changed JSON documents: {why}; trying again"
            ));
        }
        self.failed_at = failure.map(|_| Instant::now());
    }

    fn try_read(&mut self, replayer: &mut Replayer<'_>, replication_id: &str) -> Result<()> {
        let mut master = self.master.take().map_or_else(|| self.connect(), Ok)?;
        replayer.read(&mut master, replication_id, &now_ms)?;
        self.master = Some(master);
        Ok(())
    }

    fn connect(&self) -> Result<Master> {
        let mut masters = self.server.masters()?.into_iter();
        let own = masters.find(|master| master.connection.address == self.address);
        own.ok_or_else(|| Error::Unavailable(format!("{} is not a master", self.address)))
    }
}
