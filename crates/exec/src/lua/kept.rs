//! The memory that the Lua states of all threads keep between scripts.
//!
//! **Invariant**: beyond a little for each state, they keep no more than the limit together. A
//! state that does not fit is dropped, and its thread compiles its next script again.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// So much of each state is not counted.
const UNCOUNTED_BYTES: usize = 2 * 1024 * 1024;

static KEPT_BYTES: AtomicUsize = AtomicUsize::new(0);
static KEPT_BYTES_MAX: AtomicUsize = AtomicUsize::new(256 * 1024 * 1024);

/// Lowers the memory that the process keeps for compiled scripts and loaded libraries.
pub fn limit_kept_memory(bytes: usize) {
    KEPT_BYTES_MAX.fetch_min(bytes, Relaxed);
}

/// The counted memory of one state.
#[derive(Default)]
pub(super) struct Kept(usize);

impl Kept {
    /// Counts the state with this size. False if it has grown, and does not fit.
    pub(super) fn resize(&mut self, bytes: usize) -> bool {
        let new = bytes.saturating_sub(UNCOUNTED_BYTES);
        let old = std::mem::replace(&mut self.0, new);
        if new > old {
            return KEPT_BYTES.fetch_add(new - old, Relaxed) + new - old
                <= KEPT_BYTES_MAX.load(Relaxed);
        }
        if new < old {
            KEPT_BYTES.fetch_sub(old - new, Relaxed);
        }
        true
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_stays_only_while_all_states_fit() {
        let most = KEPT_BYTES_MAX.load(Relaxed) * 3 / 5;
        let mut first = Kept::default();
        assert!(first.resize(most));
        assert!(!Kept::default().resize(most));
        drop(first);
        assert!(Kept::default().resize(most));
    }
}
