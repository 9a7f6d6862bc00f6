//! Stage 9: membership by SWIM. Each node probes one other per period, and every message carries
//! the sender's view.
//!
//! **Invariants**
//!
//! 1. Of two rumours about a node, the greater wins. So views converge, in any order of messages.
//! 2. Only a node itself raises its incarnation, and so refutes that it is suspected or dead.
//! 3. A node is declared dead only after helpers have failed to reach it too, and it has had time
//!    to refute the suspicion.
//!
//! It assumes a small cluster. A large one would send only the recent changes of a view.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_stages::{Context, Node, NodeId, Request, RequestId, Response, hash};

const PERIOD: Duration = Duration::from_millis(250);
const DIRECT_TIMEOUT: Duration = Duration::from_millis(50);
const SUSPICION_TIMEOUT: Duration = Duration::from_millis(2_500);
const HELPERS: usize = 3;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Health {
    #[default]
    Alive,
    Suspect,
    Dead,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Rumour {
    incarnation: u64,
    health: Health,
}

type View = BTreeMap<NodeId, Rumour>;

#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct Probe {
    origin: NodeId,
    target: NodeId,
}

/// A node that is neither the origin nor the target of the probe is a helper, and passes it on.
#[derive(Clone, Hash, Debug)]
pub(crate) enum Message {
    Ping(Probe, View),
    Ack(Probe, View),
}

#[derive(Clone, Debug)]
pub(crate) enum Timer {
    Period,
    AskHelpers,
    Condemn(NodeId, Rumour),
}

pub(crate) struct Member {
    view: View,
    /// The probe of this period, until it is answered.
    probe: Option<Probe>,
}

impl Node for Member {
    type Message = Message;
    type Timer = Timer;
    type Record = ();

    fn start(ctx: &mut Context<Self>, _log: Vec<()>) -> Self {
        let view = ctx
            .members()
            .into_iter()
            .map(|node| (node, Rumour::default()));
        let mut member = Member {
            view: view.collect(),
            probe: None,
        };
        ctx.report_alive(member.living());
        member.begin_period(ctx);
        member
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, _request: Request) {
        ctx.reply(id, Response::Failed);
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Message) {
        let (Message::Ping(probe, theirs) | Message::Ack(probe, theirs)) = &message;
        for (&node, &rumour) in theirs {
            self.learn(ctx, node, rumour);
        }
        let probe = *probe;
        let view = self.view.clone();
        match message {
            Message::Ping(..) if probe.target == ctx.id() => {
                ctx.send(from, Message::Ack(probe, view))
            }
            Message::Ping(..) => ctx.send(probe.target, Message::Ping(probe, view)),
            Message::Ack(..) if probe.origin == ctx.id() => {
                self.probe.take_if(|open| open.target == probe.target);
            }
            Message::Ack(..) => ctx.send(probe.origin, Message::Ack(probe, view)),
        }
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>, timer: Timer) {
        match timer {
            Timer::Period => self.begin_period(ctx),
            Timer::AskHelpers => self.ask_helpers(ctx),
            Timer::Condemn(node, mut rumour) => {
                rumour.health = Health::Dead;
                self.learn(ctx, node, rumour);
            }
        }
    }
}

impl Member {
    fn living(&self) -> Vec<NodeId> {
        let living = self
            .view
            .iter()
            .filter(|(_, rumour)| rumour.health != Health::Dead);
        living.map(|(node, _)| *node).collect()
    }

    fn begin_period(&mut self, ctx: &mut Context<Self>) {
        ctx.set_timer(PERIOD, Timer::Period);
        if let Some(unanswered) = self.probe.take() {
            let mut rumour = self.view[&unanswered.target];
            rumour.health = Health::Suspect;
            self.learn(ctx, unanswered.target, rumour);
            // The suspect should be the first to hear of it.
            ctx.send(
                unanswered.target,
                Message::Ping(unanswered, self.view.clone()),
            );
        }
        let origin = ctx.id();
        let mut others = self.living();
        others.retain(|&node| node != origin);
        if others.is_empty() {
            return;
        }
        // With a common distance, each node is probed in each period. Chance could spare one long.
        let period = ctx.now().as_millis() / PERIOD.as_millis();
        let distance = (hash(&period) % others.len() as u64) as usize;
        let successor = others.partition_point(|&node| node < origin);
        let target = others[(successor + distance) % others.len()];
        let probe = Probe { origin, target };
        self.probe = Some(probe);
        ctx.send(target, Message::Ping(probe, self.view.clone()));
        ctx.set_timer(DIRECT_TIMEOUT, Timer::AskHelpers);
    }

    fn ask_helpers(&self, ctx: &mut Context<Self>) {
        let Some(probe) = self.probe else {
            return;
        };
        let mut others = self.living();
        others.retain(|&node| node != probe.origin && node != probe.target);
        for _ in 0..HELPERS.min(others.len()) {
            let helper = others.swap_remove(ctx.random(others.len() as u64) as usize);
            ctx.send(helper, Message::Ping(probe, self.view.clone()));
        }
    }

    fn learn(&mut self, ctx: &mut Context<Self>, node: NodeId, mut rumour: Rumour) {
        if self.view.get(&node) >= Some(&rumour) {
            return;
        }
        if node == ctx.id() {
            rumour.incarnation += 1;
            rumour.health = Health::Alive;
        }
        if rumour.health == Health::Suspect {
            ctx.set_timer(SUSPICION_TIMEOUT, Timer::Condemn(node, rumour));
        }
        self.view.insert(node, rumour);
        ctx.report_alive(self.living());
    }
}
