//! Tests settings, and responses that a healthy server does not send. `tests/procedures` has a real server.

use crate::bucket::PART_BYTES;
use crate::{Bucket, Sender, Sent};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Returns its responses in order and then repeats the last one. Records each request's method and path.
struct Script {
    responses: Vec<Response<Bytes>>,
    seen: Mutex<Vec<String>>,
}

impl Sender for Script {
    fn send(&self, request: Request<Bytes>, _: usize) -> Sent<'_> {
        Box::pin(async move {
            let mut seen = self.seen.lock().await;
            seen.push(format!("{} {}", request.method(), request.uri().path()));
            Ok(self.responses[seen.len().min(self.responses.len()) - 1].clone())
        })
    }
}

fn env(name: &str) -> Option<String> {
    name.contains("KEY").then(|| "x".to_owned())
}

fn scripted(responses: Vec<Response<Bytes>>) -> (Bucket, Arc<Script>) {
    let script = Arc::new(Script { responses, seen: Mutex::default() });
    (Bucket::with_sender("http://s3.test/b/p", env, script.clone()).unwrap(), script)
}

fn response(status: u16, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Response<Bytes> {
    let builder = headers.iter().fold(Response::builder(), |builder, (name, value)| builder.header(*name, *value));
    builder.status(status).body(body.into()).unwrap()
}

#[test]
fn the_url_names_the_bucket_and_the_prefix() {
    for (url, want) in [
        ("http://127.0.0.1:9/b", Some(("b", ""))),
        ("http://127.0.0.1:9/b/prod/eu/", Some(("b", "prod/eu/"))),
        ("http://127.0.0.1:9", None),
        ("s3://b/prod", None),
        ("http://key:secret@127.0.0.1/b", None),
        ("http://127.0.0.1/b/../c", None),
        ("http://127.0.0.1/b//c", None),
        ("http://127.0.0.1/mailto:b", None),
    ] {
        match (Bucket::new(url, env), want) {
            (Ok(found), Some(want)) => assert_eq!((found.api.name(), found.prefix.as_str()), want),
            (Err(error), None) => assert!(error.to_string().starts_with("expected a URL"), "{url}: {error}"),
            (found, _) => panic!("{url}: {found:?}"),
        }
    }
    assert!(Bucket::new("http://127.0.0.1:9/b", |_| None).unwrap_err().to_string().contains("AWS_ACCESS_KEY_ID"));
}

#[tokio::test]
async fn no_key_leaves_the_prefix() {
    let (bucket, script) = scripted(vec![response(204, &[], "")]);
    for key in ["", "/", "..", "../x", "a/../../x", "a/./b", "/x", "//host/x", "a//b", "..\\x", &"x".repeat(1023)] {
        assert!(bucket.delete(key).await.is_err() && bucket.folder(key).is_err(), "{key}");
    }
    for key in ["%2e%2e/x", "a?b#c", "http:x", ".\t./x"] {
        bucket.delete(key).await.unwrap();
    }
    let paths = ["%252e%252e/x", "a%3Fb%23c", "http%3Ax", ".%09./x"].map(|path| format!("DELETE /b/p/{path}"));
    assert_eq!(*script.seen.lock().await, paths);
}

#[tokio::test(start_paused = true)]
async fn server_errors_are_retried_and_a_failed_upload_is_aborted() {
    let busy = || response(503, &[], "<Error><Code>SlowDown</Code></Error>");
    assert!(scripted(vec![busy(), busy(), response(204, &[], "")]).0.delete("k").await.is_ok());
    let created = response(200, &[], "<Result><UploadId>1</UploadId></Result>");
    let (bucket, script) = scripted(vec![created, busy()]);
    let content = futures_util::stream::iter([Ok(vec![0; PART_BYTES + 1].into())]);
    let error = bucket.upload("k", content).await.unwrap_err();
    assert_eq!(error.to_string(), "http://s3.test/b/p: 503 Service Unavailable SlowDown");
    assert_eq!(script.seen.lock().await[..5], ["POST", "PUT", "PUT", "PUT", "DELETE"].map(|it| format!("{it} /b/p/k")));
}

#[tokio::test]
async fn a_download_never_mixes_versions_or_returns_the_wrong_range() {
    let part = |etag, start: usize, length: usize| {
        let range = format!("bytes {start}-{}/{}", start + length - 1, PART_BYTES + 2);
        response(206, &[("etag", etag), ("content-range", &range)], vec![0; length])
    };
    for (second, want) in [
        (part("a", PART_BYTES, 2), "Ok(Some(2))"),
        (part("b", PART_BYTES, 2), "changed while it was read"),
        (response(404, &[], "<Code>NoSuchKey</Code>"), "changed while it was read"),
        (response(416, &[], ""), "changed while it was read"),
        (part("a", PART_BYTES, 1), "does not have the requested range"),
        (part("a", 0, 2), "does not have the requested range"),
    ] {
        let (bucket, _) = scripted(vec![part("a", 0, PART_BYTES), second]);
        let mut download = bucket.download("k", 0..u64::MAX).await.unwrap().unwrap();
        assert_eq!(download.next().await.unwrap().unwrap().len(), PART_BYTES);
        let got = format!("{:?}", download.next().await.map(|piece| piece.map(|piece| piece.len())));
        assert!(got.contains(want), "{got}");
    }
}

#[tokio::test]
async fn listings_are_decoded_and_bounded() {
    let page = |key: &str, rest: &str| {
        let object = format!("<Contents><Key>{key}</Key><ETag/><LastModified/><Size>1</Size></Contents>");
        response(200, &[], format!("<ListBucketResult>{object}{rest}</ListBucketResult>"))
    };
    let more = "<NextContinuationToken>t</NextContinuationToken>";
    for (responses, want) in [
        (vec![page("p/b+%2B", more), page("p/a+%2B", "<EncodingType>url</EncodingType>")], r#"["a +", "b+%2B"]"#),
        (vec![page("p/100%2525", "<EncodingType>url</EncodingType>")], r#"["100%25"]"#),
        (vec![page("p/", more), page("other/a", "")], "Ok([])"),
        (vec![page(&format!("p/{}", "x".repeat(4 << 20)), more)], "exceeds 32 MiB"),
        (vec![response(200, &[], "<?xml version='1.0'?>\n<ListBucketResult xmlns='urn:other'/>")], "Ok([])"),
        (vec![response(200, &[], "<ListBucketResult><Contents><Key>p/a</Key></Contents>")], "Err("),
        (vec![response(200, &[], "<html></html>")], "not a listing"),
    ] {
        let got = format!("{:?}", scripted(responses).0.list("", 100).await);
        assert!(got.contains(want), "{got:.200}");
    }
}

/// These take minutes, or the thread's whole stack, in a parser without limits.
#[tokio::test]
async fn a_listing_with_endless_attributes_or_nesting_is_refused_at_once() {
    let repeated = |each: fn(u32) -> String| (0..400_000).map(each).collect::<String>();
    for (rest, want) in [
        (repeated(|number| format!(" a{number:06}=\"\"")) + ">", "number of attributes"),
        (repeated(|number| format!(" xmlns:a{number:06}=\"\"")) + ">", "number of namespace declarations"),
        (">".to_owned() + &"<a>".repeat(2_000_000), "number of nested element levels"),
    ] {
        let (bucket, _) = scripted(vec![response(200, &[], format!("<ListBucketResult{rest}</ListBucketResult>"))]);
        let error = bucket.list("", 1).await.unwrap_err().to_string();
        assert!(error.contains(want), "{error:.200}");
    }
}

#[tokio::test]
async fn a_listing_is_parsed_only_by_its_sender() {
    struct Canceling;
    impl Sender for Canceling {
        fn send(&self, _: Request<Bytes>, _: usize) -> Sent<'_> {
            Box::pin(async { Ok(response(200, &[], "<ListBucketResult/>")) })
        }

        fn compute(&self, _: Box<dyn FnOnce() + Send>) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }
    let bucket = Bucket::with_sender("http://s3.test/b/p", env, Arc::new(Canceling)).unwrap();
    let error = bucket.list("", 1).await.unwrap_err().to_string();
    assert!(error.contains("parsing the response was canceled"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_permanent_failure_is_not_retried_and_names_the_region() {
    let advice = "; set AWS_REGION to `eu-west-1`, and use that region's host";
    let wrong = "<Code>Wrong</Code><Message>not &apos;us&apos;\n.</Message><Region>eu-west-1</Region>";
    for (answer, want) in [
        (response(400, &[], wrong), format!("400 Bad Request Wrong: not 'us'{advice}")),
        (response(301, &[("x-amz-bucket-region", "eu-west-1")], ""), format!("301 Moved Permanently{advice}")),
        (response(403, &[("x-amz-bucket-region", "us-east-1")], ""), "403 Forbidden".to_owned()),
    ] {
        let (bucket, _) = scripted(vec![answer, response(204, &[], "")]);
        let error = bucket.delete("k").await.unwrap_err();
        assert_eq!(error.to_string(), format!("http://s3.test/b/p: {want}"));
        assert_eq!(error.is_forbidden(), want.starts_with("403"));
    }
    for (set, want) in [("DEFAULT_REGION", "AWS_DEFAULT_REGION"), ("REGION", "AWS_REGION")] {
        let env = |name: &str| env(name).or_else(|| name.ends_with(set).then(|| name.to_owned()));
        assert_eq!(Bucket::new("http://127.0.0.1:9/b", env).unwrap().api.region(), want);
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_has_vanished_is_complete_only_if_the_object_has_its_checksum() {
    for (etag, is_complete) in [("\"9ed977000dc166f25a9b9ef26fb3c3fc-1\"", true), ("\"older\"", false)] {
        let (bucket, _) = scripted(vec![
            response(200, &[], "<Result><UploadId>1</UploadId></Result>"),
            response(200, &[("etag", "a")], ""),
            response(200, &[], " "),
            response(404, &[], "<Code>NoSuchUpload</Code>"),
            response(200, &[("etag", etag)], ""),
        ]);
        let content = futures_util::stream::iter([Ok(vec![0; PART_BYTES].into())]);
        assert_eq!(bucket.upload("k", content).await.is_ok(), is_complete);
    }
}
