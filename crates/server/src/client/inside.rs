//! A client of the node in the same process.

use mds_http::BackupRoutes;
use ureq::http::Request;

use super::{Call, Client, ClientError, Login, Reply};

const ADDRESS: &str = "this node";

impl Client {
    pub(crate) fn inside(routes: BackupRoutes) -> Client {
        Client {
            addrs: Vec::new(),
            agent: ureq::agent(),
            login: Login::default(),
            inside: Some(routes),
        }
    }
}

pub(super) fn call(routes: &BackupRoutes, call: &Call<'_>) -> Result<Reply, ClientError> {
    let request = Request::builder().method(&call.method).uri(&call.path);
    let request = request.body(call.body.as_deref().unwrap_or_default().to_vec());
    let response = request.ok().and_then(|it| routes.call(it, call.timeout));
    let response = response.ok_or_else(|| ClientError::NoAnswer {
        addr: ADDRESS.to_owned(),
        reason: "it is overloaded, or has stopped".to_owned(),
    })?;
    let (head, body) = response.into_parts();
    Ok(Reply {
        addr: ADDRESS.to_owned(),
        status: head.status,
        headers: head.headers,
        body: body.into(),
    })
}
