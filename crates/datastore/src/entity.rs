//! Converts records to Datastore entities and back.

use gcloud_sdk::google::datastore::v1::key::PathElement;
use gcloud_sdk::google::datastore::v1::key::path_element::IdType;
use gcloud_sdk::google::datastore::v1::value::ValueType;

use super::fields::{self, Field, NAME_LIMIT};
use super::pb;
use pushonce_core::key::Key;
use pushonce_core::store::document::belongs;
use pushonce_core::store::record::State;
use pushonce_core::store::{Record, StoreError, Version};

/// The only indexed property. It is a hash, so its index has no hotspot.
pub(super) const ORIGIN: &str = "origin";

/// The project, database, namespace and kind of a store's entities.
#[derive(Debug)]
pub(super) struct Space {
    pub(super) project: String,
    /// Empty for the default database, as the API wants it.
    pub(super) database: String,
    pub(super) namespace: String,
    pub(super) kind: String,
}

impl Space {
    pub(super) fn partition(&self) -> pb::PartitionId {
        pb::PartitionId {
            project_id: self.project.clone(),
            database_id: self.database.clone(),
            namespace_id: self.namespace.clone(),
        }
    }

    pub(super) fn key(&self, name: String) -> pb::Key {
        let path = vec![PathElement { kind: self.kind.clone(), id_type: Some(IdType::Name(name)) }];
        pb::Key { partition_id: Some(self.partition()), path }
    }

    pub(super) fn entity(&self, key: &Key, record: &Record) -> Result<pb::Entity, StoreError> {
        let state = match record.state {
            State::Claimed => "claimed",
            State::Released => "released",
            State::Done => "done",
        };
        let for_people = [
            ("state", Field::Text(state.to_owned())),
            ("written_at", Field::Time(fields::timestamp(record.written))),
        ];
        let all = fields::of(key, record)?.into_iter().chain(for_people);
        let origin =
            record.origin().and_then(|(origin, _)| origin.tag()).map(|tag| (ORIGIN.to_owned(), indexed(tag)));
        let properties = all.map(|(name, field)| (name.to_owned(), unindexed(field))).chain(origin).collect();
        Ok(pb::Entity { key: Some(self.key(name(key))), properties })
    }
}

/// The record of an entity, which must belong to this key.
pub(super) fn record(key: &Key, entity: &pb::Entity) -> Result<Record, StoreError> {
    // Checks the format first, because a newer major version may store keys differently.
    let record = any_record(entity)?;
    belongs(key, text(entity, "key")?)?;
    Ok(record)
}

/// The record of an entity of any key.
pub(super) fn any_record(entity: &pb::Entity) -> Result<Record, StoreError> {
    Record::decode(text(entity, "record")?.as_bytes())
}

/// The key of an entity for people, or its name if it has no key.
pub(super) fn shown(entity: &pb::Entity) -> String {
    text(entity, "key").map_or_else(|_| own_name(entity), str::to_owned)
}

pub(super) fn own_name(entity: &pb::Entity) -> String {
    match entity.key.as_ref().and_then(|key| key.path.last()?.id_type.as_ref()) {
        Some(IdType::Name(name)) => name.clone(),
        Some(IdType::Id(id)) => id.to_string(),
        None => String::new(),
    }
}

pub(super) fn bytes(entity: &pb::Entity) -> usize {
    text(entity, "record").map_or(0, str::len)
}

fn text<'a>(entity: &'a pb::Entity, property: &str) -> Result<&'a str, StoreError> {
    match entity.properties.get(property).and_then(|value| value.value_type.as_ref()) {
        Some(ValueType::StringValue(text)) => Ok(text),
        _ => Err(StoreError::Corrupt { what: format!("an entity without the text property `{property}`") }),
    }
}

/// The name of the entity of a key.
pub(super) fn name(key: &Key) -> String {
    key.stored_name(NAME_LIMIT)
}

/// The version of an entity, which Datastore counts from one.
pub(super) fn version(number: i64) -> Option<Version> {
    u64::try_from(number).ok().filter(|number| *number > 0).map(Version::number)
}

/// The base version of an update.
pub(super) fn base(version: &Version) -> Result<i64, StoreError> {
    let number = version.as_number().and_then(|number| i64::try_from(number).ok());
    number.ok_or_else(|| {
        StoreError::refused("the version is from another store: pass one that `read` or `swap` returned")
    })
}

pub(super) fn indexed(number: i64) -> pb::Value {
    pb::Value { value_type: Some(ValueType::IntegerValue(number)), ..pb::Value::default() }
}

// An index on a rising timestamp is a hotspot.
fn unindexed(field: Field) -> pb::Value {
    let value = match field {
        Field::Text(text) => ValueType::StringValue(text),
        Field::Time(time) => ValueType::TimestampValue(time),
    };
    pb::Value { exclude_from_indexes: true, value_type: Some(value), ..pb::Value::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_positive_and_becomes_the_base() {
        assert_eq!(version(0), None);
        assert_eq!(version(-1), None);
        assert_eq!(base(&version(42).unwrap()).unwrap(), 42);
        assert!(base(&Version::text("etag")).is_err());
        assert!(base(&Version::number(u64::MAX)).is_err());
    }
}
