//! The Rust side of the changes that `build.rs` makes to Lua.

use std::cell::Cell;
use std::ffi::{c_int, c_uint};

use xxhash_rust::xxh3::xxh3_64;

/// Lua collects all garbage whenever its heap has grown by this much.
pub(crate) const GARBAGE_BYTES_MAX: usize =
    match usize::from_str_radix(env!("LUA_GARBAGE_BYTES_MAX"), 10) {
        Ok(bytes) => bytes,
        Err(_) => panic!("build.rs sets a number"),
    };

/// The hash under which Lua interns a long string.
///
/// # Safety
/// `bytes` points to `length` readable bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn mds_lua_hash(bytes: *const u8, length: usize) -> c_uint {
    // SAFETY: as the caller promises.
    xxh3_64(unsafe { std::slice::from_raw_parts(bytes, length) }) as c_uint
}

thread_local! {
    static WAS_REFUSED: Cell<bool> = const { Cell::new(false) };
}

/// Lua calls this function when the allocator has refused memory.
#[unsafe(no_mangle)]
extern "C" fn mds_lua_refused() {
    WAS_REFUSED.set(true);
}

/// Whether the allocator has refused memory on this thread since the last call.
pub(super) fn take_refused_allocation() -> bool {
    WAS_REFUSED.take()
}

thread_local! {
    static IS_LOADING: Cell<bool> = const { Cell::new(false) };
    static HAS_LIBRARY_CHANGED: Cell<bool> = const { Cell::new(false) };
}

/// Lua asks this for each new table and captured variable, and marks it if the answer is not 0.
#[unsafe(no_mangle)]
extern "C" fn mds_lua_is_loading() -> c_int {
    IS_LOADING.get().into()
}

/// Lua calls this function before it writes to a marked table or variable.
#[unsafe(no_mangle)]
extern "C" fn mds_lua_library_changes() {
    HAS_LIBRARY_CHANGED.set(true);
}

/// Runs `load`. Later writes to the tables and variables that it creates are reported.
pub(super) fn while_loading<T>(load: impl FnOnce() -> T) -> T {
    IS_LOADING.set(true);
    let loaded = load();
    IS_LOADING.set(false);
    HAS_LIBRARY_CHANGED.set(false);
    loaded
}

/// Whether there has been such a write on this thread since the last call.
pub(super) fn take_library_change() -> bool {
    HAS_LIBRARY_CHANGED.take()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_protected_call_leaves_no_garbage_and_works_after_a_collection() {
        let lua = mlua::Lua::new();
        lua.set_memory_limit(1 << 24).unwrap();
        let kept = lua.create_string("interned").unwrap();
        lua.gc_collect().unwrap();
        // The first call after a collection may grow the stack again.
        lua.create_string("interned").unwrap();
        let before = lua.used_memory();
        for _ in 0..1_000 {
            assert_eq!(lua.create_string("interned").unwrap(), kept);
        }
        assert_eq!(lua.used_memory(), before);
    }
}
