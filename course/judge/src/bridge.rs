//! A [`Node`] that passes each call on to a student's program, and performs the answer.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use mds_stages::host::{self, EFFECTS_MAX, Hosted as _, Trouble};
use mds_stages::{Context, Node, NodeId, Request, RequestId, Response, System};
use serde_json::Value as Json;

use crate::payload::Payload;
use crate::values::Values;
use crate::wire::{self, Effect, Event, ResponseType};

/// The bytes of one answer, at most.
pub const LINE_BYTES_MAX: usize = 16 << 20;

/// The bytes of all answers of a run, at most. The run's trace keeps them in memory.
const RUN_BYTES_MAX: usize = 64 << 20;

/// An error quotes so many characters of an answer.
const QUOTE_CHARS_MAX: usize = 160;

/// The connection to a student's program.
pub trait Link {
    /// Sends a line, and appends the program's next line to `answer`. It may stop reading after
    /// more than [`LINE_BYTES_MAX`].
    ///
    /// # Errors
    /// The program has ended. The text says how.
    fn exchange(&mut self, line: &[u8], answer: &mut Vec<u8>) -> Result<(), String>;
}

thread_local! {
    /// The simulator creates nodes from their type alone, so they find their program here.
    static SESSION: RefCell<Option<Session>> = const { RefCell::new(None) };
}

/// The system whose nodes run in the linked program. It works only on this thread.
pub fn connect(link: impl Link + 'static) -> System {
    SESSION.set(Some(Session {
        link: Box::new(link),
        line: Vec::new(),
        answer: Vec::new(),
        broken: None,
        run: Run::default(),
    }));
    System::of::<Remote>("program")
}

struct Remote;

impl Node for Remote {
    type Message = Payload;
    type Timer = Payload;
    type Record = Payload;

    fn start(ctx: &mut Context<Self>, log: Vec<Payload>) -> Self {
        let log = log.iter().map(|record| &*record.json).collect();
        call(ctx, |_| Event::Start { log });
        Remote
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        let seed = ctx.random(u64::MAX);
        call(ctx, |run| run.admit(id, request, seed));
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Payload) {
        let message = &*message.json;
        call(ctx, |_| Event::Message { from, message });
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>, timer: Payload) {
        call(ctx, |_| Event::Timer { timer: &timer.json });
    }
}

fn call<'a>(ctx: &mut Context<Remote>, event: impl FnOnce(&mut Run) -> Event<'a>) {
    SESSION.with_borrow_mut(|session| {
        let session = session.as_mut().expect("`connect` has run on this thread");
        if ctx.begins_run() {
            session.run = Run::default();
        }
        let event = event(&mut session.run);
        if let Err(trouble) = session.call(ctx, event) {
            if let Trouble::Broken(how) = &trouble {
                session.broken = Some(how.clone());
            }
            ctx.fail(trouble);
        }
    });
}

struct Session {
    link: Box<dyn Link>,
    line: Vec<u8>,
    answer: Vec<u8>,
    /// How the program has broken the protocol. Its next line would answer no known event.
    broken: Option<String>,
    run: Run,
}

impl Session {
    fn call(&mut self, ctx: &mut Context<Remote>, event: Event) -> Result<(), Trouble> {
        let call = wire::Call {
            event,
            node: ctx.id(),
            members: &ctx.members(),
            now: ctx.now().as_micros() as f64 / 1_000.0,
            seed: ctx.random(1 << 32),
        };
        self.exchange(&call).map_err(Trouble::Broken)?;
        let effects: Vec<Effect> =
            serde_json::from_slice(&self.answer).map_err(|_| self.diagnose())?;
        if effects.len() > EFFECTS_MAX {
            let how = format!("the answer has more than {EFFECTS_MAX} effects");
            return Err(Trouble::Broken(how));
        }
        for effect in effects {
            self.run.perform(ctx, effect)?;
        }
        Ok(())
    }

    fn exchange(&mut self, call: &wire::Call) -> Result<(), String> {
        if let Some(how) = &self.broken {
            return Err(how.clone());
        }
        self.line.clear();
        self.answer.clear();
        serde_json::to_writer(&mut self.line, call).expect("a call is valid JSON");
        self.line.push(b'\n');
        self.link.exchange(&self.line, &mut self.answer)?;
        self.run.bytes += self.answer.len();
        if self.answer.len() > LINE_BYTES_MAX {
            return Err(format!(
                "the answer is longer than {} MiB",
                LINE_BYTES_MAX >> 20
            ));
        }
        if self.run.bytes > RUN_BYTES_MAX {
            return Err(format!(
                "the answers of one run have grown beyond {} MiB. Look for a message or a record \
                 that holds all data, or for an endless exchange of messages",
                RUN_BYTES_MAX >> 20
            ));
        }
        Ok(())
    }

    /// Explains an answer that is no list of effects.
    fn diagnose(&self) -> Trouble {
        let values = self.run.values.borrow();
        let items = serde_json::from_slice::<Vec<Json>>(&self.answer);
        for item in items.iter().flatten() {
            if let Err(error) = serde_json::from_value::<Effect>(item.clone()) {
                let quote = values.abbreviate(&item.to_string());
                let why = values.abbreviate(&error.to_string());
                return Trouble::InvalidEffect(format!(
                    "`{quote:.QUOTE_CHARS_MAX$}` is not valid: {why:.QUOTE_CHARS_MAX$}"
                ));
            }
        }
        let line = String::from_utf8_lossy(self.answer.trim_ascii());
        let why = items.map_or_else(|error| error.to_string(), |_| "a repeated field".to_owned());
        Trouble::Broken(format!(
            "the program printed `{line:.QUOTE_CHARS_MAX$}`, which is not a JSON list of effects \
             ({why:.QUOTE_CHARS_MAX$}). Standard output is only for answers"
        ))
    }
}

/// What the program has been told in the current run.
#[derive(Default)]
struct Run {
    requests: BTreeMap<u32, RequestId>,
    values: Rc<RefCell<Values>>,
    /// The bytes of its answers.
    bytes: usize,
}

impl Run {
    fn admit(&mut self, id: RequestId, request: Request, seed: u64) -> Event<'static> {
        let text = |value| self.values.borrow_mut().text_of(&value, seed);
        let request = match request {
            Request::Get { key } => wire::Request::Get { key },
            Request::GetLocal { key } => wire::Request::GetLocal { key },
            Request::Put {
                key,
                value,
                context,
            } => wire::Request::Put {
                key,
                value: text(value),
                context,
            },
            Request::CompareAndSet {
                key,
                expected,
                value,
            } => wire::Request::Cas {
                key,
                expected: expected.map(text),
                value: text(value),
            },
        };
        let number = host::number_of(id);
        self.requests.insert(number, id);
        Event::Request {
            id: number,
            request,
        }
    }

    fn perform(&self, ctx: &mut Context<Remote>, effect: Effect) -> Result<(), Trouble> {
        let invalid = Trouble::InvalidEffect;
        let payload = |json| Payload::new(json, &self.values).map_err(invalid);
        let readable = |text: String| self.values.borrow().abbreviate(&text);
        match effect {
            Effect::Send { to, .. } if !ctx.exists(to) => {
                return Err(invalid(format!("there is no node {to} to send to")));
            }
            Effect::Send { to, message } => ctx.send(to, payload(message)?),
            Effect::Reply { id, response } => {
                let response = self.response(response).map_err(invalid)?;
                ctx.reply(self.request(id)?, response);
            }
            Effect::SetTimer { delay, .. } if delay < 0.0 => {
                return Err(invalid(format!("a timer has the negative delay {delay}")));
            }
            Effect::SetTimer { delay, timer } => {
                let delay = Duration::from_micros((delay * 1_000.0).round() as u64);
                ctx.set_timer(delay, payload(timer)?);
            }
            Effect::Append(record) => ctx.append(payload(record)?),
            Effect::Sync => ctx.sync(),
            Effect::Note(text) => ctx.note(readable(text)),
            Effect::ReportAlive(nodes) => ctx.report_alive(nodes),
            Effect::ReportLeader { term, leader } => ctx.report_leader(term, leader),
            Effect::ReportApplied { index, id } => {
                ctx.report_applied(index, id.map(|id| self.request(id)).transpose()?);
            }
            Effect::Error(text) => return Err(Trouble::Exception(readable(text))),
        }
        Ok(())
    }

    fn request(&self, id: u32) -> Result<RequestId, Trouble> {
        let unknown = || Trouble::InvalidEffect(format!("no request of this run has the ID {id}"));
        self.requests.get(&id).copied().ok_or_else(unknown)
    }

    fn response(&self, response: wire::Response) -> Result<Response, String> {
        let value_of = |text: String| self.values.borrow().value_of(&text);
        let value = response.value.map(value_of).transpose()?;
        let values = response.values.into_iter().flatten().map(value_of);
        Ok(match response.r#type {
            ResponseType::Value => Response::Value(value),
            ResponseType::Siblings => Response::Siblings {
                values: values.collect::<Result<_, _>>()?,
                context: response.context.unwrap_or_default(),
            },
            ResponseType::Written => Response::Written,
            ResponseType::Mismatch => Response::Mismatch(value),
            ResponseType::Failed => Response::Failed,
        })
    }
}
