//! How the files that a process may have open are shared out.
//!
//! To the system a socket is a file too, and it counts them together: clients that merely stay
//! connected could leave the log without its next segment. So a part of the limit is kept back for
//! the store and the other nodes, and only the rest is for clients.
//!
//! Many systems give a process 1,024 at first, and thousands if it asks: [`raise_limit`] asks.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The engine also gets what the clients leave, up to so many files: enough for 4 TB.
const ENGINE_SPARE_FILES_MAX: u64 = 65_536;

/// Files that are kept back for the engine to read from, at most.
const ENGINE_FILES_MAX: u64 = 900;

/// It wants so many, however few there are.
const ENGINE_FILES_MIN: u64 = 10;

/// What else is kept back, at most: segments, run files and hints, what a compaction reads, and the
/// connections of other nodes.
const OTHER_FILES_MAX: u64 = 1_500;

/// Of a low limit one in so many files is kept back.
const KEPT_BACK_PART: u64 = 3;

/// Of the files that clients may have, one in so many is for HTTP, where the limit is low.
const HTTP_PART: u64 = 4;

/// Clients that may be connected at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientShares {
    /// Redis clients.
    pub resp: u64,
    /// HTTP clients.
    pub http: u64,
}

fn kept_back(limit: u64) -> u64 {
    (limit / KEPT_BACK_PART).min(ENGINE_FILES_MAX + OTHER_FILES_MAX)
}

/// Files that the engine may keep open, of so many that the process may.
pub(crate) fn engine_share(limit: u64) -> usize {
    (kept_back(limit) / 2).clamp(ENGINE_FILES_MIN, ENGINE_FILES_MAX) as usize
}

impl ClientShares {
    /// What is left of a limit for clients: as many as are wanted, if they fit.
    pub fn of(limit: u64, wanted: ClientShares) -> ClientShares {
        let left = limit - kept_back(limit);
        let least = |part: u64, wanted: u64| part.clamp(1, wanted.max(1));
        let http = least(
            (left / HTTP_PART).max(left.saturating_sub(wanted.resp)),
            wanted.http,
        );
        ClientShares {
            resp: least(left.saturating_sub(http), wanted.resp),
            http,
        }
    }

    /// The files that the engine may keep open beside these clients.
    pub fn engine_files(self, limit: u64) -> usize {
        let spare = limit.saturating_sub(self.limit());
        engine_share(limit) + spare.min(ENGINE_SPARE_FILES_MAX) as usize
    }

    /// The limit at which all of these fit.
    fn limit(self) -> u64 {
        self.resp + self.http + ENGINE_FILES_MAX + OTHER_FILES_MAX
    }
}

/// Files that this process may have open now.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Has the system let this process open as many files as these clients and the store need, if it
/// may; says how many it may open now.
pub fn raise_limit(wanted: ClientShares) -> u64 {
    let now = getrlimit(Resource::Nofile);
    let most = now.maximum.unwrap_or(u64::MAX);
    // In two steps, because macOS refuses a high limit even if it reports no maximum.
    for spare in [0, ENGINE_SPARE_FILES_MAX] {
        let raised = (wanted.limit() + spare).min(most);
        let asked = Rlimit {
            current: Some(raised),
            maximum: now.maximum,
        };
        if limit() < raised
            && let Err(error) = setrlimit(Resource::Nofile, asked)
            && spare == 0
        {
            tracing::warn!(%error, raised, "cannot raise the limit on open files");
        }
    }
    limit()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: ClientShares = ClientShares {
        resp: 10_000,
        http: 1_024,
    };

    #[test]
    fn whoever_wants_less_than_there_is_gets_it_all() {
        assert_eq!(ClientShares::of(WANTED.limit(), WANTED), WANTED);
        assert_eq!(ClientShares::of(u64::MAX, WANTED), WANTED);
        assert_eq!(engine_share(u64::MAX), 900);
        assert_eq!(engine_share(WANTED.limit()), 900);
    }

    #[test]
    fn the_engine_gets_what_the_clients_leave() {
        assert_eq!(WANTED.engine_files(WANTED.limit()), 900);
        assert_eq!(WANTED.engine_files(WANTED.limit() + 20_000), 20_900);
        assert_eq!(WANTED.engine_files(u64::MAX), 66_436);
    }

    #[test]
    fn of_a_low_limit_the_store_keeps_its_part() {
        for limit in [1, 64, 256, 300, 1_024, 4_096, 10_000] {
            let shares = ClientShares::of(limit, WANTED);
            let taken = shares.resp + shares.http;
            assert!(shares.resp >= 1 && shares.http >= 1);
            if limit >= 64 {
                assert!(taken + limit / 5 <= limit, "{limit}: {shares:?}");
                assert!(taken > limit / 2, "{limit}: {shares:?}");
                assert!(engine_share(limit) as u64 <= limit - taken);
            }
        }
        // What HTTP does not want is for Redis clients, and the other way round.
        let few = |resp, http| ClientShares::of(1_024, ClientShares { resp, http });
        assert_eq!(
            few(10_000, 10),
            ClientShares {
                resp: 673,
                http: 10
            }
        );
        assert_eq!(
            few(10, 10_000),
            ClientShares {
                resp: 10,
                http: 673
            }
        );
    }
}
