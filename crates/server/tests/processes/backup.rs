//! `backup` on real nodes, with a directory and with MinIO.

use std::fs;
use std::path::Path;
use std::process::Command;

use mds_testkit::client::{Client, pipeline};
use mds_testkit::process::holds_within;

use crate::cluster::lab::{Lab, PATIENCE, mydatastore, program};
use crate::start::{Node, PORT};

/// Runs command lines against a lab, in a directory and with variables of their own.
#[derive(Clone)]
struct Shell<'a> {
    lab: &'a Lab,
    directory: &'a Path,
    variables: Vec<(&'static str, String)>,
}

impl<'a> Shell<'a> {
    fn of(lab: &'a Lab, directory: &'a Path) -> Shell<'a> {
        for node in 1..=3 {
            let level = f64::from(mds_types::FeatureLevel::KNOWN.0);
            let is_raised = || lab.metric(node, "feature_level") >= level;
            lab.wait_until("the new cluster has raised its feature level", is_raised);
        }
        let node = format!("127.0.0.1:{}", lab.http_port(1));
        Shell {
            lab,
            directory,
            variables: vec![("MYDATASTORE_NODE", node)],
        }
    }

    fn with(&self, name: &'static str, value: impl Into<String>) -> Shell<'a> {
        let mut shell = self.clone();
        shell.variables.push((name, value.into()));
        shell
    }

    /// Checks the exit code and some words of the output, and returns all of it.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, words: &str) -> String {
        let mut command = program();
        command.env_clear().envs(self.variables.iter().cloned());
        let output = command.current_dir(self.directory).args(line.split(' '));
        let output = output.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let is_right = output.status.code() == Some(code) && text.contains(words);
        assert!(is_right, "{line}: {}: {text}", output.status);
        text
    }

    fn database(&self, number: &str) -> Client {
        let mut client = Client::connect(self.lab.resp_port(1) - 1_000).unwrap();
        assert_eq!(client.call(&["SELECT", number]).unwrap(), "+OK");
        client
    }

    /// Stores 200 strings on the Cluster port, and a long list in database 2.
    fn fill(&self) {
        let set = |n| vec!["SET".to_owned(), format!("key:{n}"), format!("value {n}")];
        pipeline(self.lab.resp_port(1), 0..200, set, "+OK");
        let elements = Vec::from_iter((0..900).map(|n| format!("{n:040}")));
        let push = ["RPUSH", "list"].into_iter();
        let push = Vec::from_iter(push.chain(elements.iter().map(String::as_str)));
        assert_eq!(self.database("2").call(&push).unwrap(), ":900");
    }
}

#[test]
fn a_backup_undoes_a_flush_and_fills_another_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, lab) = (directory.path(), Lab::start("backup"));
    // As Notepad saves it.
    let key = format!("\u{feff}{}\r\n", "1f".repeat(32));
    let key = Vec::from_iter(key.encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(directory.join("key"), key).unwrap();
    fs::write(directory.join("other"), "2e".repeat(32)).unwrap();
    fs::write(directory.join("password"), "secret").unwrap();
    let plain = Shell::of(&lab, directory);
    let shell = plain.with("MYDATASTORE_BACKUP_KEY_FILE", "key");
    shell.fill();
    let library = "#!lua name=l\nredis.register_function('f', function() return 7 end)";
    let mut client = shell.database("2");
    client.call(&["FUNCTION", "LOAD", library]).unwrap();
    client.call(&["HSET", "hash", "field", "old"]).unwrap();
    shell.expect("database 3 --bytes-max 1MB", 0, "");
    shell.expect("user set --new-password-file password gone ~* +@all", 0, "");
    shell.expect("backup create b", 0, "202 keys");
    shell.expect("status", 0, "backup");
    shell.expect("user delete gone", 0, "");

    client.call(&["FLUSHALL"]).unwrap();
    client.call(&["HSET", "hash", "field", "new"]).unwrap();
    shell.expect("backup restore b", 2, "has keys");
    shell.expect(
        "backup restore b --before-flush --keep-existing",
        0,
        "`hash` of database 2",
    );
    assert_eq!(client.call(&["LLEN", "list"]).unwrap(), ":900");
    assert_eq!(client.call(&["HGET", "hash", "field"]).unwrap(), "new");
    let replace = "backup restore b --prefix hash --replace";
    shell.expect(replace, 2, "no running continuous backup\nAdd --no-undo");
    assert_eq!(client.call(&["HGET", "hash", "field"]).unwrap(), "new");
    shell.expect(&format!("{replace} --no-undo"), 0, "1 key");
    // Nothing can be lost where there is no key.
    client.call(&["DEL", "hash"]).unwrap();
    shell.expect(replace, 0, "1 key");
    assert_eq!(client.call(&["HGET", "hash", "field"]).unwrap(), "old");
    assert!(!shell.expect("user list", 0, "").contains("gone"));

    shell.expect(
        "user set --new-password-file password app (~a* +get)",
        0,
        "",
    );
    shell.expect("user set --new-password-file password default", 0, "");
    lab.act("kill-node", 3);
    let create = "backup create b --keep 1 --password-file password";
    let created = shell.expect(create, 0, "stays because of a flush");
    shell.expect(create, 0, "1 backup stays as the record of a flush");
    shell.expect(create, 0, "deleted 1 backup");
    let advice = created.split("`mydatastore ").nth(1).unwrap();
    let prune = advice.split('`').next().unwrap();
    shell.expect(&format!("{prune} b"), 0, "deleted 1 backup");
    shell.expect("backup prune b --keep 1", 0, "1 backup is kept");
    lab.stop();

    full_disks_refuse_a_restore(directory);

    let lab = Lab::start("restore");
    let plain = Shell::of(&lab, directory).with("MYDATASTORE_BACKUP_LOCATION", "b");
    let shell = plain.with("MYDATASTORE_BACKUP_KEY_FILE", "key");
    plain.expect("backup list", 2, "give its key with --key-file");
    plain.expect("backup restore --key-file other", 2, "another key");
    plain.expect("backup list --key-file password", 2, "64 hexadecimal");
    shell.expect("backup list --json", 0, "\"keys\": 202");
    shell.expect("backup cat key:7", 1, "try --db cluster");
    shell.expect("backup cat b key:7 --db cluster", 0, "\"value 7\"");
    let at_noon = "backup verify --at 2020-01-01T12:00";
    let in_zone = |zone| shell.with("TZ", zone);
    in_zone("JST-9").expect(at_noon, 2, "as old as 2020-01-01T03:00:00.000Z");
    for unknown in ["Europe/Nowhere", "CEST", "CET-1CEST", "+01:00"] {
        in_zone(unknown).expect(at_noon, 2, "a zone that this machine does not know");
    }
    damage_changes_nothing(&shell);
    let guarded = shell.with("MYDATASTORE_BACKUP_NO_LOCKOUT", "true");
    guarded.expect("backup restore", 2, "--no-lockout");
    shell.expect("backup restore", 0, "users: app, default");
    shell.expect("get key:7", 2, "");
    let shell = shell.with("MYDATASTORE_PASSWORD", "secret");
    shell.expect("get key:7", 0, "value 7");
    shell.expect("redis LINDEX list 899 --db 2", 0, "0899");
    shell.expect("redis FCALL f 0", 0, "7");
    shell.expect("database 3 --json", 0, "1000000");
    shell.expect("user list", 0, "(~a* resetchannels -@all +get)");
    drop(lab);
}

#[test]
fn a_copied_data_directory_continues_the_backup_only_on_request() {
    const ORIGINAL: u16 = 54;
    const COPY: u16 = 55;
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let location = root.join("b");
    let location = location.to_str().unwrap();
    let await_words = |line: &[&str], words: &str| {
        let is_shown = holds_within(PATIENCE, || mydatastore(line).1.contains(words));
        assert!(is_shown, "{line:?}: {}", mydatastore(line).1);
    };
    let cat = ["backup", "cat", location, "k"];
    let start_and_write = |number: u16, value: &str| {
        let node = Node::start(root, number, &["--backup", location]);
        node.says("redis://");
        let mut client = Client::connect(PORT + number).unwrap();
        assert_eq!(client.call(&["SET", "k", value]).unwrap(), "+OK");
        (node, client)
    };
    let http = |number: u16| format!("127.0.0.1:{}", PORT + number + 8101 - 6379);
    let run_original = |value: &str| {
        let (node, mut client) = start_and_write(ORIGINAL, value);
        await_words(&cat, value);
        // After a restart that holds at once, so the cluster may not have noted the new base.
        await_words(&["status", "--node", &http(ORIGINAL)], " behind");
        drop(client.call(&["SHUTDOWN"]));
        assert_eq!(node.ends().0, Some(0));
    };
    run_original("before the copy");
    let directories = [ORIGINAL, COPY].map(|number| root.join((PORT + number).to_string()));
    let copied = Command::new("cp").arg("-a").args(directories).status();
    assert!(copied.unwrap().success());
    run_original("production");

    let _copy = start_and_write(COPY, "staging");
    await_words(
        &["status", "--node", &http(COPY)],
        "another copy of this cluster",
    );
    assert!(mydatastore(&cat).1.contains("production"));
    mydatastore(&["backup", "forget", location, "--node", &http(COPY)]);
    await_words(&cat, "staging");
}

fn full_disks_refuse_a_restore(directory: &Path) {
    // A lab is ready only after a write, so its disks can fill only later.
    let mut lab = Lab::start("full");
    let petabyte = "1000000000000000";
    lab.restart_with("MYDATASTORE_DISK_RESERVE_BYTES", petabyte);
    let shell = Shell::of(&lab, directory).with("MYDATASTORE_BACKUP_KEY_FILE", "key");
    let refuses_writes = || shell.expect("status", 0, "").contains("writes fail");
    lab.wait_until("the nodes have measured their disks", refuses_writes);
    shell.expect("backup restore b --replace", 2, "out of disk space");
    lab.stop();
}

fn damage_changes_nothing(shell: &Shell<'_>) {
    let first = |path: &Path| fs::read_dir(path).unwrap().next().unwrap().unwrap().path();
    let file = first(&first(&shell.directory.join("b/data")));
    let (name, whole) = (file.file_name().unwrap(), fs::read(&file).unwrap());
    fs::write(&file, &whole[..whole.len() - 1]).unwrap();
    let words = format!("/{}: the file is truncated", name.display());
    shell.expect("backup verify", 1, &words);
    shell.expect("backup restore", 2, &words);
    shell.expect("backup abort", 1, "no restore is in progress");
    fs::write(&file, whole).unwrap();
    shell.expect("backup verify", 0, "is intact: 202 keys");
}

#[cfg(feature = "s3")]
mod s3 {
    use std::io::{self, Read, Write};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::process::{Child, Stdio};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};
    use std::thread;

    use super::*;

    /// A MinIO with the bucket `bucket`.
    struct Minio(Child, u16);

    impl Minio {
        fn start(lab: &Lab, directory: &Path) -> Minio {
            let minio = Minio::spawn(lab, directory);
            lab.wait_until("MinIO serves", || minio.is_ready().unwrap_or(false));
            minio
        }

        /// It serves HTTPS if the folder `tls` has `public.crt` and `private.key`.
        fn spawn(lab: &Lab, directory: &Path) -> Minio {
            fs::create_dir_all(directory.join("minio/bucket")).unwrap();
            // A lab has ten ports, and three nodes.
            let port = lab.http_port(9);
            let mut command = Command::new("minio");
            command
                .args(["server", "--quiet", "--certs-dir=tls", "minio", "--address"])
                .arg(format!("127.0.0.1:{port}"))
                .current_dir(directory)
                .env("HOME", directory)
                .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
                .envs([
                    ("MINIO_ROOT_USER", "tester"),
                    ("MINIO_ROOT_PASSWORD", "password"),
                ])
                .stdout(Stdio::null());
            Minio(command.spawn().expect("`minio` is installed"), port)
        }

        fn is_ready(&self) -> io::Result<bool> {
            let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", self.1))?, Vec::new());
            stream.write_all(b"GET /minio/health/cluster HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
            stream.read_to_end(&mut answer)?;
            Ok(answer.starts_with(b"HTTP/1.0 200"))
        }
    }

    impl Drop for Minio {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    /// Forwards connections to a port. A connection breaks when `budget` has run out of bytes, and
    /// the budget then becomes `refill`.
    fn proxy(port: u16, budget: i64, refill: i64) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let budget = Arc::new(AtomicI64::new(budget));
        let forward = move |mut from: TcpStream, mut to: TcpStream| {
            let (budget, mut buffer) = (budget.clone(), [0; 1024]);
            thread::spawn(move || {
                to.set_nodelay(true).unwrap();
                while let Ok(count @ 1..) = from.read(&mut buffer) {
                    if budget.fetch_sub(count as i64, Ordering::Relaxed) < count as i64 {
                        budget.store(refill, Ordering::Relaxed);
                        break;
                    }
                    let _ = to.write_all(&buffer[..count]);
                }
                let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
            });
        };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
                forward(client.try_clone().unwrap(), server.try_clone().unwrap());
                forward(server, client);
            }
        });
        url
    }

    #[test]
    #[ignore = "needs the program `minio`; .ci/run installs it"]
    fn minio_keeps_backups_even_if_it_fails_halfway() {
        let (directory, lab) = (tempfile::tempdir().unwrap(), Lab::start("minio"));
        let minio = Minio::start(&lab, directory.path());
        let shell = Shell::of(&lab, directory.path())
            .with("MYDATASTORE_BACKUP_LOCATION", "s3://bucket/some/path/")
            .with("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", minio.1))
            .with("AWS_ALLOW_HTTP", "true")
            .with("AWS_ACCESS_KEY_ID", "tester")
            .with("AWS_SECRET_ACCESS_KEY", "password");
        shell.fill();
        let stranger = shell.with("AWS_SECRET_ACCESS_KEY", "wrong");
        stranger.expect("backup create", 2, "SignatureDoesNotMatch");
        shell.expect("backup create s3://absent", 2, "NoSuchBucket");

        let failing = shell.with("AWS_ENDPOINT_URL", proxy(minio.1, 30_000, 0));
        let failing = failing.with("AWS_MAX_ATTEMPTS", "2");
        failing.expect("backup create", 3, "s3://bucket/some/path/data/");
        shell.expect("backup list", 0, "has no backup");
        // The lock could not be released. This spares the test its expiry.
        let locks = directory.path().join("minio/bucket/some/path/locks");
        fs::remove_dir_all(locks).unwrap();

        let flaky = shell.with("AWS_ENDPOINT_URL", proxy(minio.1, 50_000, 50_000));
        flaky.expect("backup create", 0, "201 keys");
        shell.expect("del key:7", 0, "");
        shell.expect("backup create --keep 1", 0, "deleted 1 backup");
        flaky.expect("backup verify", 0, "is intact: 200 keys");
        shell.expect("backup cat key:8 --db cluster", 0, "\"value 8\"");
        flaky.expect("backup restore --db 2 --into 4", 0, "1 key");
        shell.expect("redis LLEN list --db 4", 0, "900");

        shell.expect("export shard.rdb --db 4", 0, "1 key");
        let mut upload = Command::new("curl");
        upload.args("-sSf --noproxy * --aws-sigv4 aws:amz:us-east-1:s3 -T shard.rdb".split(' '));
        upload.args([
            "-u",
            "tester:password",
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]);
        upload.arg(format!(
            "http://127.0.0.1:{}/bucket/dumps/shard.rdb",
            minio.1
        ));
        assert!(upload.current_dir(&directory).status().unwrap().success());
        shell.expect("import s3://bucket/dumps/shard.rdb --check", 0, "1 key");
        shell.expect("import s3://bucket/dumps --check", 2, "no such object");
        shell.expect("import s3://bucket/dumps/ --source-db 4 --db 6", 0, "1 key");
        shell.expect("redis LLEN list --db 6", 0, "900");
        lab.stop();
    }

    #[test]
    #[ignore = "needs the program `minio`; .ci/run installs it"]
    fn minio_is_used_over_https_only_with_a_trusted_certificate() {
        let (directory, lab) = (tempfile::tempdir().unwrap(), Lab::start("minio-tls"));
        let (shell, tls) = (
            Shell::of(&lab, directory.path()),
            directory.path().join("tls"),
        );
        shell.expect("cert authority --dir other", 0, "");
        shell.expect("cert authority --dir tls", 0, "");
        shell.expect("cert node minio 127.0.0.1 --dir tls", 0, "");
        fs::rename(tls.join("minio.crt"), tls.join("public.crt")).unwrap();
        fs::rename(tls.join("minio.key"), tls.join("private.key")).unwrap();
        let minio = Minio::spawn(&lab, directory.path());
        let shell = shell
            .with("MYDATASTORE_BACKUP_LOCATION", "s3://bucket")
            .with("AWS_ENDPOINT_URL", format!("https://127.0.0.1:{}", minio.1))
            .with("AWS_CA_BUNDLE", "tls/ca.crt")
            .with("AWS_ACCESS_KEY_ID", "tester")
            .with("AWS_SECRET_ACCESS_KEY", "password");
        shell.fill();
        // The command repeats its requests until MinIO serves.
        shell.expect("backup create", 0, "201 keys");
        shell.expect("backup verify", 0, "is intact: 201 keys");
        shell.expect("backup restore --db 2 --into 4", 0, "1 key");
        shell.expect("redis LLEN list --db 4", 0, "900");
        let doubter = shell.with("AWS_CA_BUNDLE", "other/ca.crt");
        doubter.expect("backup list", 3, "certificate");
        lab.stop();
    }
}
