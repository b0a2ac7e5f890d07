//! Kubernetes' protobuf encoding, in both directions.
//!
//! The input is a request body in protobuf or JSON.

use dhow_api::Tree;
use dhow_api::decode::{Media, Validation, decode};
use dhow_api::protobuf::{self, MAGIC};
use dhow_api::schema::{Schema, table};

use crate::Outcome;

/// Checks that every accepted object can be served in protobuf, and that a second round trip does not change it.
pub fn run(input: &[u8]) -> Outcome {
    let (media, tree) = if input.starts_with(MAGIC) {
        (Media::Protobuf, protobuf::to_tree(input).ok())
    } else {
        (Media::Json, serde_json::from_slice::<Tree>(input).ok())
    };
    let of = tree.and_then(|tree| table().by_kind(tree["apiVersion"].as_str()?, tree["kind"].as_str()?));
    let Some(of) = of else { return Outcome::Rejected };
    let Ok(accepted) = decode(input, media, Schema::Type(of), Validation::Ignore) else { return Outcome::Rejected };

    let round_trip = |tree: &Tree| {
        let body = protobuf::from_tree(tree).expect("an accepted object can be encoded");
        let mut stored = Vec::new();
        protobuf::put_object(&mut stored, of, tree.to_string().as_bytes()).expect("a stored object can be encoded");
        assert_eq!(stored, body, "the two encoders differ");
        decode(&body, Media::Protobuf, Schema::Type(of), Validation::Ignore).expect("our encoding can be decoded").tree
    };
    // The first round trip may drop what protobuf cannot express, such as a null in a list.
    let once = round_trip(&accepted.tree);
    assert_eq!(round_trip(&once), once, "the second round trip changed the object");
    Outcome::Parsed
}
