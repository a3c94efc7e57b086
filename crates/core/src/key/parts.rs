//! Joins several parts into one text, and splits it again.

/// What the CLI displays between the parts of a key.
pub const SEPARATOR: &str = " | ";

/// Joins parts into one text. Each part begins with its length, so that `a` + `bc` and `ab` + `c` differ. A single part
/// stays as it is.
pub fn join(parts: &[String]) -> String {
    match parts {
        [one] => one.clone(),
        _ => parts.iter().map(|part| format!("{}.{part}", part.len())).collect::<Vec<_>>().join("|"),
    }
}

/// The parts of a string that [`join`] made of at least two. `None` for any other text.
pub fn split(text: &str) -> Option<Vec<&str>> {
    let (mut parts, mut rest) = (Vec::new(), text);
    loop {
        let (length, after) = rest.split_once('.')?;
        // `join` never writes `01` or `+1`.
        let length = length.parse().ok().filter(|number: &usize| number.to_string() == length)?;
        let (part, after) = after.split_at_checked(length)?;
        parts.push(part);
        if after.is_empty() {
            return Some(parts).filter(|parts| parts.len() > 1);
        }
        rest = after.strip_prefix('|')?;
    }
}

/// The joined text that the CLI displays like this, such as `acme | po-123`. Parentheses nest.
pub fn parse_parts(shown: &str) -> String {
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (at, c) in shown.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ if depth == 0 && at >= start && shown[at..].starts_with(SEPARATOR) => {
                parts.push(&shown[start..at]);
                start = at + SEPARATOR.len();
            }
            _ => {}
        }
    }
    parts.push(&shown[start..]);
    let part = |part: &str| match part.strip_prefix('(').and_then(|part| part.strip_suffix(')')) {
        Some(nested) if parts.len() > 1 && nested.contains(SEPARATOR) => parse_parts(nested),
        _ => part.to_owned(),
    };
    join(&parts.iter().copied().map(part).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(parts: &[&str]) -> String {
        join(&parts.iter().map(|part| (*part).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn different_parts_make_different_texts() {
        assert_ne!(joined(&["a", "b/c"]), joined(&["a/b", "c"]));
        assert_ne!(joined(&["a", "bc"]), joined(&["ab", "c"]));
        assert_ne!(joined(&["1.a|1.b"]), joined(&["1.a|1", "b"]));
        assert_eq!(joined(&["a"]), "a");
    }

    #[test]
    fn joined_parts_can_be_split() {
        for parts in [["a", "b:c"], ["a:b", "c"], ["", ""], ["1.a|", "|1.b"], ["é", "."], ["a\0", "12.b"]] {
            assert_eq!(split(&joined(&parts)).as_deref(), Some(&parts[..]), "{parts:?}");
        }
        assert_eq!(split(&joined(&["a", "", "c"])), Some(vec!["a", "", "c"]));
    }

    #[test]
    fn a_text_that_was_not_joined_has_no_parts() {
        for text in
            ["", "a", "1.a", "1.a|", "1.a|1.", "1.a|2.b", "2.é", "1.é|1.a", "+1.a|1.b", "01.a|1.b", "1.a1.b"]
        {
            assert_eq!(split(text), None, "{text}");
        }
        assert_eq!(split("99999999999999999999999.a|1.b"), None);
    }
}
