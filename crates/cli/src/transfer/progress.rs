//! Shows how far long work is, on standard error: as a bar on a terminal, else as occasional lines.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use mds_bench::live_line;
use mds_units::{duration_text, size_text};

const BAR_COLUMNS: u64 = 30;
const REDRAW_EVERY: Duration = Duration::from_millis(200);
const LINE_EVERY: Duration = Duration::from_secs(10);

/// A line of progress on standard error. On a terminal it is erased when this is dropped.
pub struct Progress {
    line: ProgressBar,
    started: Instant,
    every: Duration,
    due: Instant,
}

impl Progress {
    /// Begins to measure. Work that ends soon shows nothing.
    #[expect(clippy::new_without_default, reason = "it reads the clock")]
    pub fn new() -> Progress {
        let mut progress = Progress::at_once(LINE_EVERY);
        progress.due += progress.every;
        progress
    }

    /// Shows the first text at once. Without a terminal, further lines follow at this interval.
    pub(crate) fn at_once(line_every: Duration) -> Progress {
        let line = live_line();
        let started = Instant::now();
        Progress {
            every: if line.is_hidden() {
                line_every
            } else {
                REDRAW_EVERY
            },
            line,
            started,
            due: started,
        }
    }

    /// Shows a text, if it is time for that.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let now = Instant::now();
        if now < self.due {
            return;
        }
        self.due = now + self.every;
        if self.line.is_hidden() {
            // A closed standard error leaves nobody to tell.
            let _ = writeln!(io::stderr(), "{}", text());
        } else {
            self.line.set_message(text());
        }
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
