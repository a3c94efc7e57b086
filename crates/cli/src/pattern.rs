//! Finds what errors have in common.

use pushonce::key::Key;

/// A three-digit number after one of these is a status, which tells errors apart.
const STATUS_WORDS: [&str; 5] = ["error", "http", "responded", "returned", "smtp"];

/// So is one after a word with such an ending, as in `status_code=429` or `response.status: 429`.
const STATUS_ENDINGS: [&str; 2] = ["code", "status"];

/// So is one before these, as in `502 Bad Gateway`, or before `from`.
const REASON_WORDS: [&str; 12] = [
    "Bad",
    "Client",
    "Conflict",
    "Forbidden",
    "Gateway",
    "Internal",
    "Not",
    "Payment",
    "Server",
    "Service",
    "Too",
    "Unauthorized",
];

const MAX_HEADLINE_WORDS: usize = 16;

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || "-_.@/+".contains(c)
}

/// As in `receipt_v2`, which is a name and no id.
fn is_version(part: &str) -> bool {
    part.strip_prefix(['v', 'V']).is_some_and(|number| number.len() <= 2 && number.parse::<u8>().is_ok())
}

/// The items of a batch, such as `mail/ada` and `mail/bo`, count as one step.
pub(crate) fn batch_of(step: &str) -> &str {
    step.split('/').next().filter(|batch| !batch.is_empty()).unwrap_or(step)
}

/// The first line. If that only opens indented JSON, as in a validation error, the start of the whole error.
fn headline(error: &str) -> String {
    let first = error.lines().next().unwrap_or_default();
    if !first.trim_end().ends_with(['[', '{']) {
        return first.to_owned();
    }
    error.split_whitespace().take(MAX_HEADLINE_WORDS).collect::<Vec<_>>().join(" ")
}

/// Each word, with what follows it.
fn split(headline: &str) -> impl Iterator<Item = (&str, &str)> {
    let pieces = headline.split_inclusive(|c| !is_in_word(c));
    pieces.map(|piece| piece.split_at(piece.trim_end_matches(|c| !is_in_word(c) || c == '.').len()))
}

/// The error with `*` for its key and for each word that looks like an id, a number or an email address.
pub(crate) fn pattern(error: &str, key: Option<&Key>) -> String {
    let error = &headline(error);
    let (mut pattern, mut previous, mut is_suffix) = (String::new(), "", false);
    let mut words = split(error).peekable();
    while let Some((word, rest)) = words.next() {
        let starts_status = |(next, _): &(&str, &str)| *next == "from" || REASON_WORDS.contains(next);
        let is_status = word.len() == 3
            && (STATUS_WORDS.iter().any(|known| known.eq_ignore_ascii_case(previous))
                || STATUS_ENDINGS.iter().any(|known| previous.to_ascii_lowercase().ends_with(known))
                || (matches!(word.parse(), Ok(400..600_u16))
                    && rest == " "
                    && words.peek().is_some_and(starts_status)));
        let varies = word.contains('@')
            || word
                .split(['_', '-', '.'])
                .any(|part| part.contains(|c: char| c.is_ascii_digit()) && !is_version(part))
            || (!is_suffix && key.is_some_and(|key| key.text() == word));
        pattern.push_str(if varies && !is_status { "*" } else { word });
        pattern.push_str(rest);
        is_suffix = !word.is_empty() && rest == "'";
        if !word.is_empty() {
            previous = word;
        }
    }
    pattern
}

/// The words that errors with one pattern have in common.
#[derive(Debug, Default)]
pub(crate) struct Shared(Vec<(String, String)>);

impl Shared {
    pub(crate) fn add(&mut self, error: &str) {
        let error = &headline(error);
        if self.0.is_empty() {
            self.0 = split(error).map(|(word, rest)| (word.to_owned(), rest.to_owned())).collect();
        }
        for ((shared, _), (word, _)) in self.0.iter_mut().zip(split(error)) {
            if shared != word {
                "*".clone_into(shared);
            }
        }
    }

    pub(crate) fn text(&self) -> String {
        self.0.iter().flat_map(|(word, rest)| [&**word, rest]).collect()
    }
}

/// Ignores case. A `*` in `wanted` stands for a word that the error's pattern masks.
pub(crate) fn contains(error: &str, key: Option<&Key>, wanted: &str) -> bool {
    let has = |text: &str, part: &str| text.to_lowercase().contains(&part.to_lowercase());
    let has_parts = || {
        let (error, wanted) = (headline(error).to_lowercase(), wanted.to_lowercase());
        wanted.split('*').try_fold(&*error, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    };
    let masked = pattern(error, key);
    has(error, wanted) || has(&masked, wanted) || (has(&masked, &pattern(wanted, key)) && has_parts())
}

#[cfg(test)]
mod tests {
    use pushonce::key::IntoKey as _;

    use super::*;

    #[test]
    fn only_the_words_that_differ_are_masked_and_a_filter_finds_each_error() {
        let (mut shared, errors) =
            (Shared::default(), ["no plan_v2 in po-1: 503", "no plan_v2 in po-22: 503"]);
        errors.iter().for_each(|error| shared.add(error));
        assert_eq!(shared.text(), "no plan_v2 in *: 503");
        assert!(errors.iter().all(|error| contains(error, None, &shared.text())));
        assert!(!contains("no plan_v3 in po-1: 503", None, &shared.text()));
        assert!(!contains("no plan_v2 in any order: 503", None, &shared.text()));
        assert_eq!(
            pattern("the store's file 's'", ("c", "s").into_key().ok().as_ref()),
            "the store's file '*'"
        );
    }

    #[test]
    fn ids_are_masked_and_statuses_are_kept() {
        for (error, expected) in [
            ("order po-123 has no address.", "order * has no address."),
            ("the handler returned 502 Bad Gateway", "the handler returned 502 Bad Gateway"),
            ("order 502: no stock for ada@example.com", "order *: no stock for *"),
            ("KeyError: 'email'\n  at line 7", "KeyError: 'email'"),
            (
                "ZodError: [\n  {\n    \"path\": [\"amount\"]\n  }\n]",
                r#"ZodError: [ { "path": ["amount"] } ]"#,
            ),
            ("HTTPError: 503 from https://pay.example", "HTTPError: 503 from https://pay.example"),
            ("402 Client Error: order 17 from Oslo", "402 Client Error: order * from Oslo"),
            ("status_code=429 for receipt_v2", "status_code=429 for receipt_v2"),
            ("statusCode: 401 for /v1/users/ada and v2-77", "statusCode: 401 for * and *"),
            ("größe 12 fehlt", "größe * fehlt"),
        ] {
            assert_eq!(pattern(error, None), expected);
        }
    }
}
