//! Whether a request was made by a page of another site.
//!
//! A browser reaches this node on behalf of every page that its owner opens, and those pages are
//! not its owner, though the browser may send its password along. Programs (curl, clients, probes,
//! balancers) are not concerned.
//!
//! What a page cannot keep its browser from saying is what counts here: `Sec-Fetch-Site`, which
//! browsers send to `localhost` and over HTTPS only; `Origin`, which comes with everything but
//! `GET` and `HEAD`; and `Host`.
//!
//! What it does not do: let pages of chosen sites in. Nothing here answers with
//! `Access-Control-...`.

use axum::extract::Request;
use axum::http::header::{
    ACCEPT_LANGUAGE, HOST, HeaderName, ORIGIN, USER_AGENT, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use super::App;
use super::middleware::Next;
use super::names::Names;
use super::reply::Refusal;

static SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
static SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
static SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
static RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// What a request does if it is carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    Reads,
    Writes,
    /// As any page can have a browser do, without a word of where it comes from.
    WritesByGet,
}

impl Effect {
    pub(super) fn of(method: &Method, uri: &Uri) -> Effect {
        match method.is_safe() {
            false => Effect::Writes,
            // `HEAD` is served as `GET` is.
            true if uri.path() == "/set" => Effect::WritesByGet,
            true => Effect::Reads,
        }
    }
}

/// Who has sent a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sender {
    Program,
    /// A browser, for its owner or for a page of this node.
    Browser,
}

/// Why a browser's request is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
enum Objection {
    #[error(
        "this node is not known as `{0}`, so the request may come from a page of another site. If \
         this is the name of this node or of its load balancer, add it to http_names"
    )]
    StrangeName(String),
    #[error(
        "refused: the request comes from a page of another site ({0}), and cross-site requests are \
         not allowed"
    )]
    OtherSite(String),
    #[error(
        "refused: the browser did not say which site made this request, so it may be a cross-site \
         write. Use a program such as curl, or `localhost`"
    )]
    Unsaid,
}

/// Refuses what pages of other sites ask for, and has browsers keep answers from them.
pub(super) async fn guard(app: &App, request: Request, next: impl Next) -> Response {
    let effect = Effect::of(request.method(), request.uri());
    let hosts = hosts(request.uri(), request.headers());
    match judge(effect, &hosts, request.headers(), &app.names) {
        Ok(Sender::Program) => next.run(request).await,
        Ok(Sender::Browser) => kept_to_itself(next.run(request).await),
        Err(objection) => {
            tracing::debug!(%objection, "refused a browser request");
            let refusal = Refusal::new(StatusCode::FORBIDDEN, objection.to_string());
            kept_to_itself(refusal.into_response())
        }
    }
}

/// All that the request says of whom it is for.
fn hosts<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Vec<&'a str> {
    let named = headers.get_all(HOST).iter();
    let named = named.map(|host| host.to_str().unwrap_or("?.?"));
    let in_target = uri.authority().map(|authority| authority.as_str());
    named.chain(in_target).collect()
}

fn judge(
    effect: Effect,
    hosts: &[&str],
    headers: &HeaderMap,
    names: &Names,
) -> Result<Sender, Objection> {
    let text = |name: &HeaderName| {
        let value = headers.get(name);
        value.map(|value| value.to_str().unwrap_or("?"))
    };
    let (site, origin) = (text(&SEC_FETCH_SITE), text(&ORIGIN));
    // No page can keep its browser from sending a language. Some programs send one too, and Node's
    // says by the second header that it is none of the browsers, which never send that one alone.
    let has_language = text(&ACCEPT_LANGUAGE).is_some() && text(&SEC_FETCH_MODE).is_none();
    let is_named_browser = text(&USER_AGENT).is_some_and(|agent| agent.contains("Gecko"));
    if site.is_none() && origin.is_none() && !has_language && !is_named_browser {
        return Ok(Sender::Program);
    }
    if let Some(strange) = hosts.iter().find(|host| !names.have(host)) {
        return Err(Objection::StrangeName(shown(strange)));
    }
    let is_ours = match (site, origin) {
        // `none` is the owner: the address bar, a bookmark.
        (Some("same-origin" | "none"), _) => true,
        (Some(_), _) => effect == Effect::Reads && is_followed_link(headers),
        (None, Some(origin)) => match origin.split_once("://") {
            // A proxy may have put its own word into `Host`.
            Some((_, from)) => {
                hosts.iter().any(|host| host.eq_ignore_ascii_case(from)) || names.were_given(from)
            }
            None => false,
        },
        (None, None) if effect == Effect::WritesByGet && is_named_browser => {
            return Err(Objection::Unsaid);
        }
        (None, None) => true,
    };
    match is_ours {
        true => Ok(Sender::Browser),
        false => Err(Objection::OtherSite(shown(
            origin.or(site).unwrap_or_default(),
        ))),
    }
}

/// Whether a person follows a link: they see the answer, and the page that has the link does not.
fn is_followed_link(headers: &HeaderMap) -> bool {
    let is = |name: &HeaderName, word: &str| headers.get(name).is_some_and(|value| value == word);
    is(&SEC_FETCH_MODE, "navigate") && is(&SEC_FETCH_DEST, "document")
}

/// The beginning of a text that somebody else chose.
fn shown(text: &str) -> String {
    text.chars().take(80).collect()
}

/// Has browsers refuse to give an answer to pages of other sites, as a script, a picture or
/// otherwise.
fn kept_to_itself(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(&RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    const FIREFOX: (&str, &str) = (
        "user-agent",
        "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    );
    const LANGUAGE: (&str, &str) = ("accept-language", "en-US,en;q=0.5");

    const ALL: [Effect; 3] = [Effect::Reads, Effect::Writes, Effect::WritesByGet];

    fn judged(
        effect: Effect,
        host: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<Sender, Objection> {
        let settings = Settings {
            further_names: vec!["data.example.org".to_owned()],
            ..Settings::default()
        };
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, HeaderValue::from_str(value).unwrap());
        }
        judge(effect, &[host], &map, &Names::of(&settings))
    }

    #[test]
    fn programs_are_never_asked_where_they_come_from() {
        for headers in [
            &[("user-agent", "curl/8.5.0")][..],
            &[("user-agent", "kube-probe/1.31")],
            // PowerShell, Node, and a proxy's own.
            &[(
                "user-agent",
                "Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.4.1",
            )],
            &[
                ("user-agent", "node"),
                ("accept-language", "*"),
                ("sec-fetch-mode", "cors"),
            ],
            &[("x-forwarded-for", "10.0.0.7")],
            &[],
        ] {
            for host in ["db.example.com:8101", "store:8101", "10.0.0.1:8101", ""] {
                assert_eq!(
                    judged(Effect::WritesByGet, host, headers),
                    Ok(Sender::Program),
                    "{headers:?}"
                );
            }
        }
        // Apple's library sends a language, and no more.
        let apple = [("user-agent", "Notes/1 CFNetwork/1490 Darwin/23"), LANGUAGE];
        for effect in ALL {
            assert_eq!(judged(effect, "10.0.0.1:8101", &apple), Ok(Sender::Browser));
        }
    }

    #[test]
    fn pages_of_other_sites_are_refused_by_any_of_their_signs() {
        let host = "127.0.0.1:8101";
        for headers in [
            &[("sec-fetch-site", "cross-site")][..],
            &[("sec-fetch-site", "same-site")],
            &[("origin", "https://evil.example")],
            &[("origin", "http://127.0.0.1:3000")],
            &[("origin", "null")],
            &[
                ("sec-fetch-site", "cross-site"),
                ("origin", "http://127.0.0.1:8101"),
            ],
        ] {
            for effect in ALL {
                let judged = judged(effect, host, headers);
                assert!(
                    matches!(judged, Err(Objection::OtherSite(_))),
                    "{headers:?}"
                );
            }
        }
    }

    #[test]
    fn the_owner_and_this_nodes_own_pages_may_all() {
        for headers in [
            &[("sec-fetch-site", "none"), FIREFOX][..],
            &[
                ("sec-fetch-site", "same-origin"),
                ("origin", "http://127.0.0.1:8101"),
            ],
            &[("origin", "http://127.0.0.1:8101"), FIREFOX, LANGUAGE],
            &[("origin", "https://data.example.org"), FIREFOX, LANGUAGE],
        ] {
            for effect in ALL {
                let judged = judged(effect, "127.0.0.1:8101", headers);
                assert_eq!(judged, Ok(Sender::Browser), "{headers:?}");
            }
        }
    }

    #[test]
    fn a_link_elsewhere_may_lead_to_a_reading_and_to_no_writing() {
        let followed = [
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-mode", "navigate"),
            ("sec-fetch-dest", "document"),
        ];
        assert_eq!(
            judged(Effect::Reads, "localhost:8101", &followed),
            Ok(Sender::Browser)
        );
        assert!(judged(Effect::WritesByGet, "localhost:8101", &followed).is_err());
        let framed = [followed[0], followed[1], ("sec-fetch-dest", "iframe")];
        assert!(judged(Effect::Reads, "localhost:8101", &framed).is_err());
    }

    #[test]
    fn a_foreign_name_that_leads_here_is_refused_to_browsers() {
        let host = "evil.example:8101";
        for headers in [
            &[FIREFOX][..],
            &[LANGUAGE],
            &[("origin", "http://evil.example:8101")],
            &[("sec-fetch-site", "same-origin")],
        ] {
            let strange = Err(Objection::StrangeName(host.to_owned()));
            assert_eq!(judged(Effect::Reads, host, headers), strange, "{headers:?}");
            assert_eq!(
                judged(Effect::Reads, "data.example.org", &[FIREFOX]),
                Ok(Sender::Browser)
            );
        }
    }

    /// Over plain HTTP to another machine, browsers say nothing of the page behind a `GET`.
    #[test]
    fn a_browser_that_says_nothing_may_not_write_by_get() {
        let headers = [FIREFOX, LANGUAGE];
        assert_eq!(
            judged(Effect::Reads, "10.0.0.1:8101", &headers),
            Ok(Sender::Browser)
        );
        assert_eq!(
            judged(Effect::Writes, "10.0.0.1:8101", &headers),
            Ok(Sender::Browser)
        );
        assert_eq!(
            judged(Effect::WritesByGet, "10.0.0.1:8101", &headers),
            Err(Objection::Unsaid)
        );
    }
}
