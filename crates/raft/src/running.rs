//! A running Raft, and all that is asked of it.
//!
//! openraft is generic, and takes longer to compile than all other code of the control plane. Here
//! it is compiled once for everybody: each call is a boxed future, so none of it is compiled again
//! where the call is made. The tests of this crate run no Raft, and are built without this file.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use mds_types::NodeId;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Config, ConfigError, EmptyNode, RaftMetrics};
use openraft_rt::WatchReceiver;

use crate::state::Command;
use crate::{LogStore, Machine, Net, RaftReply, RaftRpc, Snapshot, TypeConfig};

/// What a call comes to, in time.
pub type Outcome<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// What became of a change that was put to the log.
pub type Written =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// A handle of a running Raft. Every call belongs inside its executor.
#[derive(Clone)]
pub struct Raft(openraft::Raft<TypeConfig, Machine>);

impl Raft {
    /// Starts Raft on a log and what was applied of it.
    pub fn start(
        me: NodeId,
        config: Arc<Config>,
        net: Net,
        log: LogStore,
        machine: Machine,
    ) -> Outcome<Result<Raft, RaftError<TypeConfig, ConfigError>>> {
        Box::pin(async move {
            let raft = openraft::Raft::new(me, config, net, log, machine).await?;
            Ok(Raft(raft))
        })
    }

    /// Gives a new cluster's Raft its first configuration.
    pub fn initialize(
        &self,
        voters: BTreeMap<NodeId, EmptyNode>,
    ) -> Outcome<Result<(), RaftError<TypeConfig, InitializeError<TypeConfig>>>> {
        let raft = self.0.clone();
        Box::pin(async move { raft.initialize(voters).await })
    }

    /// Has a command agreed on, if this node leads.
    pub fn propose(&self, command: Command) -> Outcome<Written> {
        let raft = self.0.clone();
        Box::pin(async move { raft.client_write(command).await })
    }

    /// Changes who takes part. Voters that are replaced go on as learners.
    pub fn change_members(&self, change: ChangeMembers<NodeId, EmptyNode>) -> Outcome<Written> {
        let raft = self.0.clone();
        Box::pin(async move { raft.change_membership(change, true).await })
    }

    /// Answers another node's question.
    pub fn answer(&self, rpc: RaftRpc) -> Outcome<RaftReply> {
        let raft = self.0.clone();
        Box::pin(async move { answer(&raft, rpc).await })
    }

    /// Looks at how it stands.
    pub fn metrics<R>(&self, look: impl FnOnce(&RaftMetrics<TypeConfig>) -> R) -> R {
        let metrics = self.0.metrics();
        let metrics = metrics.borrow_watched();
        look(&metrics)
    }
}

async fn answer(raft: &openraft::Raft<TypeConfig, Machine>, rpc: RaftRpc) -> RaftReply {
    fn failed(error: impl std::fmt::Display) -> RaftReply {
        RaftReply::Failed(error.to_string())
    }
    match rpc {
        RaftRpc::Append(rpc) => raft
            .append_entries(rpc)
            .await
            .map_or_else(failed, |result| RaftReply::Append(result.into())),
        RaftRpc::Vote(rpc) => raft.vote(rpc).await.map_or_else(failed, RaftReply::Vote),
        RaftRpc::PreVote(rpc) => raft
            .pre_vote(rpc)
            .await
            .map_or_else(failed, RaftReply::PreVote),
        RaftRpc::Snapshot { vote, meta, state } => {
            let snapshot = Snapshot {
                meta,
                snapshot: state,
            };
            let installed = raft.install_full_snapshot(vote, snapshot).await;
            installed.map_or_else(failed, RaftReply::Snapshot)
        }
    }
}
