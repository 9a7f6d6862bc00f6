//! Typical mistakes, as edits of the solutions. Each has to fail its stage, for the right reason.

pub(crate) struct Mistake {
    pub(crate) stage: u32,
    /// What the faulty node does.
    pub(crate) name: &'static str,
    pub(crate) file: &'static str,
    /// A text that occurs once in the file, and what replaces it.
    pub(crate) edits: &'static [(&'static str, &'static str)],
    /// A part of what `check` prints.
    pub(crate) verdict: &'static str,
}

// Together, these make a ballot of stage 8 a round and a node's ID. A crash resets the round.
const BALLOT_HAS_NODE: (&str, &str) = ("request: RequestId,", "node: NodeId,");
const BALLOT_TAKES_NODE: (&str, &str) = ("{ round, request }", "{ round, node: ctx.id() }");
const REPLY_WITHOUT_BALLOT: (&str, &str) = (
    "ctx.reply(ballot.request, response.clone());",
    "let response = response.clone(); ctx.reply(self.queues[&key][0].0, response);",
);

pub(crate) const MISTAKES: &[Mistake] = &[
    Mistake {
        stage: 1,
        name: "does not sync",
        file: "one_copy.rs",
        edits: &[("ctx.sync();", "")],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 1,
        name: "replies before the sync",
        file: "one_copy.rs",
        edits: &[(
            "ctx.sync();",
            "ctx.reply(id, Response::Written); ctx.sync();",
        )],
        verdict: "loses a record",
    },
    Mistake {
        stage: 1,
        name: "panics",
        file: "one_copy.rs",
        edits: &[(
            "self.values.get(&key).cloned()",
            "Some(self.values[&key].clone())",
        )],
        verdict: "Panic: `on_request` of node 1 panicked: no entry",
    },
    Mistake {
        stage: 1,
        name: "never returns",
        file: "one_copy.rs",
        edits: &[("ctx.sync();", "loop { std::thread::park(); }")],
        verdict: "Endless loop: `on_request` of node 1 has not returned",
    },
    Mistake {
        stage: 2,
        name: "forwards to itself forever",
        file: "leader.rs",
        edits: &[("leader != ctx.id()", "true")],
        verdict: "most recently about the message Forward",
    },
    Mistake {
        stage: 2,
        name: "replicates asynchronously",
        file: "leader.rs",
        edits: &[(
            "waiting_for: BTreeSet::from_iter(ctx.peers())",
            "waiting_for: BTreeSet::new()",
        )],
        verdict: "FAILED  failover",
    },
    Mistake {
        stage: 2,
        name: "waits for only one follower",
        file: "leader.rs",
        edits: &[(
            "write.waiting_for.remove(&from);",
            "write.waiting_for.clear();",
        )],
        verdict: "FAILED  failover",
    },
    Mistake {
        stage: 2,
        name: "reads from a follower",
        file: "leader.rs",
        edits: &[(
            "leader != ctx.id()",
            "leader != ctx.id() && matches!(request, Request::Put { .. })",
        )],
        verdict: "FAILED  lag",
    },
    Mistake {
        stage: 2,
        name: "shows an uncommitted write",
        file: "leader.rs",
        edits: &[(
            "let write = Uncommitted {",
            "self.apply(entry.clone()); let write = Uncommitted {",
        )],
        verdict: "FAILED  failover",
    },
    Mistake {
        stage: 2,
        name: "applies writes as they arrive",
        file: "leader.rs",
        edits: &[("stored.position < entry.position", "true")],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 2,
        name: "keeps one copy, on the last node",
        file: "leader.rs",
        edits: &[
            ("ctx.members()[0]", "ctx.members().pop().unwrap()"),
            ("for follower in ctx.peers()", "for follower in []"),
            ("BTreeSet::from_iter(ctx.peers())", "BTreeSet::new()"),
        ],
        verdict: "FAILED  a lost follower",
    },
    Mistake {
        stage: 3,
        name: "has one token per node",
        file: "ring.rs",
        edits: &[("TOKENS_PER_NODE: u32 = 64", "TOKENS_PER_NODE: u32 = 1")],
        verdict: "Unbalanced:",
    },
    Mistake {
        stage: 3,
        name: "takes the hash modulo the nodes",
        file: "consistent_hashing.rs",
        edits: &[(
            "self.ring.preference_list(key, 1)[0]",
            "1 + mds_stages::hash(key) as u32 % self.ring.preference_list(key, 9).len() as u32",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 3,
        name: "serves before the handover",
        file: "consistent_hashing.rs",
        edits: &[("self.waiting_for.is_empty()", "true")],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 3,
        name: "sends the new node all keys",
        file: "consistent_hashing.rs",
        edits: &[
            (
                "moving.retain(|(key, _)| self.owner(key) == claimant);",
                "let all = moving.clone(); moving.retain(|(key, _)| self.owner(key) == claimant);",
            ),
            ("Message::Handover(moving)", "Message::Handover(all)"),
            (
                "in values {",
                "in values { if self.owner(&key) != ctx.id() { continue; }",
            ),
        ],
        verdict: "Over budget:",
    },
    Mistake {
        stage: 4,
        name: "has no read repair",
        file: "quorums.rs",
        edits: &[("if !is_unanimous", "if false")],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 4,
        name: "answers before the repair ends",
        file: "quorums.rs",
        edits: &[(
            "(newest, response)",
            "ctx.reply(id, response.clone()); (newest, response)",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 4,
        name: "counts an acknowledgement twice",
        file: "quorums.rs",
        edits: &[(
            "storing.holders.insert(from);",
            "storing.holders.insert(storing.holders.len() as u32);",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 4,
        name: "takes versions from the clock",
        file: "quorums.rs",
        edits: &[(
            "newest.map_or(0, |newest| newest.counter) + 1",
            "ctx.now().as_micros() as u64",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 4,
        name: "acknowledges before the sync",
        file: "quorums.rs",
        edits: &[
            (
                "ctx.sync();",
                "ctx.send(from, Message::Stored(id)); ctx.sync();",
            ),
            (
                "ctx.send(from, Message::Stored(id));\n",
                "else { ctx.send(from, Message::Stored(id)); }",
            ),
        ],
        verdict: "FAILED  power failures",
    },
    Mistake {
        stage: 4,
        name: "waits for all replicas",
        file: "quorums.rs",
        edits: &[("QUORUM: usize = 2", "QUORUM: usize = 3")],
        verdict: "Unavailable:",
    },
    Mistake {
        stage: 4,
        name: "stores every key on every node",
        file: "quorums.rs",
        edits: &[
            ("REPLICAS: usize = 3", "REPLICAS: usize = 5"),
            ("QUORUM: usize = 2", "QUORUM: usize = 3"),
        ],
        verdict: "Over budget:",
    },
    Mistake {
        stage: 5,
        name: "never hands off",
        file: "dynamo/handoff.rs",
        edits: &[("!writes.is_empty()", "false")],
        verdict: "Lost write:",
    },
    Mistake {
        stage: 5,
        name: "keeps hints only in memory",
        file: "dynamo/handoff.rs",
        edits: &[(
            "self.log(ctx, Record::HintKept(hint));",
            "self.hints.push(hint);",
        )],
        verdict: "FAILED  crashes in a partition",
    },
    Mistake {
        stage: 5,
        name: "acknowledges one copy",
        file: "dynamo/coordinator.rs",
        edits: &[
            ("\"w\", 2", "\"w\", 1"),
            (
                "for replica in replicas {",
                "ctx.send(ctx.id(), pending.message(id, &ctx.peers())); for replica in replicas {",
            ),
        ],
        verdict: "FAILED  a lost node",
    },
    Mistake {
        stage: 5,
        name: "acknowledges a handoff before the sync",
        file: "dynamo/handoff.rs",
        edits: &[
            ("ctx.send(stand_in, Message::HandedOff(hints));", ""),
            (
                "self.store(ctx,",
                "ctx.send(stand_in, Message::HandedOff(hints)); self.store(ctx,",
            ),
        ],
        verdict: "FAILED  crashes in a handoff",
    },
    Mistake {
        stage: 5,
        name: "asks all nodes for each read",
        file: "dynamo/coordinator.rs",
        edits: &[
            (
                "for replica in replicas {",
                "if matches!(pending.progress, Progress::Reading { .. }) { \
                 for other in &pending.stand_ins { ctx.send(*other, pending.message(id, &[])); } \
                 } for replica in replicas {",
            ),
            // An early answer of a stand-in would hide a write, which an earlier trial finds.
            (
                "progress: Progress::Reading { answers },",
                "progress: Progress::Reading { answers }, stand_ins,",
            ),
            (
                "answers.insert(from, versions);",
                "if stand_ins.contains(&from) { return; } answers.insert(from, versions);",
            ),
        ],
        verdict: "FAILED  reads without faults",
    },
    Mistake {
        stage: 6,
        name: "keeps every sibling",
        file: "dynamo/siblings.rs",
        edits: &[("!covers(&write.context, dot)", "true")],
        verdict: "Obsolete sibling:",
    },
    Mistake {
        stage: 6,
        name: "has version vectors without dots",
        file: "dynamo/siblings.rs",
        edits: &[(
            "!covers(&write.context, dot)",
            "!covers(&write.context, dot) && dot.0 != write.coordinator",
        )],
        verdict: "Lost write:",
    },
    Mistake {
        stage: 6,
        name: "gives out a dot twice",
        file: "dynamo/siblings.rs",
        edits: &[(
            "COORDINATOR_STORES_FIRST: bool = true",
            "COORDINATOR_STORES_FIRST: bool = false",
        )],
        verdict: "Lost write:",
    },
    Mistake {
        stage: 6,
        name: "acknowledges a cart with one copy",
        file: "dynamo/coordinator.rs",
        edits: &[("\"w\", 2", "\"w\", 1")],
        verdict: "FAILED  carts on a lost node",
    },
    Mistake {
        stage: 7,
        name: "compares 64 buckets without a root",
        file: "dynamo/anti_entropy.rs",
        edits: &[(
            "vec![(ROOT, root)]",
            "(21..85).map(|at| (at, self.trees[&peer].hash_at(at))).collect()",
        )],
        verdict: "FAILED  nothing is missing",
    },
    Mistake {
        stage: 7,
        name: "has too few leaves",
        file: "dynamo/merkle.rs",
        edits: &[("DEPTH: u32 = 6", "DEPTH: u32 = 2")],
        verdict: "Over budget:",
    },
    Mistake {
        stage: 7,
        name: "sends a flat list of hashes after the root",
        file: "dynamo/merkle.rs",
        edits: &[
            ("FANOUT: u32 = 4", "FANOUT: u32 = 1450"),
            ("DEPTH: u32 = 6", "DEPTH: u32 = 1"),
        ],
        verdict: "sent the message Hashes",
    },
    Mistake {
        stage: 7,
        name: "hashes only the keys",
        file: "dynamo/anti_entropy.rs",
        edits: &[
            ("hash(&(key, old))", "hash(key)"),
            ("hash(&(key, new))", "hash(key)"),
        ],
        verdict: "Lost write:",
    },
    Mistake {
        stage: 7,
        name: "sends its last 20 writes",
        file: "dynamo/mod.rs",
        edits: &[
            ("hints: Vec<Hint>,", "hints: Vec<Hint>, written: Vec<Key>,"),
            ("hints: Vec::new(),", "hints: Vec::new(), written: vec![],"),
            (
                "self.update_trees(me, &key, &versions);",
                "self.written.push(key.clone());",
            ),
            (
                "node.send_roots(ctx);",
                "for peer in ctx.peers() { ctx.send(peer, Message::Hashes(vec![])); }",
            ),
            (
                "self.on_hashes(ctx, from, hashes),",
                "{ let last = self.written.iter().rev().take(20); \
                 let copies = last.map(|key| (key.clone(), self.copy(key))); \
                 ctx.send(from, Message::Repair(copies.collect())); }",
            ),
        ],
        verdict: "FAILED  a damaged disk",
    },
    Mistake {
        stage: 8,
        name: "counts a promise twice",
        file: "paxos.rs",
        edits: &[(
            "promises.insert(from, accepted);",
            "promises.insert(promises.len() as u32, accepted);",
        )],
        verdict: "FAILED  a stale acceptor",
    },
    Mistake {
        stage: 8,
        name: "ignores its promise",
        file: "paxos.rs",
        edits: &[(
            "&& promised > ballot",
            "&& promised > ballot && proposal.is_none()",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 8,
        name: "does not sync a promise",
        file: "paxos.rs",
        edits: &[(
            "ctx.sync();",
            "if matches!(answer, Message::Accepted(..)) { ctx.sync(); }",
        )],
        verdict: "FAILED  a shared acceptor",
    },
    Mistake {
        stage: 8,
        name: "reuses its ballots after a restart",
        file: "paxos.rs",
        edits: &[BALLOT_HAS_NODE, BALLOT_TAKES_NODE, REPLY_WITHOUT_BALLOT],
        verdict: "FAILED  a restarted proposer",
    },
    Mistake {
        stage: 8,
        name: "reuses its ballots, and counts promises from before the restart",
        file: "paxos.rs",
        edits: &[
            BALLOT_HAS_NODE,
            BALLOT_TAKES_NODE,
            REPLY_WITHOUT_BALLOT,
            (
                "promised > ballot",
                "(promised > ballot || promised == ballot && proposal.is_none())",
            ),
            (
                "self.on_rejected(ctx, key, ballot, round),",
                "if from != ctx.id() { self.on_rejected(ctx, key, ballot, round) },",
            ),
        ],
        verdict: "FAILED  late answers",
    },
    Mistake {
        stage: 8,
        name: "does not count an acceptance as a promise",
        file: "paxos.rs",
        edits: &[(
            "acceptor.promised = Some(ballot);",
            "if proposal.is_none() { acceptor.promised = Some(ballot); }",
        )],
        verdict: "FAILED  a missed prepare",
    },
    Mistake {
        stage: 8,
        name: "adopts the lowest ballot",
        file: "paxos.rs",
        edits: &[(".max_by_key(", ".min_by_key(")],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 8,
        name: "does not recognise its own write",
        file: "paxos.rs",
        edits: &[("self.last_writes.get(&proposer) == Some(&id)", "false")],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 8,
        name: "answers a read after the prepare",
        file: "paxos.rs",
        edits: &[(
            "broadcast(ctx, Message::Accept(",
            "if response != Response::Written { ctx.reply(*id, response.clone()); \
             }\nbroadcast(ctx, Message::Accept(",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 8,
        name: "retries without a pause",
        file: "paxos.rs",
        edits: &[("BACKOFF_MIN_MS + ctx.random(BACKOFF_SPREAD_MS)", "0")],
        verdict: "FAILED  rival proposers",
    },
    Mistake {
        stage: 9,
        name: "condemns a node after one lost ping",
        file: "gossip.rs",
        edits: &[
            ("HELPERS: usize = 3", "HELPERS: usize = 0"),
            ("from_millis(2_500)", "from_millis(0)"),
        ],
        verdict: "FAILED  a broken link",
    },
    Mistake {
        stage: 9,
        name: "condemns nobody",
        file: "gossip.rs",
        edits: &[("rumour.health = Health::Dead;", "")],
        verdict: "after its crash",
    },
    Mistake {
        stage: 9,
        name: "never refutes its death",
        file: "gossip.rs",
        edits: &[("rumour.incarnation += 1;", "")],
        verdict: "FAILED  a return",
    },
    Mistake {
        stage: 9,
        name: "passes no rumour on",
        file: "gossip.rs",
        edits: &[("in theirs {", "in theirs.get_key_value(&from) {")],
        verdict: "FAILED  a join",
    },
    Mistake {
        stage: 9,
        name: "probes too often",
        file: "gossip.rs",
        edits: &[("from_millis(250)", "from_millis(100)")],
        verdict: "Over budget:",
    },
    Mistake {
        stage: 10,
        name: "does not sync a vote",
        file: "raft/storage.rs",
        edits: &[(
            "ctx.sync();",
            "if !matches!(record, Record::Vote { vote: Some(_), .. }) { ctx.sync(); }",
        )],
        verdict: "Two leaders:",
    },
    Mistake {
        stage: 10,
        name: "forgets its vote for itself",
        file: "raft/election.rs",
        edits: &[
            (
                "self.storage.save_vote(ctx, term, Some(ctx.id()));",
                "self.storage.save_vote(ctx, term, None); self.storage.vote = Some(ctx.id());",
            ),
            // In this stage a node has no log that could keep it from voting.
            ("last >= self.storage.last()", "true"),
        ],
        verdict: "FAILED  a late candidate",
    },
    Mistake {
        stage: 10,
        name: "votes before the sync",
        file: "raft/election.rs",
        edits: &[
            ("ctx.send(from, Message::Vote { term });", ""),
            (
                "let term = self.storage.term;",
                "let term = self.storage.term; ctx.send(from, Message::Vote { term });",
            ),
        ],
        verdict: "Two leaders:",
    },
    Mistake {
        stage: 10,
        name: "votes twice in a term",
        file: "raft/election.rs",
        edits: &[("is_free &&", "")],
        verdict: "Two leaders:",
    },
    Mistake {
        stage: 10,
        name: "counts a vote twice",
        file: "raft/election.rs",
        edits: &[(
            "voters.insert(from);",
            "voters.insert(100 + voters.len() as u32);",
        )],
        verdict: "FAILED  partitions",
    },
    Mistake {
        stage: 10,
        name: "counts a vote of an earlier term",
        file: "raft/mod.rs",
        edits: &[(
            "if their_term < self.storage.term",
            "if their_term < self.storage.term && !matches!(message, Message::Vote { .. })",
        )],
        verdict: "Two leaders:",
    },
    Mistake {
        stage: 10,
        name: "has no random timeout",
        file: "raft/election.rs",
        edits: &[("ctx.random(TIMEOUT_SPREAD_MS)", "0")],
        verdict: "No stable leader:",
    },
    Mistake {
        stage: 10,
        name: "campaigns despite heartbeats",
        file: "raft/replication.rs",
        edits: &[("self.reset_election_timer(ctx);", "")],
        verdict: "No stable leader:",
    },
    Mistake {
        stage: 11,
        name: "forgets its vote",
        file: "raft/election.rs",
        edits: &[(
            "self.storage.save_vote(ctx, term, Some(from));",
            "self.storage.vote = Some(from);",
        )],
        verdict: "Two leaders:",
    },
    Mistake {
        stage: 11,
        name: "votes for a stale log",
        file: "raft/election.rs",
        edits: &[("last >= self.storage.last()", "true")],
        verdict: "Divergent logs:",
    },
    Mistake {
        stage: 11,
        name: "votes for the longer log",
        file: "raft/election.rs",
        edits: &[(
            "last >= self.storage.last()",
            "last.index >= self.storage.last().index",
        )],
        verdict: "Divergent logs:",
    },
    Mistake {
        stage: 11,
        name: "compares only the last terms",
        file: "raft/election.rs",
        edits: &[(
            "last >= self.storage.last()",
            "last.term >= self.storage.last().term",
        )],
        verdict: "Divergent logs:",
    },
    Mistake {
        stage: 11,
        name: "commits an entry of an earlier term by counting",
        file: "raft/replication.rs",
        edits: &[
            ("on_majority.term == self.storage.term", "true"),
            ("self.propose(ctx, None);", ""),
        ],
        verdict: "FAILED  an entry of an earlier term",
    },
    Mistake {
        stage: 11,
        name: "commits by counting before its empty entry has arrived",
        file: "raft/replication.rs",
        edits: &[
            ("on_majority.term == self.storage.term", "true"),
            ("usize = 64", "usize = 2"),
        ],
        verdict: "FAILED  an entry of an earlier term",
    },
    Mistake {
        stage: 11,
        name: "acknowledges entries before the sync",
        file: "raft/replication.rs",
        edits: &[
            ("ctx.send(from, Message::Appended { term, matched });", ""),
            (
                "let pairs =",
                "ctx.send(from, Message::Appended { term, matched }); let pairs =",
            ),
        ],
        verdict: "Divergent logs:",
    },
    Mistake {
        stage: 11,
        name: "truncates its log at each append",
        file: "raft/replication.rs",
        edits: &[("known < entries.len()", "true")],
        verdict: "Unavailable:",
    },
    Mistake {
        stage: 11,
        name: "ignores the term of the previous entry",
        file: "raft/replication.rs",
        edits: &[("self.storage.position(previous.index) != previous", "false")],
        verdict: "Divergent logs:",
    },
    Mistake {
        stage: 11,
        name: "sends its whole log each time",
        file: "raft/replication.rs",
        edits: &[
            ("followers[&peer].guess", "0"),
            ("usize = 64", "usize = 1_000"),
        ],
        verdict: "Over budget:",
    },
    Mistake {
        stage: 11,
        name: "applies entries only as the leader",
        file: "raft/replication.rs",
        edits: &[("self.commit(ctx, committed.min(matched));", "")],
        verdict: "Not replicated:",
    },
    Mistake {
        stage: 11,
        name: "reads on the leader without the log",
        file: "raft/mod.rs",
        edits: &[(
            "match self.role {",
            "match self.role { Role::Leader { .. } if matches!(request, Request::Get { .. }) => \
             if let Some(found) = self.store.apply(id, &request) { ctx.reply(id, found) },",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 11,
        name: "counts an acknowledgement of an earlier term",
        file: "raft/mod.rs",
        edits: &[(
            "if their_term < self.storage.term",
            "if their_term < self.storage.term && !matches!(message, Message::Appended { .. })",
        )],
        verdict: "FAILED  late acknowledgements",
    },
    Mistake {
        stage: 11,
        name: "recovers the entries behind a truncation",
        file: "raft/storage.rs",
        edits: &[(
            "storage.apply(record);",
            "let old = storage.log.clone(); storage.apply(record); \
             storage.log.extend(old.into_iter().skip(storage.log.len()));",
        )],
        verdict: "Divergent logs:",
    },
    Mistake {
        stage: 11,
        name: "recovers all entries that it has ever stored",
        file: "raft/storage.rs",
        edits: &[(
            "storage.apply(record);",
            "match record { Record::Entries { entries, .. } => storage.log.extend(entries), \
             vote => storage.apply(vote) }",
        )],
        verdict: "Divergent logs:",
    },
    Mistake {
        stage: 11,
        name: "saves a term only with a vote",
        file: "raft/mod.rs",
        edits: &[(
            "self.storage.save_vote(ctx, their_term, None);",
            "self.storage.term = their_term; self.storage.vote = None;",
        )],
        verdict: "FAILED  a deposed leader",
    },
    Mistake {
        stage: 11,
        name: "clears its vote at each append",
        file: "raft/replication.rs",
        edits: &[(
            "self.reset_election_timer(ctx);",
            "self.reset_election_timer(ctx); self.storage.vote = None;",
        )],
        verdict: "Two leaders:",
    },
    Mistake {
        stage: 11,
        name: "refuses a compare-and-set without the log",
        file: "raft/mod.rs",
        edits: &[(
            "match self.role {",
            "if let (Role::Leader { .. }, Request::CompareAndSet { key, expected, .. }) = \
             (&self.role, &request) && self.committed == self.storage.log.len() \
             && let Some(mds_stages::Response::Value(found)) = \
             self.store.clone().apply(id, &Request::Get { key: key.clone() }) \
             && found != *expected { return ctx.reply(id, mds_stages::Response::Mismatch(found)); }
             match self.role {",
        )],
        verdict: "Not linearizable:",
    },
    Mistake {
        stage: 11,
        name: "skips an index",
        file: "raft/replication.rs",
        edits: &[("self.committed as u64", "2 * self.committed as u64")],
        verdict: "Skipped entry:",
    },
    Mistake {
        stage: 11,
        name: "applies a request twice",
        file: "raft/store.rs",
        edits: &[("!self.applied.insert(id)", "false")],
        verdict: "Not linearizable:",
    },
];
