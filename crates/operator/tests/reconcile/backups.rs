//! Scheduled backups, and the restore of one.

use serde_json::{Value, json};

use crate::world::World;
use crate::{condition, object, rounds, run, settle, spec};

fn with(fields: Value) -> World {
    let mut spec = spec();
    for (name, value) in fields.as_object().unwrap() {
        spec[name] = value.clone();
    }
    World::new(spec)
}

fn jobs(world: &World) -> Vec<String> {
    let objects = world.server.objects();
    objects
        .of("jobs")
        .map(|(name, _)| name.to_owned())
        .collect()
}

fn end_job(world: &World, type_: &str) {
    let name = &jobs(world)[0];
    let mut job = object(world, "jobs", name);
    job["status"] = json!({"conditions": [{"type": type_, "status": "True"}]});
    world.server.objects().put("jobs", name, job);
}

fn arguments(job: &Value) -> String {
    let words = &job["spec"]["template"]["spec"]["containers"][0]["args"];
    let words: Vec<String> = serde_json::from_value(words.clone()).unwrap();
    words.join(" ").replace(".shop-peers.shops.svc:8101", "")
}

fn is_suspended(world: &World) -> bool {
    object(world, "cronjobs", "shop-backup")["spec"]["suspend"] == true
}

#[test]
fn a_cron_job_follows_the_field_backups() {
    run(async {
        let world = with(json!({
            "backups": {"location": "s3://bucket/shop", "secretName": "s3", "keySecretName": "key"},
            "network": {"httpFrom": []},
        }));
        settle(&world, "creation").await;
        let cron_job = &object(&world, "cronjobs", "shop-backup")["spec"];
        assert_eq!(cron_job["schedule"], "0 3 * * *");
        assert!(!is_suspended(&world));
        assert_eq!(
            arguments(&cron_job["jobTemplate"]),
            "backup create --keep 7 s3://bucket/shop --node shop-0,shop-1,shop-2 \
             --user=default --password-file=/etc/mydatastore-backup/password-file \
             --key-file=/etc/mydatastore-backup/key-file"
        );
        let labels = &cron_job["jobTemplate"]["spec"]["template"]["metadata"]["labels"];
        assert_ne!(
            *labels,
            object(&world, "services", "shop")["spec"]["selector"]
        );
        let policy = object(&world, "networkpolicies", "shop");
        let allowed = policy["spec"]["ingress"][1]["from"].as_array().unwrap();
        assert!(allowed.contains(&json!({"podSelector": {"matchLabels": labels}})));

        world.edit(|store| store["spec"]["backups"] = Value::Null);
        settle(&world, "no more backups").await;
        assert_eq!(world.server.objects().of("cronjobs").count(), 0);
    });
}

#[test]
fn a_problem_with_backups_is_reported_and_holds_up_nothing() {
    let s3 = || json!({"location": "s3://b"});
    for (backups, foreign, refuses, told) in [
        (
            json!({"location": "/backups"}),
            false,
            None,
            "or with claimName",
        ),
        (
            json!({"location": "s3://b", "user": "nobody"}),
            false,
            None,
            "`nobody` is not",
        ),
        (s3(), true, None, "shop-backup already exists"),
        (s3(), false, Some(("cronjobs", 422)), "it is wrong"),
    ] {
        run(async {
            let world = World::new(spec());
            settle(&world, "creation").await;
            if foreign {
                world
                    .server
                    .objects()
                    .put("cronjobs", "shop-backup", json!({}));
            }
            world.server.objects().refuses = refuses;
            world.edit(|store| {
                store["spec"]["backups"] = backups.clone();
                store["spec"]["size"] = json!(4);
            });
            rounds(&world, 40).await;
            let degraded = condition(&world, "Degraded");
            assert!(degraded.contains(told), "{degraded}");
            assert_eq!(world.store().unwrap().status.unwrap().ring_members, 4);

            world.edit(|store| store["spec"]["backups"] = Value::Null);
            settle(&world, "no more backups").await;
            let left = world.server.objects().of("cronjobs").count();
            assert_eq!(left, usize::from(foreign));
        });
    }
}

#[test]
fn a_restore_runs_once_and_no_backup_runs_before_it() {
    run(async {
        let place = json!({"location": "shop", "claimName": "archive"});
        let world =
            with(json!({"backups": place, "restoreFrom": place, "generatePassword": false}));
        world.inner().may_be_open = true;
        while jobs(&world).is_empty() {
            assert!(world.server.objects().calls < 5_000, "no Job is created");
            rounds(&world, 1).await;
            let cron_jobs = world.server.objects().of("cronjobs").count();
            assert!(cron_jobs == 0 || is_suspended(&world));
        }
        assert_eq!(world.store().unwrap().status.unwrap().ready_replicas, 3);
        assert!(condition(&world, "Ready").contains("is restoring a backup"));

        let job = object(&world, "jobs", &jobs(&world)[0]).to_string();
        assert!(job.contains("MYDATASTORE_BACKUP_NO_LOCKOUT"));

        end_job(&world, "Failed");
        rounds(&world, 2).await;
        assert!(condition(&world, "Degraded").contains("has failed"));
        assert!(is_suspended(&world));
        let failed = jobs(&world);
        world.edit(|store| store["spec"]["restoreFrom"]["backup"] = json!("older"));
        rounds(&world, 2).await;
        let second = jobs(&world);
        assert!(second.len() == 1 && second != failed);
        assert_eq!(
            arguments(&object(&world, "jobs", &second[0])),
            "backup restore --backup older /backups/shop --node shop-0,shop-1,shop-2"
        );

        end_job(&world, "Complete");
        settle(&world, "restored").await;
        assert!(!is_suspended(&world));
        world.server.objects().remove("jobs", &second[0]);
        world.edit(|store| store["spec"]["restoreFrom"]["backup"] = json!("oldest"));
        settle(&world, "nothing to do").await;
        assert_eq!(jobs(&world), [""; 0]);
    });
}

/// Creates a Job as the CronJob does, on this day of a month long ago.
fn schedule(world: &World, day: u8, status: Value) {
    let mut job = object(world, "cronjobs", "shop-backup")["spec"]["jobTemplate"].take();
    job["metadata"]["creationTimestamp"] = json!(format!("2020-01-{day:02}T03:00:00Z"));
    job["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "batch/v1", "kind": "CronJob", "name": "shop-backup",
        "uid": world.server.uid("cronjobs", "shop-backup"),
    }]);
    job["status"] = status;
    world
        .server
        .objects()
        .put("jobs", &format!("day-{day}"), job);
}

#[tokio::test]
async fn a_stuck_or_failed_backup_is_reported_until_one_succeeds() {
    let world = with(json!({"backups": {"location": "shop", "claimName": "wrong"}}));
    settle(&world, "creation").await;
    schedule(&world, 1, json!({}));
    rounds(&world, 1).await;
    assert!(condition(&world, "Degraded").contains("day-1 makes no progress"));
    world.edit(|store| store["spec"]["backups"]["claimName"] = json!("right"));
    rounds(&world, 1).await;
    assert_eq!(jobs(&world), [""; 0]);

    let ended = |type_| json!([{"type": type_, "status": "True"}]);
    schedule(&world, 2, json!({"conditions": ended("Failed")}));
    rounds(&world, 1).await;
    assert!(condition(&world, "Degraded").contains("day-2 has failed"));
    assert!(condition(&world, "Ready").starts_with("True"));

    let time = "2020-01-03T03:01:00Z";
    schedule(
        &world,
        3,
        json!({"conditions": ended("Complete"), "completionTime": time}),
    );
    rounds(&world, 1).await;
    assert_eq!(condition(&world, "Degraded"), "False: ");
    let status = world.store().unwrap().status.unwrap();
    assert_eq!(json!(status.backups), json!({"lastSuccessTime": time}));
}

#[tokio::test]
async fn a_continuous_backup_needs_its_secret_and_a_location_that_is_not_being_restored() {
    let world = with(json!({
        "continuousBackup": {"location": "s3://b/old/", "secretName": "absent"},
        "restoreFrom": {"location": "s3://b/old", "at": "2026-12-26T11:03:00Z"},
    }));
    assert!(rounds(&world, 2).await.contains("absent does not exist"));
    world.edit(|store| store["spec"]["continuousBackup"]["secretName"] = Value::Null);
    assert!(rounds(&world, 2).await.contains("must differ"));
    world.edit(|store| store["spec"]["continuousBackup"]["location"] = json!("s3://b/new"));
    rounds(&world, 20).await;
    let pod = serde_json::from_value(object(&world, "pods", "shop-0")).unwrap();
    assert_eq!(
        mds_operator::children::setting_of(&pod, "backup"),
        Some("s3://b/new")
    );
    let job = object(&world, "jobs", &jobs(&world)[0]);
    assert!(arguments(&job).contains("--at 2026-12-26T11:03:00Z"));
}
