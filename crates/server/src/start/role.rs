//! What `start` does with a data directory. This module does no I/O.

use std::net::IpAddr;

use mds_tls::Token;

use super::home::Stored;

/// What `start` does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// Creates a cluster of this node, with these tokens, or with a new one if there are none.
    Create(Vec<Token>),
    /// Joins the cluster of the nodes at these peer addresses.
    Join(Vec<Token>, Vec<String>),
    /// Joins too, but founds a cluster with these nodes if all are empty.
    JoinOrForm(Vec<Token>, Vec<String>),
    /// Continues in its cluster.
    Resume(Vec<Token>),
    /// Runs like `serve`, because the cluster is formed by `init` and `join`.
    Serve,
}

/// What the user has asked for.
#[derive(Clone, Default, Debug)]
pub(super) struct Request {
    /// The peer addresses of `--join`.
    pub(super) join: Vec<String>,
    /// This node's IP address, if `--join` lists it with at least two others.
    pub(super) listed_as: Option<IpAddr>,
    /// From `--token`, or else from the setting `token_file`.
    pub(super) tokens: Vec<Token>,
    /// Whether `--token` was given.
    pub(super) has_token_option: bool,
    /// Whether the settings describe a cluster: seeds, `tls_nodes` or a shared volume. A
    /// pending `init` counts as such.
    pub(super) has_cluster_settings: bool,
}

impl Request {
    /// Whether this asks for another cluster than the stored one, which `start` has created and
    /// which has never had a second node.
    pub(super) fn replaces(&self, stored: &Stored) -> bool {
        let is_alone = !stored.tokens.is_empty() && stored.membership.is_none();
        let wants_other = match self.join.is_empty() {
            true => self.has_cluster_settings && !self.has_token_option,
            false => !self.tokens.is_empty(),
        };
        stored.has_cluster() && is_alone && wants_other
    }
}

const OWN_CLUSTER: &str = "--join cannot merge two clusters, and this data directory already \
    holds one. To grow this one with its data, list this host and at least two others in --join, \
    and give all of them its token, which `mydatastore token --dir DIR` prints. To join another \
    cluster, use another --dir";

const NO_TOKEN: &str = "the cluster's join token is missing: run `mydatastore token` on a member, \
    and give its output with --token, --token-file or MYDATASTORE_TOKEN";

const OTHER_TOKEN: &str = "this data directory belongs to a cluster with another join token: omit \
    the token to restart the node, or use an empty --dir to join the other cluster";

const MANUAL_CLUSTER: &str = "--token does not apply to a cluster that is formed with seeds and \
    `mydatastore init`: use the settings token_file and tls_nodes";

/// Decides, or says why the request does not fit the directory.
pub(super) fn decide(stored: &Stored, request: &Request) -> Result<Role, &'static str> {
    let tokens = match request.tokens.is_empty() {
        true => stored.tokens.clone(),
        false => request.tokens.clone(),
    };
    let is_ours = !stored.tokens.is_empty() || stored.membership.is_some();
    let joins = !request.join.is_empty();
    // A single node is given the common command before the other hosts have started.
    let has_own_token = tokens.iter().any(|token| stored.tokens.contains(token));
    let awaits_peers = request.listed_as.is_some() && has_own_token;
    if joins && stored.has_cluster() && stored.membership.is_none() && !awaits_peers {
        return Err(OWN_CLUSTER);
    }
    if !is_ours && !joins && (stored.has_cluster() || request.has_cluster_settings) {
        return match request.has_token_option {
            true => Err(MANUAL_CLUSTER),
            false => Ok(Role::Serve),
        };
    }
    if !stored.has_cluster() && !joins && stored.membership.is_none() {
        return Ok(Role::Create(tokens));
    }
    if tokens.is_empty() {
        return Err(NO_TOKEN);
    }
    if stored.has_cluster() {
        let is_known = |token| stored.tokens.is_empty() || stored.tokens.contains(token);
        return match tokens.iter().any(is_known) {
            true => Ok(Role::Resume(tokens)),
            false => Err(OTHER_TOKEN),
        };
    }
    if request.listed_as.is_some() {
        return Ok(Role::JoinOrForm(tokens, request.join.clone()));
    }
    let earlier = stored.membership.as_ref().filter(|_| !joins);
    let join = earlier.map_or(&request.join, |membership| &membership.joined);
    Ok(Role::Join(tokens, join.clone()))
}

#[cfg(test)]
mod tests {
    use super::super::home::Membership;
    use super::*;

    fn tokens(seeds: &[u8]) -> Vec<Token> {
        seeds.iter().map(|seed| Token::new([*seed; 32])).collect()
    }

    fn stored(has_cluster: bool, seeds: &[u8], has_peers: bool) -> Stored {
        Stored {
            node: None,
            has_met_rival: false,
            whole_ring: None,
            cluster: mds_types::ClusterId(has_cluster.into()),
            tokens: tokens(seeds),
            membership: has_peers.then(|| Membership {
                joined: vec!["a:9101".to_owned()],
                ..Membership::default()
            }),
        }
    }

    fn request(joins: bool, seeds: &[u8]) -> Request {
        Request {
            join: Vec::from_iter(joins.then(|| "b:9101".to_owned())),
            tokens: tokens(seeds),
            listed_as: None,
            has_token_option: !seeds.is_empty(),
            has_cluster_settings: false,
        }
    }

    #[test]
    fn only_a_cluster_that_start_has_created_and_nobody_has_joined_is_replaced() {
        let seeded = |request| Request {
            has_cluster_settings: true,
            ..request
        };
        let alone = stored(true, &[1], false);
        for other in [seeded(request(false, &[])), request(true, &[2])] {
            assert!(other.replaces(&alone));
            assert!(!other.replaces(&stored(true, &[1], true)));
            assert!(!other.replaces(&stored(true, &[], false)));
        }
        let with_token = seeded(request(false, &[1]));
        for same in [request(false, &[]), request(true, &[]), with_token] {
            assert!(!same.replaces(&alone));
        }
    }

    #[test]
    fn each_directory_and_request_has_one_outcome() {
        let join = |seed, host: &str| Ok(Role::Join(tokens(&[seed]), vec![host.to_owned()]));
        let resume = |seeds| Ok(Role::Resume(tokens(seeds)));
        let plain = request(false, &[]);
        let (empty, alone) = (Stored::default(), stored(true, &[1], false));
        let (member, joining) = (stored(true, &[1], true), stored(false, &[1], true));
        let (by_serve, without_token) = (stored(true, &[], false), stored(true, &[], true));
        let seeded = Request {
            has_cluster_settings: true,
            ..plain.clone()
        };
        let listed = |seed| Request {
            listed_as: Some([192, 0, 2, 1].into()),
            ..request(true, &[seed])
        };
        let form = Ok(Role::JoinOrForm(tokens(&[1]), listed(1).join));
        for (stored, request, outcome) in [
            (&empty, &listed(1), form.clone()),
            (&joining, &listed(1), form),
            (&alone, &listed(1), resume(&[1])),
            (&alone, &listed(2), Err(OWN_CLUSTER)),
            (&member, &listed(1), resume(&[1])),
            (&empty, &plain, Ok(Role::Create(Vec::new()))),
            (
                &empty,
                &request(false, &[1]),
                Ok(Role::Create(tokens(&[1]))),
            ),
            (&empty, &request(true, &[1]), join(1, "b:9101")),
            (&empty, &request(true, &[]), Err(NO_TOKEN)),
            (&empty, &seeded, Ok(Role::Serve)),
            (&joining, &plain, join(1, "a:9101")),
            (&joining, &request(true, &[2]), join(2, "b:9101")),
            (&alone, &plain, resume(&[1])),
            (&alone, &seeded, resume(&[1])),
            (&alone, &request(true, &[]), Err(OWN_CLUSTER)),
            (&member, &plain, resume(&[1])),
            (&member, &request(true, &[1]), resume(&[1])),
            (&member, &request(false, &[2, 1]), resume(&[2, 1])),
            (&member, &request(true, &[2]), Err(OTHER_TOKEN)),
            (&without_token, &plain, Err(NO_TOKEN)),
            (&by_serve, &plain, Ok(Role::Serve)),
            (&by_serve, &request(true, &[1]), Err(OWN_CLUSTER)),
            (&by_serve, &request(false, &[1]), Err(MANUAL_CLUSTER)),
        ] {
            assert_eq!(decide(stored, request), outcome, "{stored:?} {request:?}");
        }
    }
}
