//! Logs who has tried to change what, without a key's text or an option's secret.

use pushonce::key::KeyInLogs;

use super::access::Operator;
use crate::scan::parse_key;

/// The options whose values are logged.
const PLAIN_OPTIONS: [&str; 9] = [
    "--concurrency",
    "--consumer",
    "--limit",
    "--rate",
    "--since",
    "--status",
    "--subscription",
    "--topic",
    "--until",
];
/// The other options that have a value.
const SECRET_OPTIONS: [&str; 5] = ["--error", "--set-header", "--set-query", "--skip-step", "--step"];
/// A log entry's field is limited to 16 KiB.
const WORDS_PER_ENTRY: usize = 200;

/// It comes before the command runs, so that no write goes unlogged.
pub(super) fn log_write(operator: &Operator, arguments: &[String]) {
    let Some(email) = &operator.email else { return };
    let (command, words) = describe(arguments);
    let entries: Vec<_> = words.chunks(WORDS_PER_ENTRY).map(|words| words.join(" ")).collect();
    for arguments in if entries.is_empty() { vec![String::new()] } else { entries } {
        match operator.may_write {
            true => tracing::info!(
                event = "console-write",
                operator = email,
                command,
                arguments,
                "{email} runs {command}"
            ),
            false => {
                tracing::warn!(
                    event = "console-denied",
                    operator = email,
                    command,
                    arguments,
                    "{email} may not run {command}"
                );
            }
        }
    }
}

/// The command's name, and what may be logged of its arguments.
fn describe(arguments: &[String]) -> (String, Vec<String>) {
    let is_group = arguments[0] == "tasks";
    let (name, mut rest) = arguments.split_at(if is_group { 2.min(arguments.len()) } else { 1 });
    if name[0] == "signal" {
        // Its target is the first operand, and its value must not be logged even as a hash.
        rest = &rest[..rest.iter().position(|word| !word.starts_with("--")).map_or(0, |at| at + 1)];
    }
    (name.iter().map(|word| redact_name(word)).collect::<Vec<_>>().join(" "), redact(rest, is_group))
}

/// An option may stand before the subcommand.
fn redact_name(word: &str) -> &str {
    word.split('=').next().unwrap_or_default()
}

/// With `takes_consumer`, an operand may be the consumer of those after it.
fn redact(arguments: &[String], takes_consumer: bool) -> Vec<String> {
    let (mut words, mut consumer, mut are_operands) = (Vec::new(), None, false);
    let mut arguments = arguments.iter();
    while let Some(word) = arguments.next() {
        if are_operands || !word.starts_with("--") {
            words.extend(redact_operand(word, &mut consumer));
            if !takes_consumer && let Some(bare) = consumer.take() {
                words.extend(redact_operand(bare, &mut Some("any")));
            }
            continue;
        }
        let name = redact_name(word);
        let (is_plain, is_secret) = (PLAIN_OPTIONS.contains(&name), SECRET_OPTIONS.contains(&name));
        let value = if (is_plain || is_secret) && name == word { arguments.next() } else { None };
        match value {
            _ if word == "--" => are_operands = true,
            _ if !is_plain => words.push(name.to_owned()),
            Some(value) => words.push(format!("{name}={value}")),
            None => words.push(word.clone()),
        }
    }
    words
}

/// `None` for a consumer, whose keys follow.
fn redact_operand<'a>(word: &'a str, consumer: &mut Option<&'a str>) -> Option<String> {
    let digits = word.strip_prefix("dl-").unwrap_or(word);
    let is_id = matches!(digits.len(), 32 | 36) && digits.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    let key = match *consumer {
        Some(consumer) => parse_key(&format!("{consumer}:{word}")),
        None if is_id => return Some(word.to_owned()),
        None if word.contains(':') => parse_key(word),
        None => {
            *consumer = Some(word);
            return None;
        }
    };
    Some(key.map_or_else(|| "…".to_owned(), |key| key.in_logs(KeyInLogs::Hashed).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_hashed_and_values_left_out() {
        let redact =
            |line: &str| redact(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), true).join(" ");
        let id = format!("dl-{}", "a".repeat(32));
        let options =
            format!("--rate=5 --topic t --set-header=a:pa55 --set-header a:pa55 --from-start -- {id}");
        assert_eq!(
            redact(&options),
            format!("--rate=5 --topic=t --set-header --set-header --from-start {id}")
        );
        for line in ["-- orders:po-123", "orders:po-123", "orders po-123"] {
            assert!(redact(line).starts_with("orders:#d6089526"), "{line}");
        }
        let (_, bare) = describe(&["erase", "--", "ada", "bo"].map(str::to_owned));
        assert!(bare.len() == 2 && bare.iter().all(|word| word.starts_with("any:#")), "{bare:?}");
        let (command, words) = describe(&["signal", "--", "orders:po-123", "paid", "7"].map(str::to_owned));
        assert_eq!((&*command, words.join(" ")), ("signal", redact("orders:po-123")));
    }
}
