use std::sync::LazyLock;

use clap::CommandFactory;

use super::*;

const LOGIN: [&str; 5] = ["user", "password-file", "ca", "cert", "cert-key"];

/// Every command: its name, the arguments that it needs, and the login options that it uses.
const COMMANDS: &[(&str, &str, &[&str])] = &[
    ("start", "", &["password-file"]),
    ("token", "", &[]),
    ("haproxy", "", &LOGIN),
    ("serve", "", &[]),
    ("init", "", &LOGIN),
    ("healthcheck", "", &["ca"]),
    ("lab", "", &LOGIN),
    ("lab stop-node", "1", &[]),
    ("lab kill-node", "1", &[]),
    ("lab pause-node", "1", &[]),
    ("lab resume-node", "1", &[]),
    ("lab start-node", "1", &["ca"]),
    ("lab wipe-node", "1", &[]),
    ("lab add-node", "", &LOGIN),
    ("lab remove-node", "1", &LOGIN),
    ("lab cut-region", "eu", &[]),
    ("lab heal-region", "eu", &[]),
    ("lab status", "", &LOGIN),
    ("status", "", &LOGIN),
    ("level hold", "", &LOGIN),
    ("level release", "", &LOGIN),
    ("ring", "", &LOGIN),
    ("get", "k", &LOGIN),
    ("put", "k v", &LOGIN),
    ("set", "k v", &LOGIN),
    ("del", "k", &LOGIN),
    ("incr", "k", &LOGIN),
    ("scan", "", &LOGIN),
    ("redis", "PING", &LOGIN),
    ("ping", "", &LOGIN),
    ("bench", "", &LOGIN),
    ("config", "", &[]),
    ("join", "a", &LOGIN),
    ("plan", "", &LOGIN),
    ("leave", "a", &LOGIN),
    ("replace", "a --with b", &LOGIN),
    ("remove", "a", &LOGIN),
    ("reform", "", &LOGIN),
    ("reweigh", "a=1", &LOGIN),
    ("rezone", "", &LOGIN),
    ("quorums", "", &LOGIN),
    ("exclude", "a", &LOGIN),
    ("transition", "", &LOGIN),
    ("transition status", "", &LOGIN),
    ("transition abort", "", &LOGIN),
    ("epochs", "", &LOGIN),
    ("verify", "1 1", &LOGIN),
    ("replicas", "k", &LOGIN),
    ("digest", "", &LOGIN),
    ("hotkeys", "", &LOGIN),
    ("bigkeys", "", &LOGIN),
    ("slowlog", "", &LOGIN),
    ("clients", "", &LOGIN),
    ("disk", "", &LOGIN),
    ("profile", "", &LOGIN),
    #[cfg(feature = "simulator")]
    ("course", "d", &[]),
    #[cfg(feature = "simulator")]
    ("simulate", "", &[]),
    ("database", "", &LOGIN),
    ("import", "f", &LOGIN),
    ("import status", "", &LOGIN),
    ("import verify", "u", &LOGIN),
    ("import finish", "u", &LOGIN),
    ("import abort", "", &LOGIN),
    ("export", "f", &LOGIN),
    ("handover", "u", &LOGIN),
    ("backup create", "d", &LOGIN),
    ("backup follow", "d", &LOGIN),
    ("backup forget", "d", &LOGIN),
    ("backup history", "d k", &[]),
    ("backup list", "d", &[]),
    ("backup verify", "d", &[]),
    ("backup cat", "d k", &[]),
    ("backup prune", "d --keep 1", &[]),
    ("backup restore", "d", &LOGIN),
    ("backup abort", "", &LOGIN),
    ("user list", "", &LOGIN),
    ("user set", "a", &LOGIN),
    ("user delete", "a", &LOGIN),
    ("cert authority", "", &[]),
    ("cert node", "a", &[]),
    ("cert client", "a", &[]),
    ("completion", "bash", &[]),
    ("man", "", &[]),
];

/// All that the command is given, as text; or the message that refuses the line.
fn parsed(line: &str) -> Result<String, String> {
    // Defining all commands takes longer than parsing a line.
    static ROOT: LazyLock<Command> = LazyLock::new(crate::cli::help::command);
    let words = std::iter::once("mydatastore").chain(line.split_whitespace());
    match parse_with(&ROOT, words.map(OsString::from).collect()) {
        Ok(cli) => Ok(format!("{:?}", cli.command)),
        Err(error) => Err(error.to_string()),
    }
}

/// The names of all commands that can run, and the options declared above each.
fn runnable(command: &Command, name: &str, above: &[clap::Arg]) -> Vec<(String, Vec<clap::Arg>)> {
    let mut found = Vec::new();
    if !command.is_subcommand_required_set() {
        found.push((name.to_owned(), above.to_vec()));
    }
    let above: Vec<_> = above
        .iter()
        .chain(command.get_arguments())
        .cloned()
        .collect();
    for below in command.get_subcommands() {
        let name = format!("{name} {}", below.get_name());
        found.extend(runnable(below, name.trim(), &above));
    }
    found
}

#[test]
fn every_command_uses_an_option_in_any_position_or_refuses_it_and_omits_it_from_its_help() {
    let all = runnable(&Cli::command(), "", &[]);
    let names: Vec<&str> = all.iter().map(|(name, _)| name.as_str()).collect();
    let listed: Vec<&str> = COMMANDS.iter().map(|(name, ..)| *name).collect();
    assert_eq!(names, listed);
    for ((name, above), (_, needed, login)) in all.iter().zip(COMMANDS) {
        let plain = parsed(&format!("{name} {needed}")).unwrap();
        let help = parsed(&format!("{name} --help")).unwrap_err();
        for option in above.iter().filter(|it| !it.is_positional()) {
            let long = option.get_long().unwrap();
            let is_login = LOGIN.contains(&long);
            let is_used = match is_login {
                true => login.contains(&long),
                false if name.starts_with("import") => match long {
                    "node" | "json" => true,
                    "db" | "source-db" | "prefix" | "rate" => name == "import verify",
                    _ => long.starts_with("redis-") && name != "import status",
                },
                false => long == "dir" || name.starts_with("transition"),
            };
            let mut shown = help.lines().map(|line| line.split_whitespace().next());
            let is_shown = shown.any(|first| first == Some(&format!("--{long}")));
            assert_eq!(is_shown, is_used, "help of {name}: --{long}");
            let words: Vec<&str> = name.split(' ').collect();
            let value = if long == "rate" { "7MiB" } else { "7" };
            for place in usize::from(!is_login)..=words.len() {
                let form = match (option.get_action().takes_values(), place % 2) {
                    (false, _) => format!("--{long}"),
                    (true, 0) => format!("--{long} {value}"),
                    (true, _) => format!("--{long}={value}"),
                };
                let (before, behind) = (words[..place].join(" "), words[place..].join(" "));
                let line = format!("{before} {form} {behind} {needed}");
                match parsed(&line) {
                    Ok(given) => assert!(is_used && given != plain, "{line}: {given}"),
                    Err(said) => {
                        let refusal = format!("`mydatastore {name}` does not use --{long}. ");
                        assert!(!is_used && said.contains(&refusal), "{line}: {said}");
                    }
                }
            }
        }
    }
}

#[test]
fn a_refusal_says_what_to_do() {
    for (line, advice) in [
        ("serve --password-file f", "user set --new-password default"),
        ("serve --password=secret", "user set --new-password default"),
        (
            "lab --requirepass secret",
            "user set --new-password default",
        ),
        ("serve --port 6379", "`mydatastore start` accepts"),
        ("serve --dir x", "`mydatastore start` accepts"),
        ("serve redis.conf", "mydatastore start FILE"),
        ("version", "--version"),
        ("--cert f serve", "--tls-cert-file"),
        ("lab --nodes 5 kill-node 1", "`mydatastore lab` without a"),
        ("--user a user", "Usage: mydatastore user <COMMAND>"),
        ("--user a status --user b", "cannot be used multiple times"),
        ("del k --expires-at-ms 5", "unexpected argument"),
    ] {
        let said = parsed(line).unwrap_err();
        assert!(said.contains(advice), "{line}: {said}");
        assert!(!said.contains("secret"), "{line}: {said}");
    }
}

#[test]
fn the_arguments_of_redis_server_imply_start() {
    for line in ["--requirepass x --appendonly yes", "redis.conf --port=1"] {
        assert_eq!(
            parsed(line).unwrap(),
            parsed(&format!("start {line}")).unwrap()
        );
    }
}

#[test]
fn a_value_that_is_spelled_like_a_command_stays_a_value() {
    assert_eq!(parsed("--user serve status"), parsed("status --user serve"));
    assert!(parsed("lab --dir status").unwrap().contains("action: None"));
}

/// Each line is refused before anything is sent, so no node is needed.
#[test]
fn an_option_that_another_makes_meaningless_is_refused() {
    for (line, why) in [
        ("bench --only-load --workload b", "cannot be used with"),
        ("bench --only-load --read-share 1", "cannot be used with"),
        (
            "bench --only-load --distribution latest",
            "cannot be used with",
        ),
        (
            "bench --only-load --arrivals poisson",
            "cannot be used with",
        ),
        ("bench --only-load --warmup 1", "cannot be used with"),
        ("bench --only-load --read-quorum 1", "cannot be used with"),
        ("bench --only-load --pid 1", "cannot be used with"),
        ("bench --only-load --servers x", "cannot be used with"),
        ("bench --workload set --read-quorum 1", "has no reads"),
        ("bench --read-share 0 --verify", "has no reads"),
        ("bench --workload c --write-quorum 1", "has no writes"),
        (
            "put k v --ttl 1s --retry-token t --expires-at-ms 5",
            "cannot be used with",
        ),
        ("user set a on --node x:1", "before the user name"),
        (
            "user set --new-password-file f a on --new-password",
            "only one of",
        ),
        ("user set --new-password-file f a nopass", "`nopass`"),
        ("config --leave-timeout-ms 5000", "on_stop"),
        ("config --tls-ca-file f", "tls_cert_file"),
        (
            "config --scrub-interval-ms 0 --scrub-rows-per-s 5",
            "scrub_interval_ms",
        ),
    ] {
        let words = std::iter::once("mydatastore").chain(line.split(' '));
        let said = match parse(words.map(OsString::from).collect()) {
            Ok(cli) => super::super::run(cli.command).unwrap_err().to_string(),
            Err(error) => error.to_string(),
        };
        assert!(said.contains(why), "{line}: {said}");
    }
}
