//! The threads that read what is not in memory.
//!
//! The data thread answers what it finds in memory itself. Everything else may wait for the disk,
//! so it goes to a thread: single keys to one, clients' pages to another, counts to a third, what
//! verification and copying walk over to a fourth, and full reads of a snapshot to a fifth. So
//! nothing waits behind what takes far longer, and the last two can give way. The answers come back
//! through a queue and are taken in with a later turn. The reads of single keys overlap.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mds_node::STEP_TIMEOUT_NS;
use mds_node::store_io::{GarbageQuery, ReadAnswer, ReadQuery, Ticket, read};
use mds_storage::pace::{Pace, Unpaced};
use mds_storage::store::{StoreError, StoreReader};
use mds_types::Record;
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use crate::throttle::{RequestThreads, Throttle};

/// Questions that wait for the threads, at most; further ones are refused, and their coordinators
/// ask another replica.
const READS_WAITING_MAX: usize = 16 * 1024;

/// The answer to another node may be later by this, so as not to disturb requests: far less than it
/// waits.
const WALK_PATIENCE: Duration = Duration::from_secs(1);

/// A question and who asked it.
pub(super) type Question = (Ticket, ReadQuery);

/// The questions of one turn for one thread.
struct Asked {
    at: Instant,
    questions: Vec<Question>,
}

/// Answers on their way back to the data loop. `None`: the read failed.
pub(super) struct AnswerQueue {
    answers: Mutex<Answers>,
    /// The threads pause while the queue holds more bytes of records than this.
    bytes_max: usize,
    taken: Condvar,
    pub(super) notify: Notify,
}

#[derive(Default)]
struct Answers {
    each: Vec<(Question, Option<ReadAnswer>)>,
    bytes: usize,
    /// The data thread takes no more answers.
    is_closed: bool,
}

impl AnswerQueue {
    pub(super) fn new(bytes_max: usize) -> AnswerQueue {
        AnswerQueue {
            answers: Mutex::default(),
            bytes_max,
            taken: Condvar::new(),
            notify: Notify::new(),
        }
    }

    fn push(&self, question: Question, answer: Option<ReadAnswer>) {
        let records = match &answer {
            Some(ReadAnswer::Record { record, .. }) => record.as_slice(),
            Some(ReadAnswer::Page { records, .. }) => records,
            Some(ReadAnswer::Keys(keys)) => &keys.page.headers,
            _ => &[],
        };
        let mut answers = self.answers.lock();
        answers.bytes += records.iter().map(Record::encoded_len).sum::<usize>();
        answers.each.push((question, answer));
        self.notify.notify_one();
        while answers.bytes > self.bytes_max && !answers.is_closed {
            self.taken.wait(&mut answers);
        }
    }

    fn take(&self) -> Vec<(Question, Option<ReadAnswer>)> {
        let mut answers = self.answers.lock();
        answers.bytes = 0;
        self.taken.notify_all();
        std::mem::take(&mut answers.each)
    }

    fn close(&self) {
        self.answers.lock().is_closed = true;
        self.taken.notify_all();
    }
}

/// The reading threads. Owned by the data thread.
pub(super) struct ReadThreads {
    /// For keys, scans, counts, walks and pins.
    lanes: [Lane; 5],
    waiting: usize,
    answers: Arc<AnswerQueue>,
    is_stopping: Arc<AtomicBool>,
}

struct Lane {
    questions: Sender<Asked>,
    /// Filled during a turn.
    next: Vec<Question>,
    thread: JoinHandle<()>,
}

impl ReadThreads {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the system gives no further threads.
    pub(super) fn spawn(
        reader: &StoreReader,
        answers: Arc<AnswerQueue>,
        requests: Arc<RequestThreads>,
    ) -> std::io::Result<ReadThreads> {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let throttle = || Throttle::new(WALK_PATIENCE, requests.clone(), is_stopping.clone());
        let lane = |name: &str, pace: Box<dyn Pace>| {
            let (questions, asked) = std::sync::mpsc::channel();
            let (reader, answers) = (reader.clone(), answers.clone());
            let is_stopping = is_stopping.clone();
            let run = move || read_loop(&reader, &asked, &answers, &is_stopping, &*pace);
            let thread = crate::spawn_thread(name, run)?;
            Ok::<Lane, std::io::Error>(Lane {
                questions,
                next: Vec::new(),
                thread,
            })
        };
        Ok(ReadThreads {
            lanes: [
                lane("mds-read", Box::new(Unpaced))?,
                lane("mds-scan", Box::new(Unpaced))?,
                lane("mds-count", Box::new(Unpaced))?,
                lane("mds-walk", Box::new(throttle()))?,
                lane("mds-backup", Box::new(throttle()))?,
            ],
            waiting: 0,
            answers,
            is_stopping,
        })
    }

    /// Takes a question, to be sent with [`ReadThreads::send`].
    ///
    /// # Errors
    /// The question, when too many wait already.
    pub(super) fn ask(&mut self, question: Question) -> Result<(), Question> {
        if self.waiting >= READS_WAITING_MAX {
            return Err(question);
        }
        self.waiting += 1;
        let [keys, scans, counts, walks, pins] = &mut self.lanes;
        let lane = match &question.1 {
            ReadQuery::Get { .. } | ReadQuery::Fetch { .. } => keys,
            ReadQuery::Count { .. } | ReadQuery::Garbage(GarbageQuery::Scan { .. }) => counts,
            ReadQuery::Page { .. }
            | ReadQuery::Cache(_)
            | ReadQuery::Keys(_)
            | ReadQuery::Garbage(GarbageQuery::Due { .. } | GarbageQuery::Orphans { .. }) => scans,
            ReadQuery::Sync(_) => walks,
            ReadQuery::Pin(query) if query.is_full_read() => pins,
            // Changes come at the rate of the writes, so a reader that gives way only falls behind.
            ReadQuery::Pin(_) => scans,
        };
        lane.next.push(question);
        Ok(())
    }

    /// Sends what a turn has asked. False: a thread has ended, which it never does by itself.
    pub(super) fn send(&mut self) -> bool {
        let mut is_running = true;
        for lane in &mut self.lanes {
            if !lane.next.is_empty() {
                let asked = Asked {
                    at: Instant::now(),
                    questions: std::mem::take(&mut lane.next),
                };
                is_running &= lane.questions.send(asked).is_ok();
            }
        }
        is_running
    }

    /// The answers that have come since the last call.
    pub(super) fn take_answers(&mut self) -> Vec<(Question, Option<ReadAnswer>)> {
        let answers = self.answers.take();
        self.waiting -= answers.len();
        answers
    }

    /// Ends the threads and waits for them: for the read that each has in hand, at most.
    pub(super) fn stop(self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.answers.close();
        for lane in self.lanes {
            drop(lane.questions);
            if lane.thread.join().is_err() {
                tracing::error!("a reader thread panicked");
            }
        }
    }
}

/// Whether the requester has given up. Its retries would otherwise queue behind this question.
fn is_abandoned(query: &ReadQuery, asked_at: Instant) -> bool {
    matches!(query, ReadQuery::Sync(_))
        && asked_at.elapsed() >= Duration::from_nanos(STEP_TIMEOUT_NS)
}

fn read_loop(
    reader: &StoreReader,
    asked: &Receiver<Asked>,
    answers: &AnswerQueue,
    is_stopping: &AtomicBool,
    pace: &dyn Pace,
) {
    let mut waiting = VecDeque::new();
    loop {
        let first = waiting.is_empty().then(|| asked.recv().ok()).flatten();
        for Asked { at, questions } in first.into_iter().chain(asked.try_iter()) {
            waiting.extend(questions.into_iter().map(|question| (at, question)));
        }
        let count = waiting.len().min(reader.reads_in_flight());
        if count == 0 {
            return;
        }
        let keys = waiting
            .range(..count)
            .filter_map(|(_, (_, query))| match query {
                ReadQuery::Get { key, .. } => Some(&key[..]),
                _ => None,
            });
        reader.warm(&Vec::from_iter(keys));
        for (at, question) in waiting.drain(..count) {
            if is_stopping.load(Ordering::Relaxed) {
                return;
            }
            if is_abandoned(&question.1, at) {
                answers.push(question, None);
                continue;
            }
            pace.begin();
            let answer = read(reader, &question.1, pace)
                .inspect_err(|error| match error {
                    StoreError::Undecided => tracing::debug!(%error, "a read is deferred"),
                    _ => tracing::error!(%error, "a read failed"),
                })
                .ok();
            answers.push(question, answer);
            pace.step();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use mds_disk::FaultyDisk;
    use mds_node::store_io::ReplyTo;
    use mds_storage::engine::memory::MemoryEngine;
    use mds_storage::store::{Store, StoreOptions};
    use mds_types::PartitionId;

    use super::*;

    fn question(id: u64, query: ReadQuery) -> Question {
        let ticket = Ticket {
            reply_to: ReplyTo::Me,
            id,
            bytes: 0,
        };
        (ticket, query)
    }

    fn get(id: u64) -> Question {
        let key = Bytes::from(format!("key{id}"));
        question(id, ReadQuery::Get { key, known: None })
    }

    fn threads() -> (ReadThreads, Store) {
        let disk = Arc::new(FaultyDisk::new(1));
        let engine = Arc::new(MemoryEngine::new());
        let store = Store::open(disk, engine, StoreOptions::default()).unwrap();
        let threads = ReadThreads::spawn(
            &store.reader(),
            Arc::new(AnswerQueue::new(0)),
            Arc::default(),
        )
        .unwrap();
        (threads, store)
    }

    #[test]
    fn a_question_of_anti_entropy_is_dropped_after_its_timeout() {
        let (threads, store) = threads();
        let (sender, asked) = std::sync::mpsc::channel();
        let timeout = Duration::from_nanos(STEP_TIMEOUT_NS);
        for at in [Instant::now() - timeout, Instant::now() + timeout] {
            let roots = mds_node::sync_io::SyncQuery::Roots(Vec::new());
            let questions = vec![question(1, ReadQuery::Sync(roots)), get(2)];
            sender.send(Asked { at, questions }).unwrap();
        }
        drop(sender);
        let answers = AnswerQueue::new(usize::MAX);
        read_loop(
            &store.reader(),
            &asked,
            &answers,
            &AtomicBool::new(false),
            &Unpaced,
        );
        let answered = answers
            .take()
            .into_iter()
            .map(|(_, answer)| answer.is_some());
        assert!(answered.eq([false, true, true, true]));
        threads.stop();
    }

    #[test]
    fn every_question_is_answered_once_and_makes_room_for_another() {
        let (mut threads, _store) = threads();
        let partition = PartitionId(0);
        let count = ReadQuery::Count {
            partition,
            prefix: Bytes::new(),
            wall_ms: 0,
        };
        threads.ask(question(0, count)).unwrap();
        for id in 1..READS_WAITING_MAX as u64 {
            threads.ask(get(id)).unwrap();
        }
        let refused = threads.ask(get(99_999)).unwrap_err();
        assert_eq!(refused, get(99_999));
        assert!(threads.send());

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let queue = threads.answers.clone();
        let mut answered = Vec::new();
        while answered.len() < READS_WAITING_MAX {
            let notified = async {
                tokio::time::timeout(Duration::from_secs(20), queue.notify.notified()).await
            };
            runtime.block_on(notified).unwrap();
            for ((ticket, query), answer) in threads.take_answers() {
                let expected = match query {
                    ReadQuery::Get { .. } => ReadAnswer::Record {
                        is_pending: false,
                        flushed: mds_types::Hlc(0),
                        record: None,
                        settled: mds_types::Epoch(0),
                        is_tied: false,
                    },
                    _ => ReadAnswer::Count(mds_types::Census::default()),
                };
                assert_eq!(answer, Some(expected));
                answered.push(ticket.id);
            }
        }
        answered.sort_unstable();
        assert!(answered.into_iter().eq(0..READS_WAITING_MAX as u64));
        threads.ask(get(1)).unwrap();
        threads.stop();
    }
}
