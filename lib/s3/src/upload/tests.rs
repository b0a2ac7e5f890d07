//! Tests the division of large objects, with tiny parts and a store in memory.

use super::*;
use crate::{Sender, Sent};
use http::{Method, Request, Response};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Three parts of 2 bytes, and then two of 6.
const TINY: Sizes = Sizes { sent_bytes: 2, sent_max: 3, staged_parts: 3, parts_max: 5 };

#[derive(Default)]
struct Store {
    objects: BTreeMap<String, Vec<u8>>,
    /// The parts of the unfinished uploads, by path and number.
    uploads: BTreeMap<String, BTreeMap<u16, Vec<u8>>>,
    /// The number of copies that fail after their status has been sent.
    failing_copies: usize,
}

impl Store {
    fn handle(&mut self, request: &Request<Bytes>) -> String {
        let path = request.uri().path().to_owned();
        let query = request.uri().query().unwrap();
        let number = query.split('&').find_map(|pair| pair.strip_prefix("partNumber=")?.parse().ok());
        match (request.method().clone(), query.contains("uploadId="), request.headers().get(COPY_SOURCE)) {
            (Method::POST, false, _) => drop(self.uploads.insert(path, BTreeMap::new())),
            (Method::PUT, true, None) => {
                assert!(request.body().len() <= TINY.sent_bytes);
                self.uploads.get_mut(&path).unwrap().insert(number.unwrap(), request.body().to_vec());
            }
            (Method::PUT, true, Some(_)) if self.failing_copies > 0 => {
                self.failing_copies -= 1;
                return "<Error><Code>InternalError</Code></Error>".to_owned();
            }
            (Method::PUT, true, Some(source)) => {
                let content = self.objects[source.to_str().unwrap()].clone();
                assert_eq!(staged_for(source.to_str().unwrap()), Some(&*path));
                self.uploads.get_mut(&path).unwrap().insert(number.unwrap(), content);
                return "<CopyPartResult><ETag>&quot;a&quot;</ETag></CopyPartResult>".to_owned();
            }
            (Method::POST, true, _) => {
                let parts = self.uploads.remove(&path).unwrap();
                assert_eq!(String::from_utf8_lossy(request.body()).matches("<Part>").count(), parts.len());
                self.objects.insert(path, parts.into_values().flatten().collect());
            }
            (Method::DELETE, true, _) => drop(self.uploads.remove(&path)),
            (Method::DELETE, false, _) => drop(self.objects.remove(&path)),
            other => panic!("{other:?}"),
        }
        "<Result><UploadId>1</UploadId></Result>".to_owned()
    }
}

impl Sender for Mutex<Store> {
    fn send(&self, request: Request<Bytes>, _: usize) -> Sent<'_> {
        Box::pin(async move {
            let body = self.lock().await.handle(&request);
            Ok(Response::builder().header(ETAG, "a").body(body.into()).unwrap())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn parts_grow_while_requests_stay_small_and_nothing_is_left_behind() {
    let sizes = (2..=18).map(|size| (size, 0, None));
    let failures = [(13, 2, None), (13, 3, Some("InternalError")), (19, 0, Some("needs more than 5 parts"))];
    for (size, failing_copies, error) in sizes.chain(failures) {
        let store = Arc::new(Mutex::new(Store { failing_copies, ..Store::default() }));
        let bucket = Bucket::with_sender("http://s3.test/b", |_| Some("x".to_owned()), store.clone()).unwrap();
        let content: Vec<u8> = (0..size).collect();
        let pieces = futures_util::stream::iter([Ok(Bytes::from(content.clone()))]).fuse();
        let uploaded = bucket.upload_erased("a b", pin!(pieces), TINY).await;
        let store = store.lock().await;
        assert!(store.uploads.is_empty(), "{size}");
        match error {
            None => {
                assert_eq!(uploaded.unwrap(), u64::from(size));
                assert_eq!(store.objects, [("/b/a%20b".to_owned(), content)].into());
            }
            Some(error) => assert!(uploaded.unwrap_err().to_string().contains(error) && store.objects.is_empty()),
        }
    }
}

#[test]
fn an_object_can_have_five_tebibytes() {
    let staged = SIZES.sent_bytes as u64 * u64::from(SIZES.staged_parts);
    assert!(staged <= 5 << 30 && SIZES.staged_parts <= SIZES.sent_max);
    assert!(staged * u64::from(SIZES.parts_max - SIZES.sent_max) >= 5 << 40);
}
