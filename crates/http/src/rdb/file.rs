//! Sends an RDB file while a thread writes it.
//!
//! That thread may read for minutes without output, as among tombstones or the pages of an index. A
//! replica gives up after a minute of silence. So the last piece is held back, and while no other
//! follows, one byte of it is sent each second. Before the first piece, an empty line does that.

use std::io::{self, Write};
use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use mds_transfer::Result;
use mds_transfer::rdb::{Layout, Streamed};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::snapshots::stopped;
use super::{PIECE_BYTES, Pieces};

/// How often a client that waits gets a byte. That also shows whether it is still there.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

/// The pieces that the thread may be ahead of the client.
const PIECES_AHEAD_MAX: usize = 8;

/// The output of the thread.
pub(super) struct Pipe(Pieces);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Pieces are of equal length, so that the one that is held back is not a short rest.
        let length = bytes.len() / bytes.len().div_ceil(PIECE_BYTES).max(1);
        let sent = self.0.blocking_send(bytes[..length].into());
        sent.map_err(|_| io::Error::other(stopped()))?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs the first pass on a thread, and sends empty lines meanwhile.
pub(super) async fn measure<T: Send + 'static>(
    pieces: &Pieces,
    pass: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let mut measured = pin!(spawn_blocking(pass));
    loop {
        match timeout(KEEPALIVE_EVERY, &mut measured).await {
            Ok(measured) => return measured.map_err(|_| stopped())?,
            Err(_) => drop(pieces.try_send("\n".into())),
        }
    }
}

/// Runs the second pass on a thread, and sends `$LENGTH` and the file.
pub(super) async fn send<T: Send + 'static>(
    pieces: &Pieces,
    layout: Layout,
    pass: impl FnOnce(Streamed<Pipe>) -> Result<T> + Send + 'static,
) -> Result<T> {
    let file_bytes = layout.file_bytes();
    let (pipe, written) = mpsc::channel(PIECES_AHEAD_MAX);
    let writer = spawn_blocking(move || pass(Streamed::new(layout, Pipe(pipe))));
    forward(written, file_bytes, pieces).await?;
    writer.await.map_err(|_| stopped())?
}

async fn forward(
    mut written: mpsc::Receiver<BytesMut>,
    file_bytes: u64,
    pieces: &Pieces,
) -> Result<()> {
    let mut held = BytesMut::from(&format!("${file_bytes}\r\n")[..]);
    let mut has_begun = false;
    loop {
        let piece = match timeout(KEEPALIVE_EVERY, written.recv()).await {
            Ok(Some(next)) => {
                has_begun = true;
                std::mem::replace(&mut held, next)
            }
            Ok(None) => return pieces.send(held).await.map_err(|_| stopped()),
            Err(_) if !has_begun => "\n".into(),
            Err(_) if held.len() > 1 => held.split_to(1),
            Err(_) => continue,
        };
        pieces.send(piece).await.map_err(|_| stopped())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_client_hears_something_while_the_writer_is_silent() {
        let (pipe, written) = mpsc::channel(1);
        let (pieces, mut client) = mpsc::channel(1);
        tokio::spawn(async move { forward(written, 6, &pieces).await });
        assert_eq!(client.recv().await.unwrap(), "\n");
        pipe.send("abcd".into()).await.unwrap();
        for expected in ["$6\r\n", "a", "b"] {
            assert_eq!(client.recv().await.unwrap(), expected);
        }
        pipe.send("ef".into()).await.unwrap();
        drop(pipe);
        for expected in ["cd", "ef"] {
            assert_eq!(client.recv().await.unwrap(), expected);
        }
    }
}
