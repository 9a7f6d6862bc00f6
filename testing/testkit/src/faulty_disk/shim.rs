//! A disk that gets full, slow or broken while a real process uses it, without root: a shared
//! library that is preloaded (`LD_PRELOAD`) into the process and stands between it and the system's
//! calls.
//!
//! It concerns files below `$FAULTY_DISK_ROOT/HOME/data`, whatever `HOME` is, and takes its orders
//! from the file `$FAULTY_DISK_ROOT/HOME/faults`, which it maps into memory: the test changes that
//! file, and the next call sees it. There it also counts what it did, so that a test can tell a
//! fault that was withstood from one that never happened. A process has one home: the first that it
//! touches.
//!
//! **Room** is a number of bytes by which files may still grow; what is written over others needs
//! none. A write takes from it, is cut short where it ends (as a real one is), and fails with
//! `ENOSPC` when there is none; new files and directories fail then as well. What is deleted gives
//! no room back: on a full disk others are faster. **Slowness** is a pause before each sync.
//! **Brokenness** is `EIO` from each sync. A **bad sector** is `EIO` from each read that includes
//! it. A **kill** is `SIGKILL` just before a chosen write, sync or deletion, of whichever thread.
//!
//! What it does not do: see raw system calls, io_uring or memory-mapped writes (the database uses
//! none), or forget unsynced data; that is for simulated disks.
//!
//! Compiled by the tests themselves, with the toolchain that compiled them; it uses nothing but the
//! standard library and the C library below it.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::fs::File;
use std::io::{Seek, Write};
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

// The places of the numbers in the file of orders; `mod.rs` beside this file has the same list.
const ROOM: usize = 0;
const SYNC_DELAY_MS: usize = 1;
const SYNCS_FAIL: usize = 2;
const WRITES: usize = 3;
const WRITES_REFUSED: usize = 4;
const SYNCS: usize = 5;
const SYNCS_DELAYED: usize = 6;
const SYNCS_FAILED: usize = 7;
const BAD_INODE: usize = 8;
const BAD_SECTOR: usize = 9;
const CALLS_UNTIL_KILL: usize = 10;
const KILLS_IN_BACKGROUND: usize = 11;
const PLACES: usize = 12;

/// There is room for everything.
const ENDLESS: u64 = u64::MAX;

const SIGKILL: c_int = 9;
const EIO: c_int = 5;
const ENOSPC: c_int = 28;
const O_CREAT: c_int = 0o100;
const O_TMPFILE_BIT: c_int = 0o20_000_000;
const FALLOC_FL_KEEP_SIZE_OR_0: c_int = 1;
const RTLD_NEXT: *mut c_void = -1isize as *mut c_void;
const PROT_READ_WRITE: c_int = 3;
const MAP_SHARED: c_int = 1;
const MAP_FAILED: *mut c_void = -1isize as *mut c_void;

/// Longest path that is looked at.
const PATH_BYTES_MAX: usize = 4096;

#[repr(C)]
pub struct IoVec {
    base: *const c_void,
    len: usize,
}

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
    fn readlink(path: *const c_char, into: *mut c_char, bytes: usize) -> isize;
    fn access(path: *const c_char, mode: c_int) -> c_int;
    fn mmap(
        at: *mut c_void,
        len: usize,
        prot: c_int,
        flags: c_int,
        fd: c_int,
        offset: i64,
    ) -> *mut c_void;
    safe fn raise(signal: c_int) -> c_int;
    safe fn pthread_self() -> usize;
    fn __errno_location() -> *mut c_int;
}

fn fail(errno: c_int) {
    // SAFETY: the C library's own place for this thread.
    unsafe { *__errno_location() = errno };
}

/// The next library's function of a name, which every C library has.
fn real(place: &AtomicUsize, name: &CStr) -> usize {
    let mut found = place.load(SeqCst);
    if found == 0 {
        // SAFETY: a string that ends with a zero byte.
        found = unsafe { dlsym(RTLD_NEXT, name.as_ptr()) } as usize;
        if found == 0 {
            std::process::abort();
        }
        place.store(found, SeqCst);
    }
    found
}

macro_rules! real {
    ($name:expr, fn($($kind:ty),*) -> $result:ty) => {{
        static PLACE: AtomicUsize = AtomicUsize::new(0);
        // SAFETY: the C library's function of this name has this signature.
        unsafe {
            std::mem::transmute::<usize, unsafe extern "C" fn($($kind),*) -> $result>(
                real(&PLACE, $name),
            )
        }
    }};
}

/// The one home of this process and its numbers.
struct Home {
    name: Vec<u8>,
    numbers: &'static [AtomicU64; PLACES],
}

static ROOT: OnceLock<Option<Vec<u8>>> = OnceLock::new();
static HOME: OnceLock<Option<Home>> = OnceLock::new();

/// The numbers that rule a path, if any do.
fn numbers_of(path: &[u8]) -> Option<&'static [AtomicU64; PLACES]> {
    let root = ROOT.get_or_init(|| {
        let root = std::env::var_os("FAULTY_DISK_ROOT")?;
        Some([root.as_encoded_bytes(), b"/"].concat())
    });
    let below = path.strip_prefix(root.as_deref()?)?;
    let slash = below.iter().position(|&byte| byte == b'/')?;
    let (name, rest) = (&below[..slash], &below[slash + 1..]);
    let rest = rest.strip_prefix(b"data")?;
    if !rest.is_empty() && !rest.starts_with(b"/") {
        return None;
    }
    let home = HOME
        .get_or_init(|| open_home(root.as_deref()?, name))
        .as_ref()?;
    (home.name == name).then_some(home.numbers)
}

fn open_home(root: &[u8], name: &[u8]) -> Option<Home> {
    let text = String::from_utf8([root, name, b"/faults"].concat()).ok()?;
    // No new file, so this comes by `open` below and no further.
    let file = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(Path::new(&text))
        .ok()?;
    let bytes = PLACES * size_of::<AtomicU64>();
    if file.metadata().ok()?.len() < bytes as u64 {
        return None;
    }
    // SAFETY: a new mapping of an open file, which stays when the file is closed.
    let at = unsafe {
        mmap(
            ptr::null_mut(),
            bytes,
            PROT_READ_WRITE,
            MAP_SHARED,
            file.as_raw_fd(),
            0,
        )
    };
    if at == MAP_FAILED {
        return None;
    }
    // SAFETY: mapped for good, long enough, aligned to a page, and only used as atomics.
    let numbers = unsafe { &*at.cast::<[AtomicU64; PLACES]>() };
    Some(Home {
        name: name.to_owned(),
        numbers,
    })
}

/// The numbers that rule an open file.
fn numbers_of_fd(fd: c_int) -> Option<&'static [AtomicU64; PLACES]> {
    let mut link = [0u8; 32];
    write!(&mut link[..31], "/proc/self/fd/{fd}").ok()?;
    let mut path = [0u8; PATH_BYTES_MAX];
    // SAFETY: a string that ends with a zero byte, and room for the answer. The caller's `errno` is
    // kept.
    let bytes = unsafe {
        let errno = *__errno_location();
        let bytes = readlink(link.as_ptr().cast(), path.as_mut_ptr().cast(), path.len());
        *__errno_location() = errno;
        bytes
    };
    numbers_of(&path[..usize::try_from(bytes).ok()?])
}

/// Counts a call that changes the disk. If the kill is due, prints the thread's name and dies.
fn kill_if_due(numbers: &[AtomicU64; PLACES]) {
    static FIRST_THREAD: OnceLock<usize> = OnceLock::new();
    let is_first_thread = *FIRST_THREAD.get_or_init(|| pthread_self()) == pthread_self();
    if is_first_thread && numbers[KILLS_IN_BACKGROUND].load(SeqCst) != 0 {
        return;
    }
    let count_down = |calls: u64| calls.checked_sub(1);
    if numbers[CALLS_UNTIL_KILL].try_update(SeqCst, SeqCst, count_down) == Ok(1) {
        let thread = std::fs::read_to_string("/proc/thread-self/comm").unwrap_or_default();
        let _ = std::io::stderr().write_all(format!("killed in {thread}").as_bytes());
        raise(SIGKILL);
    }
}

/// Takes room for a write: how much of it fits, at least one byte of any. `None`: it is refused.
fn take_room(numbers: &[AtomicU64; PLACES], wanted: usize) -> Option<usize> {
    kill_if_due(numbers);
    let wanted = wanted as u64;
    let take = |room: u64| (room != ENDLESS).then(|| room - room.min(wanted));
    let room = numbers[ROOM]
        .try_update(SeqCst, SeqCst, take)
        .unwrap_or(ENDLESS);
    if room == 0 && wanted > 0 {
        numbers[WRITES_REFUSED].fetch_add(1, SeqCst);
        fail(ENOSPC);
        return None;
    }
    numbers[WRITES].fetch_add(1, SeqCst);
    Some(room.min(wanted) as usize)
}

/// Takes room for a write at an offset, as [`take_room`] does; only what lies behind the end of the
/// file needs any.
fn take_room_at(
    numbers: &[AtomicU64; PLACES],
    fd: c_int,
    wanted: usize,
    at: i64,
) -> Option<usize> {
    // SAFETY: the caller's descriptor is open for as long as the call lasts, and stays open.
    let file = std::mem::ManuallyDrop::new(unsafe { File::from_raw_fd(fd) });
    let len = file.metadata().map_or(0, |metadata| metadata.len());
    let within = len.saturating_sub(at as u64).min(wanted as u64) as usize;
    if within == wanted {
        return Some(wanted);
    }
    match take_room(numbers, wanted - within) {
        Some(fits) => Some(within + fits),
        None if within > 0 => Some(within),
        None => None,
    }
}

/// Whether a name cannot be created for want of room.
fn refuses_creation(path: *const c_char) -> bool {
    // SAFETY: what a caller of `open` or `mkdir` promises: a string that ends with a zero byte.
    let text = unsafe { CStr::from_ptr(path) };
    let Some(numbers) = numbers_of(text.to_bytes()) else {
        return false;
    };
    // SAFETY: as above.
    let is_refused = numbers[ROOM].load(SeqCst) == 0 && unsafe { access(path, 0) } != 0;
    if is_refused {
        numbers[WRITES_REFUSED].fetch_add(1, SeqCst);
        fail(ENOSPC);
    }
    is_refused
}

/// What happens before a sync; false if it fails.
fn before_sync(fd: c_int) -> bool {
    let Some(numbers) = numbers_of_fd(fd) else {
        return true;
    };
    kill_if_due(numbers);
    numbers[SYNCS].fetch_add(1, SeqCst);
    let delay_ms = numbers[SYNC_DELAY_MS].load(SeqCst);
    if delay_ms > 0 {
        std::thread::sleep(Duration::from_millis(delay_ms));
        numbers[SYNCS_DELAYED].fetch_add(1, SeqCst);
    }
    if numbers[SYNCS_FAIL].load(SeqCst) == 0 {
        return true;
    }
    numbers[SYNCS_FAILED].fetch_add(1, SeqCst);
    fail(EIO);
    false
}

/// Whether a read includes the bad sector. Without `at`, it begins at the file's position.
fn refuses_read(fd: c_int, bytes: usize, at: Option<i64>) -> bool {
    const SECTOR_BYTES: u64 = 512;
    let Some(Some(Home { numbers, .. })) = HOME.get() else {
        return false;
    };
    let inode = numbers[BAD_INODE].load(SeqCst);
    if inode == 0 || numbers_of_fd(fd).is_none() {
        return false;
    }
    // SAFETY: the caller's descriptor is open for as long as the call lasts, and stays open.
    let mut file = std::mem::ManuallyDrop::new(unsafe { File::from_raw_fd(fd) });
    let from = at.map_or_else(|| file.stream_position().unwrap_or(0), |at| at as u64);
    let bad = numbers[BAD_SECTOR].load(SeqCst) / SECTOR_BYTES * SECTOR_BYTES;
    let is_refused = file.metadata().is_ok_and(|it| it.ino() == inode)
        && from < bad + SECTOR_BYTES
        && bad < from + bytes as u64;
    if is_refused {
        fail(EIO);
    }
    is_refused
}

// SAFETY of all functions below: they take what the C library's functions of the same names take,
// and hand it on. `open` has a third argument only if it may create a file.

macro_rules! interpose_open {
    ($($name:ident, $text:literal;)*) => {$(
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(path: *const c_char, flags: c_int, mut rest: ...) -> c_int {
            if flags & O_CREAT != 0 && refuses_creation(path) {
                return -1;
            }
            let has_mode = flags & (O_CREAT | O_TMPFILE_BIT) != 0;
            let mode: u32 = if has_mode { unsafe { rest.next_arg() } } else { 0 };
            let real = real!($text, fn(*const c_char, c_int, u32) -> c_int);
            unsafe { real(path, flags, mode) }
        }
    )*};
}

interpose_open! {
    open, c"open";
    open64, c"open64";
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn mkdir(path: *const c_char, mode: u32) -> c_int {
    if refuses_creation(path) {
        return -1;
    }
    let real = real!(c"mkdir", fn(*const c_char, u32) -> c_int);
    unsafe { real(path, mode) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    if let Some(numbers) = numbers_of(unsafe { CStr::from_ptr(path) }.to_bytes()) {
        kill_if_due(numbers);
    }
    let real = real!(c"unlink", fn(*const c_char) -> c_int);
    unsafe { real(path) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn write(fd: c_int, from: *const c_void, bytes: usize) -> isize {
    let real = real!(c"write", fn(c_int, *const c_void, usize) -> isize);
    let fits = match numbers_of_fd(fd) {
        Some(numbers) => take_room(numbers, bytes),
        None => Some(bytes),
    };
    fits.map_or(-1, |fits| unsafe { real(fd, from, fits) })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn read(fd: c_int, into: *mut c_void, bytes: usize) -> isize {
    if refuses_read(fd, bytes, None) {
        return -1;
    }
    let real = real!(c"read", fn(c_int, *mut c_void, usize) -> isize);
    unsafe { real(fd, into, bytes) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn pread64(fd: c_int, into: *mut c_void, bytes: usize, at: i64) -> isize {
    if refuses_read(fd, bytes, Some(at)) {
        return -1;
    }
    let real = real!(c"pread64", fn(c_int, *mut c_void, usize, i64) -> isize);
    unsafe { real(fd, into, bytes, at) }
}

macro_rules! interpose_pwrite {
    ($($name:ident, $text:literal;)*) => {$(
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(
            fd: c_int, from: *const c_void, bytes: usize, at: i64,
        ) -> isize {
            let real = real!($text, fn(c_int, *const c_void, usize, i64) -> isize);
            let fits = match numbers_of_fd(fd) {
                Some(numbers) => take_room_at(numbers, fd, bytes, at),
                None => Some(bytes),
            };
            fits.map_or(-1, |fits| unsafe { real(fd, from, fits, at) })
        }
    )*};
}

interpose_pwrite! {
    pwrite, c"pwrite";
    pwrite64, c"pwrite64";
}

/// Of a vector that is ruled, the first part alone is written: the caller goes on with the rest.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn writev(fd: c_int, parts: *const IoVec, count: c_int) -> isize {
    let real = real!(c"writev", fn(c_int, *const IoVec, c_int) -> isize);
    let Some(numbers) = numbers_of_fd(fd) else {
        return unsafe { real(fd, parts, count) };
    };
    let all = unsafe { std::slice::from_raw_parts(parts, usize::try_from(count).unwrap_or(0)) };
    let Some(first) = all.iter().find(|part| part.len > 0) else {
        return 0;
    };
    let Some(fits) = take_room(numbers, first.len) else {
        return -1;
    };
    let cut = IoVec {
        base: first.base,
        len: fits,
    };
    unsafe { real(fd, &cut, 1) }
}

macro_rules! interpose_fallocate {
    ($($name:ident, $text:literal;)*) => {$(
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(fd: c_int, mode: c_int, at: i64, bytes: i64) -> c_int {
            // Other modes give room back or move what is there.
            if mode & !FALLOC_FL_KEEP_SIZE_OR_0 == 0
                && let Some(numbers) = numbers_of_fd(fd)
                && let Ok(wanted) = usize::try_from(bytes)
                && take_room(numbers, wanted).is_none_or(|fits| fits < wanted)
            {
                fail(ENOSPC);
                return -1;
            }
            let real = real!($text, fn(c_int, c_int, i64, i64) -> c_int);
            unsafe { real(fd, mode, at, bytes) }
        }
    )*};
}

interpose_fallocate! {
    fallocate, c"fallocate";
    fallocate64, c"fallocate64";
}

macro_rules! interpose_sync {
    ($($name:ident, $text:literal;)*) => {$(
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(fd: c_int) -> c_int {
            if !before_sync(fd) {
                return -1;
            }
            let real = real!($text, fn(c_int) -> c_int);
            unsafe { real(fd) }
        }
    )*};
}

interpose_sync! {
    fsync, c"fsync";
    fdatasync, c"fdatasync";
    syncfs, c"syncfs";
}
