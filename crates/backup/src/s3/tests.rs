//! Settings, and requests to a scripted server on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;

use super::*;

/// A bucket for empty uploads, and its number of requests. `answer` gets the head of each request.
fn served(
    answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static,
) -> (Bucket, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (answer, requests) = (Arc::new(answer), Arc::new(AtomicUsize::new(0)));
    let count = requests.clone();
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            count.fetch_add(1, Ordering::SeqCst);
            let answer = answer.clone();
            thread::spawn(move || {
                let lines = BufReader::new(&socket).lines().map(Result::unwrap);
                let (status, body) =
                    answer(&String::from_iter(lines.take_while(|it| !it.is_empty())));
                let (length, last) = (body.len(), body.len().saturating_sub(1));
                write!(
                    socket,
                    "HTTP/1.1 {status} -\r\nconnection: close\r\netag: 0\r\ncontent-length: \
                     {length}\r\ncontent-range: bytes 0-{last}/{length}\r\n\r\n{body}"
                )
            });
        }
    });
    let variables = [
        ("AWS_ACCESS_KEY_ID", "k"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_MAX_ATTEMPTS", "2"),
        ("AWS_ENDPOINT_URL", &url),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let access = Access {
        key: None,
        asks_metadata: false,
        authorities: || Ok(None),
    };
    (
        Bucket::with("bucket", &variables.into(), &access).unwrap(),
        requests,
    )
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|it| it.to_string()).collect()
}

#[test]
fn errors_are_told_apart_and_transient_ones_are_retried() {
    for (status, code, expected, attempts) in [
        (404, "NoSuchKey", "Ok(None)", 1),
        (416, "InvalidRange", "Ok(Some(", 1),
        (404, "", "Err(Refused", 1),
        // The listing that would show the file to be absent is denied too.
        (403, "AccessDenied", "Err(Refused", 2),
        (403, "InvalidObjectState", "Err(Archived", 1),
        (400, "ExpiredToken", "Err(Unavailable", 1),
        (400, "RequestTimeout", "Err(Unavailable", 2),
        (408, "", "Err(Unavailable", 2),
    ] {
        let (bucket, requests) = served(move |_| (status, format!("<Code>{code}</Code>")));
        let read = format!("{:?}", bucket.get("a", 0..1));
        assert!(read.starts_with(expected), "{status} {code}: {read}");
        assert_eq!(requests.load(Ordering::SeqCst), attempts, "{status} {code}");
    }
}

#[test]
fn a_wrong_region_is_final_and_names_its_variable() {
    let (bucket, _) = served(|_| (301, "<Code>PermanentRedirect</Code>".to_owned()));
    let listed = bucket.list("backups");
    assert!(
        matches!(&listed, Err(Error::Refused(why)) if why.contains("AWS_REGION")),
        "{listed:?}"
    );
}

#[test]
fn a_denied_read_of_a_file_that_is_not_listed_means_that_it_is_absent() {
    let listing = "<ListBucketResult><Contents><Key>there</Key><Size>1</Size>\
                   <LastModified>2026-12-26T10:00:00.000Z</LastModified></Contents>\
                   </ListBucketResult>";
    let (bucket, _) = served(|head| {
        if head.contains("list-type") {
            (200, listing.to_owned())
        } else {
            (403, "<Code>AccessDenied</Code>".to_owned())
        }
    });
    assert_eq!(bucket.get("unfinished", 0..1), Ok(None));
    assert!(matches!(bucket.get("there", 0..1), Err(Error::Refused(_))));
}

#[test]
fn requests_run_in_parallel_and_uploads_have_a_checksum() {
    let all_have_arrived = Barrier::new(REQUESTS_MAX);
    let (bucket, _) = served(move |head| {
        all_have_arrived.wait();
        match head.split_once(" /bucket/").unwrap() {
            ("GET", rest) => (206, rest.split_once(' ').unwrap().0.to_owned()),
            ("PUT", rest) if !rest.contains("x-amz-checksum-sha256:") => (400, String::new()),
            _ => (200, String::new()),
        }
    });
    let (store, names) = (Cached::new(bucket), names(2 * REQUESTS_MAX));
    let files = names.iter().map(|name| (name.clone(), Vec::new()));
    store.put_all(files.collect()).unwrap();
    let twice = || names.iter().chain(&names).cloned();
    let read = store.get_all(&Vec::from_iter(twice().map(|name| (name, 0..9))));
    assert_eq!(read, Ok(twice().map(|name| Some(name.into())).collect()));
    store.delete_all(&names).unwrap();
}

#[test]
fn no_request_begins_after_a_denial() {
    let (bucket, requests) = served(|_| (403, String::new()));
    let deleted = bucket.delete_all(&names(10 * REQUESTS_MAX));
    assert!(matches!(deleted, Err(Error::Refused(_))), "{deleted:?}");
    assert_eq!(requests.load(Ordering::SeqCst), REQUESTS_MAX);
}

/// It only looks at settings, and makes no client.
fn verdict(variables: &str, asks_metadata: bool) -> String {
    let pairs = variables.split(' ').filter_map(|it| it.split_once('='));
    match configured(pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned()))) {
        Ok(builder) => check(&builder, asks_metadata)
            .err()
            .unwrap_or("ok")
            .to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_metadata_service_is_asked_only_by_the_flag() {
    for without in [
        "",
        "ACCESS_KEY_ID= SECRET_ACCESS_KEY=",
        "ROLE_ARN=r",
        "CONTAINER_CREDENTIALS_RELATIVE_URI=/a",
    ] {
        assert!(verdict(without, false).contains("--instance-credentials"));
        assert_eq!(verdict(without, true), "ok");
    }
    assert_eq!(verdict("ROLE_ARN=r WEB_IDENTITY_TOKEN_FILE=f", false), "ok");
}

#[test]
fn wrong_variables_are_named() {
    for (variables, words) in [
        ("SECRET_ACCESS_KEY=s\n", "ok"),
        ("ENDPOINT_URL=http://a", "AWS_ALLOW_HTTP=true"),
        ("ENDPOINT_URL=http://a ALLOW_HTTP=true", "ok"),
        ("ENDPOINT_URL=a:9000", "must be a URL"),
        ("SESSION_TOKEN=a\nb", "AWS_SESSION_TOKEN contains"),
        ("REGION=\"eu\"", "AWS_REGION contains"),
    ] {
        let said = verdict(&format!("ACCESS_KEY_ID=k {variables}"), false);
        assert!(said.contains(words), "{variables}: {said}");
    }
}
