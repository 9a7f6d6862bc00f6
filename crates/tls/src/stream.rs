//! Connections for tasks: plain, or encrypted.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::keyring::NODE_NAME;
use crate::{Session, explained, handshake_turn, is_hello, subject};

/// A connection.
#[derive(Debug)]
pub enum Stream {
    /// Anybody on the way can read it.
    Plain(TcpStream),
    /// Nobody can.
    Encrypted(Box<TlsStream<TcpStream>>),
}

/// Takes a connection that was dialled: encrypted if the other side begins so and there is a
/// configuration for it.
///
/// # Errors
/// If the other side goes away, does not keep to the protocol, or speaks plainly where it may not.
pub async fn accept(
    stream: TcpStream,
    config: Option<Arc<ServerConfig>>,
    may_be_plain: bool,
) -> io::Result<Stream> {
    let Some(config) = config else {
        return Ok(Stream::Plain(stream));
    };
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if is_hello(first[0]) {
        handshake_turn().await;
        let accepted = TlsAcceptor::from(config).accept(stream).await;
        let accepted = accepted.map_err(explained)?;
        return Ok(Stream::Encrypted(Box::new(accepted.into())));
    }
    match may_be_plain {
        true => Ok(Stream::Plain(stream)),
        false => Err(io::Error::other("the other side must use TLS")),
    }
}

/// Encrypts a connection to another node.
///
/// # Errors
/// If the other side is no node of the same authority, or goes away.
pub async fn connect(stream: TcpStream, config: Arc<ClientConfig>) -> io::Result<Stream> {
    let name = ServerName::try_from(NODE_NAME).map_err(io::Error::other)?;
    let connected = TlsConnector::from(config).connect(name, stream).await;
    let connected = connected.map_err(explained)?;
    Ok(Stream::Encrypted(Box::new(connected.into())))
}

impl Stream {
    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(stream) => stream,
            Stream::Encrypted(stream) => stream.get_ref().0,
        }
    }

    /// Whom the certificate names that the other side has shown.
    pub fn subject(&self) -> Option<String> {
        let Stream::Encrypted(stream) = self else {
            return None;
        };
        let shown = stream.get_ref().1.peer_certificates()?;
        subject::common_name(shown.first()?)
    }

    /// The socket, and what encrypts it: for whoever drives it in turns.
    pub fn into_parts(self) -> (TcpStream, Option<Session>) {
        match self {
            Stream::Plain(stream) => (stream, None),
            Stream::Encrypted(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (stream, connection) = stream.into_inner();
                    (stream, Some(Session::of(connection)))
                }
                TlsStream::Server(stream) => {
                    let (stream, connection) = stream.into_inner();
                    (stream, Some(Session::of(connection)))
                }
            },
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Stream::Encrypted(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Stream::Encrypted(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Stream::Encrypted(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Stream::Encrypted(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::keyring::tests::Authority;
    use crate::{Files, Keyring};

    /// What a node with `accepting` hears of one with `dialling`; none: they do not come together.
    async fn talk(accepting: &Files, dialling: &Files) -> Option<Vec<u8>> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let dialling = Keyring::open(dialling.clone()).unwrap().to_nodes().unwrap();
        let dial = async move {
            let stream = TcpStream::connect(addr).await.unwrap();
            let mut stream = connect(stream, dialling).await.ok()?;
            stream.write_all(b"hello").await.ok()?;
            stream.shutdown().await.ok()
        };
        let accepting = Keyring::open(accepting.clone()).unwrap().for_nodes();
        let hear = async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = accept(stream, accepting, false).await.ok()?;
            let mut heard = Vec::new();
            stream.read_to_end(&mut heard).await.ok()?;
            Some(heard)
        };
        let (_, heard) = tokio::join!(dial, hear);
        heard
    }

    #[tokio::test]
    async fn only_nodes_of_the_same_authority_come_together() {
        let (ours, theirs) = (Authority::new(), Authority::new());
        let one = ours.sign("one", &["localhost", NODE_NAME]);
        let other = ours.sign("other", &[NODE_NAME]);
        let client = ours.sign("client", &["localhost"]);
        let stranger = theirs.sign("stranger", &[NODE_NAME]);
        assert_eq!(talk(&one, &other).await.as_deref(), Some(&b"hello"[..]));
        assert_eq!(talk(&one, &client).await, None, "a client is no node");
        assert_eq!(talk(&client, &one).await, None, "nor is it dialled as one");
        assert_eq!(talk(&one, &stranger).await, None);
        assert_eq!(talk(&stranger, &one).await, None);
    }

    /// As where a certificate was forgotten, or a clock is wrong.
    #[tokio::test]
    async fn it_is_said_that_a_certificate_does_not_hold_now() {
        let authority = Authority::new();
        let good = authority.sign("good", &[NODE_NAME]);
        for (years, expected) in [
            ((1990, 2000), "certificate expired"),
            ((3000, 4000), "certificate not valid yet"),
        ] {
            let other = authority.sign_for("other", &[NODE_NAME], years);
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap();
            let dialling = Keyring::open(good.clone()).unwrap().to_nodes().unwrap();
            let accepting = Keyring::open(other).unwrap().for_nodes();
            let dial = async { connect(TcpStream::connect(addr).await.unwrap(), dialling).await };
            let accept = async {
                let (stream, _) = listener.accept().await.unwrap();
                accept(stream, accepting, false).await
            };
            let (dialled, _) = tokio::join!(dial, accept);
            let error = dialled.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn plain_words_are_let_in_where_they_may_be() {
        let authority = Authority::new();
        let keyring = Keyring::open(authority.sign("one", &[NODE_NAME])).unwrap();
        for may_be_plain in [true, false] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap();
            let mut dialled = TcpStream::connect(addr).await.unwrap();
            dialled.write_all(b"PING\r\n").await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let accepted = accept(stream, Some(keyring.for_clients()), may_be_plain).await;
            assert_eq!(accepted.is_ok(), may_be_plain);
        }
    }
}
