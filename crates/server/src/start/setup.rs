//! The options of `start` that are stored in the cluster: users, the password and eviction.
//!
//! **Invariants**
//!
//! 1. While a node is the only member, its users and its password apply at every start, as in
//!    Redis. So do those of the nodes that form a cluster together, once. Eviction has
//!    [rules of its own](limits).
//! 2. In a larger cluster they only add what it has never had, so a joining or restarted node never
//!    changes a password, brings back a deleted user, or makes a database evict keys.
//! 3. A password that is left out stays until it is replaced.
//! 4. Despite 2, an [edited](crate::option_history) option applies. An empty password does not,
//!    because a variable that is not set gives one.
//! 5. Despite 3, a user that was deleted in this node's files is deleted, and `rename-command`
//!    applies to all users.
//! 6. An edit that cannot apply without undoing a later change is a *conflict*. So is a password
//!    of a new node that the cluster has never had. The node then changes nothing, and stops.

mod limits;
mod old_users;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use mds_access::{DEFAULT, User};
use mds_cluster::{ClusterView, MemberState};
use mds_node::front::{Errand, ErrandError};
use mds_runtime::{NodeHandle, users_of};
use mds_types::NodeId;

use self::limits::{LastStart, Limits, Plan};
use crate::option_history::{self, Change, History, LEFT_OUT, OwnOptions, Value};

/// The options of the node's last start.
const RECORD_FILE: &str = "declared-options.json";

/// How often, and how far apart, a member tries to make a change. Its peers may start later.
const ATTEMPTS_MAX: u32 = 60;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// The names of options in the [`History`].
const PASSWORD: &str = "requirepass";
const LIMITS: &str = "maxmemory";
const USER_PREFIX: &str = "user ";

const PASSWORD_KEPT: &str = "the cluster keeps its password, which differs from the one given to \
    this node: change it with `mydatastore user set --new-password default`";

const USER_MISSING: &str = "this node's files declare a user that the cluster has deleted: remove \
    its line, or add the user again with `mydatastore user set`";

fn user_option(name: &str) -> String {
    format!("{USER_PREFIX}{name}")
}

/// The values of `--conflicting-options`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(super) enum OnConflict {
    #[default]
    Refuse,
    Apply,
    Skip,
}

/// What the options ask of the cluster.
#[derive(Clone, Default)]
pub(super) struct ClusterSetup {
    /// The password of the user `default`. An empty one removes the password.
    pub(super) password: Option<String>,
    /// The ACL rules of each user.
    pub(super) users: BTreeMap<String, Vec<String>>,
    /// Whether a file was given, so that `users` is complete.
    pub(super) has_file: bool,
    /// Commands that no user may run.
    pub(super) denied_commands: BTreeSet<String>,
    /// The size limit of every database. `Some(None)` removes the limits.
    pub(super) database_bytes_max: Option<Option<u64>>,
    /// Whether only keys with a TTL are to be evicted.
    pub(super) is_volatile: bool,
    pub(super) on_conflict: OnConflict,
}

/// What this node is the first to ask of the cluster.
#[derive(Default)]
struct Edits {
    /// The users that were added, changed or deleted.
    users: BTreeSet<String>,
    has_new_password: bool,
}

impl Edits {
    fn of(history: &History<'_>, view: &ClusterView) -> Edits {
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
    fn limits(&self) -> Option<Limits> {
        self.database_bytes_max.map(|bytes_max| Limits {
            bytes_max,
            is_volatile: self.is_volatile,
        })
    }

    /// Whether the line `user default` has this password.
    pub(super) fn declares_password(&self, password: &str) -> bool {
        let hash = mds_access::password::sha256_hex(password.as_bytes());
        let forms = [format!(">{password}"), format!("#{hash}")];
        let mut rules = self.users.get(DEFAULT).into_iter().flatten();
        rules.any(|rule| forms.contains(rule))
    }

    fn given_password(&self) -> Option<&str> {
        self.password.as_deref().filter(|text| !text.is_empty())
    }

    /// Compares the options with those of the last start in this directory, whose ID is `node`.
    pub(super) fn own_options(
        &self,
        dir: &Path,
        node: Option<NodeId>,
    ) -> Result<OwnOptions, String> {
        let mut own = OwnOptions::load(dir, RECORD_FILE)?;
        let mut former = BTreeSet::new();
        if self.has_file {
            former.extend(own.recorded().cloned());
            if let Some(node) = node.filter(|_| !own.has_record())
                && let Some(names) = old_users::changed(&self.users, node, dir)?
            {
                former.extend(names.iter().map(|name| user_option(name)));
                own.use_old_record(former.clone());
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
        own.add(LIMITS, Value::Number(Limits::encode(self.limits())));
        Ok(own)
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

    /// The password and the users that conflict with the cluster's, each with the reason.
    async fn access_conflicts(
        &self,
        history: &History<'_>,
        handle: &NodeHandle,
    ) -> Vec<(String, &'static str)> {
        let view = handle.view();
        let mut conflicts = Vec::new();
        for (option, change) in history.changes() {
            let reason = match change {
                Change::Outdated => "a later edit on another node has replaced this value",
                Change::Foreign if option == PASSWORD => "this cluster has another password",
                _ => continue,
            };
            let is_conflict = match option.strip_prefix(USER_PREFIX) {
                Some(name) => self.users.contains_key(name) || view.access.users.contains_key(name),
                None => option == PASSWORD && self.has_wrong_password(handle).await,
            };
            if is_conflict {
                conflicts.push((option.clone(), reason));
            }
        }
        conflicts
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

    /// How the size limits change, and why that is a conflict if it is one.
    fn plan_limits(
        &self,
        own: &OwnOptions,
        change: Change,
        view: &ClusterView,
        is_founder: bool,
    ) -> (Plan, Option<String>) {
        let limits = self.limits();
        let edited = own.last_value(LIMITS).map(|own_value| {
            // Another node may have applied an edit that this one has never started with.
            let declared = option_history::latest(&view.declarations, LIMITS);
            let in_force = Limits::decode(own_value).filter(|own| own.are_in_force(view));
            LastStart::of(declared.map_or(in_force, Limits::decode))
        });
        let Some(edited) = edited else {
            let is_founder = is_founder || is_formed_with_this_start(view);
            let first = limits::plan(limits, LastStart::Unknown, view, is_founder);
            return (first, None);
        };
        let as_edit = limits::plan(limits, edited, view, is_founder);
        let conflict = match change {
            Change::Edit => as_edit.overruled(),
            Change::Outdated if as_edit != Plan::default() => {
                Some("a later edit on another node has replaced these limits".to_owned())
            }
            _ => None,
        };
        let plan = if conflict.is_some() && self.on_conflict == OnConflict::Apply {
            limits::plan_for_all(limits, view)
        } else if change == Change::Edit {
            as_edit
        } else {
            limits::plan(limits, LastStart::of(limits), view, is_founder)
        };
        (plan, conflict)
    }

    /// Applies the options through a node that serves. Returns a sentence for each ignored one.
    pub(super) async fn apply(
        &self,
        own: &OwnOptions,
        handle: &NodeHandle,
        dir: &Path,
        is_founder: bool,
    ) -> Result<Vec<&'static str>, String> {
        let view = handle.view();
        let is_alone = is_founder || view.members.len() == 1;
        let mut history = own.compare(&view);
        let (plan, conflict) = self.plan_limits(own, history.change(LIMITS), &view, is_founder);
        let mut conflicts = Vec::from_iter(conflict.map(|reason| (LIMITS.to_owned(), reason)));
        if !is_alone {
            let of_access = self.access_conflicts(&history, handle).await.into_iter();
            conflicts.extend(of_access.map(|(option, reason)| (option, reason.to_owned())));
        }
        match self.on_conflict {
            OnConflict::Refuse if !conflicts.is_empty() => return Err(refusal(&conflicts)),
            OnConflict::Refuse | OnConflict::Skip => {}
            OnConflict::Apply => {
                for (option, _) in &conflicts {
                    history.make_edit(option);
                }
            }
        }

        let mut warnings = self.change_users(&history, handle, is_alone).await?;
        warnings.extend(plan.warning());
        plan.apply(handle).await?;

        let mut ignored = Vec::new();
        if warnings.contains(&PASSWORD_KEPT) {
            ignored.push(PASSWORD);
        }
        let is_in_force = |limits: Limits| limits.are_in_force(&handle.view());
        if !self.limits().is_some_and(is_in_force) {
            ignored.push(LIMITS);
        }
        if history.record(handle.clone(), &ignored).await {
            old_users::remove(dir);
        }
        Ok(warnings)
    }

    /// Applies the users and the password to a cluster of an older release. It needs only Raft.
    pub(super) async fn apply_users(
        &self,
        own: &OwnOptions,
        handle: &NodeHandle,
    ) -> Result<(), String> {
        let view = handle.view();
        let is_alone = view.members.len() == 1;
        self.change_users(&own.compare(&view), handle, is_alone)
            .await
            .map(drop)
    }

    /// Returns a sentence for each ignored option.
    async fn change_users(
        &self,
        history: &History<'_>,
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

fn refusal(conflicts: &[(String, String)]) -> String {
    let named = conflicts
        .iter()
        .map(|(option, reason)| format!("`{option}` conflicts with the cluster: {reason}. "));
    format!(
        "{}Nothing was changed. Correct the option, or start once with `--conflicting-options \
         apply` to set it for the whole cluster, or with `--conflicting-options skip` to keep what \
         the cluster has",
        String::from_iter(named)
    )
}

/// With seeds, `init` has formed the cluster while its nodes were waiting.
fn is_formed_with_this_start(view: &ClusterView) -> bool {
    view.topology.version.0 == 1
        && view.standing == MemberState::Active
        && view.members.values().all(|member| member.boot <= 1)
}

async fn change(handle: &NodeHandle, what: &str, errand: Errand) -> Result<(), String> {
    let mut attempts = 1;
    while let Err(error) = handle.run_errand(errand.clone()).await {
        let why = format!("cannot {what}: {error}");
        if attempts == ATTEMPTS_MAX || handle.view().members.len() == 1 {
            return Err(why);
        }
        tracing::warn!("{why}; trying again");
        attempts += 1;
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_cluster::{MemberStage, MemberView};
    use mds_types::{IncarnationId, MemberInfo, NodeId};

    use super::*;

    /// The rules that a cluster of so many members gets for `default`.
    fn rules(setup: &ClusterSetup, members: u64, has_password: bool) -> Option<String> {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let member = MemberView {
            incarnation: IncarnationId(1),
            boot: 1,
            boot_nonce: 1,
            info: MemberInfo::default(),
            stage: MemberStage::Active,
        };
        view.members = (0..members)
            .map(|id| (NodeId(id), member.clone()))
            .collect();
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
    }
}
