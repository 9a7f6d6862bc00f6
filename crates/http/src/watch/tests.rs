//! The stream as its readers see it, and what it costs.

use axum::body::{Body, BodyDataStream};
use axum::http::{Request, StatusCode};
use futures_util::StreamExt;
use mds_cluster::state::Access;
use mds_cluster::{ClusterView, MemberStage, MemberView};
use mds_node::api::Described;
use mds_testkit::allocations::{Counting, measure};
use mds_types::{
    ClusterConfig, IncarnationId, MemberInfo, NodeId, Ring, RingStage, Rings, Topology,
    TopologyMember, TopologyVersion,
};
use tower::ServiceExt;

use super::patch::tests::merge;
use super::*;
use crate::database::Database;
use crate::server::Peer;
use crate::tests::fake::{FakeDatabase, three_members};
use crate::{Settings, router};

/// A front-end that looks more often than once a second.
fn front(database: &Arc<FakeDatabase>) -> Arc<App> {
    let database = Arc::clone(database) as Arc<dyn Database>;
    App::looking(database, Settings::default(), Duration::from_millis(5))
}

/// A stream's answer.
async fn open(app: &Arc<App>) -> Response {
    let request = Request::get("/v1/watch").body(Body::empty()).unwrap();
    router(Arc::clone(app)).oneshot(request).await.unwrap()
}

/// The events of a stream, with the document that they make.
struct Events {
    body: BodyDataStream,
    document: Value,
}

impl Events {
    async fn of(app: &Arc<App>) -> Events {
        let response = open(app).await;
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Events {
            body: response.into_body().into_data_stream(),
            document: Value::Null,
        }
    }

    /// The next event's name and what it says.
    async fn next(&mut self) -> (String, Value) {
        let event = self.body.next().await.unwrap().unwrap();
        let event = String::from_utf8(event.to_vec()).unwrap();
        let (name, data) = event.trim_end().split_once('\n').unwrap();
        let name = name.strip_prefix("event: ").unwrap().to_owned();
        let said: Value = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
        self.document = match name.as_str() {
            "whole" => said.clone(),
            "patch" => merge(self.document.take(), said.clone()),
            other => panic!("{other}"),
        };
        (name, said)
    }
}

fn says(epoch: u64) -> Described {
    let text = json!({"status": {"epoch": epoch, "standing": "active"}}).to_string();
    Described::Changed {
        mark: epoch,
        text: text.into(),
    }
}

#[tokio::test]
async fn a_peer_gets_the_typed_report_and_an_older_release_its_fields() {
    let database = FakeDatabase::new();
    database.set_hints(vec![(NodeId(3), 412)]);
    database.set_away(vec![(NodeId(3), 1)]);
    let app = front(&database);
    let mut portrait = app.watch.portrait(&app, 1_000);
    let mut expected = database.report(Default::default());
    assert_eq!(expected.hints_oldest_ms, 1_000);
    let mut take = || report::take_report(&database.view(), &mut portrait).unwrap();
    assert_eq!(take(), expected);
    expected.hints_oldest_ms = 0;
    assert_eq!(take(), expected);
}

#[tokio::test]
async fn the_document_comes_whole_and_then_what_changes() {
    let database = FakeDatabase::new();
    database.set_said(vec![
        (NodeId(2), says(1)),
        (NodeId(3), Described::Away(Some(5))),
    ]);
    database.set_hints(vec![(NodeId(3), 412)]);
    let app = front(&database);
    let mut events = Events::of(&app).await;
    let (name, whole) = events.next().await;
    assert_eq!(name, "whole");
    assert_eq!(whole["via"], "node-1");
    assert_eq!(whole["nodes"]["node-1"]["status"]["raft"]["role"], "none");
    assert_eq!(whole["nodes"]["node-1"]["hints"], json!({"node-3": 412}));
    assert_eq!(whole["nodes"]["node-2"]["status"]["epoch"], 1);
    assert_eq!(whole["nodes"]["node-3"], Value::Null);
    assert_eq!(whole["nodes"]["node-2"]["id"], NodeId(2).to_string());
    assert_eq!(whole["away"]["node-3"]["since_ms"], 5);
    assert_eq!(whole["health"]["nodes"][2]["state"], "down");
    assert_eq!(whole["ring"]["partitions"].as_array().unwrap().len(), 16);
    assert_eq!(whole["members"]["members"][1]["name"], "node-2");
    let may = json!({"user": "default", "administer": true, "read": true, "write": true});
    assert_eq!(whole["may"], may);

    let (name, patch) = events.next().await;
    assert_eq!(name, "patch");
    assert_eq!(
        patch.as_object().unwrap().keys().collect::<Vec<_>>(),
        ["t"],
        "all is at rest"
    );

    database.set_said(vec![(NodeId(2), says(2)), (NodeId(3), says(2))]);
    let (_, patch) = events.next().await;
    assert_eq!(patch["nodes"]["node-2"], json!({"status": {"epoch": 2}}));
    assert_eq!(patch["away"], json!({"node-3": null}));
    // Whoever comes now sees what the other one has put together.
    let mut second = Events::of(&app).await;
    assert_eq!(second.next().await.0, "whole");
    assert_eq!(second.document, events.document);
}

#[tokio::test]
async fn the_cluster_is_looked_at_only_while_somebody_watches() {
    let database = FakeDatabase::new();
    let app = front(&database);
    let is_looking = || *app.watch.is_looking.lock().unwrap();
    assert!(!is_looking());
    let (mut one, mut two) = (Events::of(&app).await, Events::of(&app).await);
    for _ in 0..20 {
        one.next().await;
        two.next().await;
    }
    let asked = database.asked();
    assert!(asked < 40, "both read the same looks: {asked}");
    drop((one, two));
    while is_looking() {
        tokio::task::yield_now().await;
    }
    let mut again = Events::of(&app).await;
    assert_eq!(again.next().await.0, "whole");
    assert!(is_looking());
}

#[tokio::test]
async fn a_slow_reader_gets_all_of_it_anew_and_nothing_is_kept_for_it() {
    let database = FakeDatabase::new();
    let app = front(&database);
    let (mut quick, mut slow) = (Events::of(&app).await, Events::of(&app).await);
    slow.next().await;
    for _ in 0..100 {
        quick.next().await;
    }
    assert_eq!(slow.next().await.0, "whole");
    assert_eq!(slow.document, quick.document);
    assert_eq!(slow.next().await.0, "patch");
}

#[tokio::test]
async fn there_are_so_many_seats() {
    let app = front(&FakeDatabase::new());
    let mut streams = Vec::new();
    for _ in 0..limits::WATCHERS_MAX {
        streams.push(Events::of(&app).await);
    }
    let refused = open(&app).await;
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(refused.headers().contains_key("retry-after"));
    streams.pop();
    assert_eq!(open(&app).await.status(), StatusCode::OK);
}

#[tokio::test]
async fn a_stream_ends_with_the_right_to_watch() {
    let database = FakeDatabase::new();
    let app = front(&database);
    let mut events = Events::of(&app).await;
    events.next().await;
    let change = |words: &'static str| {
        let request = Request::put("/v1/users/default")
            .body(Body::from(words))
            .unwrap();
        router(Arc::clone(&app)).oneshot(request)
    };
    assert_eq!(
        change(r#"["on", "nopass", "~*", "+@all", "-@write"]"#)
            .await
            .unwrap()
            .status(),
        StatusCode::OK
    );
    let (_, patch) = events.next().await;
    assert_eq!(patch["may"]["write"], false);
    assert_eq!(
        change(r#"["on", "nopass", "~*", "+@all", "-mds.status"]"#)
            .await
            .unwrap()
            .status(),
        StatusCode::OK
    );
    assert!(events.body.next().await.is_none());
}

/// Until a cluster has agreed on whom it serves, it serves anybody.
#[tokio::test]
async fn a_stream_to_another_machine_ends_when_the_cluster_serves_its_own_only() {
    let database = FakeDatabase::new();
    let app = front(&database);
    let mut request = Request::get("/v1/watch").body(Body::empty()).unwrap();
    request.extensions_mut().insert(Peer {
        addr: "192.0.2.1:5000".parse().unwrap(),
        subject: None,
    });
    let response = router(Arc::clone(&app)).oneshot(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let mut body = response.into_body().into_data_stream();
    assert!(body.next().await.is_some());
    let mut view = three_members();
    view.access = Arc::new(Access {
        is_guarded: true,
        ..Access::default()
    });
    database.set_view(view);
    let rest = async { while body.next().await.is_some() {} };
    let ended = tokio::time::timeout(Duration::from_secs(20), rest).await;
    assert!(ended.is_ok(), "it goes on");
}

/// A cluster of so many nodes that has been at work, and changes its ring if `is_changing`.
fn large(nodes: u64, is_changing: bool) -> ClusterView {
    let mut view = three_members();
    let config = ClusterConfig {
        partition_count: 16_384,
        ..ClusterConfig::default()
    };
    let ring = |nodes: u64, version| Ring {
        config: config.clone(),
        topology: Arc::new(Topology {
            version: TopologyVersion(version),
            members: (1..=nodes)
                .map(|node| TopologyMember {
                    node: NodeId(node),
                    region: String::new(),
                    zone: format!("zone-{}", node % 5),
                    weight: 100,
                    placed_as: None,
                })
                .collect(),
        }),
    };
    let current = ring(nodes, 1);
    view.config = Some(config.clone());
    view.topology = current.topology.clone();
    view.rings = Arc::new(Rings {
        version: TopologyVersion(1),
        stage: if is_changing {
            RingStage::Stream
        } else {
            RingStage::Stable
        },
        current,
        next: is_changing.then(|| ring(nodes + 1, 2)),
        ..Rings::default()
    });
    for node in 1..=nodes + 1 {
        let member = MemberView {
            incarnation: IncarnationId(node.into()),
            boot: 1,
            boot_nonce: node,
            info: MemberInfo {
                name: format!("node-{node}"),
                ..MemberInfo::default()
            },
            stage: MemberStage::Active,
        };
        view.members.insert(NodeId(node), member);
    }
    view
}

#[tokio::test]
async fn during_a_change_the_next_ring_is_shown() {
    let database = FakeDatabase::new();
    database.set_view(large(4, true));
    let mut events = Events::of(&front(&database)).await;
    let (_, whole) = events.next().await;
    let next = &whole["ring"]["next"];
    assert_eq!(
        (&next["version"], &next["stage"]),
        (&json!(2), &json!("stream"))
    );
    assert_eq!(next["members"].as_array().unwrap().len(), 5);
    let replicas = next["partitions"].as_array().unwrap().iter();
    let has_new = |replicas: &Value| replicas.as_array().unwrap().contains(&json!(4));
    assert!(replicas.filter(|replicas| has_new(replicas)).count() > 5_000);
    database.set_view(large(4, false));
    let (_, patch) = events.next().await;
    assert_eq!(patch["ring"], json!({"next": null}));
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// With a hundred nodes and 16,384 partitions, a look at rest neither builds the ring again nor
/// parses the nodes' reports again. Either would exceed the allocation budget.
#[test]
fn watching_a_large_cluster_at_rest_costs_next_to_nothing() {
    const NODES: u64 = 100;
    const ALLOCATIONS_PER_NODE_MAX: u64 = 100;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let _entered = runtime.enter();
    let database = FakeDatabase::new();
    database.set_view(large(NODES, false));
    let app = front(&database);
    let portrait = app.watch.portrait(&app, 1_000).to_string();
    let said = (2..=NODES).map(|node| {
        let text = Bytes::from(portrait.clone());
        (NodeId(node), Described::Changed { mark: node, text })
    });
    database.set_said(said.collect());
    let (mut seen, mut before) = (Seen::default(), Document::default());
    let mut look = || {
        let document = runtime.block_on(seen.look(&app));
        let patch = document.patch_from(&before);
        before = document;
        serde_json::to_string(&patch).unwrap().len()
    };
    let first = measure(|| assert!(look() > 100_000, "the ring is in it"));
    for _ in 0..5 {
        let later = measure(|| assert!(look() < 100));
        println!("{later:?} after {first:?}");
        assert!(later.count < NODES * ALLOCATIONS_PER_NODE_MAX);
    }
}
