//! The process's part in the repair of a damaged store: it restarts the node for the salvage, and
//! deletes the damaged files afterwards.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use mds_disk::RealDisk;
use mds_node::{RepairStep, salvage_order};
use mds_runtime::NodeHandle;
use mds_storage::store::salvage;

use super::{End, ServeError};

/// Carries out the node's [`RepairStep`]s.
pub(super) struct RepairSteps {
    data_dir: PathBuf,
    is_discarded: bool,
}

impl RepairSteps {
    pub(super) fn new(data_dir: PathBuf) -> RepairSteps {
        RepairSteps {
            data_dir,
            is_discarded: false,
        }
    }

    /// Takes the step that is due, and says if the node has to end for it.
    pub(super) fn take(&mut self, handle: &NodeHandle) -> Option<End> {
        match handle.repair_step()? {
            RepairStep::Salvage => Some(End::Salvage),
            RepairStep::GiveUp(reason) => Some(End::Failure(reason)),
            RepairStep::Discard(grant) => {
                if !std::mem::replace(&mut self.is_discarded, true) {
                    let aside = self.data_dir.join(salvage::aside_name(grant));
                    tokio::task::spawn_blocking(move || discard(&aside));
                }
                None
            }
        }
    }
}

fn discard(aside: &Path) {
    let path = aside.display();
    match std::fs::remove_dir_all(aside) {
        Ok(()) => tracing::info!(%path, "the store is repaired: deleted the damaged files"),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%path, %error, "cannot delete the damaged files"),
    }
}

/// Has the next start salvage the store of a node that has stopped, if its grant still stands.
pub(super) fn order_salvage(data_dir: &Path, handle: &NodeHandle) -> Result<(), ServeError> {
    let disk = RealDisk::new(data_dir.to_owned());
    salvage_order(&handle.view())
        .map_or(Ok(()), |order| salvage::order(&disk, order))
        .map_err(|error| ServeError::new("cannot begin the repair of the store", error))
}
