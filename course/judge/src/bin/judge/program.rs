//! A student's program as a child process. Each stage gets a new one, which is killed at its end.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use mds_judge::{LINE_BYTES_MAX, Link, connect};
use mds_stages::host::{PageFiles, Setup, Subject};

/// A process closes its pipes shortly before its exit status is known.
const EXIT_POLLS_MAX: u32 = 50;
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

const PLACEHOLDER: &str = "{stage}";

pub(crate) struct Program<'a> {
    name: &'a str,
    arguments: &'a [String],
    child: Option<Arc<Mutex<Child>>>,
}

impl Program<'_> {
    pub(crate) fn new(command: &[String]) -> Result<Program<'_>, String> {
        let missing = "name your program after `--`: check 1 -- python3 database.py";
        let (name, arguments) = command.split_first().ok_or(missing)?;
        Ok(Program {
            name,
            arguments,
            child: None,
        })
    }
}

impl Subject for Program<'_> {
    const PAGE_FILES: PageFiles = crate::page::file;
    const ADVICE_ON_HANG: &'static str =
        " A program has to end each answer with a newline, and to flush its output.";

    fn enter(&mut self, stage: usize) -> Result<Setup, String> {
        let fill = |word: &str| word.replace(PLACEHOLDER, &stage.to_string());
        let name = fill(self.name);
        let spawned = Command::new(&name)
            .args(self.arguments.iter().map(|word| fill(word)))
            // Otherwise the order of a Python set differs from process to process.
            .env("PYTHONHASHSEED", "0")
            // The Python starter relies on the buffer for what is printed before it serves.
            .env_remove("PYTHONUNBUFFERED")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut child = match spawned.map_err(|error| format!("cannot start `{name}`: {error}")) {
            Ok(child) => child,
            // A stage that a student has not begun must not keep the others from being graded.
            Err(why) if self.name.contains(PLACEHOLDER) => {
                return Ok(Box::new(|| connect(Missing(why))));
            }
            Err(why) => return Err(why),
        };
        let input = child.stdin.take().expect("the input is piped");
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let child = Arc::new(Mutex::new(child));
        self.child = Some(Arc::clone(&child));
        Ok(Box::new(|| {
            connect(Pipes {
                input,
                output,
                child,
            })
        }))
    }

    fn leave(&mut self) {
        if let Some(child) = self.child.take() {
            let mut child = lock(&child);
            // The verdict stands, whether or not the program has ended by itself.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// A program that could not be started, with the reason.
struct Missing(String);

impl Link for Missing {
    fn exchange(&mut self, _line: &[u8], _answer: &mut Vec<u8>) -> Result<(), String> {
        Err(format!("the judge {}", self.0))
    }
}

struct Pipes {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    child: Arc<Mutex<Child>>,
}

impl Link for Pipes {
    fn exchange(&mut self, line: &[u8], answer: &mut Vec<u8>) -> Result<(), String> {
        match self.write_and_read(line, answer) {
            Ok(1..) => Ok(()),
            Ok(0) | Err(_) => Err(self.describe_end()),
        }
    }
}

impl Pipes {
    fn write_and_read(&mut self, line: &[u8], answer: &mut Vec<u8>) -> io::Result<usize> {
        self.input.write_all(line)?;
        let mut limited = (&mut self.output).take(LINE_BYTES_MAX as u64 + 1);
        limited.read_until(b'\n', answer)
    }

    fn describe_end(&self) -> String {
        for _ in 0..EXIT_POLLS_MAX {
            if let Ok(Some(status)) = lock(&self.child).try_wait() {
                return format!("the program ended without an answer ({status})");
            }
            thread::sleep(EXIT_POLL_INTERVAL);
        }
        "the program closed its input or its output without an answer".to_owned()
    }
}

fn lock(child: &Mutex<Child>) -> MutexGuard<'_, Child> {
    child.lock().unwrap_or_else(PoisonError::into_inner)
}
