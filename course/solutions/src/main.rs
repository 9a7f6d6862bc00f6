//! Reference solutions for `docs/learn/build-your-own.md`. Do a stage before you read its solution.
//!
//! This program is a student's crate like any other, with a system for each stage:
//!
//! ```sh
//! cargo run -p mds-solutions -- check all
//! ```
//!
//! Each solution survives the faults of its own stage, and says what it assumes beyond that.

mod consistent_hashing;
mod dynamo;
mod gossip;
mod leader;
mod one_copy;
mod paxos;
mod quorums;
mod raft;
mod ring;

use std::process::ExitCode;

use mds_stages::System;

/// In the order of the stages.
const SYSTEMS: [System; 10] = [
    System::of::<one_copy::OneCopy>("one-copy").for_stages(&[1]),
    System::of::<leader::Replica>("leader").for_stages(&[2]),
    System::of::<consistent_hashing::Shard>("consistent-hashing").for_stages(&[3]),
    System::of::<quorums::Replica>("quorums").for_stages(&[4]),
    System::of::<dynamo::WithTimestamps>("lww").for_stages(&[5]),
    System::of::<dynamo::WithVersionVectors>("version-vectors").for_stages(&[6]),
    System::of::<dynamo::WithMerkleTrees>("merkle").for_stages(&[7]),
    System::of::<paxos::Replica>("paxos").for_stages(&[8]),
    System::of::<gossip::Member>("gossip").for_stages(&[9]),
    System::of::<raft::Server>("raft").for_stages(&[10, 11]),
];

fn main() -> ExitCode {
    mds_stages::main(&SYSTEMS)
}
