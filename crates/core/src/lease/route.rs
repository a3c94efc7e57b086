//! A holder's id says which path its request had, so that a duplicate can tell whose work it skips.
//!
//! The id is a marker of 32 bits, the path's hash of 32, and 64 random bits. Unlike a member of the record, it is
//! never copied from one claim into the next.

use crate::random::{self, Id};
use crate::store::Record;
use crate::store::record::State;

/// Stored, so it must never change.
const MARKER: u128 = 0x7061_7468;

/// A new id for a claim. `route` is the hash of its request's path, unless its route shares keys on purpose.
pub(crate) fn holder_for(route: Option<u32>) -> Id {
    let id = random::id();
    route.map_or(id, |route| Id::from_bits((MARKER << 96) | (u128::from(route) << 64) | (id.bits() >> 64)))
}

impl Record {
    /// Whether a request to another path than this one has made the key done. An operator's change leaves no holder.
    #[doc(hidden)]
    pub fn is_done_by_other_route(&self, route: Option<u32>) -> bool {
        self.state == State::Done && self.is_of_other_route(route)
    }

    pub(super) fn is_of_other_route(&self, route: Option<u32>) -> bool {
        self.holder_route().zip(route).is_some_and(|(last, route)| last != route)
    }

    /// Whether a request to this path has made the key's last claim.
    #[doc(hidden)]
    pub fn is_of_route(&self, route: u32) -> bool {
        self.holder_route().or(self.members.origin.map(|origin| origin.path)) == Some(route)
    }

    pub(super) fn holder_route(&self) -> Option<u32> {
        self.holder.map(Id::bits).filter(|bits| bits >> 96 == MARKER).map(|bits| (bits >> 64) as u32)
    }
}
