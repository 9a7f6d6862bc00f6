//! Which keys a database with a size limit evicts.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The keys that count against a size limit. Only these are evicted, the least recently used first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EvictionPolicy {
    /// All keys.
    #[serde(rename = "allkeys-lru")]
    AllKeys,
    /// The keys with a TTL.
    #[serde(rename = "volatile-lru")]
    Volatile,
    /// All keys count and none is evicted: writes that add data are refused above the limit.
    #[serde(rename = "noeviction")]
    NoEviction,
}

impl EvictionPolicy {
    /// The policy that stands in for a value of Redis' `maxmemory-policy`. `None` for `noeviction`.
    pub fn of_redis(name: &str) -> Option<EvictionPolicy> {
        match name.split_once('-') {
            Some(("allkeys", _)) => Some(EvictionPolicy::AllKeys),
            Some(("volatile", _)) => Some(EvictionPolicy::Volatile),
            _ => None,
        }
    }

    /// Its name in Redis.
    pub fn name(self) -> &'static str {
        match self {
            EvictionPolicy::AllKeys => "allkeys-lru",
            EvictionPolicy::Volatile => "volatile-lru",
            EvictionPolicy::NoEviction => "noeviction",
        }
    }
}

impl fmt::Display for EvictionPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
