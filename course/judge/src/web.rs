//! The interface of the WebAssembly module. `website/stages/src/worker.js` is its other side.

use mds_stages::host::{Progress, Seeds, Verdict};
use serde_json::json;

use crate::{Link, connect};

#[link(wasm_import_module = "worker")]
unsafe extern "C" {
    /// Passes a line to the student's code. Returns a bound on the bytes of the answer.
    fn send(line: *const u8, length: usize) -> usize;
    /// Writes that answer into the buffer, and returns its length.
    fn receive(buffer: *mut u8, capacity: usize) -> usize;
    /// Passes a JSON object on to the page.
    fn publish(json: *const u8, length: usize);
}

struct Worker;

impl Link for Worker {
    fn exchange(&mut self, line: &[u8], answer: &mut Vec<u8>) -> Result<(), String> {
        // SAFETY: the worker reads only these bytes, and only during the call.
        let capacity = unsafe { send(line.as_ptr(), line.len()) };
        answer.resize(capacity, 0);
        // SAFETY: the worker writes at most `capacity` bytes, which the buffer has.
        let length = unsafe { receive(answer.as_mut_ptr(), capacity) };
        answer.truncate(length);
        Ok(())
    }
}

fn tell_page(json: &str) {
    // SAFETY: the worker reads only these bytes, and only during the call.
    unsafe { publish(json.as_ptr(), json.len()) }
}

/// Judges a stage, and publishes its progress and then its verdict.
#[unsafe(no_mangle)]
extern "C" fn check(stage: usize, first_seed: u32) {
    let seeds = Seeds {
        first: first_seed,
        count: None,
    };
    let mut observe = |progress: &Progress| {
        let progress = json!({
            "trial": progress.trial,
            "seed": progress.seed,
            "isShrinking": progress.is_shrinking,
            "passed": progress.passed.iter().sum::<u64>(),
            "total": progress.total,
        });
        tell_page(&json!({ "progress": progress }).to_string());
    };
    let verdict = Verdict::reach(connect(Worker), stage, seeds, &mut observe);
    let recording = json!(verdict.recording());
    tell_page(&format!(
        r#"{{"verdict":{},"recording":{recording}}}"#,
        verdict.json()
    ));
}
