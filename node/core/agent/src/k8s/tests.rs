//! Compares the types with the complete ones of `k8s-openapi`.

use k8s_openapi::api::core::v1 as full;
use k8s_openapi::apimachinery::pkg::{api::resource, apis::meta, util::intstr};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde_json::{Error, Value, json};

use super::*;

/// Deserializes any type with every field set and one element in every list and map. A string is the name of its field.
#[derive(Clone, Copy)]
struct Populate {
    owner: &'static str,
    field: &'static str,
}

impl IntoDeserializer<'_, Error> for Populate {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Populate {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_time = ["time", "Time", "Timestamp", "At"].iter().any(|suffix| self.field.ends_with(suffix));
        visitor.visit_str(match (self.owner, self.field) {
            (_, "apiVersion") => "v1",
            ("Pod" | "PersistentVolumeClaim", "kind") => self.owner,
            _ if is_time => "2026-01-02T15:04:05Z",
            _ => self.field,
        })
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i32(i32::MAX)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i64(i64::MAX)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new([self].into_iter()))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new([("key", self)].into_iter()))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        owner: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(fields.iter().map(|&field| (field, Populate { owner, field }))))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct tuple tuple_struct enum identifier
        ignored_any
    }
}

trait Object: DeserializeOwned + Serialize {}

impl<T: DeserializeOwned + Serialize> Object for T {}

fn populated<T: Object>() -> Value {
    json!(T::deserialize(Populate { owner: "", field: "" }).unwrap())
}

/// Returns the value as `T` serializes it, or `None` if `T` rejects it.
fn round_trip<T: Object>(value: &Value) -> Option<Value> {
    T::deserialize(value).ok().map(|typed| json!(typed))
}

/// Returns the JSON pointers of everything in the value.
fn pointers(value: &Value, at: &str) -> Vec<String> {
    let children: Vec<_> = match value {
        Value::Object(map) => map.iter().map(|(key, child)| (format!("{at}/{key}"), child)).collect(),
        Value::Array(list) => list.iter().enumerate().map(|(index, child)| (format!("{at}/{index}"), child)).collect(),
        _ => Vec::new(),
    };
    children.into_iter().flat_map(|(at, child)| pointers(child, &at).into_iter().chain([at])).collect()
}

fn assert_subset<Ours: Object, Full: Object>() {
    let (ours, full) = (populated::<Ours>(), populated::<Full>());
    assert_eq!(round_trip::<Ours>(&full).as_ref(), Some(&ours), "every field is read from a complete object");
    let read_by_full = round_trip::<Full>(&ours).unwrap();
    assert_eq!(round_trip::<Ours>(&read_by_full).as_ref(), Some(&ours), "the complete type reads every field back");

    for pointer in pointers(&ours, "") {
        let (parent, key) = pointer.rsplit_once('/').unwrap();
        let (mut null, mut absent) = (ours.clone(), ours.clone());
        *null.pointer_mut(&pointer).unwrap() = Value::Null;
        if let Some(Value::Object(parent)) = absent.pointer_mut(parent) {
            parent.remove(key);
        }
        for (case, input) in [("null", null), ("absent", absent)] {
            let expected = round_trip::<Full>(&input).map(|full| round_trip::<Ours>(&full).unwrap());
            assert!(round_trip::<Ours>(&input) == expected, "{pointer} is {case}");
        }
    }
}

#[test]
fn fields_are_read_and_written_as_by_the_complete_types() {
    assert_subset::<Pod, full::Pod>();
    assert_subset::<PersistentVolumeClaim, full::PersistentVolumeClaim>();
    assert_subset::<CSIPersistentVolumeSource, full::CSIPersistentVolumeSource>();
    assert_subset::<LocalVolumeSource, full::LocalVolumeSource>();
    assert_subset::<ObjectReference, full::ObjectReference>();
    assert_subset::<VolumeNodeAffinity, full::VolumeNodeAffinity>();
}

#[test]
fn types_that_are_compared_or_copied_into_the_status_have_every_field() {
    let resources = populated::<full::ResourceRequirements>();
    assert_eq!(
        serde_json::to_string(&ResourceRequirements::deserialize(&resources).unwrap()).unwrap(),
        serde_json::to_string(&full::ResourceRequirements::deserialize(&resources).unwrap()).unwrap(),
    );
    assert_eq!(populated::<VolumeMount>(), populated::<full::VolumeMount>());

    assert_eq!(populated::<ProjectedVolumeSource>(), populated::<full::ProjectedVolumeSource>());
}

#[test]
fn scalars_accept_the_same_forms() {
    let times =
        ["2026-01-02T15:04:05Z", "2026-01-02T16:04:05.999999+01:00", "2026-01-02T15:04:05", "1970-01-01T00:00:00Z"];
    let others = json!(["500m", "", 80, -1, 0.5, 1e3, 2_147_483_648_u64, -2_147_483_649_i64, true, null, [], {}]);
    for input in times.map(Value::from).iter().chain(others.as_array().unwrap()) {
        assert_eq!(round_trip::<Timestamp>(input), round_trip::<meta::v1::Time>(input), "{input}");
        assert_eq!(round_trip::<Quantity>(input), round_trip::<resource::Quantity>(input), "{input}");
        assert_eq!(round_trip::<IntOrString>(input), round_trip::<intstr::IntOrString>(input), "{input}");
    }
}
