//! The first words on a connection between nodes.
//!
//! The dialling node says who it is and whom it means to reach ([`Hello`]); the other side checks
//! that against what Raft's log says and answers with a welcome or with the reason why not. So a
//! foreign cluster, a cloned directory, an old address that now belongs to another node, or a
//! client that took the wrong port is turned away before it can do harm, and hears why.
//!
//! Only what is said stands here, and how long one waits; sockets are for the shell.

use std::time::Duration;

use mds_cluster::hello::{HELLO_BYTES, Hello, PROTOCOL_VERSION, check_hello};
use mds_cluster::{ClusterView, HelloRefusal};
use mds_types::{ClusterConfig, ClusterId, IncarnationId, NodeId};

use crate::wire::WireError;

/// A handshake that takes longer is given up.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes of a refusal's reason, at most.
const REASON_BYTES_MAX: usize = 512;

/// A first frame (hello, or the answer to it) that says it is longer is not read: its sender
/// is no node. Room for what later protocol versions may add.
pub const FIRST_FRAME_BYTES_MAX: usize = 1024;
const _: () = assert!(HELLO_BYTES < FIRST_FRAME_BYTES_MAX);
const _: () = assert!(1 + REASON_BYTES_MAX < FIRST_FRAME_BYTES_MAX);

/// What a connection between nodes is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Channel {
    /// Requests to replicas, and their answers.
    Data = 1,
    /// Raft and control messages, one way. Each message is checked by itself, so that a node that
    /// is not part of the cluster yet can be invited.
    Control = 2,
}

/// What this node says of itself in every handshake.
#[derive(Clone, Debug)]
pub struct HelloMaker {
    /// Its data directory.
    pub incarnation: IncarnationId,
    /// Drawn at its start.
    pub boot_nonce: u64,
}

impl HelloMaker {
    /// For control messages. Who is not known to be of this cluster may be of the one that it was
    /// formed anew from, and has to hear that: so nothing is said of the cluster on the way. Each
    /// message says whom it is for.
    pub fn control_hello(&self, view: &ClusterView, to: NodeId) -> Hello {
        let peer = view.peers.get(&to);
        let cluster = match peer.is_some_and(|peer| peer.cluster == view.cluster) {
            true => view.cluster,
            false => ClusterId::NONE,
        };
        Hello {
            cluster,
            ..self.hello(view, to, Channel::Control)
        }
    }

    /// For what members say to each other.
    pub fn hello(&self, view: &ClusterView, to: NodeId, channel: Channel) -> Hello {
        Hello {
            protocol: PROTOCOL_VERSION,
            channel: channel as u8,
            cluster: view.cluster,
            from: view.me,
            incarnation: self.incarnation,
            boot: view.my_boot,
            nonce: self.boot_nonce,
            to,
            fingerprint: view.config.as_ref().map_or(0, ClusterConfig::fingerprint),
        }
    }
}

/// Whether a hello is good enough for the channel it asks for.
///
/// # Errors
/// Why it is not.
pub fn check(view: &ClusterView, hello: &[u8]) -> Result<(Channel, Hello), HelloRefusal> {
    let hello = Hello::decode(hello)?;
    let channel = match hello.channel {
        c if c == Channel::Data as u8 => Channel::Data,
        c if c == Channel::Control as u8 => Channel::Control,
        _ => return Err(HelloRefusal::Malformed),
    };
    match channel {
        Channel::Data => check_hello(view, &hello)?,
        // One of both may not be part of a cluster yet, or of the one that the other's was formed
        // anew from; any other two clusters have nothing to say to each other.
        Channel::Control => {
            let (theirs, ours) = (hello.cluster, view.cluster);
            let are_strangers = theirs.lineage() != ours.lineage();
            if !theirs.is_none() && !ours.is_none() && are_strangers {
                let from = hello.from;
                return Err(HelloRefusal::Cluster { from, theirs, ours });
            }
        }
    }
    Ok((channel, hello))
}

/// The answer to a hello.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// What follows is read.
    Welcome,
    /// Nothing more is read: why.
    Refused(String),
}

/// First byte of an answer.
const WELCOME: u8 = 1;
const REFUSED: u8 = 0;

impl Answer {
    /// The answer to a hello that was checked.
    pub fn to<T>(checked: &Result<T, HelloRefusal>) -> Answer {
        match checked {
            Ok(_) => Answer::Welcome,
            Err(refusal) => Answer::Refused(refusal.to_string()),
        }
    }

    /// The bytes of a frame's payload.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Answer::Welcome => vec![WELCOME],
            Answer::Refused(reason) => {
                let reason = reason.bytes().take(REASON_BYTES_MAX);
                std::iter::once(REFUSED).chain(reason).collect()
            }
        }
    }

    /// Reads those bytes.
    ///
    /// # Errors
    /// If there are none.
    pub fn decode(payload: &[u8]) -> Result<Answer, WireError> {
        match payload.split_first() {
            Some((&WELCOME, _)) => Ok(Answer::Welcome),
            Some((_, reason)) => {
                let reason = String::from_utf8_lossy(reason).into_owned();
                Ok(Answer::Refused(reason))
            }
            None => Err(WireError::Length(0)),
        }
    }
}

/// Pauses between tries to reach a peer: each as long as the two before it, within bounds.
#[derive(Debug, Default)]
pub struct Pauses {
    last: Duration,
}

impl Pauses {
    const MIN: Duration = Duration::from_millis(20);
    const MAX: Duration = Duration::from_millis(500);

    /// The peer was reached: the next pause is short again.
    pub fn reset(&mut self) {
        self.last = Duration::ZERO;
    }

    /// How long to wait before the next try.
    pub fn next_pause(&mut self) -> Duration {
        self.last = (self.last * 2).clamp(Self::MIN, Self::MAX);
        self.last
    }
}

#[cfg(test)]
mod tests {
    use mds_types::MemberInfo;

    use super::*;

    const ME: NodeId = NodeId(1);

    fn view(me: NodeId, cluster: ClusterId) -> ClusterView {
        let mut view = ClusterView::unborn(me, MemberInfo::default(), 1);
        view.cluster = cluster;
        view
    }

    fn hello(cluster: u128, channel: Channel) -> Hello {
        let maker = HelloMaker {
            incarnation: IncarnationId(2),
            boot_nonce: 9,
        };
        maker.hello(&view(NodeId(2), ClusterId(cluster)), ME, channel)
    }

    #[test]
    fn clusters_do_not_mix() {
        for (theirs, ours, is_welcome) in [(7, 7, true), (7, 0, true), (0, 7, true), (7, 8, false)]
        {
            let hello = hello(theirs, Channel::Control);
            let checked = check(&view(ME, ClusterId(ours)), &hello.encode());
            assert_eq!(
                checked.is_ok(),
                is_welcome,
                "{theirs} at {ours}: {checked:?}"
            );
        }
        // Data is for members only.
        let data = hello(7, Channel::Data);
        assert!(check(&view(ME, ClusterId(7)), &data.encode()).is_err());
    }

    #[test]
    fn an_answer_is_a_byte_and_for_a_refusal_its_reason() {
        let refused = Answer::Refused("no".to_owned());
        for (answer, bytes) in [(Answer::Welcome, &b"\x01"[..]), (refused, b"\x00no")] {
            assert_eq!(answer.encode(), bytes);
            assert_eq!(Answer::decode(bytes), Ok(answer));
        }
        assert!(Answer::decode(b"").is_err());
        let long = Answer::Refused("x".repeat(2 * REASON_BYTES_MAX));
        assert!(long.encode().len() < FIRST_FRAME_BYTES_MAX);
    }

    #[test]
    fn pauses_grow_up_to_a_bound_until_the_peer_is_reached() {
        let mut pauses = Pauses::default();
        let mut next = |count: usize| {
            let next = std::iter::repeat_with(|| pauses.next_pause().as_millis());
            next.take(count).collect::<Vec<_>>()
        };
        assert_eq!(next(7), [20, 40, 80, 160, 320, 500, 500]);
        pauses.reset();
        assert_eq!(pauses.next_pause(), Pauses::MIN);
    }
}
