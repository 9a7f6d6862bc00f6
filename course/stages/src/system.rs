//! Hides the type of a [`Node`] from the simulator.
//!
//! Generic code is compiled in the crate that uses it. Since only this adapter and [`Context`] are
//! generic, an edit of a student's file does not compile the simulator again.

use std::any::Any;
use std::fmt::Debug;
use std::rc::Rc;

use crate::node::{Context, Node};
use crate::sim::call::{Call, Input};

/// A message, a timer or a record of any node type.
pub(crate) trait Payload: Any + Debug {}

impl<T: Any + Debug> Payload for T {}

/// A running node of any type.
pub(crate) trait Process {
    fn handle(&mut self, call: &mut Call, input: Input);
}

type Start = fn(&mut Call, &[Rc<dyn Payload>]) -> Box<dyn Process>;

/// A database design with a name. One program can have several, and compare them in a sweep.
#[derive(Clone, Copy)]
pub struct System {
    pub(crate) name: &'static str,
    pub(crate) start: Start,
    pub(crate) stages: &'static [usize],
}

impl System {
    /// The system whose nodes have the type `N`.
    pub const fn of<N: Node>(name: &'static str) -> System {
        let start = start::<N>;
        System {
            name,
            start,
            stages: &[],
        }
    }

    /// Makes `check` judge this system in these stages, and not the program's first system.
    pub const fn for_stages(self, stages: &'static [usize]) -> System {
        System { stages, ..self }
    }

    /// The system of this name, or the first if there is no name.
    pub(crate) fn find(systems: &[System], name: Option<&str>) -> Result<System, String> {
        let is_meant = |system: &&System| name.is_none_or(|name| name == system.name);
        systems.iter().find(is_meant).copied().ok_or_else(|| {
            let names: Vec<&str> = systems.iter().map(|system| system.name).collect();
            format!("no such system; this program has: {}", names.join(", "))
        })
    }
}

fn start<N: Node>(call: &mut Call, log: &[Rc<dyn Payload>]) -> Box<dyn Process> {
    let log = log.iter().map(|record| downcast(&**record)).collect();
    Box::new(N::start(&mut Context::new(call), log))
}

impl<N: Node> Process for N {
    fn handle(&mut self, call: &mut Call, input: Input) {
        let ctx = &mut Context::new(call);
        match input {
            Input::Request { id, request } => self.on_request(ctx, id, request),
            Input::Message { from, message } => self.on_message(ctx, from, downcast(&*message)),
            Input::Timer(timer) => self.on_timer(ctx, downcast(&*timer)),
        }
    }
}

fn downcast<T: Any + Clone>(payload: &dyn Payload) -> T {
    let payload: &dyn Any = payload;
    let typed = payload.downcast_ref::<T>();
    typed.expect("all nodes of a run have one type").clone()
}
