//! `start`: a node that serves at once, takes the options of Redis, and grows to three copies.
//!
//! `start` computes the settings of an ordinary node and runs it through [`crate::serve`]. The
//! [membership policy](mds_cluster::membership) decides when it founds or joins a cluster.
//! [`mds_tls::token`] has the invariants of the join token.
//!
//! **Invariants**
//!
//! 1. A cluster is created only in a data directory that has none, by a node that was never told to
//!    join one and has no seeds and no [callers], or by all hosts of `--join` together.
//! 2. A wrong token, or a member that cannot be reached, is reported before anything is written.
//!    Only a node that may form a cluster waits instead.
//! 3. A new node, and a node without peers, accepts no client before its password is in force.
//! 4. Neither a password nor the token is printed, because any output may be kept as a log.
//! 5. With seeds, or on the data directory of `serve`, `start` has the defaults of `serve` and
//!    creates nothing. Existing deployments of the image and the package depend on this. For the
//!    same reason, a cluster that nobody has used [makes way](unused) for seeds and for `init`.

mod addresses;
mod admission;
mod advice;
mod args;
mod banner;
mod callers;
mod default_keyspace;
mod first_load;
mod home;
mod ignored;
mod launch;
mod listed;
mod new_cluster;
mod probe;
mod redis_conf;
mod role;
mod setup;
mod translation;
mod unused;

use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};
use std::process::ExitCode;
use std::time::Duration;

use mds_cli::address::{host_of, is_host};
use mds_cli::client::environment;
use mds_cli::output;
use mds_cli::output::Failure;
use mds_cluster::membership::{Founding, Introduction, Probation, Wanted};
use mds_runtime::random_bytes;
use mds_tls::Token;
use mds_tls::token::TokenError;
use mds_types::ClusterConfig;

pub(crate) use self::args::{
    StartArgs, TOKEN_VARIABLE, TokenArgs, server_password_variables, wrap_directives,
};
pub(crate) use self::setup::add_databases;
pub(crate) use self::translation::is_directive;

use self::addresses::{Listeners, Network};
use self::first_load::FirstLoad;
use self::home::{Membership, Stored};
use self::launch::Launch;
use self::new_cluster::NewCluster;
use self::role::{Request, Role};
use self::translation::Translation;
use crate::config::{
    ConfigFlags, ConfigValue, Effective, NodeConfig, Origin, ProtectedMode, TlsMode, unquoted,
};
use crate::network::{interfaces, names, wildcards};
use crate::redis_files::RedisFiles;
use crate::redis_files::records::Records;
use crate::serve;
use crate::serve::{Exit, Held, Startup};

/// How long a name of `bind` is waited for while no name server answers.
const BIND_NAME_PATIENCE: Duration = Duration::from_secs(120);

/// Checks complete settings, and reports those that have no effect.
pub(crate) type Check = fn(&Effective, &ConfigFlags) -> Result<(), Failure>;

/// Runs `start`.
pub(crate) fn main(args: &StartArgs, check: Check) -> Result<ExitCode, Failure> {
    let mut is_init_pending = false;
    loop {
        match run(args, check, is_init_pending)? {
            Exit::Code(code) => return Ok(code),
            Exit::ForInit => is_init_pending = true,
            Exit::ForRestart => is_init_pending = false,
        }
    }
}

fn run(args: &StartArgs, check: Check, is_init_pending: bool) -> Result<Exit, Failure> {
    let (flags, directives) = args.sources()?;
    let effective = Effective::unchecked(&flags, &|name| std::env::var(name).ok());
    let mut effective = effective.map_err(Failure::usage)?;
    let mut directives = redis_conf::expand(directives).map_err(Failure::usage)?;
    names::wait_for("bind", BIND_NAME_PATIENCE, || {
        redis_conf::resolve_bind(&mut directives)
    })?;
    let translation = translation::translate(&directives, &mut effective);
    let mut translation = translation.map_err(Failure::usage)?;
    for line in &translation.report {
        output::note(format!("Redis options: {line}"));
    }
    let mut request = request(args, &effective.config)?;
    let files = redis_files(&effective);
    effective.redis.files = files.clone();
    // A node keeps the directory that an earlier start has chosen for it.
    if !request.has_cluster_settings || home::has_subdirectory(&effective.config.data_dir) {
        effective.config.data_dir = home::data_dir_in(&effective.config.data_dir);
    }
    request.has_cluster_settings |= is_init_pending;
    let (dir, engine) = (
        effective.config.data_dir.clone(),
        effective.config.engine.text(),
    );
    let stored = home::read(&dir, &engine).map_err(Failure::unavailable)?;
    let find_itself = || listed_as(args, &request.join, &translation.listeners, &effective);
    request.listed_as = listed::await_own_name(&request, &stored, find_itself)?;
    let stored = unused::make_way(stored, &request, &effective)?;
    let role = role::decide(&stored, &request);
    let role = role.map_err(|why| Failure::usage(format!("{}: {why}", dir.display())))?;
    match role {
        Role::Resume(_) => listed::check_for_rivals(&dir, &request, &stored)?,
        // A service manager retries after this exit code, and the mount may come late.
        Role::Create(_) if args.new_cluster == NewCluster::Never => {
            return Err(Failure::unavailable(format!(
                "{} has no database, and --new-cluster never forbids a new one: check --dir and \
                 the mounts",
                dir.display()
            )));
        }
        _ => {}
    }
    take_password(&mut translation, &mut effective)?;
    if role == Role::Serve
        && translation.encrypts_peers
        && effective.config.tls_nodes == TlsMode::Off
    {
        return Err(Failure::usage(
            "tls-cluster and tls-replication do not encrypt the traffic of a cluster that is \
             formed with seeds: set tls_nodes, or remove them",
        ));
    }
    let listeners = &translation.listeners;
    let (tokens, membership) = match &role {
        Role::Serve => (
            Vec::new(),
            configure_serve(args, listeners, &mut effective)?,
        ),
        Role::Create(tokens)
        | Role::Join(tokens, _)
        | Role::JoinOrForm(tokens, _)
        | Role::Resume(tokens) => {
            let tokens = match tokens.is_empty() {
                true => vec![Token::new(random_bytes()?)],
                false => tokens.clone(),
            };
            let membership = configure(args, &request, &role, &stored, listeners, &mut effective)?;
            (tokens, Some(membership))
        }
    };
    listeners.announce(&mut effective).map_err(Failure::usage)?;
    wildcards::cover_advertised_address(&mut effective.config);
    let problems = |problems: Vec<String>| Failure::usage(problems.join("\n"));
    effective.config.validate().map_err(problems)?;
    check(&effective, &flags)?;
    if !stored.has_cluster() {
        check_port_is_free(&effective.config)?;
    }
    let first_load = files.map(|files| FirstLoad {
        files,
        choice: args.redis_files,
        data_dir: dir.clone(),
        node_option: banner::node_option(&effective.config),
    });
    let objection_of_files = match &first_load {
        Some(first_load) if !stored.has_cluster() => {
            first_load.check_new_node(&role, args.new_cluster)?
        }
        _ => None,
    };
    if let Some(first_load) = &first_load
        && stored.has_cluster()
        && Records(&dir).knows_files()
        && !Records(&dir).has_had_no_data()
    {
        first_load.check_changes().map_err(Failure::usage)?;
    }

    let joins = matches!(role, Role::Join(..) | Role::JoinOrForm(..));
    let has_peers = stored.membership.is_some() || joins;
    if role != Role::Serve {
        let membership = membership.as_ref().filter(|_| has_peers);
        home::store(&dir, &engine, &tokens, membership).map_err(Failure::unavailable)?;
        if !stored.has_cluster() {
            Records(&dir).note_no_data().map_err(Failure::unavailable)?;
        }
    }
    if matches!(role, Role::Create(_)) {
        let probation = match callers::is_called(effective.config.peer_listen)? {
            true => Probation::Called,
            false => Probation::Running,
        };
        home::store_probation(&dir, probation).map_err(Failure::unavailable)?;
    }
    let is_alone = role != Role::Serve && !has_peers;
    let hosts = listed::hosts(&request.join).to_vec();
    let may_load = Records(&dir).has_had_no_data()
        && first_load
            .as_ref()
            .is_some_and(|load| load.files.find().is_some());
    let holds_clients =
        is_alone || joins || may_load || !hosts.is_empty() && stored.is_cluster_by_itself();
    translation.setup.on_conflict = args.conflicting_options;
    translation.setup.events = serve::cluster_settings::option(&effective);
    let own_options = translation.setup.own_options(&dir, stored.node);
    let mut own_options = own_options.map_err(Failure::unavailable)?;
    own_options.is_new |= !stored.has_cluster() && !own_options.has_record();
    let has_edits = own_options.may_have_changed();
    // An edit may be refused. A rolling restart must not take the node for ready before that.
    // The same holds for a first start that was interrupted.
    let needs_setup = has_edits || own_options.is_new && role != Role::Serve;
    let is_held_for_setup = !holds_clients && needs_setup && stored.has_cluster();
    let held = if holds_clients || is_held_for_setup {
        Held::AllPorts
    } else if has_edits || !stored.has_cluster() && translation.setup.password.is_some() {
        Held::RedisPorts
    } else {
        Held::Nothing
    };
    let mut introduction = Introduction {
        is_serving: !holds_clients,
        checks_hosts: !hosts.is_empty(),
        ..Introduction::default()
    };
    let founding = match role {
        Role::Create(_) => Founding::Alone,
        Role::JoinOrForm(..) => {
            let objection = args.new_cluster.objection(&effective.config);
            introduction.objection = objection.or(objection_of_files);
            introduction.options = new_cluster::option_digests(&translation.setup);
            Founding::WithHosts
        }
        Role::Join(..) | Role::Resume(_) | Role::Serve => Founding::Never,
    };
    let wanted_quorums = (role != Role::Serve).then(|| ClusterConfig::default().quorums());
    let launch = Launch {
        first_load: first_load.filter(|_| role != Role::Serve),
        role,
        wanted: Wanted { hosts, founding },
        config: effective.config.clone(),
        setup: translation.setup,
        own_options,
        is_held_for_setup,
        options: banner::options_to_repeat(&effective),
        is_listed: request.listed_as.is_some(),
        membership: membership.filter(|_| !has_peers),
    };
    let startup = Startup {
        is_alone,
        held,
        // `serve` takes neither option.
        yields_to_init: is_alone && !request.has_token_option && given(&args.advertise).is_none(),
        introduction,
        wanted_quorums,
        task: Box::new(|handle, routes, gate| Box::pin(launch.run(handle, routes, gate))),
    };
    serve::main_with(effective, Some(startup)).map_err(Failure::unavailable)
}

/// Chooses the password of the user `default` among its sources.
fn take_password(translation: &mut Translation, effective: &mut Effective) -> Result<(), Failure> {
    let Some((password, source)) = args::password(translation.password.take(), &environment)?
    else {
        return Ok(());
    };
    let is_in_file = source == args::IN_FILE;
    if translation.ignores_password {
        // Within one file this is Redis' rule, and the report has named it.
        if is_in_file || password.is_empty() || translation.setup.declares_password(&password) {
            return Ok(());
        }
        return Err(Failure::usage(format!(
            "the password from {source} differs from those of the line `user default`: remove one \
             of them"
        )));
    }
    if !is_in_file && source != args::IN_OPTION {
        output::note(format!("using the password from {source}"));
    }
    // With seeds, the HTTP port is open before the cluster has the password.
    if !password.is_empty() && effective.origin("protected_mode") == Origin::DefaultVariable {
        effective.config.protected_mode = ProtectedMode::Auto;
    }
    translation.setup.password = Some(password);
    Ok(())
}

/// A taken port is a configuration error for a new node, so that no service manager retries. The
/// node would get the port when the Redis there restarts, and serve its clients an empty database.
fn check_port_is_free(config: &NodeConfig) -> Result<(), Failure> {
    let mut addresses = config
        .single_listen
        .iter()
        .chain(&config.single_listen_extra);
    let is_taken =
        |address| TcpListener::bind(address).is_err_and(|it| it.kind() == ErrorKind::AddrInUse);
    match addresses.find(|address| is_taken(**address)) {
        Some(address) => Err(Failure::usage(format!(
            "cannot listen on {address}: another server, such as Redis, uses the port. Stop it, or \
             choose another port with --port"
        ))),
        None => Ok(()),
    }
}

/// Runs `token`.
pub(crate) fn token(args: &TokenArgs) -> Result<(), Failure> {
    let dir = home::data_dir_in(&args.dir);
    let token = match args.new {
        true => Some(Token::new(random_bytes()?)),
        false => home::tokens(&dir)
            .map_err(Failure::unavailable)?
            .into_iter()
            .next(),
    };
    let token = token.ok_or_else(|| {
        Failure::not_found(format!(
            "{} has no join token: give the --dir of a node that `mydatastore start` has created",
            args.dir.display()
        ))
    })?;
    output::line(token.reveal())
}

/// An option's value. Compose passes a variable that is not set as an empty one.
fn given(value: &Option<String>) -> Option<&str> {
    value.as_deref().map(unquoted).filter(|it| !it.is_empty())
}

fn request(args: &StartArgs, config: &NodeConfig) -> Result<Request, Failure> {
    let tokens = match (given(&args.token), config.token_file.as_str()) {
        (Some(text), _) => Token::all_in(text.replace(',', "\n").as_bytes()).map_err(|error| {
            Failure::usage(match error {
                TokenError::Line { cause, .. } => format!("--token: {cause}"),
                error => format!("--token: {error}"),
            })
        })?,
        (None, "") => Vec::new(),
        (None, path) => serve::read_tokens(path).map_err(Failure::usage)?,
    };
    let join = given(&args.join).map(probe::peer_addresses).transpose();
    let shares_volume = config.data_dir.text().contains(serve::SLOT);
    if shares_volume && given(&args.join).is_some() {
        return Err(Failure::usage(
            "--join needs a data directory without {slot}",
        ));
    }
    Ok(Request {
        join: join.map_err(Failure::usage)?.unwrap_or_default(),
        listed_as: None,
        tokens,
        has_token_option: given(&args.token).is_some(),
        has_cluster_settings: !config.seeds.is_empty()
            || config.tls_nodes != TlsMode::Off
            || shares_volume,
    })
}

/// See [`Request::listed_as`]. Errors in the addresses are left to [`configure`].
fn listed_as(
    args: &StartArgs,
    join: &[String],
    listeners: &Listeners,
    effective: &Effective,
) -> Option<IpAddr> {
    let network = Network {
        interfaces: interfaces::addresses(),
        advertise: given(&args.advertise).map(str::to_owned),
        known: None,
    };
    let mut placed = effective.clone();
    listeners
        .place_single(&mut placed, &network.interfaces)
        .ok()?;
    listeners.place_others(&mut placed, &network).ok()?;
    listed::own_ip(join, &placed.config, &network.interfaces)
}

/// Where Redis' files are. A volume that several nodes share has no place for them.
fn redis_files(effective: &Effective) -> Option<RedisFiles> {
    let files = effective.redis.files.clone()?;
    let beside_data = RedisFiles {
        dir: effective.config.data_dir.clone(),
        ..files.clone()
    };
    let has_default_dir = effective.origin("data_dir") == Origin::Default;
    if has_default_dir && !files.exist() && beside_data.exist() {
        return Some(beside_data);
    }
    Some(files).filter(|files| !files.dir.text().contains(serve::SLOT))
}

/// Completes the settings of a node that runs like `serve`, which has no membership to store.
fn configure_serve(
    args: &StartArgs,
    listeners: &Listeners,
    effective: &mut Effective,
) -> Result<Option<Membership>, Failure> {
    if given(&args.advertise).is_some() {
        return Err(Failure::usage(
            "--advertise does not apply to a cluster that is formed with seeds and `mydatastore \
             init`: set peer_advertise, resp_advertise and http_advertise",
        ));
    }
    output::note(
        "running like `mydatastore serve`, because this node's cluster is formed with seeds and \
         `mydatastore init`",
    );
    if listeners.is_given() {
        let interfaces = interfaces::addresses();
        let placed = listeners.place_single(effective, &interfaces);
        let placed = placed.and_then(|()| listeners.narrow_defaults(effective, &interfaces));
        placed.map_err(Failure::usage)?;
    }
    Ok(None)
}

/// Completes the settings of a node with a join token. A joining node contacts its cluster here.
fn configure(
    args: &StartArgs,
    request: &Request,
    role: &Role,
    stored: &Stored,
    listeners: &Listeners,
    effective: &mut Effective,
) -> Result<Membership, Failure> {
    let mut membership = stored.membership.clone().unwrap_or_default();
    if let Some(host) = given(&args.advertise).map(|host| host.trim_matches(['[', ']'])) {
        if !is_host(host) {
            return Err(Failure::usage(
                "--advertise takes a host name or an IP address without a port. For a mapped \
                 port, use --peer-advertise",
            ));
        }
        membership.advertise = Some(host.to_owned());
    }
    if let Role::Join(tokens, members) = role {
        membership.ip = Some(probe::reach(members, tokens)?);
        membership.joined = members.clone();
    } else if let Role::JoinOrForm(_, hosts) = role {
        (membership.ip, membership.joined) = (request.listed_as, hosts.clone());
    } else if stored.membership.is_none() && !effective.config.seeds.is_empty() {
        output::note(
            "this node has created a cluster of its own, and seeds do not merge clusters. To join \
             another one, start with an empty data directory",
        );
    }
    let network = Network {
        interfaces: interfaces::addresses(),
        advertise: membership.advertise.clone(),
        known: membership.ip.or(request.listed_as),
    };
    let placed = listeners.place_single(effective, &network.interfaces);
    let placed = placed.and_then(|()| listeners.place_others(effective, &network));
    placed.map_err(Failure::usage)?;
    if let Err(why) = addresses::check_advertised(&effective.config, &network.interfaces) {
        // A single node has served its clients all the same.
        if !stored.has_cluster() {
            return Err(Failure::usage(why));
        }
        output::note(format!("warning: {why}"));
    }
    let has_certificate = !effective.config.tls_cert_file.is_empty();
    if has_certificate && effective.origin("tls_clients") == Origin::Default {
        effective.config.tls_clients = TlsMode::Required;
    }
    let config = &mut effective.config;
    config.seeds.extend(membership.joined.iter().cloned());
    config.token_file = config.data_dir.join(home::TOKEN_FILE).text();
    config.tls_nodes = TlsMode::Required;
    membership.ip = host_of(&config.member_info().peer_addr)
        .parse()
        .ok()
        .or(membership.ip);
    Ok(membership)
}
