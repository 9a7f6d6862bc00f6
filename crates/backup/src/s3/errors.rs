//! What an error of S3 means. `object_store` keeps the status and the body only in its message.

/// The longest part of a server's error that is shown.
const REASON_CHARS_MAX: usize = 600;

/// Codes that come with a status of 4xx, although the same request may succeed a moment later.
const TRANSIENT: &[&str] = &[
    "BadDigest",
    "IDPCommunicationError",
    "IncompleteBody",
    "KMS.ThrottlingException",
    "OperationAborted",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

/// Codes that ask for a new signature. A retry has the old one, so only a later request works.
const OUTDATED: &[&str] = &[
    "ExpiredToken",
    "ExpiredTokenException",
    "RequestExpired",
    "RequestTimeTooSkewed",
    "TokenRefreshRequired",
];

/// Why a request has failed for the last time.
pub(super) enum Cause {
    /// The file does not exist. A bare 404 is no proof of that: a proxy may have sent it.
    Absent,
    /// The range begins at the end of the file, or behind it.
    BeyondEnd,
    /// A lifecycle rule has moved the file to a storage class that cannot be read at once.
    Archived,
    /// The server would refuse it again.
    Denied,
    /// A later request may succeed.
    Transient,
}

fn field<'a>(error: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = error.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

/// Whether the body of an error asks for a retry.
pub(super) fn is_transient(body: &str) -> bool {
    field(body, "Code").is_some_and(|code| TRANSIENT.contains(&code))
}

/// Whether a read was denied in a way that may only mean that the file does not exist.
pub(super) fn may_hide_absence(error: &str) -> bool {
    field(error, "Code") == Some("AccessDenied")
}

fn status(error: &str) -> Option<u16> {
    // S3 answers a request to the wrong region with a 301 that names no other address.
    if error.contains("redirect without LOCATION") {
        return Some(301);
    }
    error.split_once("status code: ")?.1.get(..3)?.parse().ok()
}

pub(super) fn cause(error: &str) -> Cause {
    match (status(error), field(error, "Code")) {
        (Some(404), Some("NoSuchKey")) => Cause::Absent,
        (_, Some("InvalidObjectState")) => Cause::Archived,
        (Some(416), _) => Cause::BeyondEnd,
        (Some(408 | 429), _) => Cause::Transient,
        (_, Some(code)) if OUTDATED.contains(&code) => Cause::Transient,
        (Some(301 | 308 | 400..500), _) => Cause::Denied,
        _ => Cause::Transient,
    }
}

/// The code and the message in a server's error, or else the whole error.
pub(super) fn reason(error: &str) -> String {
    if matches!(status(error), Some(301 | 302 | 307 | 308)) {
        let why = "the server redirects the request: check AWS_REGION and AWS_ENDPOINT_URL";
        return why.to_owned();
    }
    let reason = match (field(error, "Code"), field(error, "Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        _ => error.to_owned(),
    };
    let line = reason.replace(char::is_control, " ");
    line.chars().take(REASON_CHARS_MAX).collect()
}
