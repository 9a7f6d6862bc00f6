//! Looks up host names, and waits for those that DNS does not know yet.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use mds_cli::output::{self, Failure};

use crate::config::host_name;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The addresses of `host:port`. Empty if the lookup fails, or takes longer than `patience`.
pub(crate) fn lookup_within(address: &str, patience: Duration) -> Vec<SocketAddr> {
    let address = address.to_owned();
    let (sender, result) = mpsc::channel();
    let lookup = move || sender.send(address.to_socket_addrs().map(Vec::from_iter));
    // The system's resolver cannot be interrupted, so a late thread is left to end by itself.
    let _ = std::thread::Builder::new().spawn(lookup);
    let found = result.recv_timeout(patience).ok().and_then(Result::ok);
    found.unwrap_or_default()
}

/// Whether a lookup has failed because no name server has answered, in the words of glibc or musl.
pub(crate) fn is_temporary(error: &std::io::Error) -> bool {
    let text = error.to_string();
    text.contains("Temporary failure") || text.contains("Try again")
}

/// Whether a name begins like this machine's host name.
pub(crate) fn is_own(name: &str) -> bool {
    let first_label = |name: &str| name.split('.').next().map(str::to_ascii_lowercase);
    host_name().is_some_and(|own| first_label(&own) == first_label(name))
}

/// Waits until `unresolved` returns no name. For this machine's own name it waits without a limit.
///
/// # Errors
/// Another name has not resolved within `patience`. `option` is where the user has given it.
pub(crate) fn wait_for(
    option: &str,
    patience: Duration,
    mut unresolved: impl FnMut() -> Vec<String>,
) -> Result<(), Failure> {
    let began = Instant::now();
    let mut reported = Vec::new();
    loop {
        let names = unresolved();
        if names.is_empty() {
            return Ok(());
        }
        let all = names.join(", ");
        if began.elapsed() >= patience && !names.iter().any(|name| is_own(name)) {
            return Err(Failure::unavailable(format!(
                "{option}: cannot resolve {all}. Check the spelling, DNS and /etc/hosts"
            )));
        }
        if names != reported {
            output::note(format!("{option}: cannot resolve {all} yet; retrying"));
            reported = names;
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}
