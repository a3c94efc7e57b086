//! The canonical form of JSON. Stores keep its digests, so it must never change.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::ops::Range;

use serde_json::value::RawValue;

/// How deep arrays and objects may be nested. `serde_json` has the same limit.
pub const MAX_DEPTH: usize = 128;

/// JSON with sorted members, no whitespace, and one spelling for each string and each exact decimal value.
#[derive(Debug)]
pub struct Canonical {
    pub text: String,
    /// Whether an object repeats a name. `text` has only the last of those members.
    pub has_duplicates: bool,
}

/// Why there is no canonical form. It never quotes the input.
#[derive(Debug, thiserror::Error)]
pub enum InvalidJson {
    #[error("it is nested more than {MAX_DEPTH} deep")]
    TooDeep,
    #[error("line {line}, column {column}")]
    Syntax { line: usize, column: usize },
}

pub fn canonicalize(text: &str) -> Result<Canonical, InvalidJson> {
    if is_too_deep(text) {
        return Err(InvalidJson::TooDeep);
    }
    let invalid =
        |error: serde_json::Error| InvalidJson::Syntax { line: error.line(), column: error.column() };
    serde_json::from_str::<&RawValue>(text).map_err(invalid)?;
    let out = String::with_capacity(text.len());
    let mut writer = Writer { text, at: 0, out, spare: String::new(), has_duplicates: false };
    writer.value().map_err(invalid)?;
    Ok(Canonical { text: writer.out, has_duplicates: writer.has_duplicates })
}

/// Whether the text is nested too deeply. Each level is a recursive call, which could overflow the stack.
fn is_too_deep(json: &str) -> bool {
    let mut depth = 0_usize;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b'"' => skip_string(&mut bytes),
            _ => {}
        }
        if depth > MAX_DEPTH {
            return true;
        }
    }
    false
}

fn skip_string(bytes: &mut std::str::Bytes<'_>) {
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => return,
            b'\\' => drop(bytes.next()),
            _ => {}
        }
    }
}

/// Reads valid JSON and writes its canonical form. It reads each byte once, however deeply a caller nests.
struct Writer<'a> {
    text: &'a str,
    at: usize,
    out: String,
    /// Holds an object's members while they are sorted.
    spare: String,
    has_duplicates: bool,
}

impl<'a> Writer<'a> {
    fn next(&mut self) -> Option<u8> {
        let rest = &self.text.as_bytes()[self.at..];
        self.at += rest.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        self.text.as_bytes().get(self.at).copied()
    }

    /// Skips a comma or the end. Returns whether another part follows.
    fn has_next(&mut self, end: u8) -> bool {
        let next = self.next();
        self.at += usize::from(next == Some(end) || next == Some(b','));
        next.is_some_and(|next| next != end)
    }

    fn value(&mut self) -> Result<(), serde_json::Error> {
        match self.next() {
            Some(b'{') => self.object(),
            Some(b'[') => self.array(),
            Some(b'"') => self.string().map(drop),
            _ => {
                let text =
                    self.span(|byte| !matches!(byte, b',' | b']' | b'}') && !byte.is_ascii_whitespace());
                let is_number = text.starts_with(|c: char| c == '-' || c.is_ascii_digit());
                if is_number {
                    number(text, &mut self.out);
                } else {
                    self.out.push_str(text);
                }
                Ok(())
            }
        }
    }

    fn array(&mut self) -> Result<(), serde_json::Error> {
        self.at += 1;
        self.out.push('[');
        let mut comma = "";
        while self.has_next(b']') {
            self.out.push_str(std::mem::replace(&mut comma, ","));
            self.value()?;
        }
        self.out.push(']');
        Ok(())
    }

    fn object(&mut self) -> Result<(), serde_json::Error> {
        self.at += 1;
        self.out.push('{');
        let begin = self.out.len();
        let mut members = Vec::<(Cow<'a, str>, Range<usize>)>::new();
        while self.has_next(b'}') {
            if !members.is_empty() {
                self.out.push(',');
            }
            let from = self.out.len();
            self.next();
            let name = self.string()?;
            self.next();
            self.at += 1;
            self.out.push(':');
            self.value()?;
            members.push((name, from..self.out.len()));
        }
        if !members.is_sorted_by(|one, next| one.0 < next.0) {
            members.sort_by(|one, other| other.0.cmp(&one.0));
            // If a name is repeated, the last member counts, as in most JSON parsers.
            members.reverse();
            let count = members.len();
            members.dedup_by(|next, kept| next.0 == kept.0);
            self.has_duplicates |= members.len() < count;
            self.spare.clear();
            self.spare.push_str(&self.out[begin..]);
            self.out.truncate(begin);
            let mut comma = "";
            for (_, Range { start, end }) in members {
                self.out.push_str(std::mem::replace(&mut comma, ","));
                self.out.push_str(&self.spare[start - begin..end - begin]);
            }
        }
        self.out.push('}');
        Ok(())
    }

    /// Writes a string, and returns its text without escapes.
    fn string(&mut self) -> Result<Cow<'a, str>, serde_json::Error> {
        let from = self.at;
        let mut bytes = self.text[from + 1..].bytes();
        skip_string(&mut bytes);
        self.at = self.text.len() - bytes.len();
        let written = &self.text[from..self.at];
        if !written.contains('\\') {
            self.out.push_str(written);
            return Ok(written[1..written.len() - 1].into());
        }
        let text: String = serde_json::from_str(written)?;
        self.out.push_str(&serde_json::to_string(&text)?);
        Ok(text.into())
    }

    fn span(&mut self, within: impl Fn(u8) -> bool) -> &'a str {
        let from = self.at;
        self.at += self.text[from..].bytes().take_while(|byte| within(*byte)).count();
        &self.text[from..self.at]
    }
}

/// Writes the sign, the digits without zeros at either end, and the power of ten.
fn number(text: &str, out: &mut String) {
    if !text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit()) {
        // Most numbers are integers, which need no arithmetic. Writing to a String cannot fail.
        let significant = text.trim_end_matches('0');
        let _ = write!(out, "{significant}e{}", text.len() - significant.len());
        return;
    }
    let (sign, rest) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
    let (mantissa, exponent) = rest.split_once(['e', 'E']).unwrap_or((rest, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = if fraction.is_empty() { Cow::from(whole) } else { format!("{whole}{fraction}").into() };
    let leading = digits.trim_start_matches('0');
    let significant = leading.trim_end_matches('0');
    if significant.is_empty() {
        return out.push('0');
    }
    let dropped = i128::try_from(leading.len() - significant.len()).unwrap_or_default();
    let behind = i128::try_from(fraction.len()).unwrap_or_default();
    match exponent.parse::<i64>() {
        Ok(exponent) => {
            let power = i128::from(exponent) + dropped - behind;
            // Writing to a String cannot fail.
            let _ = write!(out, "{sign}{significant}e{power}");
        }
        // The exponent is too large to compute with, so the number stays as written.
        Err(_) => out.push_str(text),
    }
}

/// The plain digits of a whole number that is written with a fraction or an exponent, such as `1001.0` or `1e3`.
pub fn whole_number(text: &str) -> Option<String> {
    /// More zeros than any id ends with.
    const MAX_ZEROS: usize = 40;
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit() || b".eE+-".contains(&byte));
    if !is_number
        || !digits.contains(['.', 'e', 'E'])
        || !digits.starts_with(|first: char| first.is_ascii_digit())
    {
        return None;
    }
    let canonical = canonicalize(text).ok()?.text;
    let (digits, zeros) = canonical.split_once('e').unwrap_or((&canonical, "0"));
    let zeros = zeros.parse().ok().filter(|zeros| *zeros <= MAX_ZEROS)?;
    Some(digits.to_owned() + &"0".repeat(zeros))
}
