//! Publishers and subscribers on every node, during the faults.
//!
//! Each connection of a publisher numbers its messages, and sends some of them from scripts.
//!
//! **Invariants**
//!
//! 1. A subscriber gets the messages of one connection at most once, and in their order.
//! 2. It gets every acknowledged message that was sent after its subscription was confirmed, or it
//!    is disconnected. It gets no later message of the same connection instead.
//!
//! The manual has one exception: the last messages of a node that dies may be lost unnoticed.

use std::collections::{BTreeMap, BTreeSet};

use super::sessions::{Keyspace, Sessions};
use crate::checks::exemptions::Exemption;
use crate::random::Random;
use crate::runs::World;
use crate::workloads::redis::reply::Reply;
use crate::world::connection::ClientInput;
use crate::world::env::Env;
use crate::world::event::Event;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::feature::Feature;

const IN_ORDER: &str = "a subscriber gets messages at most once, and in order";
const COMPLETE: &str = "a subscriber gets every message, or is disconnected";

/// The number of the first of these clients, and of the first of their connections.
pub(crate) const FIRST_CLIENT: usize = 5_000;
const FIRST_SESSION: u64 = 1 << 24;

/// No other client uses this database.
const DATABASE: u8 = 10;

const SUBSCRIPTIONS: [&str; 2] = ["SUBSCRIBE news", "PSUBSCRIBE n*"];

/// It has a key, so a sequencer or a proposer runs it, often on another node.
const SCRIPT: &str = "redis.call('set',KEYS[1],'v');redis.call('publish','news',ARGV[1])";
const SCRIPT_ONE_IN: u64 = 4;

const PIPELINE_MAX: u64 = 3;
const PAUSE_NS_MAX: u64 = 300 * MILLISECOND_NS;

/// A subscriber pings this often, and so notices that its node has lost power.
const PING_EVERY_NS: u64 = 500 * MILLISECOND_NS;

/// A publisher closes its connection if a pipeline is not answered in this time.
const PATIENCE_NS: u64 = 3 * SECOND_NS;

/// After the faults, a subscriber has its messages or is disconnected within this time.
const DELIVERY_NS_MAX: u64 = 15 * SECOND_NS;

/// The connection that published a message, and its number there.
type MessageId = (u64, u64);

struct Message {
    node: usize,
    sent_ns: u64,
    is_acknowledged: bool,
}

/// What one connection of a subscriber has received.
#[derive(Default)]
struct Subscription {
    confirmed_ns: Option<u64>,
    received: BTreeSet<MessageId>,
}

impl Subscription {
    /// The number of the latest message that it has of a connection.
    fn latest(&self, publisher: u64) -> Option<u64> {
        let mut of_publisher = self.received.range((publisher, 0)..(publisher + 1, 0));
        of_publisher.next_back().map(|(_, number)| *number)
    }

    fn lacks(&self, id: MessageId, message: &Message) -> bool {
        let is_later = |confirmed_ns| confirmed_ns < message.sent_ns;
        message.is_acknowledged
            && self.confirmed_ns.is_some_and(is_later)
            && !self.received.contains(&id)
    }

    /// A message that it lacks although it has a later one of the same connection.
    fn skipped(&self, messages: &BTreeMap<MessageId, Message>) -> Option<MessageId> {
        let mut lacking = messages.iter().filter(|(id, sent)| self.lacks(**id, sent));
        let skipped = lacking.find(|(id, _)| self.latest(id.0) > Some(id.1));
        skipped.map(|(id, _)| *id)
    }
}

enum Role {
    /// The numbers of the messages that have no reply yet, and when they were sent.
    Publisher(Vec<u64>, u64),
    Subscriber(Subscription),
}

struct Client {
    node: usize,
    keyspace: Keyspace,
    session: Option<u64>,
    role: Role,
}

/// All publishers and subscribers of a run.
pub(crate) struct PubSub {
    random: Random,
    sessions: Sessions,
    clients: Vec<Client>,
    messages: BTreeMap<MessageId, Message>,
    is_publishing: bool,
}

impl PubSub {
    pub(crate) fn new(random: &Random) -> PubSub {
        PubSub {
            random: random.part("pubsub", 0),
            sessions: Sessions::numbered_from(FIRST_SESSION),
            clients: Vec::new(),
            messages: BTreeMap::new(),
            is_publishing: true,
        }
    }

    /// Starts a subscriber and a publisher on each of the first so many nodes.
    pub(crate) fn start(&mut self, nodes: usize, env: &mut Env) {
        let mut keyspaces = Vec::from_iter(env.has(Feature::ClusterPort).then_some(None));
        keyspaces.extend(env.has(Feature::SinglePort).then_some(Some(DATABASE)));
        for node in 0..nodes {
            let subscriber = Role::Subscriber(Subscription::default());
            for role in [subscriber, Role::Publisher(Vec::new(), 0)] {
                let client = FIRST_CLIENT + self.clients.len();
                env.after(0, Event::RedisClient(client, ClientInput::Wake));
                self.clients.push(Client {
                    node,
                    keyspace: keyspaces[self.random.index(keyspaces.len())],
                    session: None,
                    role,
                });
            }
        }
    }

    pub(crate) fn on_input(&mut self, client: usize, input: &ClientInput, env: &mut Env) {
        let index = client - FIRST_CLIENT;
        if index >= self.clients.len() {
            return;
        }
        self.sessions.on_input(input);
        if let Some(session) = self.clients[index].session {
            for reply in self.sessions.take_replies(session) {
                self.on_reply(index, session, &reply, env);
            }
            if self.sessions.replies(session).is_none() {
                self.disconnect(index, env);
            }
        }
        if matches!(input, ClientInput::Wake) {
            let pause_ns = self.wake(index, env);
            env.after(pause_ns, Event::RedisClient(client, ClientInput::Wake));
        }
    }

    fn disconnect(&mut self, index: usize, env: &mut Env) {
        let client = &mut self.clients[index];
        if let Some(session) = client.session.take() {
            self.sessions.close(session, env);
        }
        match &mut client.role {
            Role::Publisher(awaited, _) => awaited.clear(),
            Role::Subscriber(subscription) => {
                let ended = std::mem::take(subscription);
                if ended.confirmed_ns.is_some() {
                    env.line(|| format!("the subscriber of node {} is closed", client.node + 1));
                    env.reached.count("subscriber disconnected");
                }
                check_none_skipped(&ended, &self.messages, client.node, env);
            }
        }
    }

    /// Returns the pause until the client's next step.
    fn wake(&mut self, index: usize, env: &mut Env) -> u64 {
        let client = &mut self.clients[index];
        let is_new = client.session.is_none();
        let open = || (self.sessions).open(FIRST_CLIENT + index, client.node, client.keyspace, env);
        let session = *client.session.get_or_insert_with(open);
        let Role::Publisher(awaited, sent_ns) = &mut client.role else {
            let subscribe = SUBSCRIPTIONS[self.random.index(SUBSCRIPTIONS.len())];
            let command = if is_new { subscribe } else { "PING" };
            self.sessions.send(session, &[command], env);
            return PING_EVERY_NS;
        };
        if awaited.is_empty() && self.is_publishing {
            *sent_ns = env.now_ns;
            let mut commands = Vec::new();
            for _ in 0..self.random.between(1, PIPELINE_MAX) {
                let number = self.messages.len() as u64;
                let message = Message {
                    node: client.node,
                    sent_ns: env.now_ns,
                    is_acknowledged: false,
                };
                self.messages.insert((session, number), message);
                awaited.push(number);
                if self.random.below(SCRIPT_ONE_IN) == 0 {
                    commands.push(format!("EVAL {SCRIPT} 1 news-{index} {session}:{number}"));
                } else {
                    commands.push(format!("PUBLISH news {session}:{number}"));
                }
            }
            self.sessions.send(session, &commands, env);
        } else if !awaited.is_empty() && env.now_ns > *sent_ns + PATIENCE_NS {
            self.disconnect(index, env);
        }
        self.random.below(PAUSE_NS_MAX)
    }

    fn on_reply(&mut self, index: usize, session: u64, reply: &Reply, env: &mut Env) {
        let client = &mut self.clients[index];
        let node = client.node + 1;
        if client.session != Some(session) {
            return;
        }
        match (&mut client.role, reply) {
            // The command may still take effect, so later ones of this connection have no order.
            (_, Reply::Error(error)) => {
                env.line(|| format!("a pub/sub client of node {node} gets {error}"));
                self.disconnect(index, env);
            }
            (Role::Publisher(awaited, _), _) if !awaited.is_empty() => {
                let id = (session, awaited.remove(0));
                env.line(|| format!("node {node} has published {id:?}"));
                (self.messages.entry(id)).and_modify(|message| message.is_acknowledged = true);
            }
            (Role::Subscriber(subscription), Reply::Array(parts)) => match parts.last() {
                Some(Reply::Integer(_)) => subscription.confirmed_ns = Some(env.now_ns),
                Some(Reply::Text(text)) if let Some(id) = parse(text) => {
                    env.line(|| format!("the subscriber of node {node} gets {id:?}"));
                    env.reached.count("message received");
                    let is_repeated = subscription.received.contains(&id);
                    let is_late = subscription.latest(id.0) > Some(id.1);
                    let sent = self.messages.get(&id);
                    if is_repeated || sent.is_none_or(|sent| is_late && sent.is_acknowledged) {
                        env.violated(IN_ORDER, format!("message {id:?} on node {node}"));
                    }
                    subscription.received.insert(id);
                }
                _ => {}
            },
            _ => {}
        }
    }

    /// The subscriptions that are open, with their nodes.
    fn subscriptions(&self) -> impl Iterator<Item = (usize, &Subscription)> {
        self.clients.iter().filter_map(|client| match &client.role {
            Role::Subscriber(subscription) => Some((client.node, subscription)),
            Role::Publisher(..) => None,
        })
    }
}

fn parse(text: &str) -> Option<MessageId> {
    let (session, number) = text.split_once(':')?;
    Some((session.parse().ok()?, number.parse().ok()?))
}

fn check_none_skipped(
    subscription: &Subscription,
    messages: &BTreeMap<MessageId, Message>,
    node: usize,
    env: &mut Env,
) {
    if let Some(id) = subscription.skipped(messages) {
        let detail = format!("node {} has skipped message {id:?}", node + 1);
        env.violated(COMPLETE, detail);
    }
}

/// A message that an open subscription lacks, and whose node has not died since.
fn undelivered(world: &World) -> Option<String> {
    let pubsub = &world.pubsub;
    let has_survived = |message: &Message| {
        let died_ns = world.env.deaths_ns.get(&message.node);
        let has_died = died_ns.is_some_and(|died_ns| *died_ns >= message.sent_ns);
        let exemptions = &world.env.watch.exemptions;
        !exemptions.grant_if(Exemption::PublisherDied, has_died)
    };
    pubsub.subscriptions().find_map(|(node, subscription)| {
        let mut messages = pubsub.messages.iter();
        let (id, _) =
            messages.find(|(id, sent)| subscription.lacks(**id, sent) && has_survived(sent))?;
        Some(format!("node {} lacks message {id:?}", node + 1))
    })
}

/// The faults have ended. The publishers stop, and the subscribers leave when they have everything.
pub(crate) fn check_delivered(world: &mut World) {
    world.pubsub.is_publishing = false;
    world.probes.context = "the faults have ended".to_owned();
    world.await_no_defect(DELIVERY_NS_MAX, COMPLETE, undelivered);
    for index in 0..world.pubsub.clients.len() {
        if let Role::Subscriber(subscription) = &mut world.pubsub.clients[index].role {
            let ended = std::mem::take(subscription);
            let node = world.pubsub.clients[index].node;
            check_none_skipped(&ended, &world.pubsub.messages, node, &mut world.env);
        }
        world.pubsub.disconnect(index, &mut world.env);
    }
    world.pubsub.clients.clear();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledged_message_after_the_subscription_counts_as_skipped() {
        let skipped = |sent_ns, is_acknowledged, received: &[MessageId]| {
            let message = Message {
                node: 0,
                sent_ns,
                is_acknowledged,
            };
            let subscription = Subscription {
                confirmed_ns: Some(10),
                received: received.iter().copied().collect(),
            };
            subscription.skipped(&BTreeMap::from([((7, 1), message)]))
        };
        assert_eq!(skipped(11, true, &[(7, 2)]), Some((7, 1)));
        assert_eq!(skipped(11, true, &[(7, 1), (7, 2)]), None);
        assert_eq!(skipped(11, true, &[(7, 0), (8, 2)]), None);
        assert_eq!(skipped(9, true, &[(7, 2)]), None);
        assert_eq!(skipped(11, false, &[(7, 2)]), None);
    }
}
