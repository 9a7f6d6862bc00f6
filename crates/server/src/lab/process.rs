//! Processes, by pidfd: a handle that means one process for ever, even after its number was given
//! to another. Only Linux has pidfds; on other systems no process is found.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use procfs_core::FromRead;
use procfs_core::process::{ProcState, Stat};
use rustix::process::Signal;
#[cfg(target_os = "linux")]
use rustix::process::pidfd_send_signal;

use mds_cli::wait;

/// How long `spawn` waits for the kernel to show the command line of a new process.
const EXEC_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause between two reads of that command line.
const EXEC_PAUSE: Duration = Duration::from_millis(1);

/// A process that was running when it was found.
#[derive(Debug)]
pub(super) struct Process {
    pid: i32,
    fd: OwnedFd,
}

/// The number of this process.
pub(super) fn own_pid() -> i32 {
    // Linux process numbers are below 2^22.
    std::process::id() as i32
}

impl Process {
    /// The running process of this number, if its command line contains these arguments one after
    /// the other.
    pub(super) fn find(pid: i32, arguments: &[String]) -> Option<Process> {
        if pid <= 0 {
            return None;
        }
        // The handle first, the check second: were the number given to another in between, the
        // handle would be that of the process that has ended.
        let process = Process {
            pid,
            fd: open(pid)?,
        };
        (process.has_arguments(arguments) && !process.wait(Duration::ZERO)).then_some(process)
    }

    fn has_arguments(&self, arguments: &[String]) -> bool {
        let words = command_line(self.pid);
        (0..words.len()).any(|start| words[start..].starts_with(arguments))
    }

    /// The process' number.
    pub(super) fn pid(&self) -> i32 {
        self.pid
    }

    /// The handle, which becomes readable when the process ends.
    pub(super) fn into_fd(self) -> OwnedFd {
        self.fd
    }

    /// Sends a signal.
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.fd, signal)?)
    }

    /// Waits for the end of the process, so long at most; whether it has ended.
    pub(super) fn wait(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            // Rounded up, so that a wait never ends a moment early and spins.
            let left_ms = i32::try_from(left.as_micros().div_ceil(1_000)).unwrap_or(i32::MAX);
            let mut waited = libc::pollfd {
                fd: self.fd.as_raw_fd(),
                events: libc::POLLIN,
                revents: 0,
            };
            // SAFETY: one pollfd, which lives throughout the call.
            match unsafe { libc::poll(&mut waited, 1, left_ms) } {
                0 => return false,
                count if count > 0 => return true,
                // Interrupted by a signal to ourselves.
                _ if left.is_zero() => return false,
                _ => {}
            }
        }
    }

    /// Whether it is stopped by SIGSTOP.
    pub(super) fn is_paused(&self) -> bool {
        let stat = Stat::from_file(format!("/proc/{}/stat", self.pid));
        matches!(stat.and_then(|stat| stat.state()), Ok(ProcState::Stopped))
    }

    /// How it ended, if it has and was a child of this process.
    pub(super) fn collect(pid: i32) -> Option<ExitStatus> {
        let mut status = 0;
        // SAFETY: the status is ours; a number that is no child of ours only gives an error.
        let collected = unsafe { libc::waitpid(pid, &mut status, libc::WNOHANG) };
        (collected == pid && pid > 0).then(|| ExitStatus::from_raw(status))
    }
}

#[cfg(target_os = "linux")]
fn open(pid: i32) -> Option<OwnedFd> {
    use rustix::process::{Pid, PidfdFlags, pidfd_open};
    pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()
}

/// Empty for a process that has ended, also before its parent has collected it.
#[cfg(target_os = "linux")]
fn command_line(pid: i32) -> Vec<String> {
    let process = procfs::process::Process::new(pid);
    process
        .and_then(|process| process.cmdline())
        .unwrap_or_default()
}

#[cfg(not(target_os = "linux"))]
fn command_line(_pid: i32) -> Vec<String> {
    Vec::new()
}

#[cfg(not(target_os = "linux"))]
fn open(_pid: i32) -> Option<OwnedFd> {
    None
}

#[cfg(not(target_os = "linux"))]
fn pidfd_send_signal(_: &OwnedFd, _: Signal) -> rustix::io::Result<()> {
    Err(rustix::io::Errno::NOSYS)
}

/// Starts a process in a session of its own, so that neither Ctrl-C nor the end of a terminal or of
/// this process reaches it. What it prints is added to the log. Returns once [`Process::find`]
/// finds the process by the command's arguments, or the process has ended.
pub(super) fn spawn(mut command: Command, log: &Path) -> io::Result<i32> {
    let log = OpenOptions::new().create(true).append(true).open(log)?;
    command
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log);
    // SAFETY: setsid is async-signal-safe and touches no memory of ours.
    unsafe { command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?)) };
    // The handle that is dropped here neither kills nor waits; `collect` does the latter.
    let pid = command.spawn()?.id() as i32;
    // `Command::spawn` can return in the middle of `exec`, while the command line is still empty.
    let arguments = command.get_args().map(|it| it.to_string_lossy().into());
    let arguments: Vec<String> = arguments.collect();
    if let Some(fd) = open(pid) {
        let process = Process { pid, fd };
        let is_past_exec = || process.has_arguments(&arguments) || process.wait(Duration::ZERO);
        wait::until(wait::every(EXEC_PAUSE, EXEC_TIMEOUT), is_past_exec, |&it| {
            it
        });
    }
    Ok(pid)
}

/// An exit status in words.
pub(super) fn in_words(status: Option<ExitStatus>) -> String {
    match status.map(|status| (status.code(), status.signal())) {
        Some((Some(code), _)) => format!("with exit code {code}"),
        Some((None, Some(signal))) => format!("on signal {signal}{}", signal_name(signal)),
        _ => "with an unknown status".to_owned(),
    }
}

fn signal_name(signal: i32) -> &'static str {
    match signal {
        libc::SIGKILL => " (SIGKILL)",
        libc::SIGTERM => " (SIGTERM)",
        libc::SIGABRT => " (SIGABRT)",
        libc::SIGSEGV => " (SIGSEGV)",
        _ => "",
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    /// A process that does nothing for so many seconds, under a command line like a node's.
    fn idle(seconds: &str) -> (i32, [String; 2]) {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("/bin/sleep");
        command.arg0("serve").arg(seconds);
        let pid = spawn(command, &dir.path().join("log")).unwrap();
        (pid, ["serve".to_owned(), seconds.to_owned()])
    }

    const LONG: Duration = Duration::from_secs(10);

    #[test]
    fn a_process_is_paused_resumed_and_killed() {
        let (pid, arguments) = idle("1001");
        let process = Process::find(pid, &arguments).unwrap();
        assert!(!process.wait(Duration::ZERO));
        process.signal(Signal::STOP).unwrap();
        let deadline = Instant::now() + LONG;
        while !process.is_paused() {
            assert!(Instant::now() < deadline);
            std::thread::yield_now();
        }
        process.signal(Signal::CONT).unwrap();
        process.signal(Signal::KILL).unwrap();
        assert!(process.wait(LONG));
        assert!(
            Process::find(pid, &arguments).is_none(),
            "ended, though not collected"
        );
        assert_eq!(in_words(Process::collect(pid)), "on signal 9 (SIGKILL)");
        assert!(process.signal(Signal::KILL).is_err());
    }

    #[test]
    fn a_process_is_found_as_soon_as_it_is_spawned() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("/bin/sleep");
        command.arg("1004");
        // Widens the race: the pipe by which `Command::spawn` waits closes long before `exec` ends.
        let slow_exec = || {
            // SAFETY: the forked child uses none of these descriptors again.
            unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0) };
            std::thread::sleep(Duration::from_millis(200));
            Ok(())
        };
        // SAFETY: the closure makes only system calls that are async-signal-safe.
        unsafe { command.pre_exec(slow_exec) };
        let pid = spawn(command, &dir.path().join("log")).unwrap();
        let found = Process::find(pid, &["1004".to_owned()]).is_some();
        let fd = open(pid).unwrap();
        Process { pid, fd }.signal(Signal::KILL).unwrap();
        assert!(found);
    }

    #[test]
    fn a_process_that_ends_at_once_can_be_collected() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "exit 3"]);
        let pid = spawn(command, &dir.path().join("log")).unwrap();
        let fd = open(pid).unwrap();
        assert!(Process { pid, fd }.wait(LONG));
        assert_eq!(in_words(Process::collect(pid)), "with exit code 3");
    }

    #[test]
    fn a_stranger_is_not_found() {
        let (pid, arguments) = idle("1002");
        assert!(Process::find(pid, &["serve".to_owned(), "1003".to_owned()]).is_none());
        assert!(Process::find(own_pid(), &arguments).is_none());
        for pid in [-1, 0, i32::MAX] {
            assert!(Process::find(pid, &arguments).is_none());
        }
        let process = Process::find(pid, &arguments).unwrap();
        process.signal(Signal::KILL).unwrap();
        assert!(process.wait(LONG));
        assert!(Process::collect(pid).is_some());
        assert!(Process::collect(pid).is_none());
    }
}
