//! The front-end serves what the command table declares.

use mds_commands::all;

use super::*;

#[test]
fn every_subcommand_is_served_and_listed_by_help() {
    for spec in all().iter().filter(|spec| !spec.subcommands.is_empty()) {
        let help = Client::new().text(&format!("{} help", spec.name));
        for sub in spec.subcommands {
            assert!(help.contains(&format!("+{}", sub.own_name())), "{help}");
            let arguments = " 1".repeat(sub.arity.unsigned_abs() as usize - 2);
            let line = sub.name.replace('|', " ") + &arguments;
            let reply = Client::new().roundtrip(format!("{line}\r\n").as_bytes());
            assert!(!reply.starts_with(b"-ERR unknown subcommand"), "{line}");
        }
    }
}

#[test]
fn the_arity_of_a_subcommand_is_checked_before_it_is_queued() {
    let reply = Client::new().text("multi\r\nclient setname\r\nexec");
    let refusal = "-ERR wrong number of arguments for 'client|setname' command\r\n-EXECABORT";
    assert!(reply.contains(refusal), "{reply}");
}

#[test]
fn command_info_describes_a_subcommand_with_its_categories() {
    let reply = Client::new().text("command info xgroup|destroy");
    let expected = "xgroup|destroy :4 *1 +write :2 :2 :1 *3 +@write +@stream +@slow";
    assert!(reply.replace("\r\n", " ").contains(expected), "{reply}");
}
