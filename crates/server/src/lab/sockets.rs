//! Which process has opened a TCP connection on this machine.
//!
//! The socket is looked up with sock_diag(7), by its two addresses. Reading `/proc/net/tcp` instead
//! walks all sockets of the machine, which is too slow while nodes retry their connections.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::SocketAddr;

/// The type of the netlink request, and of a successful reply.
const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// The length of `nlmsghdr` with `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;

/// The position of `idiag_inode` in the reply.
const INODE_AT: usize = 84;

/// The inode of the socket that is connected from one IPv4 address to another.
pub(super) fn inode_between(from: SocketAddr, to: SocketAddr) -> io::Result<u32> {
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (from, to) else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    let request: [&[u8]; 13] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &1_u16.to_ne_bytes(), // NLM_F_REQUEST
        &[0; 8],              // Sequence number and sender.
        &[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4], // In any state.
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
        &from.ip().octets(),
        &[0; 12],
        &to.ip().octets(),
        &[0; 16],   // The rest of the address, and any interface.
        &[0xff; 8], // INET_DIAG_NOCOOKIE
    ];
    let (mut kernel, mut reply) = (netlink()?, [0; 512]);
    kernel.write_all(&request.concat())?;
    let length = kernel.read(&mut reply)?;
    let is_found = length >= INODE_AT + 4 && reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let inode = reply[INODE_AT..].first_chunk().filter(|_| is_found);
    let inode = inode.map(|bytes| u32::from_ne_bytes(*bytes));
    inode.ok_or_else(|| io::ErrorKind::NotFound.into())
}

#[cfg(target_os = "linux")]
fn netlink() -> io::Result<File> {
    use std::os::fd::FromRawFd;
    let kind = libc::SOCK_DGRAM | libc::SOCK_CLOEXEC;
    // SAFETY: the call takes no pointers.
    match unsafe { libc::socket(libc::AF_NETLINK, kind, libc::NETLINK_SOCK_DIAG) } {
        // SAFETY: the descriptor is new, and has no other owner.
        fd @ 0.. => Ok(unsafe { File::from_raw_fd(fd) }),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(not(target_os = "linux"))]
fn netlink() -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Fails unless this kernel can look up sockets.
pub(super) fn check_support() -> io::Result<()> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let stream = std::net::TcpStream::connect(listener.local_addr()?)?;
    inode_between(stream.local_addr()?, stream.peer_addr()?).map(drop)
}

/// Whether a process has the socket with this inode open.
#[cfg(target_os = "linux")]
pub(super) fn is_owner(pid: i32, inode: u32) -> bool {
    use procfs::process::{FDTarget, Process};
    let files = Process::new(pid).and_then(|process| process.fd());
    let mut files = files.into_iter().flatten().flatten();
    files.any(|file| file.target == FDTarget::Socket(inode.into()))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn is_owner(_pid: i32, _inode: u32) -> bool {
    false
}
