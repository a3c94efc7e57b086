//! Random ids and jitter.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// One system call gets this many bytes. An id uses 16 of them.
const POOL: usize = 1024;

thread_local! {
    static SOURCE: RefCell<Source> = const { RefCell::new(Source::System { pool: [0; POOL], left: 0 }) };
}

enum Source {
    System {
        pool: [u8; POOL],
        left: usize,
    },
    #[cfg(feature = "testing")]
    Seeded(u64),
}

impl Source {
    fn bits(&mut self) -> u128 {
        match self {
            Self::System { pool, left } => {
                if *left == 0 {
                    #[expect(
                        clippy::expect_used,
                        reason = "without random ids, two runs could take each other's claim"
                    )]
                    getrandom::fill(pool).expect("the system has a random generator");
                    *left = POOL;
                }
                *left -= 16;
                let mut bits = [0; 16];
                bits.copy_from_slice(&pool[*left..*left + 16]);
                u128::from_ne_bytes(bits)
            }
            #[cfg(feature = "testing")]
            Self::Seeded(state) => (u128::from(splitmix(state)) << 64) | u128::from(splitmix(state)),
        }
    }
}

/// Makes the ids and jitter of this thread follow from `seed`, so that a simulation can be replayed.
#[cfg(feature = "testing")]
pub fn seed(seed: u64) {
    SOURCE.with_borrow_mut(|source| *source = Source::Seeded(seed));
}

/// The next number from a seed, by SplitMix64.
#[cfg(feature = "testing")]
pub fn splitmix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut bits = *state;
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The next number from a seed, at least 0 and below 1.
#[cfg(feature = "testing")]
pub fn share(state: &mut u64) -> f64 {
    // 53 bits fit a double exactly.
    (splitmix(state) >> 11) as f64 / (1u64 << 53) as f64
}

/// 128 bits, at least half of them random: the id of a holder, which is new for each claim, or a token, which is new
/// for each write.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Id(u128);

impl Id {
    pub(crate) const fn bits(self) -> u128 {
        self.0
    }

    /// Makes an id from its bits.
    pub const fn from_bits(bits: u128) -> Self {
        Self(bits)
    }

    /// The bytes, the highest first.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<str>::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16).map(Self).map_err(|_| D::Error::custom("expected 32 hex digits"))
    }
}

/// A new random id.
pub fn id() -> Id {
    Id::from_bits(SOURCE.with_borrow_mut(Source::bits))
}

/// 64 random bits.
#[cfg(feature = "testing")]
pub fn number() -> u64 {
    (SOURCE.with_borrow_mut(Source::bits) >> 64) as u64
}

/// A random time between half of `most` and all of it, so that not all waiting runs come back at once.
pub fn jitter(most: Duration) -> Duration {
    let bits = SOURCE.with_borrow_mut(Source::bits);
    // 53 bits fit a double exactly.
    let share = (bits & ((1 << 53) - 1)) as f64 / (1u64 << 53) as f64;
    most.mul_f64(0.5 + share / 2.0)
}
