//! Finds out whether a data directory holds an unused cluster, by running its node without clients.

use std::time::Duration;

use mds_cli::wait;
use mds_resp::RdbFile;
use mds_storage::open_files::ClientShares;
use tokio::sync::watch;

use super::{ServeError, secrecy};
use crate::config::Effective;
use crate::memory;

/// A node that needs longer to start is taken to have data.
const START_TIMEOUT: Duration = Duration::from_secs(30);

const POLL: Duration = Duration::from_millis(10);

/// Whether the node's cluster [is unused](mds_runtime::NodeHandle::is_unused). The node must
/// never have had peers.
pub(crate) fn is_unused(mut effective: Effective) -> Result<bool, ServeError> {
    memory::fit(&mut effective, memory::container_limit());
    let (_closed, may_open) = watch::channel(false);
    let clients = ClientShares { resp: 1, http: 1 };
    let node = super::start(
        &effective,
        true,
        clients,
        secrecy::open(&effective)?,
        may_open,
        None,
        (RdbFile::default(), None),
    )?;
    let handle = node.handle();
    let has_failed = || node.has_failed() || handle.stopped().is_some();
    let is_over = || handle.condition().is_ready() || has_failed();
    wait::until(wait::every(POLL, START_TIMEOUT), is_over, |&it| it);
    let is_unused = handle.is_unused();
    node.stop().map_err(|error| ServeError(error.to_string()))?;
    Ok(is_unused)
}
