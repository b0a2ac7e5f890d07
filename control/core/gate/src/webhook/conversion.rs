//! ConversionReview: converts custom objects between versions through their conversion webhook.

use dhow_api::field::{Faults, Path, quote};
use dhow_api::{Tree, meta, validate};
use serde_json::json;

/// The group of ConversionReview.
const GROUP: &str = "apiextensions.k8s.io";

/// One question to a conversion webhook.
pub struct Conversion<'a> {
    objects: &'a [Tree],
    /// The version that is wanted.
    api_version: &'a str,
    uid: String,
    /// The version of ConversionReview.
    review: &'static str,
}

impl<'a> Conversion<'a> {
    /// Asks for objects in another version. `webhook` is the `spec.conversion.webhook` of their definition.
    pub fn new(
        webhook: &Tree,
        objects: &'a [Tree],
        api_version: &'a str,
        uid: String,
    ) -> Result<Conversion<'a>, String> {
        let versions = meta::list(webhook, "conversionReviewVersions").iter();
        let mut known = versions.filter_map(|version| ["v1", "v1beta1"].into_iter().find(|known| version == known));
        let review = known.next().ok_or("no supported conversion review versions")?;
        Ok(Conversion { objects, api_version, uid, review })
    }

    /// What is sent.
    pub fn body(&self) -> Tree {
        json!({
            "kind": "ConversionReview",
            "apiVersion": format!("{GROUP}/{}", self.review),
            "request": {"uid": self.uid, "desiredAPIVersion": self.api_version, "objects": self.objects},
        })
    }

    /// Reads the objects of an answer, in the order of the question, or says what the webhook has done wrong.
    pub fn answered(&self, answer: &Tree) -> Result<Vec<Tree>, String> {
        let converted = self.objects(answer).map_err(|why| format!("failed: {why}"))?;
        if converted.len() != self.objects.len() {
            return Err(format!("returned {} objects, expected {}", converted.len(), self.objects.len()));
        }
        let pairs = self.objects.iter().zip(converted).enumerate();
        let settled = pairs.map(|(at, (old, new))| {
            self.settled(old, new).map_err(|why| format!("returned invalid converted object at index {at}: {why}"))
        });
        settled.collect()
    }

    fn objects<'b>(&self, answer: &'b Tree) -> Result<&'b [Tree], String> {
        let response = answer.get("response").filter(|response| response.is_object()).ok_or("no response provided")?;
        if self.review == "v1" {
            let told = (meta::api_version(answer), meta::kind(answer));
            if told != ("apiextensions.k8s.io/v1", "ConversionReview") {
                return Err(format!(
                    "expected webhook response of {GROUP}/v1, Kind=ConversionReview, got {}, Kind={}",
                    told.0, told.1
                ));
            }
            let uid = meta::text(response, "uid");
            if uid != self.uid {
                return Err(format!("expected response.uid={}, got {}", quote(&self.uid), quote(uid)));
            }
        }
        match (meta::text(response, "result.status"), meta::text(response, "result.message")) {
            ("Success", _) => {}
            (status, "") => return Err(format!("response.result.status was '{status}', not 'Success'")),
            (_, message) => return Err(message.to_owned()),
        }
        Ok(meta::list(response, "convertedObjects"))
    }

    /// The converted object with the metadata that it had. Only labels and annotations may be other ones.
    fn settled(&self, old: &Tree, new: &Tree) -> Result<Tree, String> {
        if meta::api_version(new) != self.api_version {
            let found = meta::api_version(new);
            return Err(format!("invalid groupVersion (expected {}, received {found})", self.api_version));
        }
        if meta::kind(new) != meta::kind(old) {
            return Err(format!("invalid kind (expected {}, received {})", meta::kind(old), meta::kind(new)));
        }
        for (field, words) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
            let path = format!("metadata.{field}");
            let old = meta::text(old, &path);
            let new = meta::text(new, &path);
            if old != new {
                return Err(format!("must have the same {words}: {old} != {new}"));
            }
        }
        let mut metadata = old.get("metadata").cloned().unwrap_or_else(|| json!({}));
        let mut faults = Faults::new();
        for field in ["labels", "annotations"] {
            let path = Path::root("metadata");
            let value = new.get("metadata").and_then(|metadata| metadata.get(field)).filter(|value| !value.is_null());
            if value.is_some_and(|value| value.as_object().is_none_or(|map| !map.values().all(Tree::is_string))) {
                return Err(format!("metadata.{field} of the converted object is not a map of strings"));
            }
            match field {
                "labels" => validate::labels(&path.field(field), value, &mut faults),
                _ => validate::annotations(&path.field(field), value, &mut faults),
            }
            match value {
                Some(value) => metadata[field] = value.clone(),
                None => drop(meta::remove(&mut metadata, field)),
            }
        }
        if let Some(fault) = faults.first() {
            return Err(fault.to_string());
        }
        let mut settled = new.clone();
        settled["metadata"] = metadata;
        Ok(settled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_taken_only_for_the_same_objects() {
        let old = json!({"apiVersion": "a.b/v1", "kind": "K", "metadata": {"name": "n", "uid": "u", "generation": 3,
            "labels": {"a": "b"}}, "spec": {"x": 1}});
        let objects = [old.clone()];
        let webhook = json!({"conversionReviewVersions": ["v9", "v1"]});
        let conversion = Conversion::new(&webhook, &objects, "a.b/v2", "1".to_owned()).unwrap();
        assert_eq!(conversion.body()["request"]["objects"][0]["spec"]["x"], 1);
        let mut good = old;
        good["apiVersion"] = "a.b/v2".into();
        good["metadata"] = json!({"name": "n", "uid": "u", "annotations": {"c": "d"}});
        let answer = |object: &Tree| {
            json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview",
                "response": {"uid": "1", "result": {"status": "Success"}, "convertedObjects": [object]}})
        };
        let settled = conversion.answered(&answer(&good)).unwrap();
        assert_eq!(
            settled[0]["metadata"],
            json!({"name": "n", "uid": "u", "generation": 3, "annotations": {"c": "d"}})
        );
        let with = |path: &str, value: &str| {
            let mut object = good.clone();
            meta::set(&mut object, path, value);
            answer(&object)
        };
        let of_answer = |path: &str, value: Tree| {
            let mut answer = answer(&good);
            meta::set(&mut answer, path, value);
            answer
        };
        for (answer, why) in [
            (with("apiVersion", "a.b/v1"), "invalid groupVersion (expected a.b/v2, received a.b/v1)"),
            (with("kind", "L"), "invalid kind (expected K, received L)"),
            (with("metadata.name", "m"), "must have the same name: n != m"),
            (with("metadata.uid", "v"), "must have the same UID: u != v"),
            (with("metadata.labels", "v"), "metadata.labels of the converted object is not a map of strings"),
            (of_answer("response.uid", json!("2")), "expected response.uid=\"1\", got \"2\""),
            (of_answer("response.convertedObjects", json!([])), "returned 0 objects, expected 1"),
            (of_answer("response.result", json!({"status": "Failure", "message": "cannot"})), "failed: cannot"),
            (of_answer("response.result", json!({})), "failed: response.result.status was '', not 'Success'"),
            (of_answer("kind", json!("Pod")), "expected webhook response of"),
            (json!({}), "no response provided"),
        ] {
            let error = conversion.answered(&answer).unwrap_err();
            assert!(error.contains(why), "{error}");
            assert_eq!(error.starts_with("returned"), !error.starts_with("failed: "), "{error}");
        }
        assert!(Conversion::new(&json!({}), &objects, "a.b/v2", String::new()).is_err());
    }
}
