//! The options of the members that form a cluster. All propose theirs at once.
//!
//! **Invariants**
//!
//! 1. For each setting, the first proposal takes effect and is declared in one step. A later one
//!    changes nothing, however late it is.
//! 2. The options are older than any command. So what a command has set before them stays.
//! 3. A member that has another value for one option may have an outdated file. None of its
//!    proposals takes effect.

use serde::{Deserialize, Serialize};

use super::{ClusterState, ConfigureLimits, Declaration, Declarations, LimitEdit, Response};

/// What options ask of one setting.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FirstSetting {
    /// A user.
    User {
        /// Its name.
        name: String,
        /// The line that describes it.
        line: String,
    },
    /// The size limits.
    Limits(LimitEdit),
}

/// A member's proposal for one setting.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FirstOption {
    /// The setting.
    pub setting: FirstSetting,
    /// The hashes of all options that can change it.
    pub options: Vec<u64>,
    /// The member's values of them.
    pub values: Vec<Declaration>,
}

impl Declarations {
    /// Whether one of these proposals has another value than the cluster.
    pub fn contradict(&self, proposals: &[FirstOption]) -> bool {
        let mut values = proposals.iter().flat_map(|proposal| &proposal.values);
        values.any(|own| {
            self.latest(own.option)
                .is_some_and(|value| value != own.value)
        })
    }

    /// Whether these proposals would change nothing.
    pub fn have_settled(&self, proposals: &[FirstOption]) -> bool {
        let is_taken = |proposal: &FirstOption| self.has_any_of(&proposal.options);
        proposals.iter().all(is_taken) || self.contradict(proposals)
    }
}

impl ClusterState {
    /// Takes all proposals of one member, or none.
    pub(super) fn take_first_options(&mut self, proposals: &[FirstOption]) -> Response {
        if self.declarations.have_settled(proposals) {
            return Response::Done;
        }
        let mut next = self.clone();
        for proposal in proposals {
            let response = next.take_first_option(proposal);
            if response != Response::Done {
                return response;
            }
        }
        *self = next;
        Response::Done
    }

    fn take_first_option(&mut self, proposal: &FirstOption) -> Response {
        if self.declarations.has_any_of(&proposal.options) {
            return Response::Done;
        }
        let response = match &proposal.setting {
            FirstSetting::User { name, .. }
                if self.access.users.contains_key(name)
                    || self.declarations.users.is_deleted(name) =>
            {
                Response::Done
            }
            FirstSetting::User { name, line } => self.set_user(name, None, Some(line)),
            &FirstSetting::Limits(edit) => {
                self.configure_limits(ConfigureLimits { edit, former: None })
            }
        };
        if response == Response::Done {
            self.declarations.add(&proposal.values);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use mds_types::EvictionPolicy::AllKeys;

    use super::super::levels;
    use super::*;

    const OPTION: u64 = 7;

    fn state() -> ClusterState {
        ClusterState {
            level: levels::SAFE_DEFAULTS,
            ..ClusterState::default()
        }
    }

    fn proposal(setting: FirstSetting, option: u64, value: u64) -> FirstOption {
        FirstOption {
            setting,
            options: vec![option],
            values: vec![Declaration { option, value }],
        }
    }

    fn propose(state: &mut ClusterState, setting: FirstSetting, value: u64) {
        let proposals = [proposal(setting, OPTION, value)];
        assert_eq!(state.take_first_options(&proposals), Response::Done);
    }

    fn user(line: &str) -> FirstSetting {
        FirstSetting::User {
            name: "app".to_owned(),
            line: line.to_owned(),
        }
    }

    #[test]
    fn a_late_proposal_changes_nothing() {
        let mut state = state();
        propose(&mut state, user("on #a"), 1);
        assert_eq!(state.access.users["app"], "on #a");
        state.set_user("app", Some("on #a"), None);
        let before = state.clone();
        propose(&mut state, user("on #b"), 2);
        let limits = FirstSetting::Limits(LimitEdit::Overrule(1, AllKeys));
        propose(&mut state, limits, 3);
        assert_eq!(state, before);
    }

    #[test]
    fn a_member_with_one_other_value_adds_nothing() {
        let mut state = state();
        propose(&mut state, user("on #a"), 1);
        let limits = FirstSetting::Limits(LimitEdit::Overrule(1, AllKeys));
        let with = |value| {
            let more = proposal(limits.clone(), OPTION + 1, 1);
            [more, proposal(user("on #b"), OPTION, value)]
        };
        state.take_first_options(&with(2));
        assert_eq!(state.bounds.len(), 0);
        state.take_first_options(&with(1));
        assert_eq!(state.bounds.len(), 16);
    }

    #[test]
    fn an_earlier_command_stays_and_the_option_is_known() {
        let mut state = state();
        state.set_user("app", None, Some("on #b"));
        propose(&mut state, user("on #a"), 1);
        assert_eq!(state.access.users["app"], "on #b");
        assert_eq!(state.declarations.latest(OPTION), Some(1));
    }
}
