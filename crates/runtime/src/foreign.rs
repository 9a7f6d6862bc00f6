//! Contacts with nodes of other clusters. They show that a member has lost its data directory, and
//! that a new node runs at its address.

use bytes::BytesMut;
use mds_cluster::hello::Hello;
use mds_node::handshake::{Channel, FIRST_FRAME_BYTES_MAX};
use mds_node::wire;
use mds_tls::NODE_NAME;
use tokio::net::TcpStream;

/// Whether a connection begins like that of a node, and unlike that of a browser or a port scanner.
/// Anybody can imitate this: with another token, the TLS handshake ends before the caller has shown
/// a certificate.
pub async fn begins_like_a_node(stream: &TcpStream) -> bool {
    let mut first = [0; FIRST_FRAME_BYTES_MAX];
    let len = stream.peek(&mut first).await.unwrap_or(0);
    let (first, name) = (&first[..len], NODE_NAME.as_bytes());
    // A ClientHello has the server name in plain text.
    let has_name = first.windows(name.len()).any(|bytes| bytes == name);
    let is_whole = |length: &[u8; 4]| (u32::from_le_bytes(*length) as usize) < len;
    let frame = || wire::next_frame(&mut BytesMut::from(first)).ok().flatten();
    has_name
        || first.first_chunk().is_some_and(is_whole) && frame().is_some_and(|it| asks_for_data(&it))
}

/// Whether this is a hello for a data connection, which members open only to other members.
pub(super) fn asks_for_data(frame: &[u8]) -> bool {
    Hello::decode(frame).is_ok_and(|hello| hello.channel == Channel::Data as u8)
}
