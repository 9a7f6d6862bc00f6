//! Many resources at once.

use std::time::Duration;

use mds_operator::assessment::Assessment;
use mds_operator::database::{Address, Database, Report, Silence};
use mds_operator::hosts;
use mds_operator::reconcile::Context;
use mds_operator::rounds::{Counts, all_rounds};
use serde_json::{Value, json};
use ureq::http::Method;

use crate::api_server::ApiServer;

/// A database of which no node ever answers, nor says that it does not.
#[derive(Clone)]
struct Hanging;

impl Database for Hanging {
    async fn assessment(&self, _: Address) -> Option<Assessment> {
        None
    }

    async fn report(&self, _: Address) -> Result<Report, Silence> {
        std::future::pending().await
    }

    async fn ask(&self, _: Address, _: Method, _: String, _: Value) -> Result<Value, String> {
        std::future::pending().await
    }
}

fn message(server: &ApiServer, name: &str) -> Option<String> {
    let objects = server.objects();
    let store = objects.get("mydatastores", name).unwrap();
    store["status"]["message"].as_str().map(str::to_owned)
}

#[tokio::test(start_paused = true)]
async fn a_resource_whose_database_hangs_keeps_no_other_one_waiting() {
    let server = ApiServer::default();
    for name in ["a", "b"] {
        let store = json!({
            "apiVersion": "mydatastore.dev/v1alpha1", "kind": "MyDataStore",
            "metadata": {"namespace": "shops", "generation": 1},
            "spec": {"size": 3, "image": "mds:1", "storage": {"size": "1Gi"}},
        });
        server.objects().put("mydatastores", name, store);
    }
    // Only the first has a pod that could be asked.
    let labels =
        json!({"app.kubernetes.io/name": "mydatastore", "app.kubernetes.io/instance": "a"});
    let pod = json!({"metadata": {"labels": labels}, "status": {"podIP": "10.0.0.1"}});
    server.objects().put("pods", "a-0", pod);
    let context = Context {
        client: server.client(),
        database: Hanging,
        namespace: String::new(),
        hosts: hosts::Cache::new(hosts::AGE_MAX),
    };
    let counts = Counts::default();
    let ends = async {
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(message(&server, "a"), None);
        let said = message(&server, "b").unwrap();
        assert!(said.contains("StatefulSet"), "{said}");
        // The one that hangs is given up in time, and tried again.
        let errors = || counts.errors.load(std::sync::atomic::Ordering::Relaxed);
        assert_eq!(errors(), 0);
        tokio::time::sleep(Duration::from_secs(90)).await;
        assert_eq!(errors(), 1);
    };
    tokio::select! {
        () = all_rounds(&context, Some("shops"), &counts) => {}
        () = ends => {}
    }
}

#[tokio::test(start_paused = true)]
async fn all_resources_share_one_paged_list_of_hosts() {
    let server = ApiServer::default();
    for number in 0..601 {
        let host = json!({"spec": {"unschedulable": number == 7}});
        server
            .objects()
            .put("nodes", &format!("host-{number}"), host);
    }
    let (cache, client) = (hosts::Cache::new(hosts::AGE_MAX), server.client());
    for hosts in futures_util::future::join_all((0..16).map(|_| cache.read(&client))).await {
        let hosts = hosts.unwrap().unwrap();
        assert_eq!(hosts.len(), 601);
        let cordoned = hosts.iter().filter(|host| host.is_cordoned);
        assert_eq!(Vec::from_iter(cordoned.map(|it| &it.name)), ["host-7"]);
    }
    assert_eq!(
        server.objects().calls,
        4,
        "three pages, and the cordoned host"
    );
    server.objects().remove("nodes", "host-0");
    tokio::time::advance(hosts::AGE_MAX).await;
    assert_eq!(cache.read(&client).await.unwrap().unwrap().len(), 600);
}
