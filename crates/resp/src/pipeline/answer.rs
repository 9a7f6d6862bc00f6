//! What a command is answered with.

use mds_commands::Reply;
use mds_node::api::RequestError;

/// What goes into a slot.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Answer {
    /// The reply as it is.
    Reply(Reply),
    /// The reply to a write, and how many replicas are known to hold it.
    Written(Reply, u8),
    /// `WAIT`: how many replicas beyond the first hold the write before it.
    AckedReplicas,
    /// `WAITAOF`: whether the first replica has synced that write, and how many others have.
    SyncedReplicas,
}

/// What every error begins with that says that a command may have been carried out.
const OUTCOME_UNKNOWN: &str = "UNKNOWN outcome unknown";

impl Answer {
    /// The answers of `count` commands that were sent as one. Only the first ones may have run.
    pub(crate) fn split(self, count: usize) -> Vec<Answer> {
        match self {
            Answer::Written(Reply::Array(replies), replicas)
                if count > 1 && (1..=count).contains(&replies.len()) =>
            {
                replies
                    .into_iter()
                    .map(|reply| Answer::Written(reply, replicas))
                    .collect()
            }
            answer => vec![answer; count],
        }
    }

    /// Whether nobody can say what became of the command.
    pub(crate) fn is_of_unknown_outcome(&self) -> bool {
        match self {
            Answer::Reply(Reply::Error(why)) | Answer::Written(Reply::Error(why), _) => {
                why.starts_with(OUTCOME_UNKNOWN)
            }
            _ => false,
        }
    }
}

/// The error that a client hears.
pub(crate) fn error_reply(error: &RequestError) -> Reply {
    let code = match error {
        // An older node rejects the arguments of a string command with the command's own error.
        RequestError::BadRequest(why) if why.starts_with("ERR ") => {
            return Reply::Error(why.clone().into());
        }
        RequestError::BadRequest(_) | RequestError::TooLarge { .. } => "ERR",
        RequestError::Unavailable { .. } => "QUORUM",
        RequestError::Overloaded(_) => "BUSY",
        RequestError::NotReady(_) => "LOADING",
        RequestError::OutOfMemory => return crate::limits::memory::out_of_memory(),
        RequestError::OverCap => return Reply::Error(mds_commands::OVER_CAP.into()),
        RequestError::DiskFull => return Reply::Error(mds_commands::OUT_OF_SPACE.into()),
        RequestError::Unknown { .. } | RequestError::Undecided => "UNKNOWN",
        RequestError::TimedOut { .. } => "TIMEOUT",
    };
    Reply::Error(format!("{code} {error}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_request_has_one_error_code() {
        for why in ["syntax error", "ERR syntax error"] {
            let reply = error_reply(&RequestError::BadRequest(why.to_owned()));
            assert_eq!(reply, Reply::Error("ERR syntax error".into()));
        }
    }

    #[test]
    fn an_unknown_outcome_is_known_as_such() {
        for (error, is_unknown) in [
            (RequestError::Undecided, true),
            (RequestError::Overloaded("x"), false),
        ] {
            let answer = Answer::Reply(error_reply(&error));
            assert_eq!(answer.is_of_unknown_outcome(), is_unknown, "{answer:?}");
        }
    }
}
