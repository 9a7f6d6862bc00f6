//! How the password and the users of a node's options change those of the cluster.
//!
//! **Invariants**
//!
//! 1. While a node has never had peers, its users and its password apply at every start, as in
//!    Redis. The nodes that form a cluster together propose theirs once.
//! 2. Otherwise only edits apply, and what the cluster has never had. An edit does not replace what
//!    a command has changed since the option was last in force, because it may be the older one.
//! 3. A password that is left out stays until it is replaced. An empty one is no edit, because a
//!    variable that is not set gives one.
//! 4. A user that was deleted in this node's files is deleted, and `rename-command` applies to all
//!    users.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mds_access::password::salt_of;
use mds_access::{DEFAULT, RuleError, Secret, UNRESTRICTED, User};
use mds_cluster::ClusterView;
use mds_cluster::state::{Declaration, FirstOption, FirstSetting, InForce, UserPart, levels};
use mds_node::front::{Errand, ErrandError};
use mds_runtime::{NodeHandle, users_of};
use mds_types::NodeId;
use xxhash_rust::xxh3::xxh3_64;

use super::{ClusterSetup, UNSETTLED, change, old_users};
use crate::option_history::{self, Change, History, LEFT_OUT, OwnOptions, Value};

/// The names of options in the [`History`].
const PASSWORD: &str = "requirepass";
const USER_PREFIX: &str = "user ";

const PASSWORD_KEPT: &str = "the cluster keeps its password, which differs from the one given to \
    this node: change it with `mydatastore user set --new-password default`";

const CHANGED_BY_COMMAND: &str = "a command may have changed or deleted it after this \
    configuration was written";

const USER_MISSING: &str = "this node's files declare a user that the cluster has deleted: remove \
    its line, or add the user again with `mydatastore user set`";

fn user_option(name: &str) -> String {
    format!("{USER_PREFIX}{name}")
}

/// Whether a command may have changed what the option sets. Only level 16 has a record of that.
fn is_changed_by_command(option: &str, view: &ClusterView) -> bool {
    if view.level < levels::SAFE_DEFAULTS {
        return false;
    }
    let origins = &view.declarations.users;
    let Some(name) = option.strip_prefix(USER_PREFIX) else {
        let has_password = !users_of(view).default_user().passwords.is_empty();
        return has_password && !origins.is_configured(DEFAULT, UserPart::Passwords);
    };
    if !view.access.users.contains_key(name) {
        return origins.is_deleted(name);
    }
    let is_configured = |part| origins.is_configured(name, part);
    !UserPart::ALL.into_iter().all(is_configured)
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

    /// Whether the options leave out this user. Every configuration has `default`.
    fn lacks_user(&self, name: &str) -> bool {
        name != DEFAULT && !self.users.contains_key(name)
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
        // Both set the same password.
        own.link(PASSWORD, &user_option(DEFAULT));
        Ok(())
    }

    /// The options that are not in force, and are neither known nor edits that may apply, each with
    /// the reason.
    pub(super) async fn unsettled_users(
        &self,
        history: &History,
        handle: &NodeHandle,
    ) -> Vec<(String, String)> {
        let view = handle.view();
        let mut options = Vec::new();
        for (option, change) in history.changes() {
            let user = option.strip_prefix(USER_PREFIX);
            if user.is_none() && option != PASSWORD {
                continue;
            }
            let name = user.unwrap_or(DEFAULT);
            let reason = match change {
                Change::Known => continue,
                Change::Edit if self.lacks_user(name) => continue,
                Change::First if view.access.users.contains_key(name) => UNSETTLED,
                Change::Edit | Change::First if is_changed_by_command(option, &view) => {
                    CHANGED_BY_COMMAND
                }
                Change::Edit | Change::First => continue,
                Change::Unsettled => UNSETTLED,
            };
            if !self.is_in_force(option, handle).await {
                options.push((option.clone(), reason.to_owned()));
            }
        }
        options
    }

    /// The names of all users but `default`, as one value.
    pub(super) fn user_names(&self) -> Declaration {
        let names = self.users.keys().filter(|name| *name != DEFAULT);
        let names = Vec::from_iter(names.map(String::as_str)).join(" ");
        option_history::declaration("names of the users", xxh3_64(names.as_bytes()))
    }

    /// The users that this node would add.
    pub(super) fn unknown_users(&self, view: &ClusterView) -> Vec<String> {
        let is_unknown = |name: &&String| !view.access.users.contains_key(*name);
        let unknown = self.users.keys().filter(is_unknown);
        unknown.map(|name| user_option(name)).collect()
    }

    /// The users that the files of other members have declared, and this node's files lack.
    pub(super) fn missing_users(&self, view: &ClusterView) -> Vec<String> {
        let others = view.access.users.keys();
        let others = others.filter(|name| self.lacks_user(name));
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

    /// Whether the cluster has this user as the options declare it, or lacks it as they do.
    fn is_user_in_force(&self, name: &str, view: &ClusterView) -> bool {
        if self.lacks_user(name) {
            return !view.access.users.contains_key(name);
        }
        // Without a password, deleting the line of `default` must not open the cluster.
        let asks_nothing = !self.users.contains_key(name) && self.given_password().is_none();
        asks_nothing || self.parts_in_force(name, view) == UserPart::ALL
    }

    fn declared_user(&self, name: &str, hash: &impl Fn(&str) -> Secret) -> Result<User, RuleError> {
        let mut words = match self.users.get(name) {
            Some(rules) => Vec::from_iter(rules.iter().map(String::as_str)),
            None => UNRESTRICTED.to_vec(),
        };
        let password = self.given_password().filter(|_| name == DEFAULT);
        let password = password.map(|password| format!(">{password}"));
        words.extend(password.iter().flat_map(|rule| ["resetpass", rule]));
        let mut declared = User::new(name);
        declared.apply(&words, hash)?;
        Ok(declared)
    }

    /// The users of the options, for a new cluster.
    pub(super) fn user_proposals(
        &self,
        history: &History,
        view: &ClusterView,
    ) -> Result<Vec<FirstOption>, String> {
        let mut names = BTreeSet::from_iter(self.users.keys().map(String::as_str));
        names.extend(self.given_password().map(|_| DEFAULT));
        let proposal = |name: &str| {
            let salt = salt_of(&view.cluster.to_string(), name);
            let user = self.declared_user(name, &|hex| Secret::new(hex, salt));
            let mut user =
                user.map_err(|error| format!("cannot set up the user {name}: {error}"))?;
            user.deny(&self.denied_commands);
            let setting = FirstSetting::User {
                name: name.to_owned(),
                line: user.describe(),
            };
            let line_option = user_option(name);
            let mut options = vec![line_option.as_str()];
            options.extend((name == DEFAULT).then_some(PASSWORD));
            Ok(history.proposal(setting, &options))
        };
        names.into_iter().map(proposal).collect()
    }

    /// Whether the cluster has `default` as a host without this node's line for it leaves it: with
    /// nothing but the password and the denials of `rename-command`.
    fn lacks_line_of_default(&self, view: &ClusterView) -> bool {
        let mut without_line = self.clone();
        let Some(line) = without_line.users.remove(DEFAULT) else {
            return false;
        };
        let in_line = line.iter().find_map(|rule| rule.strip_prefix('>'));
        let password = self.given_password().or(in_line);
        let password = password.filter(|_| !users_of(view).is_open());
        without_line.password = password.map(str::to_owned);
        without_line.parts_in_force(DEFAULT, view) == UserPart::ALL
            && !self.is_user_in_force(DEFAULT, view)
    }

    /// Applies the line `user default` to a new cluster in which a host without one was first.
    pub(super) async fn complete_default_user(&self, handle: &NodeHandle) -> Result<(), String> {
        let view = handle.view();
        if !self.lacks_line_of_default(&view) {
            return Ok(());
        }
        let edits = Edits {
            users: [DEFAULT.to_owned()].into(),
            has_new_password: false,
        };
        let rules = self.user_changes(&view, &edits, false).remove(DEFAULT);
        let errand = Errand::SetUser {
            name: DEFAULT.into(),
            words: rules.into_iter().flatten().map(Into::into).collect(),
        };
        change(handle, "set up the user default", errand).await
    }

    /// The parts in which a user of the cluster is as the options declare it.
    fn parts_in_force(&self, name: &str, view: &ClusterView) -> Vec<UserPart> {
        let users = users_of(view);
        let Some(present) = users.find(name.as_bytes()) else {
            return Vec::new();
        };
        let hash = |hex: &str| {
            let same = present.passwords.iter().find(|secret| secret.is_of(hex));
            same.cloned().unwrap_or_else(|| Secret::quick(hex, [0; 16]))
        };
        let Ok(declared) = self.declared_user(name, &hash) else {
            return Vec::new();
        };
        // This start denies the renamed commands to all users anyway.
        let [declared, present] = [declared, User::clone(present)].map(|mut user| {
            user.deny(&self.denied_commands);
            user.describe()
        });
        let agrees = |part: &UserPart| part.digest(&declared) == part.digest(&present);
        UserPart::ALL.into_iter().filter(agrees).collect()
    }

    /// What agrees with the options after this start, and is not on record as such.
    fn in_force(&self, history: &History, before: &ClusterView, now: &ClusterView) -> Vec<InForce> {
        let origins = &now.declarations.users;
        let mut found = Vec::new();
        for (name, line) in &now.access.users {
            let is_configured = |part| origins.is_configured(name, part);
            if UserPart::ALL.into_iter().all(is_configured) {
                continue;
            }
            let mut digests = BTreeMap::new();
            // `rename-command` is an option too, so its denials leave the rules configured.
            let old_origins = &before.declarations.users;
            if old_origins.is_configured(name, UserPart::Rules)
                && let Some(old) = before.access.users.get(name)
            {
                let mut denied = User::read(name, old);
                denied.deny(&self.denied_commands);
                digests.insert(UserPart::Rules, UserPart::Rules.digest(&denied.describe()));
            }
            if !self.lacks_user(name) {
                let parts = self.parts_in_force(name, now).into_iter();
                digests.extend(parts.map(|part| (part, part.digest(line))));
            }
            digests.retain(|part, _| !is_configured(*part));
            found.extend(digests.into_iter().map(|(part, digest)| InForce::Part {
                name: name.clone(),
                part,
                digest,
            }));
        }
        let deletions = history.changes().filter_map(|(option, change)| {
            let name = option.strip_prefix(USER_PREFIX)?;
            let is_new = change != Change::Known && self.lacks_user(name);
            is_new.then(|| InForce::Deletion(name.to_owned()))
        });
        found.extend(deletions);
        found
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
                rules.push("reset".to_owned());
                rules.extend(UNRESTRICTED.map(str::to_owned));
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
        for name in edits.users.iter().filter(|name| self.lacks_user(name)) {
            let names = vec![name.clone().into()];
            let what = format!("delete the user {name}");
            change(handle, &what, Errand::DeleteUsers { names }).await?;
            tracing::info!(target: "mds_audit", name, "user deleted: no file declares it any more");
        }
        history.in_force = self.in_force(history, &view, &handle.view());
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
    fn the_line_of_default_completes_only_what_other_options_have_set() {
        let lacks_line = |present: &str| {
            let mut view = cluster(3);
            let users = &mut Arc::make_mut(&mut view.access).users;
            users.insert(DEFAULT.to_owned(), present.to_owned());
            let rules = ["on", ">secret", "~*", "+@all"].map(str::to_owned);
            let setup = ClusterSetup {
                users: [(DEFAULT.to_owned(), rules.to_vec())].into(),
                denied_commands: ["flushall".to_owned()].into(),
                ..ClusterSetup::default()
            };
            setup.lacks_line_of_default(&view)
        };
        assert!(lacks_line("on nopass ~* &* +@all -flushall"));
        assert!(!lacks_line("off nopass ~* &* +@all -flushall"));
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
            "reset on nopass ~* &* +@all resetpass >new"
        );
    }
}
