//! `GET /v1/clients`: the Redis clients of all nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::Uri;
use mds_node::activity::{CONNECTIONS_MAX, Clients};
use serde::{Deserialize, Serialize};

use super::{Gathered, MissingBody, Parameters, Question, gather};
use crate::Shared;
use crate::reply::{self, Handled};

/// Who is connected to the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClientsBody {
    /// The number of all connections.
    pub total: usize,
    /// Their number on each node.
    pub nodes: Vec<NodeClientsBody>,
    /// The host with the most connections first.
    pub hosts: Vec<HostBody>,
    /// The most recently active first.
    pub connections: Vec<ConnectionBody>,
    /// Nodes whose clients are not included.
    pub missing: Vec<MissingBody>,
}

/// The connections of one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeClientsBody {
    /// Its name.
    pub node: String,
    /// Their number.
    pub connections: usize,
}

/// The connections from one host.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HostBody {
    /// Its IP address.
    pub host: String,
    /// Their number.
    pub connections: usize,
}

/// One connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConnectionBody {
    /// The node that it is connected to.
    pub node: String,
    /// Its number on that node, for `CLIENT KILL ID`.
    pub id: u64,
    /// The client's address.
    pub address: String,
    /// The name from `CLIENT SETNAME`.
    pub name: String,
    /// The library's name and version from `CLIENT SETINFO`.
    pub library: String,
    /// None: it has not logged in.
    pub user: Option<String>,
    /// None: it uses the Cluster port.
    pub database: Option<u8>,
    /// Seconds since its first command.
    pub age_s: u64,
    /// Seconds since its latest command.
    pub idle_s: u64,
    /// Its latest command, in lower case. None: it has sent none.
    pub command: Option<String>,
    /// The channels and patterns that it subscribes to.
    pub subscriptions: usize,
    /// Bytes of replies that it has not read.
    pub unread_bytes: usize,
}

/// One node's answer.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    total: usize,
    hosts: Vec<(String, usize)>,
    connections: Vec<ConnectionBody>,
}

impl Report {
    pub(super) fn of(clients: Clients) -> Report {
        let connections = clients.connections.into_iter().map(|it| ConnectionBody {
            node: String::new(),
            id: it.id,
            address: it.address,
            name: it.name,
            library: it.library,
            user: it.user,
            database: it.database,
            age_s: it.age_s,
            idle_s: it.idle_s,
            command: it.command.map(str::to_lowercase),
            subscriptions: it.subscriptions,
            unread_bytes: it.unread_bytes,
        });
        Report {
            total: clients.total,
            hosts: clients.hosts,
            connections: connections.collect(),
        }
    }
}

pub(crate) async fn clients(State(app): Shared, uri: Uri) -> Handled {
    let parameters = Parameters::parse(&uri, &["limit"], CONNECTIONS_MAX)?;
    let gathered = gather(&app, Question::Clients).await;
    Ok(reply::ok(&merge(gathered, parameters.limit)))
}

fn merge(gathered: Gathered<Report>, limit: usize) -> ClientsBody {
    let (mut nodes, mut connections) = (Vec::new(), Vec::new());
    let mut by_host = BTreeMap::<String, usize>::new();
    for (member, report) in gathered.answers {
        for (host, count) in report.hosts {
            *by_host.entry(host).or_default() += count;
        }
        connections.extend(report.connections.into_iter().map(|it| ConnectionBody {
            node: member.name.clone(),
            ..it
        }));
        connections.sort_by_key(|connection| connection.idle_s);
        connections.truncate(limit);
        nodes.push(NodeClientsBody {
            node: member.name,
            connections: report.total,
        });
    }
    let hosts = by_host.into_iter();
    let hosts = hosts.map(|(host, connections)| HostBody { host, connections });
    let mut hosts: Vec<HostBody> = hosts.collect();
    hosts.sort_by_key(|host| Reverse(host.connections));
    hosts.truncate(limit);
    ClientsBody {
        total: nodes.iter().map(|node| node.connections).sum(),
        nodes,
        hosts,
        connections,
        missing: gathered.missing,
    }
}
