//! `/v1/users`: who may do what, for administrators and for operators of clusters.
//!
//! `PUT /v1/users/NAME` takes the words that change a user, as a JSON list: a password may hold any
//! letters, also spaces.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use mds_access::User;
use mds_node::front::{Errand, ErrandDone};
use mds_runtime::users_of;
use serde::{Deserialize, Serialize};

use super::reply::{Handled, Refusal};
use super::{App, Shared, reply};

/// One user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserBody {
    /// Its name.
    pub name: String,
    /// Whether it may log in.
    pub is_on: bool,
    /// How many passwords it has; none: any will do, or it has to get one first.
    pub passwords: Option<usize>,
    /// What it may do, in Redis' words.
    pub rules: String,
}

/// All users.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UsersBody {
    /// In the order of their names.
    pub users: Vec<UserBody>,
}

impl UserBody {
    fn of(user: &User) -> UserBody {
        let shown = user.describe();
        let words = shown.split(' ').skip(1);
        let words = words.filter(|word| *word != "nopass" && !word.starts_with('#'));
        UserBody {
            name: user.name.clone(),
            is_on: user.is_on,
            passwords: (!user.is_without_password).then_some(user.passwords.len()),
            rules: words.collect::<Vec<_>>().join(" "),
        }
    }
}

pub(super) async fn list(State(app): Shared) -> Response {
    let view = app.database.view();
    let users = users_of(&view)
        .iter()
        .map(|user| UserBody::of(user))
        .collect();
    reply::ok(&UsersBody { users })
}

pub(super) async fn show(State(app): Shared, Path(name): Path<String>) -> Handled {
    shown(&app, &name).ok_or_else(|| no_such_user(&name))
}

pub(super) async fn set(State(app): Shared, Path(name): Path<String>, body: Bytes) -> Handled {
    let Ok(words) = serde_json::from_slice::<Vec<String>>(&body) else {
        let why = "the body must be a JSON array of ACL rules, such as [\"on\", \">password\", \
                   \"~*\", \"+@all\"]";
        return Err(reply::bad_request(why));
    };
    if name.is_empty() || name.contains(|letter: char| letter.is_whitespace() || letter == '\0') {
        let why = "a user name must have at least one character and no spaces";
        return Err(reply::bad_request(why));
    }
    let errand = Errand::SetUser {
        name: name.clone().into(),
        words: words.into_iter().map(Bytes::from).collect(),
    };
    changed(&app, &name, errand).await
}

pub(super) async fn delete(State(app): Shared, Path(name): Path<String>) -> Handled {
    let names = vec![name.clone().into()];
    changed(&app, &name, Errand::DeleteUsers { names }).await
}

async fn changed(app: &App, name: &str, errand: Errand) -> Handled {
    let deleted = || reply::ok(&serde_json::json!({ "deleted": name }));
    match app.database.run_errand(errand).await {
        Ok(ErrandDone::Deleted(0)) => Err(no_such_user(name)),
        Ok(_) => Ok(shown(app, name).unwrap_or_else(deleted)),
        Err(error) => Err(reply::bad_request(error.to_string())),
    }
}

/// `None` if there is no such user.
fn shown(app: &App, name: &str) -> Option<Response> {
    let users = users_of(&app.database.view());
    Some(reply::ok(&UserBody::of(users.find(name.as_bytes())?)))
}

fn no_such_user(name: &str) -> Refusal {
    let why = format!("there is no user `{}`", name.escape_debug());
    Refusal::new(StatusCode::NOT_FOUND, why)
}
