//! Converts the fields of events and spans to JSON, with a size limit.

use std::error::Error;
use std::fmt::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;
use tracing::field::{Field, Visit};

use pushonce_core::chain::chain;

/// The size limit for one value, in bytes. Cloud Logging's limit for a whole entry is 256 KB.
pub(super) const VALUE_LIMIT: usize = 16 * 1024;
/// Cloud Logging stores numbers as doubles, which would round a larger integer.
const EXACT: u128 = 1 << 53;

/// Names and values. Each value is JSON text.
#[derive(Debug, Default)]
pub(super) struct Fields(Vec<(&'static str, String)>);

impl Fields {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// Adds the fields of `later`. They replace fields with the same name.
    pub(super) fn update(&mut self, later: Self) {
        for (name, value) in later.0 {
            self.set(name, value);
        }
    }

    fn set(&mut self, name: &'static str, value: String) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => *known = value,
            None => self.0.push((name, value)),
        }
    }

    fn put(&mut self, field: &Field, value: &impl Serialize) {
        // These values can always be written as JSON.
        let value = serde_json::to_string(value).unwrap_or_else(|_| "null".to_owned());
        // A field named like a Rust keyword has the prefix `r#`.
        let name = field.name();
        self.set(name.strip_prefix("r#").unwrap_or(name), value);
    }
}

impl Visit for Fields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        if value.is_finite() {
            self.put(field, &value);
        } else {
            self.put(field, &value.to_string());
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.record_i128(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record_u128(field, value.into());
    }

    fn record_i128(&mut self, field: &Field, value: i128) {
        match i64::try_from(value) {
            Ok(exact) if value.unsigned_abs() <= EXACT => self.put(field, &exact),
            _ => self.put(field, &value.to_string()),
        }
    }

    fn record_u128(&mut self, field: &Field, value: u128) {
        match u64::try_from(value) {
            Ok(exact) if value <= EXACT => self.put(field, &exact),
            _ => self.put(field, &value.to_string()),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, &value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        let mut text = Bounded::default();
        text.push(value);
        self.put(field, &text.ended());
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        self.record_str(field, &chain(value));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let mut text = Bounded::default();
        // If a value's `Debug` panics, the code that logs it must continue.
        let shown = catch_unwind(AssertUnwindSafe(|| write!(text, "{value:?}")));
        if !matches!(shown, Ok(Ok(()))) {
            text.push(" (showing the value failed)");
        }
        self.put(field, &text.ended());
    }
}

/// A string with a size limit. It notes how much was left out.
#[derive(Default)]
struct Bounded {
    text: String,
    left_out: usize,
}

impl Bounded {
    fn push(&mut self, more: &str) {
        let room = if self.left_out == 0 { VALUE_LIMIT - self.text.len() } else { 0 };
        let kept = more.floor_char_boundary(room);
        self.text.push_str(&more[..kept]);
        self.left_out += more.len() - kept;
    }

    fn ended(mut self) -> String {
        if self.left_out > 0 {
            // Writing to a String cannot fail.
            let _ = write!(self.text, "… ({} bytes left out)", self.left_out);
        }
        self.text
    }
}

impl fmt::Write for Bounded {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        self.push(more);
        Ok(())
    }
}
