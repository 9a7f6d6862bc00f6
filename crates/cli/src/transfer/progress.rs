//! Shows how far long work is, on standard error: as a bar on a terminal, else as occasional lines.

use std::io::{self, IsTerminal, Read, Write};
use std::time::{Duration, Instant};

use mds_units::{duration_text, size_text};

const BAR_COLUMNS: u64 = 30;
const REDRAW_EVERY: Duration = Duration::from_millis(200);
const LINE_EVERY: Duration = Duration::from_secs(10);

/// Returns to the start of the line, and erases it.
const ERASE: &str = "\r\x1b[2K";

/// A line of progress on standard error.
pub struct Progress {
    is_terminal: bool,
    started: Instant,
    shown: Instant,
    is_drawn: bool,
}

impl Progress {
    /// Begins to measure.
    #[expect(clippy::new_without_default, reason = "it reads the clock")]
    pub fn new() -> Progress {
        Progress {
            is_terminal: io::stderr().is_terminal(),
            started: Instant::now(),
            shown: Instant::now(),
            is_drawn: false,
        }
    }

    /// Shows a text, if it is time for that.
    pub(super) fn show(&mut self, text: impl FnOnce() -> String) {
        let every = if self.is_terminal {
            REDRAW_EVERY
        } else {
            LINE_EVERY
        };
        if self.shown.elapsed() < every {
            return;
        }
        (self.shown, self.is_drawn) = (Instant::now(), self.is_terminal);
        // A closed standard error leaves nobody to tell.
        let _ = match self.is_terminal {
            true => write!(io::stderr(), "{ERASE}{}", text()),
            false => writeln!(io::stderr(), "{}", text()),
        };
    }

    fn show_bytes(&mut self, label: &str, done: u64, total: Option<u64>) {
        match total {
            Some(total) => self.show_bar(label, (done, total), &size_text),
            None => self.show(|| format!("{label}: {}", size_text(done))),
        }
    }

    /// Shows a bar, the total in words, and the time that is left.
    pub fn show_bar(
        &mut self,
        label: &str,
        (done, total): (u64, u64),
        in_words: &dyn Fn(u64) -> String,
    ) {
        if done > total {
            // The total was an estimate, such as the compressed size of a store.
            self.show(|| format!("{label}: {} so far", in_words(done)));
            return;
        }
        let started = self.started;
        let total = total.max(1);
        self.show(|| {
            let full = (done * BAR_COLUMNS / total) as usize;
            let bar = "#".repeat(full) + &"-".repeat(BAR_COLUMNS as usize - full);
            let left =
                started.elapsed().as_millis() * u128::from(total - done) / u128::from(done.max(1));
            let (share, left) = (done * 100 / total, duration_text(left as u64));
            format!(
                "{label} [{bar}] {share} % of {}, {left} left",
                in_words(total)
            )
        });
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_drawn {
            let _ = write!(io::stderr(), "{ERASE}");
        }
    }
}

/// Shows the bytes that pass through it.
pub(super) struct Metered<T> {
    pub(super) inner: T,
    label: String,
    done: u64,
    total: Option<u64>,
    progress: Progress,
}

impl<T> Metered<T> {
    pub(super) fn new(inner: T, label: String, total: Option<u64>) -> Metered<T> {
        Metered {
            inner,
            label,
            done: 0,
            total,
            progress: Progress::new(),
        }
    }

    fn count(&mut self, bytes: usize) -> usize {
        self.done += bytes as u64;
        self.progress.show_bytes(&self.label, self.done, self.total);
        bytes
    }
}

impl<T: Read> Read for Metered<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).map(|bytes| self.count(bytes))
    }
}

impl<T: Write> Write for Metered<T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.inner.write(buffer).map(|bytes| self.count(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
