//! What an administrator decides about this front-end.

use mds_node::memory::Memory;
use mds_runtime::Protection;
use mds_types::MemberInfo;
use mds_types::limits::VALUE_BYTES_MAX;

use super::bodies::FieldBody;
use super::simulate::Simulator;

/// The settings of one node's HTTP front-end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// What the node says of itself to others: browsers may know it by these addresses.
    pub info: MemberInfo,
    /// `host:port` of the node's single-Redis port, if it has one.
    pub single_addr: Option<String>,
    /// `min-replicas-to-write`, or 0.
    pub replicas_min: u8,
    /// Whether clients can use TLS.
    pub serves_tls: bool,
    /// A master name for Sentinel clients.
    pub sentinel_name: Option<String>,
    /// Peer addresses that the node finds its cluster by.
    pub seeds: Vec<String>,
    /// Further names that browsers reach this front-end by.
    pub further_names: Vec<String>,
    /// How long a request waits for its quorum, unless it says otherwise itself.
    pub request_timeout_ms: u32,
    /// The largest value that is accepted.
    pub value_bytes_max: usize,
    /// Data requests in progress at a time; more are refused.
    pub requests_max: usize,
    /// The memory limit, which bounds the request bodies of all clients together.
    pub memory: Memory,
    /// Whether clients of other machines need a password.
    pub protection: Protection,
    /// Whether a profile of processor time may be asked for.
    pub is_profiling_allowed: bool,
    /// What performs plays, if that is wanted.
    pub simulator: Simulator,
    /// The node's whole configuration, as `/v1/config` shows it.
    pub fields: Vec<FieldBody>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            info: MemberInfo::default(),
            single_addr: None,
            replicas_min: 0,
            serves_tls: false,
            sentinel_name: Some("mymaster".to_owned()),
            seeds: Vec::new(),
            further_names: Vec::new(),
            request_timeout_ms: 2_000,
            value_bytes_max: VALUE_BYTES_MAX,
            requests_max: 512,
            memory: Memory::default(),
            protection: Protection::default(),
            is_profiling_allowed: false,
            simulator: Simulator::default(),
            fields: Vec::new(),
        }
    }
}
