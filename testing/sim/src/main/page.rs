//! Runs for the lab on a node's page: events as lines of JSON, of a play or of an ordinary run.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;

use clap::Args;
use mds_sim::faults::MILLISECOND_NS;
use mds_sim::play::{self, Event, Focus, Layer, Play};

/// A page shows so much of a run, at most, milliseconds: it keeps all of it.
const PAGE_MS_MAX: u64 = 60_000;

/// What of a run a page can show.
#[derive(Args)]
pub(crate) struct PageArgs {
    /// Writes the events to this file, one line of JSON each. The lab on a node's web page can
    /// open the file.
    #[arg(long, value_name = "FILE")]
    page: Option<PathBuf>,
    /// Start of the recording, in milliseconds of simulated time.
    #[arg(long, default_value_t = 0, requires = "page")]
    from_ms: u64,
    /// End of the recording, in milliseconds. Default and maximum: 60,000 after the start.
    #[arg(long, requires = "page")]
    to_ms: Option<u64>,
    /// Records only the events of this key, and events that have no key. May be repeated. Default:
    /// all keys.
    #[arg(long, requires = "page")]
    key: Vec<String>,
}

impl PageArgs {
    /// What is to be recorded, if anything is.
    pub(crate) fn focus(&self) -> Option<Focus> {
        self.page.as_ref()?;
        let latest_ms = self.from_ms.saturating_add(PAGE_MS_MAX);
        let to_ms = self.to_ms.unwrap_or(latest_ms).min(latest_ms);
        let keys = self.key.iter().map(|key| key.clone().into());
        Some(Focus {
            from_ns: self.from_ms.saturating_mul(MILLISECOND_NS),
            to_ns: to_ms.saturating_mul(MILLISECOND_NS),
            keys: (!self.key.is_empty()).then(|| keys.collect()),
            layers: Layer::ALL.into(),
        })
    }
}

/// Writes what was recorded where it was asked for.
pub(crate) fn write(args: &PageArgs, told: &[Event]) -> Result<(), String> {
    let Some(file) = &args.page else {
        return Ok(());
    };
    let written = File::create(file).and_then(|file| {
        let mut out = BufWriter::new(file);
        told.iter().try_for_each(|event| writeln!(out, "{event}"))?;
        out.flush()
    });
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}

/// Performs the play of an address and prints what happened. False if that has failed.
pub(crate) fn perform(address: &str) -> bool {
    let play = match Play::parse(address) {
        Ok(play) => play,
        Err(error) => {
            eprintln!("{error}");
            return false;
        }
    };
    let mut out = BufWriter::new(io::stdout().lock());
    let mut written = Ok(());
    play::perform(&play, &mut |event| {
        written = writeln!(out, "{event}");
        match written {
            Ok(()) => ControlFlow::Continue(()),
            // Whoever read it has gone.
            Err(_) => ControlFlow::Break(()),
        }
    });
    written.and_then(|()| out.flush()).is_ok()
}
