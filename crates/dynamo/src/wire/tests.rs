use proptest::prelude::*;

use super::*;

fn descent() -> Descent {
    Descent {
        hlc: 9,
        node: 1,
        before: 2,
        base_hlc: 3,
        base_node: 4,
    }
}

fn any_message() -> impl Strategy<Value = Message> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from);
    prop_oneof![
        (any::<u64>(), any::<u64>(), any::<u32>(), 0i32..3, bytes()).prop_map(
            |(id, topology, timeout_ms, purpose, record)| Message::Put(Put {
                id,
                topology,
                timeout_ms,
                purpose,
                record,
                is_traced: id % 2 == 0,
            })
        ),
        (any::<u64>(), 0i32..7).prop_map(|(id, status)| Message::PutReply(PutReply {
            id,
            status,
            newer: id / 2,
            never: id % 2 == 0,
            moments: None,
        })),
        (any::<u64>(), any::<u64>(), any::<u32>(), bytes()).prop_map(
            |(id, topology, timeout_ms, key)| Message::Get(Get {
                id,
                topology,
                timeout_ms,
                key,
                is_traced: id % 2 == 0,
            })
        ),
        (
            any::<u64>(),
            0i32..10,
            prop::option::of(bytes()),
            any::<u64>(),
            any::<bool>()
        )
            .prop_map(|(id, status, record, settled, is_tied)| {
                Message::GetReply(GetReply {
                    is_pending: false,
                    flushed: 0,
                    id,
                    status,
                    record,
                    settled,
                    is_tied,
                    moments: Some(Moments {
                        received_us: id,
                        done_us: settled,
                    }),
                })
            }),
        super::sync::tests::any_sync_message(),
        (
            any::<u64>(),
            prop::collection::vec(bytes(), 0..4),
            any::<bool>()
        )
            .prop_map(|(id, records, more)| Message::ScanReply(ScanReply {
                flushes: Vec::new(),
                id,
                status: 0,
                records,
                more,
                count: 7,
                settled: id / 2,
                expiring: id / 3,
                left_ms: id / 5,
                end: None,
            })),
        any::<u64>().prop_map(|id| Message::Ping(Ping {
            id,
            padding: Bytes::new(),
        })),
    ]
}

fn decode_all(input: &mut BytesMut) -> Result<Vec<Message>, WireError> {
    let mut messages = Vec::new();
    while let Some(frame) = next_frame(input)? {
        messages.extend(decode(frame)?);
    }
    Ok(messages)
}

proptest! {
    /// However a stream is cut into reads, the same messages come out.
    #[test]
    fn frames_survive_any_cut(
        messages in prop::collection::vec(any_message(), 1..8),
        cut in 1usize..64,
    ) {
        let mut stream = BytesMut::new();
        for message in &messages {
            encode(message, &mut stream);
        }
        let mut input = BytesMut::new();
        let mut decoded = Vec::new();
        for chunk in stream.chunks(cut) {
            input.extend_from_slice(chunk);
            decoded.extend(decode_all(&mut input).unwrap());
        }
        prop_assert_eq!(decoded, messages);
        prop_assert!(input.is_empty());
    }

    #[test]
    fn garbage_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let mut input = BytesMut::from(&bytes[..]);
        let _ = decode_all(&mut input);
        let _ = decode(Bytes::from(bytes));
    }

    /// A flipped bit anywhere in a frame is noticed: nothing wrong is ever taken for a message.
    #[test]
    fn a_flipped_bit_is_noticed(message in any_message(), at in any::<prop::sample::Index>()) {
        let mut stream = BytesMut::new();
        encode(&message, &mut stream);
        let bit = at.index(stream.len() * 8);
        stream[bit / 8] ^= 1 << (bit % 8);
        let decoded = decode_all(&mut stream);
        // A larger length only waits for more bytes; everything else is an error.
        prop_assert!(decoded.is_err() || decoded == Ok(Vec::new()));
    }
}

#[test]
fn a_message_of_a_newer_node_is_skipped() {
    let mut stream = BytesMut::new();
    encode_frame(&[200, 1, 2, 3], &mut stream);
    let pong = Pong {
        id: 9,
        epoch: 4,
        is_unfit: true,
        clock_us: 5,
        hybrid: 6,
        stamping_us: 7,
        disk_level: 2,
        reply_delay_us: 0,
        closed_epoch: 2,
        has_hints: true,
        state: 1,
        unreachable: vec![3],
        batch_bytes_max: Some(8),
        distances: vec![Distance { node: 3, us: 9 }],
        cache_gaps: 5,
        other_cache_gaps: Vec::new(),
        padding: Bytes::from_static(b"p"),
        unstable: vec![4],
        chronic: vec![5],
        is_receiving: true,
        is_congested: true,
    };
    encode(&Message::Pong(pong.clone()), &mut stream);
    assert_eq!(decode_all(&mut stream).unwrap(), [Message::Pong(pong)]);
}

fn traced() -> TracedRequest {
    let record = Some(TracedRecord {
        hlc: 1,
        node: 2,
        epoch: 3,
        value: Some(Bytes::from_static(b"v")),
    });
    TracedRequest {
        number: 1,
        op: TracedOp::Delete as i32,
        key: Bytes::from_static(b"k"),
        needed: 2,
        began_us: 3,
        answered_us: 4,
        is_ok: true,
        record: record.clone(),
        replicas: vec![TracedReplica {
            node: 5,
            asked_us: 6,
            moments: Some(Moments {
                received_us: 7,
                done_us: 8,
            }),
            heard_us: 9,
            status: Status::Settled as i32,
            record,
        }],
    }
}

/// One message of each kind, with something in every field.
fn one_of_each() -> Vec<Message> {
    let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
    let row = || Row {
        key: bytes("k"),
        hlc: 2,
        node: 3,
        digest: bytes("d"),
        kind: 4,
        bucket: 5,
    };
    vec![
        Message::Put(Put {
            id: 1,
            topology: 2,
            timeout_ms: 3,
            purpose: Purpose::Hint as i32,
            record: bytes("r"),
            is_traced: false,
        }),
        Message::PutReply(PutReply {
            id: 1,
            status: Status::Overloaded as i32,
            newer: 2,
            // Came later: its absence leaves the bytes as they were.
            never: false,
            moments: None,
        }),
        Message::Get(Get {
            id: 1,
            topology: 2,
            timeout_ms: 3,
            key: bytes("k"),
            is_traced: false,
        }),
        Message::GetReply(GetReply {
            is_pending: false,
            flushed: 0,
            id: 1,
            status: Status::NotReplica as i32,
            record: Some(bytes("r")),
            settled: 3,
            // Came later, as `never` above.
            is_tied: false,
            moments: None,
        }),
        Message::Scan(Scan {
            id: 1,
            topology: 2,
            timeout_ms: 3,
            partition: 4,
            after: Some(bytes("a")),
            limit: 5,
            selection: None,
        }),
        Message::ScanReply(ScanReply {
            end: None,
            flushes: Vec::new(),
            id: 1,
            status: Status::NotServing as i32,
            records: vec![bytes("r"), bytes("s")],
            more: true,
            count: 4,
            settled: 5,
            expiring: 0,
            left_ms: 0,
        }),
        Message::Ping(Ping {
            id: 1,
            ..Ping::default()
        }),
        Message::Pong(Pong {
            id: 1,
            epoch: 2,
            is_unfit: true,
            clock_us: 3,
            hybrid: 4,
            stamping_us: 5,
            disk_level: 0,
            reply_delay_us: 0,
            ..Pong::default()
        }),
        Message::Roots(Roots {
            id: 1,
            topology: 2,
            items: vec![RootItem {
                partition: 3,
                epoch: 4,
                root: bytes("r"),
            }],
        }),
        Message::RootsReply(RootsReply {
            id: 1,
            status: Status::Malformed as i32,
            answers: vec![RootReply {
                verdict: Verdict::Ahead as i32,
                epoch: 2,
                chain: bytes("c"),
            }],
        }),
        Message::Hashes(Hashes {
            id: 1,
            partition: 2,
            epoch: 3,
            level: 4,
            nodes: vec![5, 6],
        }),
        Message::HashesReply(HashesReply {
            id: 1,
            status: Status::Settled as i32,
            hashes: bytes("h"),
        }),
        Message::Rows(Rows {
            id: 1,
            partition: 2,
            epoch: 3,
            buckets: vec![4, 5],
            after: Some(bytes("a")),
        }),
        Message::RowsReply(RowsReply {
            id: 1,
            status: Status::StorageFailed as i32,
            rows: vec![row()],
            more: true,
        }),
        Message::Fetch(Fetch::of(1, vec![bytes("k"), bytes("l")])),
        Message::FetchReply(FetchReply {
            id: 1,
            status: Status::EpochClosed as i32,
            records: vec![bytes("r")],
            taken: 2,
        }),
        Message::Stream(Stream {
            id: 1,
            topology: 2,
            partition: 3,
            after: Some(bytes("a")),
            is_probe: true,
            begun_at: 4,
            takes_undecided: true,
            taken: vec![Seen { hlc: 5, node: 6 }],
            newer_than: 7,
            ..Stream::default()
        }),
        Message::StreamReply(StreamReply {
            id: 1,
            status: Status::StaleTopology as i32,
            records: vec![bytes("r")],
            more: true,
            settled: 2,
            chain: bytes("c"),
            superseded: vec![EpochRow {
                epoch: 3,
                row: Some(row()),
            }],
            undecided: Some(Undecided {
                hlc: 4,
                node: 5,
                epoch: 6,
                keys: vec![bytes("k")],
            }),
            up_to: Some(bytes("u")),
            ..StreamReply::default()
        }),
        Message::Range(Range {
            id: 1,
            topology: 2,
            partition: 3,
            settled: 4,
            chain: bytes("c"),
            left_out_ms: 5,
            after: Some(bytes("a")),
            up_to: Some(bytes("u")),
            root: Some(bytes("r")),
            buckets: vec![6, 7],
        }),
        Message::RangeReply(RangeReply {
            id: 1,
            status: Status::ClockSkew as i32,
            verdict: Verdict::Differs as i32,
            hashes: bytes("h"),
            rows: vec![row()],
            next: Some(bytes("n")),
        }),
        Message::Ballot(Ballot {
            id: 1,
            topology: 2,
            key: bytes("k"),
            hlc: 3,
            node: 4,
            epoch: 5,
            is_abort: true,
            is_commit: true,
            others: vec![bytes("l")],
            wants_lineage: true,
            is_cleanup: false,
        }),
        Message::Promise(Promise {
            id: 1,
            status: Status::Outvoted as i32,
            top: 2,
            record: Some(bytes("r")),
            base_hlc: 3,
            base_node: 4,
            horizon_hlc: 5,
            horizon_node: 6,
            settled: 7,
            others: vec![PromisedKey {
                record: Some(bytes("s")),
                base_hlc: 1,
                base_node: 2,
                horizon_hlc: 3,
                horizon_node: 4,
                settled: 5,
                lineage: vec![descent()],
            }],
            had_intent: true,
            intent_keys: vec![bytes("t")],
            lineage: vec![descent(), descent()],
        }),
        Message::Accept(Accept {
            id: 1,
            topology: 2,
            record: bytes("r"),
            base_hlc: 3,
            base_node: 4,
            keys: vec![bytes("k"), bytes("l")],
            others: vec![AcceptedRecord {
                record: bytes("s"),
                base_hlc: 1,
                base_node: 2,
            }],
        }),
        Message::Forward(Forward {
            id: 1,
            timeout_ms: 2,
            words: vec![bytes("w"), bytes("x")],
            write_quorum: 3,
            clock: 4,
            tried_hlc: 5,
            tried_node: 6,
            tried_epoch: 7,
            tried_never: 8,
            topology: 9,
            is_forced: true,
            keys: vec![bytes("k")],
            blocks: Some(Seen { hlc: 5, node: 6 }),
            queue: None,
            write: Some(ForwardedWrite {
                value: Some(bytes("v")),
                expires_at_ms: 1,
            }),
            wants_provisional: true,
            acks_provisional: false,
            is_shortcut: false,
            writes_locally: false,
            is_background: false,
            scripts: Vec::new(),
        }),
        Message::Provisional(Provisional {
            id: 1,
            hlc: 2,
            node: 3,
            epoch: 4,
            key: bytes("k"),
            reply: bytes("r"),
            is_multi_key: false,
        }),
        Message::Affinity(Affinity { key: bytes("k") }),
        Message::News(News {
            pause: None,
            begins: true,
            listeners: vec![Listeners {
                way: 1,
                name: bytes("c"),
                count: 2,
            }],
            forgets_scripts: true,
            scripts: vec![bytes("s")],
            ..News::default()
        }),
        Message::KeysRead(KeysRead { hashes: vec![1, 2] }),
        Message::Changes(Changes {
            subscribes: true,
            sequence: Some(3),
            keys: vec![bytes("k")],
            last_batches: None,
        }),
        Message::Publish(Publish {
            channel: bytes("c"),
            message: bytes("m"),
            is_sharded: true,
        }),
        Message::Telling(Telling {
            events: 7,
            since_us: 8,
        }),
        Message::Describe(Describe {
            id: 1,
            known: 2,
            question: Bytes::new(),
        }),
        Message::Description(Description {
            id: 1,
            mark: 3,
            text: Some(bytes("t")),
        }),
        Message::Trace(Trace { id: 1, since: 2 }),
        Message::TraceReply(TraceReply {
            id: 1,
            requests: vec![traced()],
        }),
        Message::ForwardReply(ForwardReply {
            record: None,
            found: Vec::new(),
            id: 1,
            status: Status::StorageFailed as i32,
            reply: bytes("r"),
            hlc: 2,
            node: 3,
            needed: 4,
            got: 5,
            of: 6,
            is_disk_full: false,
            is_over_cap: false,
            is_out_of_memory: false,
            is_catching_up: false,
        }),
        Message::RepairReports(RepairReports {
            topology: 1,
            reports: vec![RepairReport {
                partition: 2,
                is_held: true,
                settled: 3,
                chain: bytes("c"),
                rows_lost: 4,
                target: 5,
                is_complete: true,
            }],
        }),
        Message::Versions(Versions {
            id: 1,
            partition: 2,
            after: Some(bytes("a")),
            up_to: Some(bytes("u")),
            root: bytes("r"),
        }),
        Message::VersionsReply(VersionsReply {
            id: 1,
            status: Status::Ok as i32,
            is_equal: true,
            rows: vec![EpochRow {
                epoch: 2,
                row: None,
            }],
            more: true,
            settled: 3,
        }),
    ]
}

/// One of each message of the sequencer.
fn one_of_each_of_sequencer() -> Vec<Message> {
    let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
    let ballot = || Some(Seen { hlc: 8, node: 9 });
    let answer = || ForwardReply {
        id: 1,
        found: vec![2],
        ..ForwardReply::default()
    };
    vec![
        Message::FindSequencer(FindSequencer {
            database: 1,
            attempt: 2,
            avoided: vec![3],
            is_forced: true,
        }),
        Message::SequencerStatus(SequencerStatus {
            database: 1,
            attempt: 2,
            ballot: ballot(),
            successor: Some(4),
            refusal: Some(answer()),
        }),
        Message::Commands(Commands {
            database: 1,
            ballot: ballot(),
            boot: 3,
            attempt: 4,
            confirmed: 5,
            confirmed_reads: Vec::new(),
            clock: 6,
            commands: vec![SequencedCommand {
                number: 1,
                kind: CommandKind::Barrier as i32,
                keys: vec![bytes("k")],
                words: vec![bytes("w")],
                write: Some(ForwardedWrite::default()),
                retry_of: ballot(),
                write_quorum: 7,
                is_pipelined: true,
                is_read_command: true,
                has_ttl: false,
                load: None,
                flushall: None,
                connection: 0,
                scripts: Vec::new(),
            }],
        }),
        Message::Answers(Answers {
            database: 1,
            attempt: 2,
            answers: vec![answer()],
            not_run: vec![4],
            is_overloaded: true,
        }),
        Message::SequenceRequest(SequenceRequest {
            id: 1,
            topology: 2,
            database: 3,
            step: Step::Fetch as i32,
            ballot: ballot(),
            payload: bytes("p"),
            keys: vec![bytes("k")],
            bytes_max: 8,
            ..SequenceRequest::default()
        }),
        Message::SequenceReply(SequenceReply {
            id: 1,
            database: 2,
            status: 3,
            top: ballot(),
            acceptor: bytes("a"),
            batch: bytes("b"),
            is_empty: true,
            intent_keys: vec![bytes("k")],
            is_complete: true,
            records: vec![bytes("r")],
            settled: 11,
            ..SequenceReply::default()
        }),
        Message::Part(Part {
            bytes: bytes("b"),
            is_last: true,
        }),
        Message::LargeTransfer(LargeTransfer { bytes: 1 }),
    ]
}

fn one_of_each_of_listings() -> Vec<Message> {
    let selection = KeySelection {
        pattern: Bytes::new(),
        prefix: "p".into(),
        database: Some(0),
        named: vec!["k".into()],
        cursor_hash: 2,
        hash_bits: 3,
    };
    vec![
        Message::Scan(Scan {
            selection: Some(Box::new(selection)),
            ..Scan::default()
        }),
        Message::ScanReply(ScanReply {
            end: Some("k".into()),
            ..ScanReply::default()
        }),
        Message::FindCursor(FindCursor {
            id: 1,
            partition: 2,
            database: Some(3),
            hash: 4,
        }),
        Message::CursorKey(CursorKey {
            id: 1,
            key: Some("k".into()),
        }),
        Message::Relay(Relay {
            put: Some(Put {
                id: 1,
                record: "record".into(),
                ..Put::default()
            }),
            boot: 2,
            targets: vec![3, 4],
            origin: 5,
        }),
    ]
}

fn one_of_each_of_cuts() -> Vec<Message> {
    let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
    vec![
        Message::SnapshotRequest(SnapshotRequest {
            id: 1,
            snapshot: 2,
            step: SnapshotStep::Read as i32,
            topology: 4,
            partitions: vec![5],
            hold_ms: 6,
            pending: 7,
            after: Some(bytes("a")),
            keys: vec![bytes("k")],
            ..SnapshotRequest::default()
        }),
        Message::SnapshotReply(SnapshotReply {
            id: 1,
            snapshot: 2,
            step: SnapshotStep::Read as i32,
            status: Status::Overloaded as i32,
            partitions: vec![5],
            is_last_resort: true,
            acceptors: vec![PinnedAcceptor {
                database: 1,
                acceptor: bytes("a"),
                last: bytes("l"),
            }],
            records: bytes("r"),
            end: Some(bytes("e")),
            settled: 6,
            parts: Vec::new(),
        }),
    ]
}

fn one_of_each_of_batches() -> Vec<Message> {
    let scripts = vec![ScriptPlace { word: 1, number: 2 }];
    vec![
        Message::Batch(Batch {
            topology: 1,
            entries: "e".into(),
        }),
        Message::ScriptText(ScriptText {
            number: 1,
            text: "t".into(),
        }),
        Message::Forward(Forward {
            scripts: scripts.clone(),
            ..Forward::default()
        }),
        Message::Commands(Commands {
            commands: vec![SequencedCommand {
                scripts,
                ..SequencedCommand::default()
            }],
            ..Commands::default()
        }),
    ]
}

fn one_of_each_of_keyspace() -> Vec<Message> {
    let position = PublishPosition {
        node: 1,
        boot: 2,
        number: 3,
    };
    vec![
        Message::CancelWait(CancelWait { id: 1 }),
        Message::Forward(Forward {
            queue: Some(WaitQueue {
                is_sorted_set: true,
                group: Some(Bytes::from_static(b"g")),
                waited_us: 3,
            }),
            ..Forward::default()
        }),
        Message::NumberedPublish(NumberedPublish {
            position,
            after: vec![position],
            message: Some(Publish::default()),
            idle_ms: 4,
            ..NumberedPublish::default()
        }),
        Message::PublishClock(PublishClock {
            positions: vec![position],
            takeovers: 0,
        }),
    ]
}

/// Nodes of different builds run in one cluster while it is upgraded: what is released stays as it
/// is, byte by byte, and a message keeps its number.
#[test]
fn every_message_keeps_its_bytes() {
    let messages = one_of_each().into_iter().chain(one_of_each_of_sequencer());
    let messages = messages.chain(one_of_each_of_listings());
    let messages = messages.chain(one_of_each_of_cuts());
    let messages = messages.chain(one_of_each_of_keyspace());
    let payloads = messages.chain(one_of_each_of_batches()).map(|message| {
        let mut stream = BytesMut::new();
        encode(&message, &mut stream);
        assert_eq!(stream.len(), encoded_len(&message));
        let payload = next_frame(&mut stream).unwrap().unwrap();
        assert_eq!(decode(payload.clone()).unwrap(), Some(message));
        payload.iter().map(|byte| format!("{byte:02x}")).collect()
    });
    assert_eq!(payloads.collect::<Vec<String>>(), PAYLOADS);
}

/// Kind and body of each message in [`one_of_each`] and the functions after it.
const PAYLOADS: [&str; 62] = [
    "0108011002180320022a0172",
    "02080110011802",
    "0308011002180322016b",
    "04080110021a01722003",
    "0508011002180320042a01613005",
    "06080110031a01721a0173200128043005",
    "070801",
    "08080110021801200328043005",
    "09080110021a07080310041a0172",
    "0a080110061a07080410021a0163",
    "0b08011002180320042a020506",
    "0c080110081a0168",
    "0d080110021803220204052a0161",
    "0e080110051a1c0a016b110200000000000000190300000000000000220164280430052001",
    "0f080112016b12016c",
    "10080110071a01722002",
    "110801100218032201612801300438014204080510064807",
    "12080110091a0172200128023201633a200803121c0a016b1102000000000000001903000000000000002201642\
     8043005420908041005180622016b4a0175",
    "1308011002180320042a016330053a01614201754a017252020607",
    "140801100418022201682a1c0a016b1102000000000000001903000000000000002201642804300532016e",
    "15080110021a016b200328043005380140014a016c5001",
    "160801100a18022201722803300438054006480752190a0173100118022003280430053a0a0809100118022003\
     280458016201746a0a080910011802200328046a0a08091001180220032804",
    "17080110021a01722003280432016b32016c3a070a017310011802",
    "18080110021a01771a01782003280430053806400748085009580162016b6a050a017610017204080510067801",
    "2008011002180320042a016b320172",
    "210a016b",
    "2208011207080112016318021801220173",
    "2f0a1001000000000000000200000000000000",
    "2408011103000000000000001a016b",
    "1a0a016312016d1801",
    "1b08071008",
    "1c0801110200000000000000",
    "1d08011103000000000000001a0174",
    "1e08011002",
    "1f08011258080110021a016b200228033004380142170901000000000000001102000000000000001803220176\
     4a2e09050000000000000010061a04080710082009280832170901000000000000001102000000000000001803\
     220176",
    "19080110051a017220022803300438054006",
    "280801120f080210011803220163280430053801",
    "29080110021a01612201752a0172",
    "2a080118012202080228013003",
    "32080110021a01032001",
    "33080110021a040808100920042a050801620102",
    "34080112040808100918032004280530063a18080110051a016b2201772a00320408081009380740014801",
    "35080110021a0508016201022201042801",
    "3608011002180320042a04080810093201703a016b4008",
    "370801100218032204080810092a0161320162380142016b4801520172580b",
    "380a01621001",
    "390801",
    "053a130a017010001a016b2102000000000000002803",
    "0652016b",
    "5a080110021803210400000000000000",
    "5b080112016b",
    "640a0a08012a067265636f726410021a1003000000000000000400000000000000210500000000000000",
    "4608011002180320042a0105300638074201614a016b",
    "4708011002180320012a010530013a0808011201611a016c4201724a01655006",
    "400801",
    "1892010708011201671803",
    "410a0608011002180312060801100218031a002004",
    "420a06080110021803",
    "25090100000000000000120165",
    "260801120174",
    "188a010408011002",
    "343a06520408011002",
];
