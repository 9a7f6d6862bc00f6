//! Turns a panic in a node into a value. Shrinking repeats a panic often, so it must not print.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    static MESSAGE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Returns the result of `work`, or the place and the message of its panic.
pub(super) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(install_hook);
    IS_CATCHING.set(true);
    // The run ends after a panic, so nothing sees a node that is half changed.
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(false);
    result.map_err(|_| MESSAGE.take())
}

fn install_hook() {
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !IS_CATCHING.get() {
            return default_hook(info);
        }
        let message = info.payload_as_str().unwrap_or("no message");
        MESSAGE.set(match info.location() {
            Some(location) => format!("{message} (at {location})"),
            None => message.to_owned(),
        });
    }));
}
