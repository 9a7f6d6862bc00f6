use super::super::redis_conf::parse;
use super::*;
use crate::config::{ConfigFlags, NodeConfig};

fn translated(text: &str) -> Result<(NodeConfig, Translation), String> {
    let mut effective = Effective::unchecked(&ConfigFlags::default(), &|_| None).unwrap();
    let translation = translate(&parse(text, "redis.conf")?, &mut effective)?;
    Ok((effective.config, translation))
}

#[test]
fn every_directive_is_used_or_reported() {
    let text = "bind 127.0.0.1 -::1\nport 1\nport 6380\ndir /var/lib/redis\nunixsocket r.sock\n\
        unixsocketperm 770\nTimeout 30\nloglevel WARNING\nprotected-mode no\nmaxclients 50\n\
        requirepass Secret\nnotify-keyspace-events Ex\nappendfsync no\nsave 900 1\n\
        daemonize yes\ntls-cert-file a.crt\nsome-future-option 1";
    let (config, translation) = translated(text).unwrap();
    let expected = NodeConfig {
        data_dir: "/var/lib/redis".into(),
        unix_socket: Some("/var/lib/redis/r.sock".into()),
        unix_socket_mode: ConfigValue::parse("770").unwrap(),
        resp_idle_timeout_ms: 30_000,
        log_level: "warn".to_owned(),
        protected_mode: crate::config::ProtectedMode::Off,
        resp_connections_max: 50,
        notify_keyspace_events: ConfigValue::parse("Ex").unwrap(),
        ..NodeConfig::default()
    };
    assert_eq!(config, expected);
    assert_eq!(translation.listeners.ports.unwrap().0, [6380]);
    assert_eq!(translation.password.unwrap().0, "Secret");
    let report = translation.report.join("\n");
    for directive in parse(text, "redis.conf").unwrap() {
        assert!(report.contains(&directive.name), "{report}");
    }
    assert!(report.contains("fsync): appendfsync"), "{report}");
    assert!(report.contains("unknown: some-future-option"), "{report}");
    assert!(!report.contains("Secret"), "{report}");
}

#[test]
fn the_later_of_two_names_of_a_directive_counts() {
    for text in [
        "busy-reply-threshold 6000\nlua-time-limit 9000\n\
         min-replicas-to-write 1\nmin-slaves-to-write 2",
        "lua-time-limit 6000\nbusy-reply-threshold 9000\n\
         min-slaves-to-write 1\nmin-replicas-to-write 2",
    ] {
        let mut effective = Effective::unchecked(&ConfigFlags::default(), &|_| None).unwrap();
        translate(&parse(text, "redis.conf").unwrap(), &mut effective).unwrap();
        assert_eq!(effective.redis.busy_reply_threshold_ms, Some(9_000));
        assert_eq!(effective.redis.replicas_min, 2);
    }
}

#[test]
fn a_native_flag_or_variable_overrides_the_file() {
    let env = |name: &str| (name == "MYDATASTORE_DATA_DIR").then(|| "/data".to_owned());
    let mut effective = Effective::unchecked(&ConfigFlags::default(), &env).unwrap();
    let file = parse("dir /var/lib/redis", "redis.conf").unwrap();
    let report = translate(&file, &mut effective).unwrap().report;
    assert_eq!(effective.config.data_dir.text(), "/data");
    assert_eq!(
        report,
        ["ignored, overridden by a MyDataStore setting: dir"]
    );
    let flag = Directive::flag("dir", vec!["here".to_owned()]);
    translate(&[flag], &mut effective).unwrap();
    assert_eq!(effective.config.data_dir.text(), "here");
}

#[test]
fn a_size_with_a_policy_that_evicts_is_a_limit() {
    for (text, memory_max, bound) in [
        ("maxmemory 1gb", 1 << 30, None),
        ("maxmemory 1G", 1_000_000_000, None),
        ("maxmemory 0", 0, Some(None)),
        ("maxmemory-policy allkeys-lru", 0, None),
        (
            "maxmemory 100MB\nmaxmemory-policy allkeys-lfu",
            mds_node::memory::LIMIT_BYTES_MIN,
            Some(Some(100 << 20)),
        ),
        (
            "maxmemory 2GiB\nmaxmemory-policy volatile-lru",
            2 << 30,
            Some(Some(2 << 30)),
        ),
        ("maxmemory-policy volatile-ttl", 0, Some(None)),
    ] {
        let (config, translation) = translated(text).unwrap();
        assert_eq!(config.memory_max, memory_max, "{text}");
        assert_eq!(translation.setup.database_bytes_max, bound, "{text}");
        assert_eq!(translation.setup.is_volatile, text.contains("volatile"));
    }
}

#[test]
fn tls_is_as_strict_as_in_redis() {
    let files = "tls-port 6380\ntls-cert-file a.crt\ntls-key-file a.key\ntls-ca-cert-file ca.crt";
    for (more, ports, mode, needs_certificate) in [
        ("", &[6380, 6379][..], TlsMode::Optional, true),
        ("port 0", &[6380], TlsMode::Required, true),
        (
            "port 0\ntls-auth-clients no",
            &[6380],
            TlsMode::Required,
            false,
        ),
    ] {
        let (config, translation) = translated(&format!("{files}\n{more}")).unwrap();
        assert_eq!(translation.listeners.ports.unwrap().0, ports);
        assert_eq!(config.tls_clients, mode);
        assert_eq!(config.tls_client_cert_required, needs_certificate);
    }
}

#[test]
fn users_and_renamed_commands_become_acl_rules() {
    let text = "user shop on >pw ~shop:* +@read\nrename-command FLUSHDB \"\"\n\
        rename-command CONFIG hidden\nrename-command NOSUCH \"\"";
    let setup = translated(text).unwrap().1.setup;
    assert_eq!(setup.users["shop"], ["on", ">pw", "~shop:*", "+@read"]);
    assert_eq!(Vec::from_iter(setup.denied_commands), ["config", "flushdb"]);
}

#[test]
fn a_wrong_rule_is_named_by_its_position_because_it_may_be_a_password() {
    for default in ["resetchannels", "allchannels"] {
        for rule in [
            "XYZZY",
            "+XYZZY",
            "#XYZZY",
            "<XYZZY",
            "(XYZZY",
            "(~a XYZZY)",
        ] {
            let text = format!("acl-pubsub-default {default}\nuser app reset on {rule} ~*");
            let error = translated(&text).err().unwrap();
            assert!(error.starts_with("redis.conf"), "{error}");
            assert!(error.contains("2: user: ACL rule 3: "), "{error}");
            assert!(!error.contains("XYZZY"), "{error}");
        }
    }
}

#[test]
fn what_cannot_be_honoured_safely_is_refused() {
    for (text, cause) in [
        ("replicaof primary 6379", "--join"),
        ("sentinel monitor a b 1 2", "Sentinel"),
        ("requirepas secret", "did you mean `requirepass`"),
        ("bnid 127.0.0.1", "did you mean `bind`"),
        ("requirepass secret # old", "one value"),
        ("user a <secret", "line 1: user"),
        ("user a on\nuser a off", "declared twice"),
        ("port 0\nunixsocket r.sock", "--port 0"),
        ("port 70000", "not a port"),
        ("bind", "at least one"),
        ("bind 10.0.0", "not an IP address"),
        ("maxmemory much", "not a size"),
        ("maxmemory-policy lru", "allkeys-lru"),
        ("tls-port 1\ntls-ca-cert-dir /etc/ssl", "tls-ca-cert-file"),
    ] {
        let said = translated(text).err().unwrap();
        assert!(said.contains(cause) && !said.contains("secret"), "{said}");
    }
}

#[test]
fn a_certificate_logs_in_only_where_redis_would() {
    for (text, is_ignored) in [
        ("", false),
        ("tls-port 1\ntls-ca-cert-file ca", true),
        (
            "tls-port 1\ntls-ca-cert-file ca\ntls-auth-clients-user CN",
            false,
        ),
        ("tls-auth-clients-user off", true),
    ] {
        let mut effective = Effective::unchecked(&ConfigFlags::default(), &|_| None).unwrap();
        translate(&parse(text, "redis.conf").unwrap(), &mut effective).unwrap();
        assert_eq!(
            effective.redis.ignores_certificate_names, is_ignored,
            "{text}"
        );
    }
}
