//! `EventVersion`: a number or a time, compared by its exact value.

use std::cmp::Ordering;
use std::fmt;

const MAX_BYTES: usize = 128;
const DAY_SECONDS: f64 = 86_400.0;
/// How far a time may be ahead of the clock. It covers a local time that claims to be UTC.
const MAX_LEAD_SECONDS: f64 = DAY_SECONDS;
/// A number that is at most this far behind the clock is taken for a Unix time.
const MAX_LAG_SECONDS: f64 = 62.0 * DAY_SECONDS;
/// The Unix time of 2001. A smaller number is no time in seconds.
const MIN_UNIX_SECONDS: f64 = 1e9;
/// Seconds, milliseconds, microseconds and nanoseconds.
const UNITS: [f64; 4] = [1.0, 1e3, 1e6, 1e9];

/// The version of an event. A time has the value of its Unix time in seconds.
#[derive(Debug, Clone)]
pub struct EventVersion {
    text: String,
    is_time: bool,
    value: Decimal,
    /// Only to tell what it looks like.
    rounded: f64,
}

/// Why a text is no version. It is not quoted, because the rule may have found personal data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidVersion {
    #[error("expected a number, or a time with an offset that is after 1970")]
    Unreadable,
    #[error("it is more than a day in the future, and would make every later event stale")]
    InFuture,
}

impl EventVersion {
    /// `now` is in microseconds since the Unix epoch.
    pub fn new(text: &str, now: u64) -> Result<Self, InvalidVersion> {
        let version = Self::parse(text).ok_or(InvalidVersion::Unreadable)?;
        if version.is_time && version.rounded > latest_time(now) {
            return Err(InvalidVersion::InFuture);
        }
        Ok(version)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = Some(text.trim()).filter(|text| text.len() <= MAX_BYTES)?;
        let seconds = unix_seconds(text);
        let number = seconds.as_deref().unwrap_or(text);
        let (value, rounded) = (Decimal::parse(number)?, number.parse().ok()?);
        Some(Self { text: text.to_owned(), is_time: seconds.is_some(), value, rounded })
    }

    pub(super) fn differs_from(&self, other: &Self) -> bool {
        self.value != other.value
    }

    /// `None` if the two can't be versions of one entity: a time and a counter, or a current Unix time and a number that
    /// would be far in the future or before 2001.
    pub(super) fn compare(&self, other: &Self, now: u64) -> Option<Ordering> {
        let latest = latest_time(now);
        let (low, high) = (self.rounded.min(other.rounded), self.rounded.max(other.rounded));
        let is_comparable = match (self.is_time, other.is_time) {
            (true, true) => true,
            (true, false) | (false, true) => {
                let number = if self.is_time { other } else { self };
                (MIN_UNIX_SECONDS..=latest).contains(&number.rounded)
            }
            (false, false) => !UNITS.into_iter().any(|unit| {
                let (low, high, current) = (low / unit, high / unit, latest - MAX_LAG_SECONDS..=latest);
                (current.contains(&low) && high > latest)
                    || (current.contains(&high) && low < MIN_UNIX_SECONDS)
            }),
        };
        is_comparable.then(|| self.value.cmp(&other.value))
    }
}

impl fmt::Display for EventVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn latest_time(now: u64) -> f64 {
    std::time::Duration::from_micros(now).as_secs_f64() + MAX_LEAD_SECONDS
}

/// With all digits of the fraction, of which chrono keeps nine.
fn unix_seconds(text: &str) -> Option<String> {
    let time = crate::time::parse_with_offset(text)?;
    let leap_second = i64::from(time.timestamp_subsec_nanos() >= 1_000_000_000);
    let seconds = u64::try_from(time.timestamp() + leap_second).ok()?;
    let fraction =
        text.split_once('.').and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
    Some(format!("{seconds}.{}", fraction.unwrap_or("0")))
}

/// `sign × 0.digits × 10^exponent`, without zeros at either end of the digits.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Decimal {
    sign: i8,
    exponent: i64,
    digits: String,
}

impl Decimal {
    fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text
            .strip_prefix('-')
            .map_or_else(|| (1, text.strip_prefix('+').unwrap_or(text)), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        // No JSON encoder writes `120e05`, which is rather a hex number.
        if whole.len() > 1 && !mantissa.contains('.') && mantissa != text && !exponent.starts_with(['+', '-'])
        {
            return None;
        }
        let exponent = i64::from(exponent.parse::<i8>().ok()?);
        if [whole, fraction]
            .iter()
            .any(|part| part.is_empty() || !part.bytes().all(|byte| byte.is_ascii_digit()))
        {
            return None;
        }
        let all = format!("{whole}{fraction}");
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Some(Self { sign: 0, exponent: 0, digits: String::new() });
        }
        let exponent =
            exponent + i64::try_from(significant.len()).ok()? - i64::try_from(fraction.len()).ok()?;
        Some(Self { sign, exponent, digits: significant.trim_end_matches('0').to_owned() })
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let size = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { size.reverse() } else { size })
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-01-01T00:00:00Z.
    const NOW: u64 = 1_767_225_600_000_000;

    fn compare(one: &str, other: &str) -> Option<Ordering> {
        EventVersion::new(one, NOW).unwrap().compare(&EventVersion::new(other, NOW).unwrap(), NOW)
    }

    #[test]
    fn versions_compare_by_their_exact_value() {
        let numbers: &[&[&str]] = &[
            &["-10"],
            &["-9.5", "-95e-1"],
            &["0", "-0.0", "000"],
            &["0.05", "5E-2"],
            &["9"],
            &["10", " 010 ", "+10.00", "1e1"],
            &["9007199254740992"],
            &["9007199254740993"],
            &["123456789012345678901234567890"],
        ];
        let times: &[&[&str]] = &[
            &["2016-12-31T23:59:59.9Z"],
            &["2016-12-31T23:59:60Z", "2017-01-01T00:00:00Z"],
            &[
                "2026-01-01T00:00:00Z",
                "2026-01-01t05:30:00.000+05:30",
                "2025-12-31 16:00:00-08:00",
                "1767225600",
            ],
            &["2026-01-01T00:00:00.0000000001Z"],
            &["2026-01-01T00:00:00.10Z", "1767225600.1"],
        ];
        for ladder in [numbers, times] {
            let ranked = || {
                ladder.iter().enumerate().flat_map(|(rank, texts)| texts.iter().map(move |text| (rank, text)))
            };
            for ((rank, one), (other_rank, other)) in
                ranked().flat_map(|one| ranked().map(move |other| (one, other)))
            {
                assert_eq!(compare(one, other), Some(rank.cmp(&other_rank)), "{one} and {other}");
            }
        }
    }

    #[test]
    fn other_texts_are_no_versions() {
        let long = "1".repeat(129);
        for text in [
            "",
            "true",
            "v2",
            "1.2.3",
            "1,5",
            "NaN",
            "inf",
            ".5",
            "1e",
            "120e05",
            "--1",
            "١",
            "2026-01-01",
            "2026-01-01T00:00:00",
            "0001-01-01T00:00:00Z",
            &long,
        ] {
            assert_eq!(EventVersion::new(text, NOW).unwrap_err(), InvalidVersion::Unreadable, "{text}");
        }
        assert!(EventVersion::new("2026-01-02T00:00:00Z", NOW).is_ok());
        assert_eq!(EventVersion::new("2026-01-02T00:00:01Z", NOW).unwrap_err(), InvalidVersion::InFuture);
    }

    #[test]
    fn a_time_is_not_compared_with_a_counter_or_another_unit() {
        for (one, other) in [
            ("2026-01-01T00:00:00Z", "7"),
            ("2026-01-01T00:00:00Z", "1767225600000"),
            ("1767225600", "7"),
            ("1767225600", "1767225600000"),
            ("1767225600000", "9999999999999"),
        ] {
            assert_eq!((compare(one, other), compare(other, one)), (None, None), "{one} and {other}");
        }
    }
}
