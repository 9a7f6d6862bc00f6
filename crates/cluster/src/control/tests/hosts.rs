//! Hosts that run `start`, while they are wiped, cloned, renamed and cut off.

use std::sync::Arc;

use mds_disk::FaultyDisk;
use mds_disk::datadir::{self, DataDir};
use mds_mutations::{Mutation, assert_noticed};
use mds_types::{ClusterConfig, IncarnationId, RingStage};

use super::sim::{MS, SECOND, World, copy_of};
use crate::admin::RingRequest;
use crate::config::RingMode;
use crate::membership::{
    Admission, Founding, HostAnswer, HostReply, Introduction, Objection, Probation, StartRefusal,
    Step, Wait, Wanted, check_start,
};
use crate::view::{MemberStage, MemberState};

const HOSTS: [usize; 3] = [0, 1, 2];

/// The shell takes a step this often.
const TICK_NS: u64 = 100 * MS;

/// The command of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Command {
    /// `start --join` with all hosts.
    #[default]
    Listed,
    /// `start` with the token.
    Single,
    /// `start` without the token, so that the other hosts can only call it.
    Stray,
}

/// What `start` keeps in the data directory.
#[derive(Clone, Copy, Default)]
struct Files {
    has_peers: bool,
    has_met_rival: bool,
    probation: Option<Probation>,
}

#[derive(Default)]
struct Host {
    command: Command,
    /// The objection and the options of its command.
    given: Introduction,
    files: Files,
    /// None while its node does not run.
    admission: Option<Admission>,
    next_ask_ns: u64,
    last_wait: Option<Wait>,
}

struct Hosts {
    world: World,
    hosts: [Host; 3],
}

impl Hosts {
    /// Three empty hosts, on which nothing runs yet.
    fn new(seed: u64) -> Hosts {
        let mut world = World::new(seed, 0);
        world.wanted_quorums = Some(ClusterConfig::default().quorums());
        for _ in HOSTS {
            let disk = FaultyDisk::new(world.rng.draw());
            world.add_stopped(disk);
        }
        let hosts = Default::default();
        Hosts { world, hosts }
    }

    /// Three hosts that have founded a cluster.
    fn founded(seed: u64) -> Hosts {
        let mut hosts = Hosts::new(seed);
        HOSTS.into_iter().for_each(|host| hosts.start(host));
        hosts.run_until_three_copies();
        hosts
    }

    /// Three stopped hosts with copies of one single node's directory.
    fn cloned(seed: u64) -> Hosts {
        let mut hosts = Hosts::new(seed);
        hosts.start_as(0, Command::Single);
        hosts.run_until(|hosts| hosts.serving() == [0]);
        hosts.stop(0);
        hosts.hosts[0].command = Command::Listed;
        hosts.world.has_copies_of_single_node = true;
        for copy in [1, 2] {
            hosts.world.nodes[copy].disk = copy_of(&hosts.world.nodes[0].disk);
            hosts.hosts[copy].files = hosts.hosts[0].files;
        }
        hosts
    }

    fn introduction(&self, host: usize) -> Option<Introduction> {
        let admission = self.hosts[host].admission.as_ref()?;
        let control = self.world.nodes[host].control.as_ref()?;
        let introduction = Introduction {
            nonce: control.boot_nonce(),
            is_serving: admission.is_serving(),
            checks_hosts: self.hosts[host].command == Command::Listed,
            ..self.hosts[host].given.clone()
        };
        Some(introduction.with_view(control.view()))
    }

    /// The answers of all hosts to the node `me` on the host `from`.
    fn ask_all(&mut self, from: usize, me: &Introduction) -> Vec<HostAnswer> {
        let answer = |host: usize, advertised: String, introduction| HostAnswer {
            host: format!("db{host}"),
            reply: match introduction {
                Some(introduction) => HostReply::Node {
                    advertised,
                    introduction,
                },
                None => HostReply::Failed(format!("cannot reach db{host}")),
            },
        };
        let mut answers = Vec::new();
        for to in HOSTS {
            let is_reached = !self.world.cut.contains(&(from, to));
            let introduction = self.introduction(to).filter(|_| is_reached);
            if let Some(admission) = self.hosts[to].admission.as_mut().filter(|_| is_reached) {
                admission.on_visitor(answer(from, String::new(), Some(me.clone())));
            }
            answers.push(answer(to, self.world.nodes[to].addr.clone(), introduction));
        }
        answers
    }

    fn start_as(&mut self, host: usize, command: Command) {
        self.hosts[host].command = command;
        self.start(host);
    }

    /// Runs the host's command, which may refuse to start the node.
    fn start(&mut self, host: usize) {
        let disk = Arc::new(self.world.nodes[host].disk.clone());
        let fresh = IncarnationId(self.world.rng.next_u128());
        let directory = DataDir::open_or_create(disk, "memory", fresh).unwrap();
        let stored = Introduction {
            node: directory.identity().node_id(),
            cluster: directory.identity().cluster,
            is_whole_ring: true,
            ..Introduction::default()
        };
        let is_listed = self.hosts[host].command == Command::Listed;
        let mut files = self.hosts[host].files;
        let founding = if !stored.cluster.is_none() {
            Founding::Never
        } else if is_listed {
            files.has_peers = true;
            Founding::WithHosts
        } else {
            files.probation = Some(Probation::Running);
            Founding::Alone
        };
        if founding == Founding::Never && is_listed && (!files.has_peers || files.has_met_rival) {
            let answers = self.ask_all(host, &stored);
            let checked = check_start(&stored, files.has_met_rival, &answers);
            files.has_met_rival = checked.is_err();
            if let Err(StartRefusal::Rival(_) | StartRefusal::Unchecked(_)) = checked {
                self.hosts[host].files = files;
                return;
            }
        }
        if self.hosts[host].command == Command::Stray {
            self.world.cut_off(host);
        }
        let addresses = self.world.nodes.iter().map(|node| node.addr.clone());
        let listed = Vec::from_iter(addresses.filter(|_| is_listed));
        self.world.seeds = listed.clone();
        self.world.start(host);
        let wanted = Wanted {
            hosts: listed,
            founding,
        };
        let probation = files.probation.unwrap_or(Probation::Over);
        let is_serving = founding == Founding::Never && files.has_peers;
        let admission = Admission::new(wanted, probation, is_serving, self.world.now);
        self.hosts[host].admission = Some(admission);
        self.hosts[host].files = files;
        self.hosts[host].next_ask_ns = 0;
    }

    fn stop(&mut self, host: usize) {
        self.world.crash(host, false);
        datadir::note_closed(&self.world.nodes[host].disk).unwrap();
        self.hosts[host].admission = None;
    }

    fn wipe(&mut self, host: usize) {
        self.world.crash(host, true);
        self.world.nodes[host].disk = FaultyDisk::new(self.world.rng.draw());
        self.hosts[host].admission = None;
        self.hosts[host].files = Files::default();
    }

    /// Whether a member of another cluster expects a peer at this host's address.
    fn is_called(&self, host: usize) -> bool {
        let address = &self.world.nodes[host].addr;
        let is_stray = self.hosts[host].command == Command::Stray;
        self.world.running().into_iter().any(|caller| {
            let view = self.world.view(caller);
            let mut members = view.members.values();
            view.cluster != self.world.view(host).cluster
                && members.any(|member| member.info.peer_addr == *address)
                && (is_stray || !self.world.cut.contains(&(caller, host)))
        })
    }

    /// What the shell of `start` does beside a running node.
    fn step(&mut self, host: usize) {
        let Some(me) = self.introduction(host) else {
            return;
        };
        let now_ns = self.world.now;
        let is_asking = me.checks_hosts && now_ns >= self.hosts[host].next_ask_ns;
        let answers = is_asking.then(|| self.ask_all(host, &me));
        let is_called = self.is_called(host);
        let view = self.world.control(host).view().clone();
        let state = &mut self.hosts[host];
        let admission = state.admission.as_mut().unwrap();
        if let Some(answers) = answers {
            admission.on_answers(answers);
            state.next_ask_ns = now_ns + admission.pause_ns(&view, &me);
        }
        if is_called {
            admission.on_call(now_ns, "a member".to_owned());
        }
        state.files.has_peers |= view.members.len() > 1;
        let step = admission.next(now_ns, &view, &me);
        match step {
            Step::Wait(wait) => return state.last_wait = Some(wait),
            Step::Found(request) => return self.world.administer(host, request),
            Step::Serve => return,
            Step::EndProbation => return state.files.probation = None,
            Step::StopForCallers => state.files.probation = Some(Probation::Called),
            Step::StopForRival(_) => state.files.has_met_rival = true,
        }
        self.stop(host);
        self.start(host);
    }

    fn run_for(&mut self, duration_ns: u64) {
        for _ in 0..duration_ns / TICK_NS {
            self.world.run_for(TICK_NS);
            HOSTS.into_iter().for_each(|host| self.step(host));
        }
    }

    #[track_caller]
    fn run_until(&mut self, done: impl Fn(&Hosts) -> bool) {
        let deadline_ns = self.world.now + 90 * SECOND;
        while !done(self) {
            assert!(self.world.now < deadline_ns, "{}", self.world.describe());
            self.run_for(TICK_NS);
        }
    }

    #[track_caller]
    fn run_until_three_copies(&mut self) {
        self.run_until(Hosts::has_three_copies);
    }

    fn has_three_copies(&self) -> bool {
        let is_whole = |host: &usize| {
            let view = self.world.view(*host);
            view.standing == MemberState::Active
                && view.members.len() == 3
                && view.rings.stage == RingStage::Stable
                && view
                    .config
                    .as_ref()
                    .is_some_and(|config| config.replicas == 3)
        };
        self.serving() == HOSTS && HOSTS.iter().all(is_whole) && self.world.agree()
    }

    /// The hosts that admit clients.
    fn serving(&self) -> Vec<usize> {
        let is_serving = |host: &usize| self.introduction(*host).is_some_and(|me| me.is_serving);
        HOSTS.into_iter().filter(is_serving).collect()
    }

    fn missing_hosts(&self, host: usize) -> Vec<String> {
        let admission = self.hosts[host].admission.as_ref().unwrap();
        admission.missing_hosts(self.world.view(host), &self.introduction(host).unwrap())
    }
}

/// The number of clusters beside the first, over a drawn life of three hosts.
fn further_clusters(seed: u64) -> usize {
    println!("seed {seed}");
    let mut hosts = Hosts::founded(seed);
    let mut clusters = hosts.world.clusters();
    for _ in 0..4 {
        let host = hosts.world.between(0, 3) as usize;
        let is_cut_off = hosts.world.between(0, 2) == 0;
        match hosts.world.between(0, 4) {
            0 => hosts.stop(host),
            1 => {
                hosts.stop(host);
                hosts.world.rename(host);
            }
            _ => hosts.wipe(host),
        }
        if is_cut_off {
            hosts.world.cut_off(host);
        }
        hosts.start(host);
        let pause_ns = hosts.world.between(0, 8 * SECOND);
        hosts.run_for(pause_ns);
        clusters.extend(hosts.world.clusters());
        if clusters.len() > 1 {
            break;
        }
        hosts.world.heal();
        hosts.run_until(|hosts| hosts.has_three_copies() || hosts.world.clusters().len() > 1);
        clusters.extend(hosts.world.clusters());
        if clusters.len() > 1 {
            break;
        }
        assert!(
            HOSTS
                .iter()
                .all(|host| hosts.missing_hosts(*host).is_empty())
        );
    }
    clusters.len() - 1
}

/// `MDS_SEEDS=1000` runs more seeds.
#[test]
fn hosts_that_are_wiped_renamed_and_cut_off_stay_one_cluster() {
    let harm = || (0..6).map(further_clusters).sum();
    assert_noticed(Mutation::MissingHostsTimeOut, harm);
    let seeds = std::env::var("MDS_SEEDS").map_or(0, |count| count.parse().unwrap());
    for seed in 6..seeds {
        assert_eq!(further_clusters(seed), 0);
    }
}

#[test]
fn a_single_node_reports_the_missing_hosts_and_gets_three_copies_with_the_third() {
    let mut hosts = Hosts::cloned(1);
    hosts.wipe(1);
    hosts.wipe(2);
    hosts.start(0);
    hosts.run_until(|hosts| hosts.serving() == [0]);
    assert_eq!(
        hosts.missing_hosts(0),
        ["cannot reach db1", "cannot reach db2"]
    );
    hosts.start(1);
    hosts.run_for(15 * SECOND);
    assert_eq!(hosts.world.view(1).standing, MemberState::Waiting);
    assert_eq!(hosts.missing_hosts(0), ["cannot reach db2"]);
    hosts.start(2);
    hosts.run_until_three_copies();
    assert!(hosts.missing_hosts(0).is_empty());
}

#[test]
fn copies_of_a_single_node_never_serve_together() {
    let moments_with_two = |seed| {
        let mut hosts = Hosts::cloned(seed);
        let mut moments = 0;
        for tick in 0..50 {
            let host = hosts.world.between(0, 9) as usize;
            if tick < 40 && HOSTS.contains(&host) && hosts.hosts[host].admission.is_none() {
                hosts.start(host);
            }
            hosts.run_for(TICK_NS);
            moments += usize::from(hosts.serving().len() > 1);
        }
        moments
    };
    let harm = || (0..20).map(moments_with_two).sum();
    assert_noticed(Mutation::CopyTakenForItself, harm);
}

#[test]
fn copies_that_were_cut_off_all_stop_when_they_meet_and_the_chosen_one_continues() {
    assert_noticed(Mutation::HostsCheckedOnce, || {
        let mut hosts = Hosts::cloned(2);
        hosts.wipe(2);
        hosts.world.cut_off(1);
        hosts.start(0);
        hosts.start(1);
        hosts.run_until(|hosts| hosts.serving() == [0, 1]);
        hosts.world.heal();
        hosts.run_for(4 * SECOND);
        let still_serving = hosts.serving().len();
        if still_serving == 0 {
            hosts.wipe(1);
            [1, 2, 0].into_iter().for_each(|host| hosts.start(host));
            hosts.run_until_three_copies();
        }
        still_serving
    });
}

#[test]
fn a_copy_that_was_refused_does_not_serve_when_the_original_is_down() {
    assert_noticed(Mutation::RivalForgotten, || {
        let mut hosts = Hosts::cloned(3);
        hosts.start(0);
        hosts.run_until(|hosts| hosts.serving() == [0]);
        hosts.start(1);
        hosts.run_for(4 * SECOND);
        assert_eq!(hosts.serving(), [0]);
        hosts.stop(0);
        hosts.start(1);
        hosts.run_for(4 * SECOND);
        hosts.serving().len()
    });
}

#[test]
fn a_copy_from_before_the_growth_does_not_serve() {
    let mut hosts = Hosts::cloned(1);
    let disk = copy_of(&hosts.world.nodes[2].disk);
    let files = hosts.hosts[2].files;
    hosts.wipe(1);
    hosts.wipe(2);
    HOSTS.into_iter().for_each(|host| hosts.start(host));
    hosts.run_until_three_copies();
    hosts.stop(0);
    hosts.stop(2);
    hosts.world.nodes[2].disk = disk;
    hosts.hosts[2].files = files;
    hosts.start(2);
    hosts.run_until(|hosts| matches!(hosts.hosts[2].last_wait, Some(Wait::LargerRing(_))));
    assert_eq!(hosts.serving(), [1]);
}

#[test]
fn a_member_that_starts_empty_and_without_the_token_stops_serving() {
    assert_noticed(Mutation::CallersIgnored, || {
        let mut hosts = Hosts::founded(4);
        hosts.wipe(0);
        hosts.start_as(0, Command::Stray);
        hosts.run_for(5 * SECOND);
        let count_moment = |_| {
            hosts.run_for(TICK_NS);
            usize::from(hosts.serving().contains(&0))
        };
        (0..30).map(count_moment).sum()
    });
}

#[test]
fn one_objection_or_one_other_password_prevents_a_founding() {
    let with_password = |digest| Introduction {
        options: [("the password".to_owned(), digest)].into(),
        ..Introduction::default()
    };
    let objecting = Introduction {
        objection: Some(Objection::Forbidden),
        ..Introduction::default()
    };
    let differing = vec!["the password: db0, db1 against db2".to_owned()];
    for (third, wait) in [
        (
            objecting,
            Wait::Objection("db2".to_owned(), Objection::Forbidden),
        ),
        (with_password(2), Wait::DifferingOptions(differing)),
    ] {
        let mut hosts = Hosts::new(5);
        for (host, given) in [with_password(1), with_password(1), third]
            .into_iter()
            .enumerate()
        {
            hosts.hosts[host].given = given;
            hosts.start(host);
        }
        hosts.run_for(10 * SECOND);
        assert!(hosts.world.clusters().is_empty());
        assert!(
            hosts
                .hosts
                .iter()
                .all(|host| host.last_wait.as_ref() == Some(&wait))
        );
        // A host that was given no password takes that of the others.
        hosts.hosts[2].given = Introduction::default();
        hosts.run_until(|hosts| hosts.serving() == [0, 1]);
        hosts.run_for(3 * SECOND);
        assert_eq!(hosts.hosts[2].last_wait, Some(Wait::ForPassword));
        assert_eq!(hosts.serving(), [0, 1]);
        let set_password = RingRequest::SetUser {
            name: "default".to_owned(),
            was: None,
            becomes: Some("on ~* +@all".to_owned()),
        };
        hosts.world.ask(0, 1, set_password);
        hosts.run_until_three_copies();
    }
}

#[test]
fn a_join_that_began_before_the_death_of_its_namesake_was_noticed_is_aborted() {
    let mut hosts = Hosts::new(6);
    hosts.world.wanted_quorums = None;
    hosts.world.ring_mode = RingMode::Auto {
        remove_after_ms: None,
    };
    HOSTS.into_iter().for_each(|host| hosts.start(host));
    hosts.run_until_three_copies();
    let world = &mut hosts.world;
    let namesake = world.add_stopped(FaultyDisk::new(7));
    world.take_name(namesake, 2);
    world.start(namesake);
    let joiner = world.id(namesake);
    let has_stage = |world: &World, stage| {
        let view = world.view(0);
        view.members.get(&joiner).map(|member| member.stage) == Some(stage)
    };
    world.run_until(30 * SECOND, |world| has_stage(world, MemberStage::Joining));
    world.crash(2, true);
    world.run_for(30 * SECOND);
    assert!(has_stage(world, MemberStage::Waiting));
}

#[test]
fn a_node_that_returns_empty_at_another_address_leaves_the_ring_free_for_replace() {
    let blocked_changes = |is_auto: bool| {
        let mut hosts = Hosts::new(6);
        if is_auto {
            hosts.world.wanted_quorums = None;
            hosts.world.ring_mode = RingMode::Auto {
                remove_after_ms: None,
            };
        }
        HOSTS.into_iter().for_each(|host| hosts.start(host));
        hosts.run_until_three_copies();
        let dead = hosts.world.id(2);
        hosts.wipe(2);
        hosts.run_for(10 * SECOND);
        hosts.world.rename(2);
        hosts.start(2);
        hosts.run_for(20 * SECOND);
        let with = hosts.world.id(2);
        if hosts.world.view(0).members[&with].stage != MemberStage::Waiting {
            return 1;
        }
        let forced = false;
        hosts
            .world
            .ask(0, 1, RingRequest::Replace { dead, with, forced });
        hosts.run_until_three_copies();
        0
    };
    for is_auto in [false, true] {
        assert_noticed(Mutation::JoinsWhileMemberIsDown, || {
            blocked_changes(is_auto)
        });
    }
}
