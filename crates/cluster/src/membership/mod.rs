//! The membership policy: when a cluster is founded, who joins its ring, and who is replaced.
//!
//! Everything here is a pure step. Time, the answers of other hosts and the replicated state are
//! arguments, so the node and the simulator run the same decisions.
//!
//! | Setting | Founding | Growth is requested by | A second node |
//! |---|---|---|---|
//! | `start --join` | [`Admission`] | each node that is not on the ring yet | waits for a third |
//! | `ring_mode = "auto"` | `init` | the Raft leader | joins |
//!
//! With the third node [N rises to 3](grown_quorums), also in the change of an administrator.
//!
//! | Module | Decides |
//! |---|---|
//! | `introduction` | What a node says about itself, and how two nodes are related |
//! | `hosts` | What the answers of the listed hosts mean |
//! | `callers` | Whether another cluster expects a member at this node's address |
//! | `admission` | Whether this node founds a cluster, waits, serves or stops |
//! | `liveness`, `growth` | Which members are gone, and the next change of the ring |

mod admission;
mod callers;
pub(crate) mod growth;
mod hosts;
mod introduction;
pub(crate) mod liveness;

pub use self::admission::{Admission, Founding, Probation, Step, Wait, Wanted};
pub use self::growth::grown_quorums;
pub use self::hosts::{HostAnswer, HostReply, Rival, StartRefusal, check_start};
pub use self::introduction::{Introduction, Objection, Relation};
