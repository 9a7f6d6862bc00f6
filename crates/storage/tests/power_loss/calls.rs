//! The functions of the C library that change names or sync. This program defines them itself, so
//! the [disk](crate::disk) hears of each call of the store and of its libraries.
//!
//! Writes need no such function, because the disk reads what a file holds. A sync that went around
//! these functions would count as missing, and each cut notices a change of names that did.

use std::ffi::{CStr, OsStr, c_char, c_int, c_long};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use libc::{AT_FDCWD, AT_REMOVEDIR, O_CREAT, O_TRUNC, mode_t};

use crate::disk;

fn path_of_open(descriptor: c_int) -> Option<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()
}

// SAFETY of all functions below: they take what the C library's functions of the same names take,
// and hand it on. Paths are strings that end with a zero byte.

unsafe fn path_of<'a>(path: *const c_char) -> &'a Path {
    Path::new(OsStr::from_bytes(
        unsafe { CStr::from_ptr(path) }.to_bytes(),
    ))
}

/// It is variadic in C. On Linux its third argument comes like any other.
#[unsafe(no_mangle)]
unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
    let descriptor = unsafe { libc::openat64(AT_FDCWD, path, flags, mode) };
    if descriptor >= 0 && flags & (O_CREAT | O_TRUNC) != 0 {
        let truncates = flags & O_TRUNC != 0;
        disk::tell(unsafe { path_of(path) }, |disk, path| {
            disk.on_open(path, truncates);
        });
    }
    descriptor
}

#[unsafe(no_mangle)]
unsafe extern "C" fn mkdir(path: *const c_char, mode: mode_t) -> c_int {
    let result = unsafe { libc::mkdirat(AT_FDCWD, path, mode) };
    if result == 0 {
        disk::tell(unsafe { path_of(path) }, disk::Disk::on_mkdir);
    }
    result
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    let target = unsafe { path_of(to) };
    disk::tell(target, disk::Disk::read_written);
    let result = unsafe { libc::renameat(AT_FDCWD, from, AT_FDCWD, to) };
    if result == 0 {
        disk::tell(unsafe { path_of(from) }, |disk, source| {
            disk.on_rename(source, target);
        });
    }
    result
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    unsafe { unlinkat(AT_FDCWD, path, 0) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rmdir(path: *const c_char) -> c_int {
    unsafe { unlinkat(AT_FDCWD, path, AT_REMOVEDIR) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlinkat(directory: c_int, path: *const c_char, flags: c_int) -> c_int {
    let parent = path_of_open(directory).unwrap_or_default();
    let removed = parent.join(unsafe { path_of(path) });
    disk::tell(&removed, disk::Disk::read_written);
    let result = unsafe { libc::syscall(libc::SYS_unlinkat, directory, path, flags) };
    if result == 0 {
        disk::tell(&removed, disk::Disk::on_remove);
    }
    result as c_int
}

#[unsafe(no_mangle)]
extern "C" fn fsync(descriptor: c_int) -> c_int {
    sync(libc::SYS_fsync, descriptor)
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    sync(libc::SYS_fdatasync, descriptor)
}

/// A sync that the disk has recorded need not wait for the real one.
fn sync(system_call: c_long, descriptor: c_int) -> c_int {
    if path_of_open(descriptor).is_some_and(|path| disk::tell(&path, disk::Disk::on_sync)) {
        return 0;
    }
    unsafe { libc::syscall(system_call, descriptor) as c_int }
}
