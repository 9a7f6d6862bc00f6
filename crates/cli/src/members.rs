//! Asking several nodes the same thing, each about itself.

use std::time::Duration;

use mds_http::bodies::MembersBody;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::{Call, Client};

/// What all documents have in which a node speaks of itself.
#[derive(Deserialize)]
struct OfNode {
    /// The node's id. A digest calls it `node`.
    #[serde(alias = "node")]
    id: String,
}

/// A node that could not be asked.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub(super) struct Silent {
    /// 16 hexadecimal digits.
    pub(super) id: String,
    /// For people.
    pub(super) name: String,
    /// Why.
    pub(super) reason: String,
}

/// Asks each of `nodes`, given as id and name, for a document about itself.
pub(super) fn ask_each<'a, T: DeserializeOwned>(
    client: &Client,
    members: &MembersBody,
    nodes: impl Iterator<Item = (&'a String, &'a String)>,
    path: &str,
    patience: Duration,
) -> (Vec<T>, Vec<Silent>) {
    let (mut answers, mut silent) = (Vec::new(), Vec::new());
    for (id, name) in nodes {
        let member = members.members.iter().find(|member| member.id == *id);
        let addr = member.map_or("", |member| member.http.as_str());
        match ask_node(client, addr, id, path, patience) {
            Ok(body) => answers.push(body),
            Err(reason) => silent.push(Silent {
                id: id.clone(),
                name: name.clone(),
                reason,
            }),
        }
    }
    (answers, silent)
}

/// Asks one node for a document about itself; `id` is the node that is meant.
///
/// # Errors
/// In words: it does not answer, refuses, or is another node.
fn ask_node<T: DeserializeOwned>(
    client: &Client,
    addr: &str,
    id: &str,
    path: &str,
    patience: Duration,
) -> Result<T, String> {
    if addr.is_empty() {
        return Err("its address is unknown".to_owned());
    }
    let call = Call::get(path).timeout(patience);
    let reply = client
        .call_at(addr, &call)
        .map_err(|error| error.to_string())?;
    if !reply.status.is_success() {
        return Err(reply.error().error);
    }
    let body: T = reply.json().map_err(|error| error.to_string())?;
    let OfNode { id: found } = reply.json().map_err(|error| error.to_string())?;
    match found == id {
        true => Ok(body),
        false => Err(format!("{addr} belongs to a different node: {found}")),
    }
}
