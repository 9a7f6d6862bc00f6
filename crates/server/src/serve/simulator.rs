//! The simulator behind `GET /v1/simulate`, if this program has one.
//!
//! The Cargo feature `simulator` is on by default. The code runs only on a node with the setting
//! `simulator = true`.

use mds_http::simulate::Simulator;

#[cfg(feature = "simulator")]
pub(crate) fn simulator(is_allowed: bool) -> Simulator {
    match is_allowed {
        true => Simulator::On(mds_sim::play::tell),
        false => Simulator::Off,
    }
}

#[cfg(not(feature = "simulator"))]
pub(crate) fn simulator(_is_allowed: bool) -> Simulator {
    Simulator::Missing
}
