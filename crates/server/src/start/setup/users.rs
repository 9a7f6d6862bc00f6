//! How the password and the users of a node's options change those of the cluster.
//!
//! **Invariants**
//!
//! 1. While a node has never had peers, its users and its password apply at every start, as in
//!    Redis. So do those of the nodes that form a cluster together, once.
//! 2. Otherwise only edits apply, and what the cluster has never had. An edit does not replace what
//!    a command has changed since the option was last in force, because it may be the older one.
//! 3. A password that is left out stays until it is replaced. An empty one is no edit, because a
//!    variable that is not set gives one.
//! 4. A user that was deleted in this node's files is deleted, and `rename-command` applies to all
//!    users.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mds_access::{DEFAULT, Secret, User};
use mds_cluster::ClusterView;
use mds_cluster::state::levels;
use mds_node::front::{Errand, ErrandError};
use mds_runtime::{NodeHandle, users_of};
use mds_types::NodeId;
use xxhash_rust::xxh3::xxh3_64;

use super::{ClusterSetup, change, old_users};
use crate::option_history::{self, Change, History, LEFT_OUT, OwnOptions, Value};

/// The names of options in the [`History`].
const PASSWORD: &str = "requirepass";
const USER_PREFIX: &str = "user ";

const PASSWORD_KEPT: &str = "the cluster keeps its password, which differs from the one given to \
    this node: change it with `mydatastore user set --new-password default`";

const USER_MISSING: &str = "this node's files declare a user that the cluster has deleted: remove \
    its line, or add the user again with `mydatastore user set`";

fn user_option(name: &str) -> String {
    format!("{USER_PREFIX}{name}")
}

/// The name under which the history has the [`state_of`] an option when it was last in force.
fn state_name(option: &str) -> String {
    format!("state of {option}")
}

/// A hash of what the option sets in the cluster: a user, or the passwords of `default`.
fn state_of(option: &str, view: &ClusterView) -> u64 {
    let state = match option.strip_prefix(USER_PREFIX) {
        Some(name) => view.access.users.get(name).cloned(),
        None => users_of(view).find(DEFAULT.as_bytes()).and_then(|user| {
            let secrets = user.passwords.iter().map(Secret::to_string);
            secrets.reduce(|all, secret| all + &secret)
        }),
    };
    state.map_or(LEFT_OUT, |text| xxh3_64(text.as_bytes()))
}

fn recorded_state(option: &str, view: &ClusterView) -> Option<u64> {
    option_history::latest(&view.declarations, &state_name(option))
}

fn is_as_recorded(option: &str, view: &ClusterView) -> bool {
    recorded_state(option, view).unwrap_or(LEFT_OUT) == state_of(option, view)
}

/// Whether a command has changed what the option sets. Only level 16 has a record of that.
fn is_changed_by_command(option: &str, view: &ClusterView) -> bool {
    view.level >= levels::SAFE_DEFAULTS && !is_as_recorded(option, view)
}

/// What this node is the first to ask of the cluster.
#[derive(Default)]
struct Edits {
    /// The users that were added, changed or deleted.
    users: BTreeSet<String>,
    has_new_password: bool,
}

impl Edits {
    fn of(history: &History, view: &ClusterView) -> Edits {
        let users = history.changes().filter_map(|(option, change)| {
            let name = option.strip_prefix(USER_PREFIX)?;
            let is_new = change == Change::First && !view.access.users.contains_key(name);
            (change == Change::Edit || is_new).then(|| name.to_owned())
        });
        Edits {
            users: users.collect(),
            has_new_password: history.change(PASSWORD) == Change::Edit,
        }
    }
}

impl ClusterSetup {
    /// Whether the line `user default` has this password.
    pub(in crate::start) fn declares_password(&self, password: &str) -> bool {
        let hash = mds_access::password::sha256_hex(password.as_bytes());
        let forms = [format!(">{password}"), format!("#{hash}")];
        let mut rules = self.users.get(DEFAULT).into_iter().flatten();
        rules.any(|rule| forms.contains(rule))
    }

    fn given_password(&self) -> Option<&str> {
        self.password.as_deref().filter(|text| !text.is_empty())
    }

    /// Adds the password, the users, and those that were deleted in the files since the last start.
    pub(super) fn add_users(
        &self,
        own: &mut OwnOptions,
        dir: &Path,
        node: Option<NodeId>,
    ) -> Result<(), String> {
        let mut former = BTreeSet::new();
        if self.has_file {
            former.extend(own.recorded().cloned());
            if let Some(node) = node.filter(|_| !own.has_record()) {
                for (name, has_changed) in old_users::compare(&self.users, node, dir)? {
                    own.use_old_record(&user_option(&name), has_changed);
                    former.insert(user_option(&name));
                }
            }
        }
        for option in &former {
            let name = option.strip_prefix(USER_PREFIX);
            if name.is_some_and(|name| !self.users.contains_key(name)) {
                own.add(option, Value::Number(LEFT_OUT));
            }
        }
        for (name, rules) in &self.users {
            own.add(&user_option(name), Value::Secret(rules.join("\n")));
        }
        if let Some(password) = self.given_password() {
            own.add(PASSWORD, Value::Secret(password.to_owned()));
        }
        Ok(())
    }

    /// The options that are not in force, and are neither known nor edits that may apply.
    pub(super) async fn unsettled_users(
        &self,
        history: &History,
        handle: &NodeHandle,
    ) -> Vec<String> {
        let view = handle.view();
        let mut options = Vec::new();
        for (option, change) in history.changes() {
            let user = option.strip_prefix(USER_PREFIX);
            if user.is_none() && option != PASSWORD {
                continue;
            }
            let name = user.unwrap_or(DEFAULT);
            let is_deleted = user.is_some() && !self.users.contains_key(name);
            let is_doubtful = match change {
                Change::Known => false,
                Change::Edit => !is_deleted && is_changed_by_command(option, &view),
                Change::First => view.access.users.contains_key(name),
                Change::Unsettled => true,
            };
            if is_doubtful && !self.is_in_force(option, handle).await {
                options.push(option.clone());
            }
        }
        options
    }

    /// The users that the files of other members have declared, and this node's files lack.
    pub(super) fn missing_users(&self, view: &ClusterView) -> Vec<String> {
        let others = view.access.users.keys();
        let others = others.filter(|name| *name != DEFAULT && !self.users.contains_key(*name));
        let is_declared = |option: &String| {
            let latest = option_history::latest(&view.declarations, option);
            latest.is_some_and(|value| value != LEFT_OUT)
        };
        others
            .map(|name| user_option(name))
            .filter(is_declared)
            .collect()
    }

    async fn is_in_force(&self, option: &str, handle: &NodeHandle) -> bool {
        match option.strip_prefix(USER_PREFIX) {
            Some(name) => self.is_user_in_force(name, &handle.view()),
            None => !self.has_wrong_password(handle).await,
        }
    }

    /// Has the cluster remember each state that comes from options: because only this start has
    /// changed it since `before`, or because an option that sets it is in force.
    async fn remark_states(
        &self,
        history: &mut History,
        before: &ClusterView,
        handle: &NodeHandle,
    ) {
        let view = handle.view();
        let of_default = [PASSWORD.to_owned(), user_option(DEFAULT)];
        let users = before.access.users.keys().chain(view.access.users.keys());
        let mut options = BTreeSet::from_iter(users.map(|name| user_option(name)));
        options.extend(of_default.clone());
        let own = BTreeSet::from_iter(history.changes().map(|(option, _)| option.clone()));
        let own_users = own.iter().filter(|option| option.starts_with(USER_PREFIX));
        options.extend(own_users.cloned());
        for option in options {
            if is_as_recorded(&option, &view) {
                continue;
            }
            // After an upgrade, either option for `default` begins the record of both.
            let is_first = of_default.contains(&option) && recorded_state(&option, &view).is_none();
            let setting = if is_first {
                &of_default[..]
            } else {
                std::slice::from_ref(&option)
            };
            let mut is_from_options = is_as_recorded(&option, before);
            for other in setting.iter().filter(|other| own.contains(*other)) {
                is_from_options = is_from_options || self.is_in_force(other, handle).await;
            }
            if is_from_options {
                history.remark(&state_name(&option), state_of(&option, &view));
            }
        }
    }

    /// Whether the cluster has this user as the options declare it, or lacks it as they do.
    fn is_user_in_force(&self, name: &str, view: &ClusterView) -> bool {
        let users = users_of(view);
        let Some(rules) = self.users.get(name) else {
            return name == DEFAULT || !view.access.users.contains_key(name);
        };
        let Some(present) = users.find(name.as_bytes()) else {
            return false;
        };
        let password = self.given_password().filter(|_| name == DEFAULT);
        let password = password.map(|password| format!(">{password}"));
        let mut words = Vec::from_iter(rules.iter().map(String::as_str));
        words.extend(password.iter().flat_map(|rule| ["resetpass", rule]));
        let hash = |hex: &str| {
            let same = present.passwords.iter().find(|secret| secret.is_of(hex));
            same.cloned().unwrap_or_else(|| Secret::quick(hex, [0; 16]))
        };
        let mut declared = User::new(name);
        let is_valid = declared.apply(&words, &hash).is_ok();
        declared.deny(&self.denied_commands);
        let mut present = User::clone(present);
        for user in [&mut declared, &mut present] {
            user.passwords.sort_by_key(Secret::to_string);
        }
        is_valid && declared.describe() == present.describe()
    }

    /// The users to change, each with its rules.
    fn user_changes(
        &self,
        view: &ClusterView,
        edits: &Edits,
        is_alone: bool,
    ) -> BTreeMap<String, Vec<String>> {
        let mut changes = self.users.clone();
        changes.retain(|name, _| is_alone || edits.users.contains(name));
        for rules in changes.values_mut() {
            rules.insert(0, "reset".to_owned());
        }
        let rule = match self.password.as_deref() {
            Some("") if users_of(view).is_open() || self.users.contains_key(DEFAULT) => None,
            Some("") => is_alone.then(|| "nopass".to_owned()),
            Some(password) => {
                let is_edited = edits.has_new_password || edits.users.contains(DEFAULT);
                (is_alone || is_edited || users_of(view).is_open()).then(|| format!(">{password}"))
            }
            None => None,
        };
        if let Some(rule) = rule {
            let rules = changes.entry(DEFAULT.to_owned()).or_default();
            // A deleted line such as `user default off` must not keep the password from working.
            if edits.users.contains(DEFAULT) && !self.users.contains_key(DEFAULT) {
                rules.extend(["reset", "on", "~*", "&*", "+@all"].map(str::to_owned));
            }
            rules.extend(["resetpass".to_owned(), rule]);
        }
        // The node denies them with any change, even an empty one.
        for user in users_of(view).iter() {
            if User::clone(user).deny(&self.denied_commands) {
                changes.entry(user.name.clone()).or_default();
            }
        }
        changes
    }

    async fn has_wrong_password(&self, handle: &NodeHandle) -> bool {
        let Some(password) = self.given_password() else {
            return false;
        };
        let login = Errand::LogIn {
            name: DEFAULT.into(),
            password: password.to_owned().into(),
        };
        let outcome = handle.run_errand(login).await;
        matches!(outcome, Err(ErrandError::WrongPassword))
    }

    /// Returns a sentence for each ignored option.
    pub(super) async fn change_users(
        &self,
        history: &mut History,
        handle: &NodeHandle,
        is_alone: bool,
    ) -> Result<Vec<&'static str>, String> {
        let view = handle.view();
        let edits = Edits::of(history, &view);
        let changes = self.user_changes(&view, &edits, is_alone);
        for (name, rules) in &changes {
            let errand = Errand::SetUser {
                name: name.clone().into(),
                words: rules.iter().cloned().map(Into::into).collect(),
            };
            change(handle, &format!("set up the user {name}"), errand).await?;
        }
        let is_deleted = |name: &&String| *name != DEFAULT && !self.users.contains_key(*name);
        for name in edits.users.iter().filter(is_deleted) {
            let names = vec![name.clone().into()];
            let what = format!("delete the user {name}");
            change(handle, &what, Errand::DeleteUsers { names }).await?;
            tracing::info!(target: "mds_audit", name, "user deleted: no file declares it any more");
        }
        self.remark_states(history, &view, handle).await;
        let mut warnings = Vec::new();
        let is_missing =
            |name| !view.access.users.contains_key(name) && !changes.contains_key(name);
        if self.users.keys().any(is_missing) {
            warnings.push(USER_MISSING);
        }
        if changes.get(DEFAULT).is_none_or(Vec::is_empty) && self.has_wrong_password(handle).await {
            warnings.push(PASSWORD_KEPT);
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::tests::cluster;
    use super::*;

    /// The rules that a cluster of so many members gets for `default`.
    fn rules(setup: &ClusterSetup, members: u64, has_password: bool) -> Option<String> {
        let mut view = cluster(members);
        if has_password {
            let users = &mut Arc::make_mut(&mut view.access).users;
            users.insert(DEFAULT.to_owned(), "on ~* +@all".to_owned());
        }
        Some(
            setup
                .user_changes(&view, &Edits::default(), members == 1)
                .get(DEFAULT)?
                .join(" "),
        )
    }

    #[test]
    fn without_an_edit_only_a_node_without_peers_replaces_the_password() {
        let with = |password: Option<&str>| ClusterSetup {
            password: password.map(str::to_owned),
            ..ClusterSetup::default()
        };
        let set = Some("resetpass >new".to_owned());
        assert_eq!(rules(&with(Some("new")), 1, true), set);
        assert_eq!(rules(&with(Some("new")), 3, false), set);
        assert_eq!(rules(&with(Some("new")), 2, true), None);
        assert_eq!(rules(&with(None), 1, true), None);
        assert_eq!(rules(&with(Some("")), 3, true), None);
        assert_eq!(rules(&with(Some("")), 1, true).unwrap(), "resetpass nopass");
        let mut both = with(Some("new"));
        both.users
            .insert(DEFAULT.to_owned(), vec!["nopass".to_owned()]);
        both.denied_commands.insert("flushall".to_owned());
        let all = rules(&both, 1, false).unwrap();
        assert_eq!(all, "reset nopass resetpass >new");
        assert_eq!(rules(&both, 3, true).unwrap(), "", "only the denial");

        let view = cluster(3);
        let line_deleted = Edits {
            users: [DEFAULT.to_owned()].into(),
            has_new_password: true,
        };
        let changes = with(Some("new")).user_changes(&view, &line_deleted, false);
        assert_eq!(
            changes[DEFAULT].join(" "),
            "reset on ~* &* +@all resetpass >new"
        );
    }
}
