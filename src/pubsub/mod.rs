//! The parts of a [`Delivery`](crate::Delivery), and why a push can't be read.
//!
//! Pub/Sub wraps a message into JSON, or sends its data as the body and the rest as headers. Eventarc sends a
//! CloudEvent. [`Delivery::decode`](crate::Delivery::decode) reads each of them into a [`Delivery`](crate::Delivery). A [`KeyRule`](crate::key::KeyRule) then finds the key.
//!
//! ```
//! use bytes::Bytes;
//! use http::HeaderMap;
//! use pushonce::Delivery;
//! use pushonce::key::{attribute, json_pointer, message_id};
//!
//! let body = r#"{"message":{"messageId":"7","data":"eyJwbyI6MTJ9","attributes":{"region":"eu"}}}"#;
//! let delivery = Delivery::decode(&HeaderMap::new(), Bytes::from_static(body.as_bytes()))?;
//!
//! assert_eq!(message_id().resolve(&delivery)?.as_deref(), Some("7"));
//! assert_eq!(json_pointer("/po").resolve(&delivery)?.as_deref(), Some("12"));
//! // If a part is missing there is no key, because unrelated messages could share the rest.
//! assert_eq!(json_pointer("/po").and(attribute("country")).resolve(&delivery)?, None);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[doc(hidden)]
pub mod dead_letter;

pub use crate::delivery::{CloudEvent, PayloadError, Refused, Shape, Trace};
pub use crate::extract::NotExtracted;
