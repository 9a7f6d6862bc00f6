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
//! 4. Despite 2, an option that has [changed](super::declared) since this node's last start
//!    applies, unless [another node has applied it](history). An empty password does not either,
//!    because a variable that is not set gives one.
//! 5. Despite 3, a user that was deleted in this node's files is deleted, and `rename-command`
//!    applies to all users.

mod history;
mod limits;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use mds_access::{DEFAULT, User};
use mds_cluster::{ClusterView, MemberState};
use mds_node::front::{Errand, ErrandError};
use mds_runtime::{NodeHandle, users_of};

use self::history::History;
pub(super) use self::history::{Positions, digest};
use self::limits::LastStart;
pub(super) use self::limits::Limits;
use super::declared::{Declared, DeclaredOptions};

/// How often, and how far apart, a member tries to make a change. Its peers may start later.
const ATTEMPTS_MAX: u32 = 60;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// The names of options in the [`History`].
const PASSWORD: &str = "requirepass";
const LIMITS: &str = "maxmemory";

fn user_option(name: &str) -> String {
    format!("user {name}")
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
}

/// What this node is the first to ask of the cluster.
#[derive(Default)]
struct Edits {
    /// The users that were added, changed or deleted.
    users: BTreeSet<String>,
    has_new_password: bool,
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

    fn declared_options(&self, view: &ClusterView) -> DeclaredOptions {
        DeclaredOptions::of(self.given_password(), self.limits(), &view.me.to_string())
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

    /// The users that this node's files add, change or delete.
    fn edited_users(
        &self,
        changed: Option<&BTreeSet<String>>,
        view: &ClusterView,
        history: &mut History,
    ) -> BTreeSet<String> {
        let mut names = BTreeSet::from_iter(self.users.keys().cloned());
        names.extend(changed.into_iter().flatten().cloned());
        names.retain(|name| {
            let option = user_option(name);
            let is_new = || {
                !view.access.users.contains_key(name)
                    && history::latest(&view.declarations, &option).is_none()
            };
            let has_changed = changed.map_or_else(is_new, |changed| changed.contains(name));
            let rules = self
                .users
                .get(name)
                .map(|rules| format!("user\n{}", rules.join("\n")));
            let value = || {
                digest(
                    &view.cluster.to_string(),
                    &option,
                    &rules.unwrap_or_default(),
                )
            };
            history.is_edit(&view.declarations, &option, has_changed, value)
        });
        names
    }

    /// Applies the options through a node that serves. Returns a sentence for each ignored one.
    pub(super) async fn apply(
        &self,
        handle: &NodeHandle,
        dir: &Path,
        is_founder: bool,
    ) -> Result<Vec<&'static str>, String> {
        let view = handle.view();
        let last = DeclaredOptions::load(dir)?;
        let mut options = self.declared_options(&view);
        let positions = last.as_ref().map(|last| last.positions.clone());
        let mut history = History::new(positions.unwrap_or_default());

        let is_other = |last: &DeclaredOptions| last.password_hash != options.password_hash;
        let has_new_password = self.given_password().is_some_and(|password| {
            let has_changed = last.as_ref().is_some_and(is_other);
            let value = || digest(&view.cluster.to_string(), PASSWORD, password);
            history.is_edit(&view.declarations, PASSWORD, has_changed, value)
        });
        let mut ignored = self
            .apply_users_after(&mut history, handle, dir, is_founder, has_new_password)
            .await?;

        let limits = self.limits();
        let has_changed = last.as_ref().is_some_and(|last| last.limits != limits);
        let value = || Limits::encode(limits);
        let has_new_limits =
            has_changed && history.is_edit(&view.declarations, LIMITS, has_changed, value);
        // Another node may have applied an edit that this one has never started with.
        let declared = history::latest(&view.declarations, LIMITS).map(Limits::decode);
        let last_start = match &last {
            Some(last) if has_new_limits => {
                let own = last.limits.filter(|limits| limits.are_in_force(&view));
                LastStart::of(declared.unwrap_or(own))
            }
            Some(_) => LastStart::of(limits),
            None => LastStart::Unknown,
        };
        let is_founder = is_founder || last.is_none() && is_formed_with_this_start(&view);
        ignored.extend(limits::apply(limits, last_start, handle, is_founder).await?);
        // Options that were ignored must not count as an edit that others catch up with.
        let is_recorded =
            |limits: Limits| declared.is_some() || limits.are_in_force(&handle.view());
        if !has_changed && limits.is_some_and(is_recorded) {
            history.is_edit(&view.declarations, LIMITS, has_changed, value);
        }

        options.positions = history.note(handle.clone()).await;
        // A node has to start on a full disk.
        if let Err(error) = options.store(last.unwrap_or_default(), dir) {
            tracing::warn!(error, "cannot record the options of this start");
        }
        Ok(ignored)
    }

    /// Applies the users and the password to a cluster of an older release, which has no record of
    /// earlier options. It needs only Raft.
    pub(super) async fn apply_users(&self, handle: &NodeHandle, dir: &Path) -> Result<(), String> {
        let mut history = History::default();
        let is_founder = false;
        let has_new_password = false;
        self.apply_users_after(&mut history, handle, dir, is_founder, has_new_password)
            .await
            .map(drop)
    }

    async fn apply_users_after(
        &self,
        history: &mut History,
        handle: &NodeHandle,
        dir: &Path,
        is_founder: bool,
        has_new_password: bool,
    ) -> Result<Vec<&'static str>, String> {
        let view = handle.view();
        let declared = self
            .has_file
            .then(|| Declared::of(&self.users, &view.me.to_string()));
        let changed = declared
            .as_ref()
            .map_or(Ok(None), |users| users.changed(dir))?;
        let edits = Edits {
            users: self.edited_users(changed.as_ref(), &view, history),
            has_new_password,
        };
        let is_alone = is_founder || view.members.len() == 1;
        let changes = self.user_changes(&view, &edits, is_alone);
        let mut ignored = Vec::new();
        let is_missing =
            |name| !view.access.users.contains_key(name) && !changes.contains_key(name);
        if self.users.keys().any(is_missing) {
            ignored.push(
                "this node's files declare a user that the cluster has deleted: remove its line, \
                 or add the user again with `mydatastore user set`",
            );
        }
        let is_kept = |name: &String| {
            !self.users.contains_key(name)
                && !edits.users.contains(name)
                && view.access.users.contains_key(name)
        };
        if changed.iter().flatten().any(is_kept) {
            ignored.push(
                "the cluster keeps a user that was deleted in this node's files, because it was \
                 added again after another node had deleted it: see `mydatastore user list`",
            );
        }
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
        // A node has to start on a full disk.
        if let Some(Err(error)) = declared.map(|it| it.store(dir)) {
            tracing::warn!(error, "cannot record which users the files declare");
        }
        if let Some(password) = self.given_password().map(str::to_owned)
            && changes.get(DEFAULT).is_none_or(Vec::is_empty)
        {
            let (name, password) = (DEFAULT.into(), password.into());
            let login = handle.run_errand(Errand::LogIn { name, password }).await;
            if matches!(login, Err(ErrandError::WrongPassword)) {
                ignored.push(
                    "the cluster keeps its password, which differs from the one given to this \
                     node: change it with `mydatastore user set --new-password default`",
                );
            }
        }
        Ok(ignored)
    }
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
