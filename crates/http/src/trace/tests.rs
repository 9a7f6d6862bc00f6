//! The stream as its reader sees it.

use std::time::Duration;

use axum::body::BodyDataStream;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use futures_util::StreamExt;
use mds_node::wire::TracedRequest;
use serde_json::Value;
use tower::ServiceExt;

use super::*;
use crate::database::Database;
use crate::tests::fake::FakeDatabase;
use crate::{Settings, router};

async fn call(app: &Arc<App>, method: &str, path: &str, body: &'static str) -> Response {
    let request = Request::builder().method(method).uri(path);
    let request = request.body(Body::from(body)).unwrap();
    router(Arc::clone(app)).oneshot(request).await.unwrap()
}

/// The numbers of the requests that begin in the next second's lines.
async fn begun(lines: &mut BodyDataStream) -> Vec<String> {
    let text = lines.next().await.unwrap().unwrap();
    let text = String::from_utf8(text.to_vec()).unwrap();
    assert!(text.ends_with('\n'));
    let events = text.lines().filter(|line| !line.is_empty());
    let events = events.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let begun = events.filter(|event| event["kind"] == "request");
    begun
        .map(|event| event["request"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn up_to_five_new_requests_are_told_each_second() {
    let database = FakeDatabase::new();
    let note = |node, numbers: std::ops::Range<u64>| {
        for number in numbers {
            let request = TracedRequest {
                number,
                ..TracedRequest::default()
            };
            database.add_traced(NodeId(node), request);
        }
    };
    let app = Arc::clone(&database) as Arc<dyn Database>;
    let app = App::looking(app, Settings::default(), Duration::from_millis(5));
    note(1, 1..4);
    let stream = call(&app, "GET", "/v1/trace", "").await;
    assert_eq!(stream.headers()["content-type"], "application/x-ndjson");
    let mut lines = stream.into_body().into_data_stream();
    assert!(
        begun(&mut lines).await.is_empty(),
        "those were noted for somebody else"
    );
    note(1, 4..5);
    note(2, 1..3);
    assert_eq!(
        begun(&mut lines).await,
        ["node-1:4", "node-2:1", "node-2:2"]
    );
    assert!(begun(&mut lines).await.is_empty());
    note(2, 3..13);
    assert_eq!(begun(&mut lines).await.len(), REQUESTS_MAX);
    assert!(begun(&mut lines).await.is_empty(), "nothing is told late");

    let changed = call(
        &app,
        "PUT",
        "/v1/users/default",
        r#"["on", "nopass", "~*", "+@all", "-monitor"]"#,
    )
    .await;
    assert_eq!(changed.status(), StatusCode::OK);
    assert!(lines.next().await.is_none(), "the right is gone");
    let refused = call(&app, "GET", "/v1/trace", "").await;
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
}
