//! Tests of the stores on their real servers: the laws that all keep, and the details of each.

mod bucket;
mod bucket_gcs;
mod clock;
mod cutting_proxy;
mod datastore;
mod datastore_faults;
mod datastore_maintain;
mod dead_letter;
mod faults;
mod firestore;
mod laws;
mod login;
mod one_transaction;
mod redis;
mod sql;
mod submit;
mod support;
mod trips;
