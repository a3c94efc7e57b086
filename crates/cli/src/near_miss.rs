//! Finds the key that an operator has meant, if the typed one has nothing stored.

use std::collections::BTreeSet;

use pushonce::key::Key;
use pushonce_core::__private::Mailbox;
use pushonce_core::key::{join, split};

use crate::BoxError;
use crate::actions::quote;
use crate::key_text::{display, display_text};
use crate::scan::parse_key;
use crate::store::retry;
use crate::survey::{Reach, Survey};

const MAX_SUGGESTIONS: usize = 3;

/// Asks whether another key was meant, if an existing key differs only in its spaces or separators, if a table has cut
/// this one short, or if it lacks the path of `keys_per_route`.
pub(crate) async fn find_near_miss(survey: &Survey<'_>, key: &Key) -> Result<Option<String>, BoxError> {
    let store = survey.store;
    if retry(async || store.read(key).await).await?.is_some() {
        return Ok(None);
    }
    // Only the first requests are read, so in a large inbox a typo can pass. The command then acts on the key as it was typed.
    let unfinished = &survey.unfinished(Reach::FirstPage).await?.all_keys;
    if unfinished.contains(key) {
        return Ok(None);
    }
    let sample = survey.sample(format!("{}:", key.consumer())).await?;
    let mut known = unfinished.clone();
    known.extend(sample.found.iter().filter_map(|found| parse_key(&found.key)));
    // A done key of a large store is in neither list, so try the usual slips.
    let typed = display(key);
    let text = typed.split_once(':').unwrap_or_default().1;
    for separator in ['|', ',', '/', ':', ' '] {
        let parts: Vec<_> = text
            .split(separator)
            .map(|part| part.trim().to_owned())
            .filter(|part| !part.is_empty())
            .collect();
        if let Some(other) = Key::new(key.consumer().clone(), join(&parts)).ok().filter(|_| parts.len() > 1) {
            known.extend(retry(async || store.read(&other).await).await?.map(|_| other));
        }
    }
    let start = typed.strip_suffix('…');
    let is_meant =
        |other: &String| start.map_or_else(|| is_respelling(other, &typed), |start| other.starts_with(start));
    let mut meant: Vec<_> = known
        .iter()
        .filter(|other| other.consumer() == key.consumer())
        .map(display)
        .filter(is_meant)
        .collect();
    meant.extend(known.iter().filter_map(|other| add_path(key, other)));
    meant.sort();
    meant.dedup();
    let names: Vec<_> = meant.iter().take(MAX_SUGGESTIONS).map(|other| quote(other)).collect();
    // A key that has an early signal was typed like this before, and `erase` must reach that.
    if names.is_empty() || !Mailbox::of(store, key)?.list().await?.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!("Did you mean {}?", names.join(" or "))))
}

/// The key with the other key's path, if it lacks only that part, or has it with other slashes, spaces or case.
fn add_path(key: &Key, other: &Key) -> Option<String> {
    let others = split(other.text()).filter(|_| other.consumer() == key.consumer())?;
    let route = others[0].strip_prefix('/')?;
    let mut own = split(key.text()).unwrap_or_else(|| vec![key.text()]);
    let is_route =
        |path: &str| path.trim().trim_matches('/').eq_ignore_ascii_case(route.trim_end_matches('/'));
    match own[0].split_once('|') {
        Some((path, rest)) if is_route(path) => own[0] = rest.trim(),
        Some((path, _)) if path.starts_with('/') => return None,
        None if own.len() == others.len() && own[0] != others[0] && is_route(own[0]) => {
            own = own.split_off(1);
        }
        _ => {}
    }
    let parts: Vec<_> = others[..1].iter().chain(&own).map(|part| (*part).to_owned()).collect();
    (others.len() == parts.len()).then(|| display_text(key.consumer().as_str(), &join(&parts)))
}

/// A separator may be missing or replaced, but not moved: `1 | 23` and `12 | 3` belong to different tenants.
fn is_respelling(one: &str, other: &str) -> bool {
    let ((one, one_gaps), (other, other_gaps)) = (strip_separators(one), strip_separators(other));
    one == other && (one_gaps.is_subset(&other_gaps) || other_gaps.is_subset(&one_gaps))
}

/// Also returns where the separators were.
fn strip_separators(text: &str) -> (String, BTreeSet<usize>) {
    let (mut letters, mut gaps) = (String::new(), BTreeSet::new());
    for word in text.split(|c: char| c.is_whitespace() || "|,;:/._-()".contains(c)) {
        letters.push_str(word);
        gaps.insert(letters.len());
    }
    (letters, gaps)
}
