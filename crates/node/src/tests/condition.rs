//! What a node says of itself is what its clients meet.

use super::*;
use crate::store_io::StoreDone;

/// What a node says of itself now.
fn condition(trio: &mut Trio, number: u64) -> Condition {
    let now = trio.now;
    trio.node(number).core.condition(now)
}

/// Whom a node says that it cannot ask.
fn away(trio: &mut Trio, number: u64) -> Vec<NodeId> {
    let now = trio.now;
    let away = trio.node(number).core.away(now).into_iter();
    away.map(|(node, _)| node).collect()
}

fn kinds(trio: &mut Trio, number: u64) -> Vec<&'static str> {
    let troubles = condition(trio, number).troubles;
    troubles.iter().map(Trouble::kind).collect()
}

fn enter_epoch(trio: &mut Trio, number: u64, epoch: u64) {
    let mut view = (*view_of(id(number))).clone();
    view.epoch = Epoch(epoch);
    trio.node(number).core.on_view(Arc::new(view));
}

#[test]
fn a_node_is_ready_when_it_serves() {
    let mut trio = Trio::new();
    assert_eq!(kinds(&mut trio, 1), [""; 0]);
    trio.pass_ms(100);
    assert_eq!(condition(&mut trio, 1), Condition::WELL);
    trio.put(1, "k", "v").unwrap();
}

#[test]
fn without_a_quorum_for_most_keys_a_node_is_not_ready() {
    let mut trio = Trio::new();
    trio.pass_ms(100);
    trio.kill(1);
    trio.pass_ms(200);
    assert!(
        condition(&mut trio, 1).is_ready(),
        "links break and are dialled anew"
    );
    assert_eq!(away(&mut trio, 2), []);
    trio.pass_ms(1_200);
    assert_eq!(away(&mut trio, 2), [id(1)]);
    trio.put(1, "k", "v").unwrap_err();
    assert_eq!(kinds(&mut trio, 1), ["no_quorum"]);
    assert!(!condition(&mut trio, 1).is_ready());
    assert!(
        condition(&mut trio, 2).is_ready(),
        "two of three are a quorum"
    );
    trio.revive(1);
    trio.pass_ms(100);
    assert!(
        condition(&mut trio, 1).is_ready(),
        "good news is told at once"
    );
    assert_eq!(away(&mut trio, 2), []);
}

#[test]
fn a_few_keys_without_a_quorum_take_no_node_out_of_service() {
    let lacking = |reads, writes| {
        let of = 16;
        Trouble::NoQuorum(Unserved { reads, writes, of })
    };
    assert!(!lacking(8, 8).is_unfit());
    assert!(lacking(9, 9).is_unfit());
    assert!(!lacking(0, 16).is_unfit(), "all nodes alike still read");
}

#[test]
fn a_node_whose_epoch_the_others_have_closed_knows_it_before_a_client_does() {
    let mut trio = Trio::new();
    trio.pass_ms(100);
    for number in [2, 3] {
        enter_epoch(&mut trio, number, 3);
    }
    trio.pass_ms(1_500);
    trio.put(1, "k", "v").unwrap_err();
    trio.pass_ms(1_500);
    let (here, elsewhere) = (Epoch(1), Epoch(3));
    assert_eq!(
        condition(&mut trio, 1).troubles,
        [Trouble::BehindInEpochs { here, elsewhere }]
    );
    enter_epoch(&mut trio, 1, 3);
    trio.pass_ms(100);
    assert!(condition(&mut trio, 1).is_ready());
    trio.put(1, "k", "v").unwrap();
}

#[test]
fn a_node_that_has_stamped_in_another_century_is_not_ready() {
    let mut trio = Trio::new();
    trio.kill(1);
    let century_us = 100 * 365 * 86_400 * 1_000_000;
    let mark = Hlc::from_physical_us(trio.now.wall_us + century_us);
    mds_disk::datadir::write_hlc_mark(&trio.node(1).disk, mark).unwrap();
    trio.restart(1);
    trio.revive(1);
    trio.pass_ms(2_500);
    assert_eq!(kinds(&mut trio, 1), ["clock_set_back"]);
    trio.put(1, "k", "v").unwrap_err();
    trio.put(2, "k", "v").unwrap();
    assert_eq!(trio.get(1, "k"), Ok(Some("v".to_owned())));
}

#[test]
fn a_mark_that_finds_no_room_is_tried_again_though_nobody_writes_any_more() {
    let mut trio = Trio::new();
    trio.pass_ms(100);
    let now = trio.now;
    let refused = StoreDone {
        mark_refused: true,
        ..StoreDone::default()
    };
    trio.node(1).core.on_store_done(now, refused);
    assert_eq!(kinds(&mut trio, 1), ["mark_not_durable"]);
    trio.pass_ms(1_000);
    assert!(condition(&mut trio, 1).is_ready(), "there is room again");

    // Until the mark that it has is used up.
    trio.pass_ms(3_000);
    trio.node(1).is_store_slow = true;
    trio.submit(1, put("k", "v"), RequestOptions::default());
    trio.pass_ms(3_500);
    assert_eq!(kinds(&mut trio, 1), ["disk_slow"]);
    assert!(condition(&mut trio, 1).is_ready());
    trio.pass_ms(12_000);
    assert_eq!(kinds(&mut trio, 1), ["disk_stalled"]);
    assert!(!condition(&mut trio, 1).is_ready());
}

#[test]
fn what_changes_is_told_once() {
    let troubles = |troubles: &[Trouble]| Condition {
        troubles: troubles.to_vec(),
    };
    let lacking = |reads| {
        let (writes, of) = (reads, 16);
        Trouble::NoQuorum(Unserved { reads, writes, of })
    };
    let told = |now: &Condition, before: &Condition| now.news_since(before).len();
    let few = troubles(&[lacking(3)]);
    assert_eq!(told(&few, &Condition::WELL), 1);
    assert_eq!(told(&troubles(&[lacking(4)]), &few), 0, "numbers move");
    assert_eq!(
        told(&troubles(&[lacking(16)]), &few),
        1,
        "not ready any more"
    );
    let news = Condition::WELL.news_since(&troubles(&[Trouble::MarkNotDurable]));
    assert_eq!(news.last().unwrap().0, "ready: this node serves requests");
    let (unborn, stopping) = (troubles(&[Trouble::Unborn]), troubles(&[Trouble::Stopping]));
    assert_eq!(told(&Condition::WELL, &unborn), 1, "only that it is ready");
    let news = stopping.news_since(&Condition::WELL);
    assert!(matches!(news[..], [(_, false)]), "a stop is no warning");
}

#[test]
fn an_update_counts_as_a_request_that_keeps_a_stopping_node_serving() {
    let mut trio = Trio::new();
    super::sequencer::ask(&mut trio, 1, super::sequencer::command("INCR k"));
    assert_eq!(trio.node(1).core.answered(), 1);
}
