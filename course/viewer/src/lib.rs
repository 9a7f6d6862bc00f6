//! Shows a recorded run in the lab's player. It serves the page's files from the source tree, so
//! that a student need not build the server.
//!
//! **Invariants**
//!
//! 1. It listens only on the loopback interface.
//! 2. It serves the recording, and the scripts, styles and images in `crates/*/page` and
//!    `course/*/page`. A file's URL is its path in the repository, so relative imports work as they
//!    do for the type checker.

use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Component, Path};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

/// Browsers open connections ahead of need, so one that is silent must not hold up the others.
const THREADS: usize = 8;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: u64 = 16 * 1024;

const BROWSER: &str = if cfg!(target_os = "macos") {
    "open"
} else if cfg!(windows) {
    "explorer"
} else {
    "xdg-open"
};

const LAB_STYLES: [&str; 3] = [
    "/crates/http/page/css/base.css",
    "/crates/http/page/css/dashboard.css",
    "/crates/http/page/css/lab.css",
];

/// Returns the content of a file, given its path in the repository.
pub type PageFiles = fn(&str) -> Option<Vec<u8>>;

/// The files of the source tree in which this crate was built.
pub fn source_tree(path: &str) -> Option<Vec<u8>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2)?;
    fs::read(root.join(path)).ok()
}

/// A page that shows one failing run.
pub struct Viewer<'a> {
    /// The URL of the module that draws the page.
    pub script: &'a str,
    /// The URLs of style sheets besides the lab's.
    pub styles: &'a [&'a str],
    /// What was violated. The script finds it in `main.dataset.invariant`.
    pub invariant: &'a str,
    /// How it was violated. The script finds it in `main.dataset.detail`.
    pub detail: &'a str,
    /// The events, one JSON object a line. The script fetches them from `/run.ndjson`.
    pub recording: &'a str,
}

impl Viewer<'_> {
    /// Prints the address, opens a browser if run from a terminal, and serves until the process is
    /// interrupted.
    ///
    /// # Errors
    /// No port could be opened.
    pub fn serve(&self) -> io::Result<()> {
        self.serve_with(source_tree)
    }

    /// Serves like [`Viewer::serve`], for a program that brings the page's files with it.
    ///
    /// # Errors
    /// No port could be opened.
    pub fn serve_with(&self, files: PageFiles) -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let url = format!("http://{}/", listener.local_addr()?);
        println!("\nThe run is at {url} until Ctrl-C.");
        thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    for connection in listener.incoming().map_while(Result::ok) {
                        // A browser that has gone needs no answer.
                        let _ = self.answer(&connection, files);
                    }
                });
            }
            if io::stdout().is_terminal() {
                // Without a desktop this fails, and the printed address has to do.
                let mut browser = Command::new(BROWSER);
                let _ = browser.arg(&url).stderr(Stdio::null()).status();
            }
        });
        Ok(())
    }

    fn index(&self) -> String {
        let escape = |text: &str| text.replace('&', "&amp;").replace('"', "&quot;");
        let invariant = escape(self.invariant);
        let detail = escape(self.detail);
        let script = self.script;
        let link = |style| format!("<link rel=\"stylesheet\" href=\"{style}\">\n");
        let styles: String = LAB_STYLES.iter().chain(self.styles).map(link).collect();
        format!(
            r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>A failing seed · MyDataStore</title>
<link rel="icon" href="/crates/http/page/icon.svg">
{styles}<script type="module" src="{script}"></script>
<main data-invariant="{invariant}" data-detail="{detail}">Loading…</main>
"#
        )
    }

    fn answer(&self, mut connection: &TcpStream, files: PageFiles) -> io::Result<()> {
        connection.set_read_timeout(Some(REQUEST_TIME_MAX))?;
        let lines = BufReader::new(connection.take(REQUEST_BYTES_MAX)).lines();
        let head = lines.take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let head = head.collect::<io::Result<Vec<String>>>()?;
        let path = head.first().and_then(|line| line.split(' ').nth(1));
        let (status, (kind, body)) = match path.and_then(|path| self.file(path, files)) {
            Some(file) => ("200 OK", file),
            None => ("404 Not Found", ("text/plain", Vec::new())),
        };
        let head = format!(
            "HTTP/1.1 {status}\r\ncontent-type: {kind}; charset=utf-8\r\n\
             content-length: {}\r\nconnection: close\r\n\r\n",
            body.len()
        );
        connection.write_all(head.as_bytes())?;
        connection.write_all(&body)
    }

    /// The media type and the content at a path.
    fn file(&self, path: &str, files: PageFiles) -> Option<(&'static str, Vec<u8>)> {
        match path {
            "/" => return Some(("text/html", self.index().into_bytes())),
            "/run.ndjson" => return Some(("text/plain", self.recording.into())),
            _ => {}
        }
        let file = Path::new(path.strip_prefix('/')?);
        let is_inside = |part| matches!(part, Component::Normal(_));
        let is_source = file.starts_with("crates") || file.starts_with("course");
        if !file.components().all(is_inside) || !is_source || file.iter().nth(2)? != "page" {
            return None;
        }
        let kind = match file.extension()?.to_str()? {
            "js" => "text/javascript",
            "css" => "text/css",
            "svg" => "image/svg+xml",
            _ => return None,
        };
        Some((kind, files(file.to_str()?)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_page_links_is_served_and_nothing_outside() {
        let viewer = Viewer {
            script: "/crates/http/page/js/lab/replay.js",
            styles: &[],
            invariant: "a & b",
            detail: "\"><script>",
            recording: "",
        };
        let index = viewer.index();
        assert!(index.contains(r#"data-detail="&quot;><script>">"#));
        let links = index
            .split('"')
            .filter(|text| text.starts_with("/crates/http/"));
        assert_eq!(
            links
                .filter_map(|link| viewer.file(link, source_tree))
                .count(),
            5
        );
        let absolute = format!(
            "/{}/../../crates/http/page/icon.svg",
            env!("CARGO_MANIFEST_DIR")
        );
        for outside in [
            "/crates/http/page/../page/icon.svg",
            "/crates/http/page/puzzles.json",
            "/crates/http/Cargo.toml",
            &absolute,
        ] {
            assert_eq!(viewer.file(outside, source_tree), None, "{outside}");
        }
    }
}
