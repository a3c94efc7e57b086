//! `Payload`: a message's data as a slice of the body, and its decoding and hashing.

use std::hash::Hasher as _;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::delivery::PayloadError;
use pushonce_core::__private::{stable_hash, stable_hasher};

/// The symbols of one step. A multiple of four, so that no group of symbols is cut.
const CHUNK: usize = 4096;
/// The last step may have padding. The others must not.
const LAST: GeneralPurpose = engine(DecodePaddingMode::Indifferent);
const INNER: GeneralPurpose = engine(DecodePaddingMode::RequireNone);

const fn engine(padding: DecodePaddingMode) -> GeneralPurpose {
    GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_padding_mode(padding))
}

/// The data, as a slice of the body.
#[derive(Clone)]
pub(crate) enum Payload {
    /// Plain bytes.
    Raw(Bytes),
    /// The inside of a JSON string of base64.
    ///
    /// It may have the standard or the URL-safe alphabet, with or without padding, as the JSON mapping of protocol
    /// buffers requires. It may have JSON escapes: the emulator writes `\/`, others write `\u003d` for `=`.
    Base64(Bytes),
}

impl Payload {
    /// Returns the data. Plain bytes are not copied.
    pub(crate) fn decode(&self) -> Result<Bytes, PayloadError> {
        match self {
            Self::Raw(data) => Ok(data.clone()),
            Self::Base64(text) => {
                let mut data = Vec::with_capacity(text.len() / 4 * 3 + 3);
                decode(text, |piece| data.extend_from_slice(piece))?;
                Ok(data.into())
            }
        }
    }

    /// The SHA-256 of the data. Never holds all of the decoded data in memory.
    pub(crate) fn digest(&self) -> Result<[u8; 32], PayloadError> {
        let mut hash = Sha256::new();
        match self {
            Self::Raw(data) => hash.update(data),
            Self::Base64(text) => decode(text, |piece| hash.update(piece))?,
        }
        Ok(hash.finalize().into())
    }

    /// The [`hash_data`] of the data. Pub/Sub's own base64 is hashed as it is, because decoding it would cost three times more.
    pub(crate) fn short_hash(&self) -> Result<u64, PayloadError> {
        match self {
            Self::Base64(text) if is_standard(text) => {
                Ok(stable_hash(text.strip_suffix(b"==").or(text.strip_suffix(b"=")).unwrap_or(text)))
            }
            _ => Ok(hash_data(&self.decode()?)),
        }
    }
}

/// A short hash of the data's standard base64, without padding. It is stored, so it must never change.
pub(crate) fn hash_data(data: &[u8]) -> u64 {
    let mut hash = stable_hasher();
    for piece in data.chunks(CHUNK / 4 * 3) {
        hash.write(STANDARD_NO_PAD.encode(piece).as_bytes());
    }
    hash.finish()
}

/// Whether base64 has neither JSON escapes nor the symbols of the URL-safe alphabet.
fn is_standard(text: &[u8]) -> bool {
    memchr::memchr3(b'\\', b'-', b'_', text).is_none()
}

/// Decodes the inside of a JSON string of base64, piece by piece.
fn decode(text: &[u8], mut sink: impl FnMut(&[u8])) -> Result<(), PayloadError> {
    let mut data = [0; CHUNK / 4 * 3];
    let mut emit = |symbols: &[u8], engine: &GeneralPurpose| {
        let length = engine.decode_slice(symbols, &mut data).map_err(|_| PayloadError::Base64)?;
        sink(&data[..length]);
        Ok(())
    };
    if is_standard(text) {
        let (inner, last) = text.split_at(text.len().saturating_sub(1) / CHUNK * CHUNK);
        inner.chunks(CHUNK).try_for_each(|symbols| emit(symbols, &INNER))?;
        return emit(last, &LAST);
    }
    let mut symbols = [0; CHUNK];
    let mut filled = 0;
    let mut rest = text;
    while !rest.is_empty() {
        if filled == CHUNK {
            emit(&symbols, &INNER)?;
            filled = 0;
        }
        (symbols[filled], rest) = next_symbol(rest).ok_or(PayloadError::Base64)?;
        filled += 1;
    }
    emit(&symbols[..filled], &LAST)
}

/// The next symbol, unescaped and in the standard alphabet, and the text after it.
fn next_symbol(text: &[u8]) -> Option<(u8, &[u8])> {
    let (symbol, rest) = match text {
        [b'\\', b'u', a, b, c, d, rest @ ..] => {
            let digits = [*a, *b, *c, *d];
            let code = u16::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?;
            (u8::try_from(code).ok()?, rest)
        }
        [b'\\', b'/', rest @ ..] => (b'/', rest),
        [b'\\', ..] | [] => return None,
        [symbol, rest @ ..] => (*symbol, rest),
    };
    let standard = match symbol {
        b'-' => b'+',
        b'_' => b'/',
        symbol => symbol,
    };
    Some((standard, rest))
}

#[cfg(test)]
mod tests {
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    fn base64(text: impl Into<Bytes>) -> Payload {
        Payload::Base64(text.into())
    }

    fn decoded(text: &'static str) -> Option<Bytes> {
        base64(text).decode().ok()
    }

    #[test]
    fn the_short_hash_is_that_of_the_data_in_every_spelling() {
        for length in [0, 1, 2, 3, 3071, 3072, 3073, 7000] {
            let data: Vec<u8> = (0..=u8::MAX).rev().cycle().take(length).collect();
            let text = BASE64_STANDARD.encode(&data);
            let escaped = text.replace('/', r"\/").replace('=', r"\u003d");
            for text in [text.replace('=', ""), text.replace('+', "-").replace('/', "_"), escaped, text] {
                assert_eq!(base64(text).short_hash().unwrap(), hash_data(&data), "{length}");
            }
        }
        assert_eq!(Payload::Raw("order".into()).short_hash().unwrap(), stable_hash(b"b3JkZXI"));
    }

    #[test]
    fn padding_is_optional_and_both_alphabets_are_read() {
        let bytes: &[u8] = &[0xfb, 0xff, 0xfe, 0xff];
        for text in
            ["+//+/w==", "+//+/w", "-__-_w==", "-__-_w", r"+\/\/+\/w==", r"\u002b//\u002B/w\u003d\u003d"]
        {
            assert_eq!(decoded(text).as_deref(), Some(bytes), "{text}");
        }
        assert_eq!(decoded("").as_deref(), Some(&b""[..]));
    }

    #[test]
    fn invalid_base64_is_an_error() {
        for text in
            ["e", "e===", "eA==eA==", "eA = =", r"eA\n==", r"\u00e9", r"\u", r"\", "eA\u{e9}", "\"", "===="]
        {
            assert!(decoded(text).is_none(), "{text}");
            assert!(base64(text).digest().is_err(), "{text}");
        }
        // Padding in the middle is invalid, also at the end of a chunk.
        let mut long = "A".repeat(CHUNK - 4) + "eA==";
        long.push_str("eA==");
        assert!(base64(long.clone()).decode().is_err());
        assert!(base64(long.replace('A', "_")).decode().is_err());
    }

    #[test]
    fn the_digest_is_right_at_every_length() {
        for length in (0..40).chain(3060..3090).chain(6130..6160) {
            let data: Vec<u8> = (0..length).map(|n| (n * 31 % 251) as u8).collect();
            let plain = BASE64_STANDARD.encode(&data);
            let expected: [u8; 32] = Sha256::digest(&data).into();
            for text in [plain.replace('/', r"\/"), plain.replace('+', "-"), plain.replace('=', ""), plain] {
                let payload = base64(text);
                assert_eq!(payload.decode().unwrap(), data, "{length}");
                assert_eq!(payload.digest().unwrap(), expected, "{length}");
            }
            assert_eq!(Payload::Raw(data.into()).digest().unwrap(), expected);
        }
    }
}
