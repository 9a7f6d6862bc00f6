//! Every bound of the HTTP front-end that is not a configuration field.

use std::time::Duration;

/// Request line and headers of one request, bytes. More is answered 431 and the connection closed.
/// Leaves room for the longest URI (64 KiB).
pub const HEAD_BYTES_MAX: usize = 96 * 1024;

/// Headers of one request. More is answered 431.
pub const HEADERS_MAX: usize = 64;

/// How long a new client may say nothing. Then the connection is closed.
pub const FIRST_WORD_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a client may idle between two requests, the next one's head included. Longer than the
/// 60 s after which common balancers close a connection: whoever closes first while the other sends
/// loses a request.
pub const HEAD_READ_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a client may take to send a request's body. Then it is answered 408.
pub const BODY_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client may leave sent bytes unacknowledged. Then the kernel ends the connection.
pub const SEND_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A JSON request body, bytes. More is answered 400.
pub const JSON_BYTES_MAX: usize = 64 * 1024;

/// How much longer than its own timeout a request is waited for: the database answers by itself,
/// so this only ends what a defect left hanging.
pub const ANSWER_GRACE: Duration = Duration::from_secs(5);

/// How long a write may wait for its turn before its own time begins.
pub const TURN_WAIT: Duration = Duration::from_millis(mds_node::LARGE_WRITE_WAIT_MS_MAX as u64);

/// Milliseconds a client may ask to wait; more is a bad request.
pub const TIMEOUT_MS_MAX: u32 = 600_000;

/// Records of one page, at most; more is a bad request.
pub const PAGE_RECORDS_MAX: u32 = 1_000;

/// Records of one page, unless the request says otherwise.
pub const PAGE_RECORDS: u32 = 100;

/// The glob pattern of a listing, bytes; more is a bad request.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// The body of a request to `/v1/commands`, bytes. More is answered 413.
pub const COMMANDS_BYTES_MAX: usize = 1024 * 1024;

/// Redis commands of one request, at most; more is a bad request.
pub const COMMANDS_MAX: usize = 1_000;

/// Milliseconds that the commands of one request may take, unless the request says otherwise.
pub const COMMANDS_TIMEOUT_MS: u32 = 10_000;

/// Replies to the commands of one request, bytes of RESP: a little more than the largest value.
pub const REPLIES_BYTES_MAX: usize = 17 * 1024 * 1024;

/// Streams of `/v1/watch` at a time; more are answered 503.
pub const WATCHERS_MAX: usize = 16;

/// Epochs of one answer, at most; more is a bad request.
pub const EPOCHS_MAX: usize = 1_000;

/// Epochs of one answer, unless the request says otherwise.
pub const EPOCHS: usize = 16;

/// Keys and values of one page, bytes; a page that reaches it ends there and says where to go on.
pub const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How long one listing request looks through partitions before it answers what it has found.
pub const LIST_TIME_BUDGET: Duration = Duration::from_millis(1_000);

/// How long requests in progress may take to finish at a shutdown; then connections are cut.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause after a failed accept (out of file descriptors), so as not to spin.
pub const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);
