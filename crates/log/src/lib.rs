//! Output of long-running processes: a node, the lab and the operator.
//!
//! **Invariants**
//!
//! 1. Writing a line never fails, panics or waits for long. A line that a full disk, a closed pipe
//!    or a reader that has stopped does not take is dropped and counted ([`dropped_lines`]).
//! 2. A fault that repeats with every request does not flood the log ([`RateLimit`]).

mod output;
mod rate_limit;

pub use output::{Output, STDERR, STDOUT, dropped_lines, survive_file_size_limit};
pub use rate_limit::{RateLimit, suppressed_lines};
