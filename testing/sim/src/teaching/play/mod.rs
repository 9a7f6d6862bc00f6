//! A small cluster for people to play with: it is born in peace, then happens what somebody wants,
//! and what came of it is told to programs, event by event.
//!
//! The nodes are the real ones, as in every run of the simulator, and the oracle watches them too.
//! What differs is who decides on the faults: not the seed, but a list of [`Act`]s. The seed still
//! gives the delays. So an address, as `GET /v1/simulate` takes it, is a play: the same one is the
//! same answer, byte for byte, and nobody has to keep anything.
//!
//! The nodes live in different towns of one country: some milliseconds apart, so that one can see
//! who waits for whom. Their clocks are right until an act changes that.

mod act;
mod address;
mod experiment;
mod programs;
mod stage;
mod storage;

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use act::Act;
pub(crate) use act::time_ns;
pub use address::{Play, PlayError};
pub(crate) use address::{distribution, fraction};
pub use experiment::{Again, Cast, Claims, Experiment, Pattern, Recording, Setup, Step};
pub(crate) use stage::{PATIENCE_NS, Stage};

pub use crate::world::tape::Focus;
use crate::world::tape::event::ms;
pub use crate::world::tape::event::{Event, Layer, Place, Seen, Sent, Tally, Told, What};
pub use crate::world::tape::wish::Wish;

/// Performs a play, and tells all that happened.
pub fn play(play: &Play) -> Vec<Event> {
    let mut events = Vec::new();
    perform(play, &mut |event| {
        events.push(event);
        ControlFlow::Continue(())
    });
    events
}

/// Performs the play of an address, and tells each event as a line of JSON.
///
/// # Errors
/// The address makes no sense. Nothing was told then.
pub fn tell(address: &str, tell: &mut dyn FnMut(&str) -> ControlFlow<()>) -> Result<(), String> {
    if let Some(acts) = address.strip_prefix("storage=") {
        storage::perform(&storage::parse(acts)?, &mut |event| {
            tell(&event.to_string())
        });
        return Ok(());
    }
    let play = Play::parse(address).map_err(|error| error.to_string())?;
    perform(&play, &mut |event| tell(&event.to_string()));
    Ok(())
}

/// Performs a play, and tells each event as soon as no earlier one can follow. Whoever hears may
/// break it off. A run that fails ends with an [`What::Error`].
pub fn perform(play: &Play, hear: &mut dyn FnMut(Event) -> ControlFlow<()>) {
    let performed = catch_unwind(AssertUnwindSafe(|| stage::perform(play, hear)));
    if performed.is_err() {
        let error = "the simulation failed: see the panic message on standard error".to_owned();
        let (at, what) = (ms(play.until_ns), What::Error { error });
        let _ = hear(Event { at, what });
    }
}
