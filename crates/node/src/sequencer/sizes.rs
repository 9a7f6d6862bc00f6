//! A `DBSIZE` that waits, because its sequencer does not know the number of keys yet.
//!
//! It waits on the node of its client and asks again, so it holds up no other command.
//!
//! **Invariant**: it ends with the exact number or with an error, never with an estimate.

use mds_commands::Reply;
use mds_dynamo::Core;
use mds_types::database::prefix;

use super::command::Answer;
use super::{Action, Command, Origin};
use crate::api::{Now, RequestError, Tag};
use crate::layers::Layers;
use crate::paxos::Caller;

/// The pause before the sequencer is asked again.
const PAUSE_NS: u64 = 100_000_000;

/// While all replicas can be reached, the default timeout is so many times as long.
const TIMEOUTS_MAX: u64 = 30;

/// A client's request for the number of keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeRequest {
    pub(super) database: u8,
    pub(super) tag: Tag,
    pub(super) started_ns: u64,
    pub(super) deadline_ns: u64,
    /// Its client has chosen no timeout.
    pub(super) is_patient: bool,
}

impl Layers {
    pub(super) fn on_size(
        &mut self,
        core: &mut Core,
        now: Now,
        request: SizeRequest,
        answer: Answer,
    ) {
        let result = match answer.map(|done| (done.reply, done.version)) {
            Ok((Reply::Nil, _)) => match self.why_not_wait(core, now, &request) {
                Some(why) => Err(RequestError::NotReady(why)),
                None => {
                    return (self.sequencers.sizes).push_back((now.mono_ns + PAUSE_NS, request));
                }
            },
            result => result,
        };
        let (tag, started_ns) = (request.tag, request.started_ns);
        self.reply(core, now, Caller::Client { tag, started_ns }, result);
    }

    fn why_not_wait(&mut self, core: &mut Core, now: Now, request: &SizeRequest) -> Option<String> {
        let database = request.database;
        let are_all_here = self.with_database(core, now, database, |_, cx| {
            let acceptors = cx.acceptors(prefix(database));
            usize::from(cx.usable(&acceptors).len()) == acceptors.nodes().len()
        });
        // No repair will come, so a count that meets the damage fails again and again.
        let is_only_copy_damaged = core.view.members.len() == 1 && core.is_store_damaged();
        let until_ns = if request.is_patient && are_all_here && !is_only_copy_damaged {
            request.started_ns + TIMEOUTS_MAX * core.config.timeout_ns(None)
        } else {
            request.deadline_ns
        };
        let hint = if is_only_copy_damaged {
            "the store is damaged, see `mydatastore status`"
        } else if are_all_here {
            "try again later"
        } else {
            "that needs all of its replicas, and one cannot be reached"
        };
        // Another attempt needs the pause, and time for its answer.
        let answer_ns = PAUSE_NS + 2 * core.farthest_distance().as_nanos() as u64;
        let is_late = now.mono_ns + PAUSE_NS + answer_ns >= until_ns;
        is_late.then(|| format!("the keys of database {database} are not counted yet: {hint}"))
    }

    /// Asks again for those whose pause is over.
    pub(super) fn resume_sizes(&mut self, core: &mut Core, now: Now) {
        let is_due = |(at_ns, _): &mut (u64, _)| *at_ns <= now.mono_ns;
        while let Some((_, request)) = self.sequencers.sizes.pop_front_if(is_due) {
            let deadline_ns = match request.is_patient {
                true => now.mono_ns + core.config.timeout_ns(None),
                false => request.deadline_ns,
            };
            let size = Command::new(Vec::new(), Action::Size);
            let command = (request.database, Origin::Size(request), size);
            if let Err(error) = self.sequence(core, now, command, (deadline_ns, request.is_patient))
            {
                self.on_size(core, now, request, Err(error));
            }
        }
    }
}
