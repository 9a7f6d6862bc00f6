//! A real process of the program, and the ways to watch it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// Nothing that a healthy machine does takes this long.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A start may wait for a disk that other tests keep busy.
const OUTPUT_PATIENCE: Duration = PATIENCE.saturating_mul(2);

const HTTP_PATIENCE: Duration = Duration::from_secs(30);

/// Dropping it kills the process.
pub struct Process {
    child: Child,
    /// All of its standard output is read, so that the pipe never fills.
    lines: Receiver<String>,
}

impl Process {
    /// Starts the command.
    pub fn spawn(command: &mut Command) -> Process {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        Process { child, lines }
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits for a line with these words. `None` if the process ends first, or takes too long.
    pub fn line_with(&self, words: &str) -> Option<String> {
        let deadline = Instant::now() + OUTPUT_PATIENCE;
        let left = || deadline.saturating_duration_since(Instant::now());
        let mut lines = std::iter::from_fn(|| self.lines.recv_timeout(left()).ok());
        lines.find(|line| line.contains(words))
    }

    /// Waits for its end. `None` if that takes too long.
    pub fn ending(&mut self) -> Option<ExitStatus> {
        let mut status = None;
        holds_within(OUTPUT_PATIENCE, || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        status
    }

    /// Sends a signal such as `INT`, unless the process has ended.
    pub fn signal(&mut self, name: &str) {
        if self.child.try_wait().unwrap().is_none() {
            let mut kill = Command::new("kill");
            let _ = kill.args(["-s", name, &self.id().to_string()]).status();
        }
    }

    /// Kills it, and waits for that.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Polls a condition. Each look costs CPU time, so a wait that has been long looks less often.
pub fn holds_within(patience: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !condition() {
        if began.elapsed() > patience {
            return false;
        }
        let rest = began.elapsed() / 10;
        std::thread::sleep(rest.clamp(Duration::from_millis(20), Duration::from_millis(250)));
    }
    true
}

/// One HTTP request to this machine. Returns the status, or 0 without an answer, and the body.
///
/// # Errors
/// The port takes no request.
pub fn http(port: u16, method: &str, path: &str, body: &[u8]) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(HTTP_PATIENCE))?;
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    // A server that has seen enough may answer and close before it has read everything.
    let _ = stream.write_all(body);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let answer = String::from_utf8_lossy(&answer);
    let status = answer.split(' ').nth(1).and_then(|code| code.parse().ok());
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    Ok((status.unwrap_or(0), body.to_owned()))
}

/// The sum of a metric over its labels, in the text of `/metrics`. `None` if it has no sample.
pub fn metric_in(text: &str, name: &str) -> Option<f64> {
    let samples = text.lines().filter_map(|line| {
        let rest = line.strip_prefix("mydatastore_")?.strip_prefix(name)?;
        let is_whole_name = rest.starts_with(['{', ' ']);
        is_whole_name.then(|| rest.rsplit(' ').next()?.parse::<f64>().ok())?
    });
    samples.reduce(|sum, sample| sum + sample)
}
