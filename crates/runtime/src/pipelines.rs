//! Redis commands that another thread of this process runs for a user whom it has authenticated.
//!
//! A pipeline is a connection of the front-end without a socket, so its commands get the same
//! permission checks, ordering and statistics as those of any client.
//!
//! **Invariants**
//!
//! 1. The connection is closed when all commands are answered, when the front-end ends it, or when
//!    the caller drops its receiver. A blocked command therefore ends with its caller.
//! 2. At most one piece of output waits for the caller. The rest stays in the front-end, which
//!    pauses the connection as it does for a slow client.

use std::rc::Rc;

use bytes::BytesMut;
use mds_node::front::{Caller, Layout};
use tokio::sync::{Notify, mpsc};

use super::data_loop::DataLoop;

/// Commands to run on one connection.
#[derive(Debug)]
pub struct Pipeline {
    /// Who runs them, and on which keys.
    pub caller: Caller,
    /// Complete commands, encoded in RESP.
    pub input: BytesMut,
}

/// The encoded replies of a pipeline, piece by piece. The channel closes with the connection.
pub type PipelineOutput = mpsc::Receiver<BytesMut>;

/// A pipeline, and where its output goes.
pub(super) type PipelineCall = (Pipeline, mpsc::Sender<BytesMut>);

pub(super) async fn accept_task(shared: Rc<DataLoop>, mut calls: mpsc::Receiver<PipelineCall>) {
    while let Some(call) = calls.recv().await {
        shared.spawn(pipeline_task(shared.clone(), call));
    }
}

async fn pipeline_task(shared: Rc<DataLoop>, (pipeline, caller): PipelineCall) {
    let Pipeline {
        caller: who,
        mut input,
    } = pipeline;
    shared.apply_users();
    let conn = shared.number();
    let changed = Rc::new(Notify::new());
    shared.pipelines.borrow_mut().insert(conn, changed.clone());
    shared.front.borrow_mut().open_for(conn, who);
    shared.take_commands(conn, &mut input, Layout::default());
    while !shared.front.borrow().must_close_now(conn) {
        let output = shared.front.borrow_mut().take_output(conn);
        if let Some(output) = output {
            if caller.send(output).await.is_err() {
                break;
            }
            // The output may have paused the connection, with commands left to run.
            shared.take_commands(conn, &mut input, Layout::default());
        } else if shared.front.borrow().is_idle(conn) {
            break;
        } else {
            tokio::select! {
                () = changed.notified() => {}
                () = caller.closed() => break,
            }
        }
    }
    shared.front.borrow_mut().close(conn);
    shared.pipelines.borrow_mut().remove(&conn);
    shared.schedule_flush();
}
