//! Whole clusters of control parts in one process, over a network and disks that fail.

mod bootstrap;
mod chaos;
mod distance;
mod features;
mod force_new_cluster;
mod fuzz;
mod hosts;
mod life;
mod links;
mod pieces;
mod regions;
mod rings;
mod sim;
