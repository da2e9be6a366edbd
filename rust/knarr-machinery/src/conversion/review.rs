//! Encodes ConversionReviews and validates the webhook's responses.
//!
//! A webhook may change an object's content freely, but in the metadata it may change only labels and annotations.
//! Source: apiextensions-apiserver `pkg/apiserver/conversion/webhook_converter.go`.

use knarr_schema::FieldError;
use knarr_schema::custom::go_type;
use knarr_schema::path::Path;
use knarr_schema::rules::{meta, selector};
use knarr_value::{Map, Value, json, quote, value};

const GROUP: &str = "apiextensions.k8s.io";

/// One request to the webhook. Its errors name the type of the first object.
#[derive(Debug)]
pub(super) struct Review<'a> {
    uid: &'a str,
    /// The API version of the ConversionReview.
    version: &'static str,
    /// The apiVersion to convert to.
    wanted: &'a str,
    objects: &'a [Value],
}

impl<'a> Review<'a> {
    /// Creates a review for a CRD's `spec.conversion.webhook`. Fails if the webhook lists no supported review version.
    pub fn new(webhook: &Value, uid: &'a str, wanted: &'a str, objects: &'a [Value]) -> Result<Self, String> {
        let versions = webhook.get("conversionReviewVersions").and_then(Value::as_list).unwrap_or_default();
        let known = versions.iter().find_map(|version| match version.as_str() {
            Some("v1") => Some("v1"),
            Some("v1beta1") => Some("v1beta1"),
            _ => None,
        });
        let version = known.ok_or("no supported conversion review versions")?;
        Ok(Self { uid, version, wanted, objects })
    }

    pub fn encode_request(&self) -> Vec<u8> {
        json::to_vec(&value!({
            "kind": "ConversionReview",
            "apiVersion": (format!("{GROUP}/{}", self.version)),
            "request": {
                "uid": (self.uid),
                "desiredAPIVersion": (self.wanted),
                "objects": (Value::List(self.objects.to_vec())),
            },
            // Kubernetes also sends this empty response in its requests.
            "response": {"uid": "", "convertedObjects": null, "result": {"metadata": {}}},
        }))
    }

    /// Formats an error message that names the type of the first object.
    pub fn format_error(&self, why: &str) -> String {
        let first = self.objects.first().unwrap_or(&Value::Null);
        format!("conversion webhook for {} {why}", format_group_version_kind(first))
    }

    /// Returns the converted objects. Errors: the webhook refused, or its response is invalid.
    pub fn parse_response(&self, answer: &[u8]) -> Result<Vec<Value>, String> {
        let failed = |why: &str| self.format_error(&format!("failed: {why}"));
        let review = json::from_slice(answer).map_err(|error| failed(&error.to_string()))?;
        let mut converted = self.extract_objects(review).map_err(|why| failed(&why))?;
        let (given, expected) = (converted.len(), self.objects.len());
        if given != expected {
            return Err(self.format_error(&format!("returned {given} objects, expected {expected}")));
        }
        for (index, (before, after)) in self.objects.iter().zip(&mut converted).enumerate() {
            self.validate_converted(index, before, after)?;
            restore_metadata(before, after)
                .map_err(|why| self.format_error(&format!("returned invalid metadata: {why}")))?;
        }
        Ok(converted)
    }

    fn extract_objects(&self, mut review: Value) -> Result<Vec<Value>, String> {
        let is_v1 = self.version == "v1";
        let (wanted, given) = (format!("{GROUP}/v1, Kind=ConversionReview"), format_group_version_kind(&review));
        if is_v1 && given != wanted {
            return Err(format!("expected webhook response of {wanted}, got {given}"));
        }
        let Some(response) = review.get_mut("response").filter(|response| !response.is_null()) else {
            return Err("no response provided".to_owned());
        };
        let uid = response.str_at(&["uid"]);
        if is_v1 && uid != self.uid {
            return Err(format!("expected response.uid={}, got {}", quote(self.uid), quote(uid)));
        }
        match (response.str_at(&["result", "status"]), response.str_at(&["result", "message"])) {
            ("Success", _) => {}
            (status, "") => return Err(format!("response.result.status was '{status}', not 'Success'")),
            (_, message) => return Err(message.to_owned()),
        }
        Ok(match response.get_mut("convertedObjects").map(Value::take) {
            Some(Value::List(objects)) => objects,
            _ => Vec::new(),
        })
    }

    /// Checks that a converted object has the wanted version, and the same kind, name, namespace and uid.
    fn validate_converted(&self, index: usize, before: &Value, after: &Value) -> Result<(), String> {
        let text = |object: &Value, path: &[&str]| object.str_at(path).to_owned();
        if text(after, &["kind"]).is_empty() {
            let object = String::from_utf8_lossy_owned(json::to_vec(after));
            return Err(format!("Object 'Kind' is missing in '{object}'"));
        }
        let given = text(after, &["apiVersion"]);
        let invalid = |what: &str, expected: &str, given: &str| {
            let why = format!("invalid {what} (expected {expected}, received {given})");
            Err(self.format_error(&format!("returned invalid object at index {index}: {why}")))
        };
        if given != self.wanted {
            return invalid("groupVersion", self.wanted, &given);
        }
        let (expected, given) = (text(before, &["kind"]), text(after, &["kind"]));
        if given != expected {
            return invalid("kind", &expected, &given);
        }
        for (field, name) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
            let (expected, given) = (text(before, &["metadata", field]), text(after, &["metadata", field]));
            if given != expected {
                let why = format!("returned invalid object: must have the same {name}: {expected} != {given}");
                return Err(self.format_error(&why));
            }
        }
        Ok(())
    }
}

/// Formats an object's type, as in `stable.example.com/v1, Kind=Boat`.
fn format_group_version_kind(object: &Value) -> String {
    let api_version = object.str_at(&["apiVersion"]);
    let slash = if api_version.contains('/') { "" } else { "/" };
    format!("{slash}{api_version}, Kind={}", object.str_at(&["kind"]))
}

/// Gives the converted object the metadata of the original, except for labels and annotations.
fn restore_metadata(before: &Value, after: &mut Value) -> Result<(), String> {
    let given = match after.get_mut("metadata").map(Value::take) {
        Some(Value::Map(given)) => given,
        Some(other) => return Err(format!("invalid metadata of type {} in converted object", go_type(&other))),
        None => return Err("missing metadata in converted object".to_owned()),
    };
    let mut metadata = before.get("metadata").and_then(Value::as_map).cloned().unwrap_or_default();
    for field in ["labels", "annotations"] {
        let texts = match given.get(field) {
            None | Some(Value::Null) => Map::new(),
            Some(Value::Map(texts)) => texts.clone(),
            Some(other) => {
                return Err(format!("invalid metadata.{field} of type {} in converted object", go_type(other)));
            }
        };
        if let Some((key, other)) = texts.iter().find(|(_, text)| text.as_str().is_none()) {
            let found = go_type(other);
            return Err(format!("metadata.{field}[{key}] must be a string, but is {found} in converted object"));
        }
        let known = metadata.get(field).and_then(Value::as_map);
        let same =
            |known: &Map| known.len() == texts.len() && texts.iter().all(|(key, text)| known.get(key) == Some(text));
        if known.map_or(texts.is_empty(), same) {
            continue;
        }
        let texts = Value::Map(texts);
        validate_labels_or_annotations(field, &texts)?;
        if texts.is_empty() {
            metadata.remove(field);
        } else {
            metadata.insert(field, texts);
        }
    }
    after.set_path(&["metadata"], Value::Map(metadata));
    Ok(())
}

fn validate_labels_or_annotations(field: &str, texts: &Value) -> Result<(), String> {
    let (metadata, mut errors) = (Path::ROOT.field("metadata"), Vec::new());
    if field == "labels" {
        selector::validate_labels(texts, &metadata.field("labels"), &mut errors);
    } else {
        // The singular `annotation` matches Kubernetes' error text.
        meta::validate_annotations(texts, &metadata.field("annotation"), &mut errors);
    }
    let errors: Vec<String> = errors.iter().map(FieldError::to_string).collect();
    match errors.as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        all => Err(format!("[{}]", all.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boat(version: &str) -> Value {
        value!({
            "kind": "Boat", "apiVersion": (format!("sea.example/{version}")),
            "metadata": {"name": "a", "uid": "1", "labels": {"a": "1"}, "generation": 2},
            "length": 1
        })
    }

    fn webhook() -> Value {
        value!({"conversionReviewVersions": ["v2", "v1"]})
    }

    /// The result of converting one Boat, if the webhook responds with `converted`.
    fn convert(converted: Value) -> Result<Value, String> {
        answered(&value!({
            "kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1",
            "response": {"uid": "u", "result": {"status": "Success"}, "convertedObjects": [converted]}
        }))
    }

    fn answered(review: &Value) -> Result<Value, String> {
        let objects = [boat("v1")];
        let asked = Review::new(&webhook(), "u", "sea.example/v2", &objects).expect("a known version");
        asked.parse_response(&json::to_vec(review)).map(|mut converted| converted.remove(0))
    }

    #[test]
    fn a_review_has_the_objects() {
        let objects = [boat("v1")];
        let review = Review::new(&webhook(), "u", "sea.example/v2", &objects).expect("a known version");
        let expected = value!({
            "kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1",
            "request": {"uid": "u", "desiredAPIVersion": "sea.example/v2", "objects": [(boat("v1"))]},
            "response": {"uid": "", "convertedObjects": null, "result": {"metadata": {}}}
        });
        assert_eq!(json::from_slice(&review.encode_request()).expect("JSON"), expected);
        let unknown = Review::new(&value!({"conversionReviewVersions": ["v3"]}), "u", "", &objects);
        assert_eq!(unknown.map(drop), Err("no supported conversion review versions".to_owned()));
    }

    #[test]
    fn only_labels_and_annotations_of_the_metadata_can_change() {
        let mut changed = boat("v2");
        changed.set_path(&["metadata"], value!({"name": "a", "uid": "1", "generation": 7, "annotations": {"b": "2"}}));
        let converted = convert(changed).expect("a sound answer");
        let expected = value!({"name": "a", "uid": "1", "generation": 2, "annotations": {"b": "2"}});
        assert_eq!(converted.get("metadata"), Some(&expected));
        assert_eq!(converted.get("length"), Some(&value!(1)));
    }

    #[test]
    fn answers_that_make_no_sense_are_refused_with_kubernetes_words() {
        let with = |path: &[&str], value: Value| {
            let mut boat = boat("v2");
            boat.set_path(path, value);
            boat
        };
        for (converted, why) in [
            (
                boat("v1"),
                "invalid object at index 0: invalid groupVersion (expected sea.example/v2, received sea.example/v1)",
            ),
            (with(&["kind"], "Ship".into()), "invalid object at index 0: invalid kind (expected Boat, received Ship)"),
            (with(&["metadata", "name"], "b".into()), "invalid object: must have the same name: a != b"),
            (with(&["metadata", "uid"], "2".into()), "invalid object: must have the same UID: 1 != 2"),
            (
                with(&["metadata", "labels"], value!(["a"])),
                "invalid metadata: invalid metadata.labels of type []interface {} in converted object",
            ),
            (
                with(&["metadata", "labels", "a"], value!(1)),
                "invalid metadata: metadata.labels[a] must be a string, but is int64 in converted object",
            ),
        ] {
            let text = format!("conversion webhook for sea.example/v1, Kind=Boat returned {why}");
            assert_eq!(convert(converted), Err(text));
        }
    }

    #[test]
    fn a_refusal_is_passed_on() {
        let review = |response: Value| value!({"kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1", "response": response});
        for (answer, why) in [
            (review(value!({"uid": "u", "result": {"status": "Failure", "message": "no"}})), "failed: no"),
            (review(value!({"uid": "u"})), "failed: response.result.status was '', not 'Success'"),
            (review(value!({"uid": "x"})), "failed: expected response.uid=\"u\", got \"x\""),
            (review(Value::Null), "failed: no response provided"),
            (review(value!({"uid": "u", "result": {"status": "Success"}})), "returned 0 objects, expected 1"),
            (
                value!({}),
                "failed: expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got /, Kind=",
            ),
        ] {
            let text = format!("conversion webhook for sea.example/v1, Kind=Boat {why}");
            assert_eq!(answered(&answer), Err(text));
        }
    }
}
