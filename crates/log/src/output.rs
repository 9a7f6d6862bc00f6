//! Standard output and standard error, written line by line without failing.

use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// How long a write waits for a reader, milliseconds. After a dropped line it does not wait at all,
/// until the reader has taken one again.
const WAIT_MS_MAX: i32 = 50;

/// The process' standard output.
pub static STDOUT: Output = Output::new(libc::STDOUT_FILENO);

/// The process' standard error, where its log goes.
pub static STDERR: Output = Output::new(libc::STDERR_FILENO);

/// Lines that could not be written to [`STDOUT`] or [`STDERR`].
pub fn dropped_lines() -> u64 {
    STDOUT.dropped() + STDERR.dropped()
}

/// Makes a write beyond the limit on file sizes (`ulimit -f`) fail, instead of ending the process.
pub fn survive_file_size_limit() {
    // SAFETY: ignoring a signal installs no handler and touches no memory.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// A file descriptor that takes whole lines, or drops them.
#[derive(Debug)]
pub struct Output {
    descriptor: RawFd,
    state: Mutex<State>,
    dropped: AtomicU64,
}

#[derive(Debug)]
struct State {
    /// The last line was dropped.
    is_failing: bool,
    /// A part of a dropped line was written, so the next line has to begin with a line break.
    is_mid_line: bool,
}

impl Output {
    const fn new(descriptor: RawFd) -> Output {
        Output {
            descriptor,
            state: Mutex::new(State {
                is_failing: false,
                is_mid_line: false,
            }),
            dropped: AtomicU64::new(0),
        }
    }

    /// Writes a line, which ends with its line break.
    pub fn write_line(&self, line: &[u8]) {
        let mut state = self.state.lock();
        let wait_ms = if state.is_failing { 0 } else { WAIT_MS_MAX };
        if state.is_mid_line {
            state.is_mid_line = self.write_most(b"\n", wait_ms) == 0;
        }
        let mut written = 0;
        if !state.is_mid_line {
            written = self.write_most(line, wait_ms);
            state.is_mid_line = 0 < written && written < line.len();
        }
        state.is_failing = written < line.len();
        self.dropped
            .fetch_add(state.is_failing.into(), Ordering::Relaxed);
    }

    fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Writes as much as the descriptor takes, and returns how much that was. The descriptor is
    /// shared with other processes, so it cannot be made non-blocking; but a pipe that is ready
    /// takes `PIPE_BUF` bytes without blocking.
    fn write_most(&self, bytes: &[u8], wait_ms: i32) -> usize {
        let mut written = 0;
        while written < bytes.len() {
            let part = &bytes[written..bytes.len().min(written + libc::PIPE_BUF)];
            let mut ready = libc::pollfd {
                fd: self.descriptor,
                events: libc::POLLOUT,
                revents: 0,
            };
            // SAFETY: both calls get pointers to memory that outlives them, with its length.
            let count = match unsafe { libc::poll(&raw mut ready, 1, wait_ms) } {
                1 => unsafe { libc::write(self.descriptor, part.as_ptr().cast(), part.len()) },
                other => other as isize,
            };
            match count {
                1.. => written += count as usize,
                -1 if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => {}
                _ => break,
            }
        }
        written
    }
}

/// For `tracing_subscriber`, which writes each event with one call.
impl io::Write for &Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_line(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Read;
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn lines_for_a_full_disk_or_a_closed_pipe_are_dropped_and_counted() {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let (_, closed) = io::pipe().unwrap();
        for descriptor in [full.as_raw_fd(), closed.as_raw_fd()] {
            let output = Output::new(descriptor);
            output.write_line(b"one\n");
            output.write_line(b"two\n");
            assert_eq!(output.dropped(), 2);
        }
    }

    #[test]
    fn a_reader_that_stops_holds_up_nothing_and_gets_whole_lines_when_it_reads_again() {
        let (mut reader, writer) = io::pipe().unwrap();
        let output = Output::new(writer.as_raw_fd());
        // Longer than any pipe holds.
        output.write_line(&[&vec![b'x'; 4 << 20][..], b"\n"].concat());
        output.write_line(b"lost\n");
        assert_eq!(output.dropped(), 2);

        let mut text = vec![0; 4 << 20];
        let count = reader.read(&mut text).unwrap();
        assert!(text[..count].iter().all(|byte| *byte == b'x'));
        output.write_line(b"heard\n");
        drop(writer);
        let mut rest = String::new();
        reader.read_to_string(&mut rest).unwrap();
        assert_eq!((rest.as_str(), output.dropped()), ("\nheard\n", 2));
    }
}
