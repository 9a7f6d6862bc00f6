//! The options of `start` that are stored in the cluster: users, the password and eviction.
//!
//! **Invariants**
//!
//! 1. While a node is the only member, its options apply at every start, as in Redis. So do
//!    those of the nodes that form a cluster together, once.
//! 2. In a larger cluster they only add what is missing, so a joining or restarted node never
//!    changes a password and never makes a database evict keys.
//! 3. An option that is left out changes nothing: a password stays until it is replaced.
//! 4. Despite 2, an option that was [edited](super::declared) since this node's last start applies.
//!    Only an empty password does not, because a variable that is not set gives one.
//! 5. Despite 3, a user that was deleted in this node's files is deleted, and `rename-command`
//!    applies to all users.

mod limits;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use mds_access::{DEFAULT, User};
use mds_cluster::ClusterView;
use mds_node::front::{Errand, ErrandError};
use mds_runtime::{NodeHandle, users_of};

pub(super) use self::limits::Limits;
use super::declared::{Declared, DeclaredOptions};

/// How often, and how far apart, a member tries to make a change. Its peers may start later.
const ATTEMPTS_MAX: u32 = 60;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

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

/// What has changed in the options since the node's last start.
#[derive(Default)]
struct Edits {
    users: Vec<String>,
    has_new_password: bool,
}

impl ClusterSetup {
    fn limits(&self) -> Option<Limits> {
        self.database_bytes_max.map(|bytes_max| Limits {
            bytes_max,
            is_volatile: self.is_volatile,
        })
    }

    fn declared_options(&self, view: &ClusterView) -> DeclaredOptions {
        let password = self.password.as_deref().filter(|text| !text.is_empty());
        DeclaredOptions::of(password, self.limits(), &view.me.to_string())
    }

    /// The users to change, each with its rules.
    fn user_changes(
        &self,
        view: &ClusterView,
        edits: &Edits,
        is_alone: bool,
    ) -> BTreeMap<String, Vec<String>> {
        let mut changes = self.users.clone();
        changes.retain(|name, _| {
            is_alone || edits.users.contains(name) || !view.access.users.contains_key(name)
        });
        for rules in changes.values_mut() {
            rules.insert(0, "reset".to_owned());
        }
        let rule = match self.password.as_deref() {
            Some("") if users_of(view).is_open() || self.users.contains_key(DEFAULT) => None,
            Some("") => is_alone.then(|| "nopass".to_owned()),
            Some(password) => {
                let is_edited =
                    edits.has_new_password || edits.users.iter().any(|name| name == DEFAULT);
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

    /// Applies the options through a node that serves. Returns a sentence for each ignored one.
    pub(super) async fn apply(
        &self,
        handle: &NodeHandle,
        dir: &Path,
        is_founder: bool,
    ) -> Result<Vec<&'static str>, String> {
        let mut ignored = self.apply_users(handle, dir, is_founder).await?;
        let last = DeclaredOptions::load(dir)?;
        let last_limits = last.as_ref().map(|last| last.limits);
        ignored.extend(limits::apply(self.limits(), last_limits, handle, is_founder).await?);
        let options = self.declared_options(&handle.view());
        // A node has to start on a full disk.
        if let Err(error) = options.store(last.unwrap_or_default(), dir) {
            tracing::warn!(error, "cannot record the options of this start");
        }
        Ok(ignored)
    }

    /// As [`Self::apply`], for the users and the password. It needs only Raft.
    pub(super) async fn apply_users(
        &self,
        handle: &NodeHandle,
        dir: &Path,
        is_founder: bool,
    ) -> Result<Vec<&'static str>, String> {
        let view = handle.view();
        let declared = self
            .has_file
            .then(|| Declared::of(&self.users, &view.me.to_string()));
        let is_other_password = |last: DeclaredOptions| {
            last.password_hash != self.declared_options(&view).password_hash
        };
        let edits = Edits {
            users: declared
                .as_ref()
                .map_or(Ok(Vec::new()), |users| users.edited(dir))?,
            has_new_password: DeclaredOptions::load(dir)?.is_some_and(is_other_password),
        };
        let (is_alone, mut ignored) = (is_founder || view.members.len() == 1, Vec::new());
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
        // A node has to start on a full disk.
        if let Some(Err(error)) = declared.map(|it| it.store(dir)) {
            tracing::warn!(error, "cannot record which users the files declare");
        }
        if let Some(password) = self.password.clone().filter(|it| !it.is_empty())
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
