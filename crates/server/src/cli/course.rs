//! `course`: the course as a static site.
//!
//! The site consists of the files of a node's web page, the chapters, and one recorded run for each
//! experiment. All its addresses are relative, so it works in any directory of a web server.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use mds_cli::output::{self, Failure};
use mds_sim::play::Experiment;
use serde_json::{Value, json};

use crate::config::ConfigValue;

/// The site's front page, which takes the place of a node's.
const INDEX: &str = include_str!("course.html");

/// The page's list of experiments.
const EXPERIMENTS: &str = "experiments.json";

/// The directory of the recorded runs. An earlier site is recognized by it.
const RUNS: &str = "ui/runs";

/// The seed of the recorded runs, which is also the page's default.
const SEED: u64 = 1;

/// Arguments of `course`.
#[derive(Args, Debug)]
pub(super) struct CourseArgs {
    /// Directory for the site: a new or empty one, or an earlier site, which is updated
    #[arg(value_name = "DIR", value_parser = <PathBuf as ConfigValue>::parse)]
    dir: PathBuf,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn course(args: &CourseArgs) -> Result<(), Failure> {
    let dir = args.dir.display();
    let has_files = fs::read_dir(&args.dir).is_ok_and(|mut files| files.next().is_some());
    if has_files && !args.dir.join(RUNS).is_dir() {
        return Err(Failure::usage(format!(
            "{dir} contains other files: choose a new or empty directory"
        )));
    }
    let mut site = Site::create(&args.dir)?;
    site.write("index.html", INDEX.as_bytes())?;
    let mut experiments: Vec<Experiment> = Vec::new();
    for (name, content) in mds_http::page::files().filter(|(name, _)| name != "index.html") {
        if name == EXPERIMENTS {
            experiments = serde_json::from_slice(&content)
                .map_err(|error| Failure::unavailable(format!("{EXPERIMENTS}: {error}")))?;
        }
        site.write(&format!("ui/{name}"), &content)?;
    }
    experiments.retain(|experiment| !experiment.steps.is_empty());
    let count = experiments.len();
    for (number, experiment) in (1..).zip(&experiments) {
        if !args.json {
            output::progress(format!("recording {number} of {count}: {}", experiment.id));
        }
        site.record(experiment)?;
    }
    let (files, bytes) = (site.files, site.bytes);
    output::json_or_line(
        args.json,
        &json!({ "dir": dir.to_string(), "experiments": count, "files": files, "bytes": bytes }),
        format!(
            "wrote the course with {count} recorded experiments to {dir} ({files} files, {} KiB)\n\
             Copy it to any web server, or try it: python3 -m http.server -b 127.0.0.1 -d {dir}",
            bytes.div_ceil(1024)
        ),
    )
}

/// A site that is being written.
struct Site<'a> {
    dir: &'a Path,
    files: usize,
    bytes: usize,
}

impl Site<'_> {
    fn create(dir: &Path) -> Result<Site<'_>, Failure> {
        fs::create_dir_all(dir.join(RUNS))
            .map_err(|error| Failure::usage(format!("cannot create {}: {error}", dir.display())))?;
        Ok(Site {
            dir,
            files: 0,
            bytes: 0,
        })
    }

    fn write(&mut self, name: &str, content: &[u8]) -> Result<(), Failure> {
        let path = self.dir.join(name);
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        let written = created.and_then(|()| fs::write(&path, content));
        written.map_err(|error| {
            Failure::unavailable(format!("cannot write {}: {error}", path.display()))
        })?;
        self.files += 1;
        self.bytes += content.len();
        Ok(())
    }

    /// Writes the runs of an experiment under the names that `js/lab/recorded.js` asks for. They
    /// end in `.txt`, because some web servers refuse files of unknown types.
    fn record(&mut self, experiment: &Experiment) -> Result<(), Failure> {
        let id = &experiment.id;
        let again = experiment.again.iter().map(|it| ("-again", &it.setup));
        for (variant, setup) in [("", &experiment.setup)].into_iter().chain(again) {
            let run = experiment.record(SEED, setup);
            let run = run.map_err(|why| Failure::unavailable(format!("experiment {id}: {why}")))?;
            self.write(&format!("{RUNS}/{id}{variant}.txt"), &lines(&run.events))?;
            if let Some(opening) = run.opening.filter(|_| variant.is_empty()) {
                self.write(&format!("{RUNS}/{id}-opening.txt"), &lines(&[opening]))?;
            }
        }
        Ok(())
    }
}

fn lines(events: &[Value]) -> Vec<u8> {
    let line = |event: &Value| format!("{event}\n").into_bytes();
    events.iter().flat_map(line).collect()
}
