//! Shows the recording of a failing seed in the lab's player.

use std::path::Path;
use std::{fs, io};

use mds_viewer::Viewer;

use crate::simulate::Failure;

/// Serves until the process is interrupted.
pub(crate) fn serve(recording: &Path, failure: &Failure) -> io::Result<()> {
    let viewer = Viewer {
        script: "/crates/http/page/js/lab/replay.js",
        styles: &[],
        invariant: &failure.invariant,
        detail: &failure.detail,
        recording: &fs::read_to_string(recording)?,
    };
    viewer.serve()
}
