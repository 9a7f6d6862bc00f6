//! Logins, and changes of users and bounds: what takes longer than a turn of the data thread may.
//!
//! A password is checked by a slow hash, one at a time and on a thread of its own, so that no
//! number of logins takes the processors from those who are served. A password that was checked
//! before does not wait for that, whether it was right or wrong ([`Keeper`]). A wrong password is
//! answered late. Each waiting login belongs to an open connection, which bounds their number.
//!
//! A change of a user is computed here from what is agreed on, and passed on to whoever leads. When
//! somebody else was quicker, it is computed anew.
//!
//! **Invariants**
//!
//! 1. A change is acknowledged only after the leader has accepted it and this node's view has it.
//!    That includes a change that seems to change nothing: this node's view may be behind.
//! 2. A login is decided by the user as it is when the login is answered.
//! 3. Redis clients, HTTP clients, and Redis clients that seem to have left each have a queue. The
//!    queues take turns, and a change of a user waits for at most one login of each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mds_access::password::salt_of;
use mds_access::{DEFAULT, Keeper, Secret, User};
use mds_cluster::RingRequest;
use mds_cluster::state::{USER_CHANGED, levels};
use mds_cluster::{AdminError, AdminRequest, ClusterView};
use mds_node::front::{Errand, ErrandDone, ErrandError};
use mds_types::{EvictionPolicy, RequestId};
use tokio::sync::{Semaphore, mpsc, watch};

use super::control_loop::AdminCall;
use super::directory::random_bytes;
use crate::{SaveCall, users_of};

/// The waiting logins of clients that seem to have left, at most. Further ones are refused.
const DEPARTED_LOGINS_MAX: usize = 64;

/// Whoever has a wrong password hears it so much later.
const WRONG_PAUSE: Duration = Duration::from_millis(500);

/// So often a change is computed anew because somebody else was quicker.
const TRIES_MAX: usize = 16;

/// Once the cluster has agreed, this node knows of it within a moment; nobody waits longer.
const KNOWN_WITHIN: Duration = Duration::from_secs(5);

const CHANGED_ALL_THE_TIME: &str = "other requests keep changing this user: try again";

const NOT_APPLIED_HERE: &str = "the cluster has accepted the change, but this node lags behind and \
     has not applied it yet: check it on another node";

/// Logins that wait for a hash. Only the first one waits for its turn among all hashes.
struct Queue {
    places: Semaphore,
    first: Semaphore,
}

impl Queue {
    fn new(places: usize) -> Arc<Queue> {
        Arc::new(Queue {
            places: Semaphore::new(places),
            first: Semaphore::new(1),
        })
    }
}

/// Logs people in, and changes users.
#[derive(Clone)]
pub(super) struct Authenticator {
    view: watch::Receiver<Arc<ClusterView>>,
    admin: mpsc::Sender<AdminCall>,
    keeper: Arc<Keeper>,
    logins: Arc<Queue>,
    departed: Arc<Queue>,
    /// One permit, for the hash that is computed now.
    hashing: Arc<Semaphore>,
    failed: Arc<AtomicU64>,
    /// Commands that no change grants to a user.
    pub(super) denied_commands: Arc<BTreeSet<String>>,
    /// Where `SAVE` and `BGSAVE` go.
    pub(super) saves: Option<mpsc::Sender<SaveCall>>,
}

impl Authenticator {
    pub(super) fn new(
        view: watch::Receiver<Arc<ClusterView>>,
        admin: mpsc::Sender<AdminCall>,
    ) -> std::io::Result<Authenticator> {
        Ok(Authenticator {
            view,
            admin,
            keeper: Arc::new(Keeper::new(random_bytes()?)),
            logins: Queue::new(Semaphore::MAX_PERMITS),
            departed: Queue::new(DEPARTED_LOGINS_MAX),
            hashing: Arc::new(Semaphore::new(1)),
            failed: Arc::default(),
            denied_commands: Arc::default(),
            saves: None,
        })
    }

    /// A copy with another queue of logins, for the clients of another protocol.
    pub(super) fn with_own_queue(&self) -> Authenticator {
        self.with_queue(Queue::new(Semaphore::MAX_PERMITS))
    }

    fn with_queue(&self, logins: Arc<Queue>) -> Authenticator {
        Authenticator {
            logins,
            ..self.clone()
        }
    }

    /// Runs the login of a Redis client. After `input_end` the client has probably left, so its
    /// login makes way for others. It is not dropped: the client may still read its replies.
    pub(super) async fn run_for_client(
        &self,
        login: Errand,
        input_end: impl Future,
    ) -> Result<ErrandDone, ErrandError> {
        tokio::select! {
            biased;
            _ = input_end => {}
            done = self.run(login.clone()) => return done,
        }
        self.with_queue(self.departed.clone()).run(login).await
    }

    /// Logins that failed since the start.
    pub(super) fn logins_failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    pub(super) async fn run(&self, errand: Errand) -> Result<ErrandDone, ErrandError> {
        match errand {
            Errand::LogIn { name, password } => {
                let user = self.log_in(&name, password).await?;
                Ok(ErrandDone::LoggedIn(user))
            }
            Errand::SetUser { name, words } => {
                let name = text(&name)?.to_owned();
                let words = words.iter().map(|word| text(word).map(str::to_owned));
                let words = words.collect::<Result<Vec<_>, _>>()?;
                let rules = without_passwords(&words);
                self.change(&name, Some(words)).await?;
                tracing::info!(target: "mds_audit", name, rules, "user changed");
                Ok(ErrandDone::Changed)
            }
            Errand::SetBound {
                database,
                bytes_max,
                policy,
            } => {
                self.bound(database, bytes_max, policy).await?;
                Ok(ErrandDone::Changed)
            }
            Errand::RemoveBounds(databases) => {
                for database in databases {
                    self.bound(database, None, None).await?;
                }
                Ok(ErrandDone::Changed)
            }
            Errand::DeleteUsers { names } => {
                let mut deleted = 0;
                for name in names {
                    let name = text(&name)?;
                    if name == DEFAULT {
                        return Err(refused("The 'default' user cannot be removed"));
                    }
                    deleted += usize::from(self.change(name, None).await?);
                }
                Ok(ErrandDone::Deleted(deleted))
            }
            Errand::DrawPassword { bits } => {
                let random = random_bytes::<512>().map_err(|error| refused(&error.to_string()))?;
                let digits = random.iter().map(|byte| format!("{byte:02x}"));
                let digits: String = digits.collect();
                let drawn = digits.chars().take(bits.div_ceil(4)).collect();
                Ok(ErrandDone::Drawn(drawn))
            }
            Errand::Save { in_background } => {
                let saved = self.save(in_background).await;
                saved
                    .ok_or_else(|| refused("this node cannot write an RDB file now"))?
                    .map_err(ErrandError::Refused)?;
                Ok(ErrandDone::Changed)
            }
        }
    }

    async fn save(&self, in_background: bool) -> Option<Result<(), String>> {
        let (outcome, awaited) = tokio::sync::oneshot::channel();
        let call = SaveCall {
            in_background,
            outcome,
        };
        self.saves.as_ref()?.send(call).await.ok()?;
        awaited.await.ok()
    }

    async fn log_in(&self, name: &[u8], password: Bytes) -> Result<Arc<User>, ErrandError> {
        let current = || users_of(&self.view.borrow()).find(name).cloned();
        for _ in 0..TRIES_MAX {
            let user = current();
            let is_right = self.check(name, user.as_ref(), &password).await?;
            if !is_right {
                tokio::time::sleep(WRONG_PAUSE).await;
            }
            // The password may have been revoked meanwhile, or a new one may have arrived here.
            if current() == user {
                if !is_right {
                    self.failed.fetch_add(1, Ordering::Relaxed);
                }
                return user.filter(|_| is_right).ok_or(ErrandError::WrongPassword);
            }
        }
        Err(refused(CHANGED_ALL_THE_TIME))
    }

    async fn check(
        &self,
        name: &[u8],
        user: Option<&Arc<User>>,
        password: &Bytes,
    ) -> Result<bool, ErrandError> {
        let known = || self.keeper.knows(name, user.map(Arc::as_ref), password);
        if let Some(is_right) = known() {
            return Ok(is_right);
        }
        let busy = |_| refused("too many concurrent logins: try again in a moment");
        let _place = self.logins.places.try_acquire().map_err(busy)?;
        let _first = self.logins.first.acquire().await;
        // An earlier login in the queue may have had the same password.
        if let Some(is_right) = known() {
            return Ok(is_right);
        }
        let (keeper, name) = (self.keeper.clone(), name.to_vec());
        let (user, password) = (user.cloned(), password.clone());
        self.slowly(move || keeper.check(&name, user.as_deref(), &password))
            .await
    }

    /// Does something slow, when its turn has come.
    async fn slowly<T: Send + 'static>(
        &self,
        task: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ErrandError> {
        let turn = self.hashing.clone().acquire_owned().await;
        // The turn lasts as long as the task, even if the caller is dropped.
        let done = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            task()
        });
        done.await
            .map_err(|_| refused("this node is shutting down"))
    }

    /// Changes a user as these words say, or removes it. False: there is none to remove.
    async fn change(&self, name: &str, words: Option<Vec<String>>) -> Result<bool, ErrandError> {
        // A new cluster raises its level within a moment. If not, the leader says why.
        self.comes_to(|view| view.level >= levels::USERS).await;
        for _ in 0..TRIES_MAX {
            let view = self.view.borrow().clone();
            let was = view.access.users.get(name).cloned();
            let becomes = match &words {
                None => None,
                Some(words) => {
                    let known = users_of(&view).find(name.as_bytes()).cloned();
                    let user = known.map_or_else(|| User::new(name), Arc::unwrap_or_clone);
                    let salt = salt_of(&view.cluster.to_string(), name);
                    Some(self.changed(user, words.clone(), salt).await?)
                }
            };
            let ask = RingRequest::SetUser {
                name: name.to_owned(),
                was: was.clone(),
                becomes: becomes.clone(),
            };
            let has_moved = |view: &ClusterView| view.access.users.get(name) != was.as_ref();
            match self.agree(ask).await {
                Ok(()) => {
                    let has_it =
                        |view: &ClusterView| view.access.users.get(name) == becomes.as_ref();
                    // A later change may have replaced it before this node saw it.
                    return match self.comes_to(has_it).await || has_moved(&self.view.borrow()) {
                        true => Ok(was.is_some() || becomes.is_some()),
                        false => Err(refused(NOT_APPLIED_HERE)),
                    };
                }
                Err(why) if why == USER_CHANGED => {
                    // The other change reaches this node in a moment.
                    let _ = tokio::time::timeout(WRONG_PAUSE, self.comes_to(has_moved)).await;
                }
                Err(why) => return Err(refused(&why)),
            }
        }
        Err(refused(CHANGED_ALL_THE_TIME))
    }

    async fn changed(
        &self,
        mut user: User,
        words: Vec<String>,
        salt: [u8; 16],
    ) -> Result<String, ErrandError> {
        let changed = self.slowly(move || {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let applied = user.apply(&words, &|hex| Secret::new(hex, salt));
            applied.map(|()| user)
        });
        let user = changed.await?;
        let mut user = user.map_err(ErrandError::BadRule)?;
        user.deny(&self.denied_commands);
        Ok(user.describe())
    }

    async fn bound(
        &self,
        database: u8,
        bytes_max: Option<u64>,
        policy: Option<EvictionPolicy>,
    ) -> Result<(), ErrandError> {
        // An older leader could not decode the request.
        if policy == Some(EvictionPolicy::NoEviction)
            && self.view.borrow().level < levels::SIZE_CAPS
        {
            return Err(refused(
                "a size cap needs feature level 16: upgrade all members",
            ));
        }
        let limit = bytes_max.zip(policy);
        let ask = match limit {
            Some((bytes_max, policy)) => RingRequest::SetEviction {
                database,
                bytes_max,
                policy,
            },
            None => RingRequest::SetBound {
                database,
                bytes_max,
            },
        };
        self.agree(ask).await.map_err(|why| refused(&why))?;
        let is_known = |view: &ClusterView| match limit {
            Some(_) => view.limit_or_cap_of(database) == limit,
            None => view.limit_or_cap_of(database).map(|(bytes, _)| bytes) == bytes_max,
        };
        self.comes_to(is_known).await;
        Ok(())
    }

    async fn agree(&self, ask: RingRequest) -> Result<(), String> {
        let random = random_bytes().map_err(|error| error.to_string())?;
        let request = AdminRequest::Ring {
            request: RequestId(u128::from_le_bytes(random)),
            ask,
        };
        let (caller, answer) = tokio::sync::oneshot::channel();
        let gone = "this node is shutting down, or too many requests are waiting";
        let sent = self.admin.try_send((request, caller));
        sent.map_err(|_| gone.to_owned())?;
        match answer.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(AdminError::Refused(why))) => Err(why),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(gone.to_owned()),
        }
    }

    /// Waits a moment for this node to know something. What is agreed on holds in any case.
    async fn comes_to(&self, is_known: impl Fn(&ClusterView) -> bool) -> bool {
        let mut view = self.view.clone();
        let known = tokio::time::timeout(KNOWN_WITHIN, view.wait_for(|view| is_known(view)));
        matches!(known.await, Ok(Ok(_)))
    }
}

/// ACL rules for the log. Of a password or its hash only the leading sign is kept.
fn without_passwords(words: &[String]) -> String {
    let shown = words
        .iter()
        .map(|word| match word.starts_with(['>', '<', '#', '!']) {
            true => format!("{}***", &word[..1]),
            false => word.clone(),
        });
    shown.collect::<Vec<_>>().join(" ")
}

fn refused(why: &str) -> ErrandError {
    ErrandError::Refused(why.to_owned())
}

fn text(word: &[u8]) -> Result<&str, ErrandError> {
    let text = std::str::from_utf8(word).ok();
    text.ok_or_else(|| refused("user names and rules must be valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use mds_access::password::sha256_hex;
    use mds_cluster::AdminReply;
    use mds_types::{MemberInfo, NodeId};
    use tokio::task::JoinHandle;

    use super::*;

    /// A view in which `app` is described by this line.
    fn view(line: Option<&str>) -> Arc<ClusterView> {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        view.level = mds_types::FeatureLevel::KNOWN;
        let users = &mut Arc::make_mut(&mut view.access).users;
        users.extend(line.map(|line| ("app".to_owned(), line.to_owned())));
        Arc::new(view)
    }

    fn with_password(password: &str) -> Arc<ClusterView> {
        let secret = Secret::quick(&sha256_hex(password.as_bytes()), [1; 16]);
        view(Some(&format!("on #{secret}")))
    }

    #[test]
    fn the_audit_log_has_rules_but_no_passwords() {
        let words = ["on", ">a b", "<c", "#12", "!34", "~k*"].map(str::to_owned);
        assert_eq!(without_passwords(&words), "on >*** <*** #*** !*** ~k*");
    }

    #[tokio::test]
    async fn a_login_goes_by_the_passwords_at_its_end() {
        for (password, is_right) in [("old", false), ("new", true)] {
            let (views, seen) = watch::channel(with_password("old"));
            let auth = Authenticator::new(seen, mpsc::channel(1).0).unwrap();
            let other_login = auth.hashing.acquire().await;
            let change = async {
                views.send_replace(with_password("new"));
                drop(other_login);
            };
            let (done, ()) = tokio::join!(biased; auth.log_in(b"app", password.into()), change);
            assert_eq!(done.is_ok(), is_right, "{password}");
        }
    }

    /// Starts a login, and returns when it waits.
    async fn waiting_login(auth: &Authenticator, password: String) -> JoinHandle<bool> {
        let auth = auth.clone();
        let login = tokio::spawn(async move { auth.log_in(b"app", password.into()).await.is_ok() });
        tokio::task::yield_now().await;
        login
    }

    #[tokio::test]
    async fn many_logins_with_an_old_password_do_not_lock_out_the_new_one() {
        let (_views, seen) = watch::channel(with_password("new"));
        let auth = Authenticator::new(seen, mpsc::channel(1).0).unwrap();
        let other_hash = auth.hashing.acquire().await;
        for _ in 0..2_000 {
            waiting_login(&auth, "old".to_owned()).await;
        }
        let right = waiting_login(&auth, "new".to_owned()).await;
        drop(other_hash);
        assert!(right.await.unwrap());
        let _other_hash = auth.hashing.acquire().await;
        let (user, old) = (
            users_of(&auth.view.borrow()).find(b"app").cloned(),
            "old".into(),
        );
        assert_eq!(auth.check(b"app", user.as_ref(), &old).await, Ok(false));
    }

    #[tokio::test]
    async fn a_change_passes_waiting_logins_and_dropped_ones_cost_no_hash() {
        let (_views, seen) = watch::channel(with_password("new"));
        let auth = Authenticator::new(seen, mpsc::channel(1).0).unwrap();
        let other_hash = auth.hashing.acquire().await;
        let mut logins = Vec::new();
        for number in 0..100 {
            logins.push(waiting_login(&auth, number.to_string()).await);
        }
        let (keeper, user) = (auth.keeper.clone(), users_of(&auth.view.borrow()));
        let count_hashed = move || {
            let user = user.find(b"app").map(Arc::as_ref);
            let known = |it: u32| keeper.knows(b"app", user, it.to_string().as_bytes());
            (0..100).filter_map(known).count()
        };
        let count = count_hashed.clone();
        // The logins are dropped while the change has its turn, so none of them is being hashed.
        let change = auth.slowly(move || {
            logins.iter().for_each(JoinHandle::abort);
            count()
        });
        let (hashed_before, ()) = tokio::join!(biased; change, async { drop(other_hash) });
        assert_eq!(hashed_before, Ok(1));
        assert!(waiting_login(&auth, "new".to_owned()).await.await.unwrap());
        assert_eq!(count_hashed(), 1);
    }

    #[tokio::test]
    async fn logins_of_clients_that_have_left_make_way() {
        let (_views, seen) = watch::channel(with_password("new"));
        let auth = Authenticator::new(seen, mpsc::channel(1).0).unwrap();
        let other_hash = auth.hashing.acquire().await;
        let mut logins = Vec::new();
        for number in 0..2 * DEPARTED_LOGINS_MAX {
            let (name, password) = (Bytes::from("app"), Bytes::from(number.to_string()));
            let (auth, login) = (auth.clone(), Errand::LogIn { name, password });
            let login = async move { auth.run_for_client(login, std::future::ready(())).await };
            logins.push(tokio::spawn(login));
            tokio::task::yield_now().await;
        }
        let refused = logins.iter().filter(|login| login.is_finished());
        assert_eq!(refused.count(), DEPARTED_LOGINS_MAX);
        let right = waiting_login(&auth, "new".to_owned()).await;
        // This hash queues behind one login of each queue.
        let (_turn, ()) = tokio::join!(biased; auth.hashing.acquire(), async { drop(other_hash) });
        let right = tokio::time::timeout(Duration::from_secs(60), right).await;
        assert!(right.unwrap().unwrap());
    }

    #[tokio::test]
    async fn a_user_that_this_node_has_not_seen_yet_is_deleted() {
        let (views, seen) = watch::channel(view(None));
        let (admin, mut calls) = mpsc::channel::<AdminCall>(1);
        let auth = Authenticator::new(seen, admin).unwrap();
        let leader = async {
            let (_, caller) = calls.recv().await.unwrap();
            let _ = caller.send(Err(AdminError::Refused(USER_CHANGED.to_owned())));
            views.send_replace(view(Some("on")));
            let (_, caller) = calls.recv().await.unwrap();
            let _ = caller.send(Ok(AdminReply::Accepted(Default::default())));
            views.send_replace(view(None));
            std::future::pending::<()>().await;
        };
        tokio::select! {
            deleted = auth.change("app", None) => assert!(deleted.unwrap()),
            () = leader => {}
        }
        assert!(users_of(&views.borrow()).find(b"app").is_none());
    }
}
