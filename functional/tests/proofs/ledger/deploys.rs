//! The audit: its table, and random handlers under deploys that must list nothing, or must be listed.

use std::fmt::Write as _;

use pushonce_testing::support::deadline::Deadline;
use pushonce_testing::support::log::Log;

use super::script::Scripted;
use crate::simulation::rng::Rng;

const PAGE: &str = include_str!("../../../../crates/core/src/steps/audit/findings.md");

/// Each case has its runs and signals, between semicolons.
const CASES: [(&str, &str); 63] = [
    ("a step is renamed while the event sleeps", "charge @day; pay @day ship"),
    ("the same, and the run sleeps again", "charge @day; pay @day @week"),
    ("the same, and the first new run fails", "charge @day; pay @day ship!; pay @day ship"),
    ("the same, and it fails before the sleep", "charge @day; pay !; pay @day ship"),
    ("the same, and the handler declares it", "charge @day; -charge pay @day ship"),
    ("a step is renamed after a failure", "charge mail!; pay mail"),
    ("a step is renamed before a fan-out", "charge mail/1 mail/2!; pay mail/3"),
    ("the last finished step is renamed", "charge !; pay"),
    ("the same after a crash", "charge X; pay ship"),
    ("the same, and the first new run fails", "charge !; pay !; pay ship"),
    ("the last finished step is removed after a crash", "charge X; ship"),
    ("an earlier step is removed after a crash", "check charge X; charge ship"),
    ("a loop's step is renamed", "charge/3 mail!; retry/3 mail"),
    ("the same inside the loop", "charge/1 charge/2!; retry/1 retry/2"),
    ("a loop is replaced by one with other ids", "charge/1 mail!; retry/2 mail"),
    ("a loop is added", "charge/1 mail!; check/1 charge/1 mail"),
    ("a step and the failing step after it are renamed", "charge mail!; pay send"),
    ("a refund after a transient error", "charge ship!?refund; charge ship?refund"),
    ("the same, and the retry sleeps", "ship!?refund; ship?refund @day"),
    ("the same after an accepted failure", "ship~ refund @day; ship @day"),
    ("an alert after an error, declared", "-alert ship!?alert; -alert ship?alert"),
    ("a refund after a permanent failure", "#ship refund !; #ship refund"),
    ("a wait is renamed", "$paid; $payment"),
    ("the same, and the old signal comes", "$paid; send paid; $payment; $payment expire"),
    ("a wait is renamed after its signal", "$paid; send paid; $paid @day; $payment; $payment expire"),
    ("a step and the sleep after it are renamed", "charge @day; pay @trial"),
    ("a signal is mistyped", "$paid; send payed; $paid; $paid expire"),
    ("the same, and the handler declares it", "$paid; send payed; $paid; -payed $paid expire"),
    ("a rejection comes before an approval", "$approved; send rejected; send approved; $approved pay"),
    ("a rejection comes after an approval", "$approved; send approved; send rejected; $approved pay"),
    ("a signal's name ends like a round", "$ok#1; send ok#1; send paid; $ok#1 $paid"),
    ("a stray signal with a quote is declared", "$paid; send a\"b; $paid; -a\"b $paid expire"),
    ("a poll is faster than the callback", "%done; %done publish!; send done; %done publish"),
    (
        "a signal falls between two waits",
        "$paid; $paid mail!; send paid; $paid mail $paid; $paid mail $paid expire",
    ),
    (
        "the same, and it is sent again",
        "$paid; $paid mail!; send paid; $paid mail $paid; send paid; $paid mail $paid",
    ),
    ("the same after an interim wait", "%paid; %paid mail!; send paid; %paid mail $paid"),
    ("an interim wait is removed", "%paid; %paid $paid; send paid; $paid ship"),
    ("the same for a `wait_for`", "$paid; $paid $paid; send paid; $paid expire"),
    ("a signal comes after the last wait", "$paid; $paid expire!; send paid; $paid expire"),
    ("every item fails, and that is accepted", "bill/1~ bill/2~"),
    ("the same, and the handler declares it", "-bill bill/1~ bill/2~"),
    ("the same, and the wake finishes them", "bill/1~ bill/2~ @day; bill/1 bill/2 @day"),
    ("every item fails permanently", "#bill/1 #bill/2 #bill/3"),
    ("the same, and the handler declares it", "-bill #bill/1 #bill/2 #bill/3"),
    ("the same with only two items", "#bill/1 #bill/2"),
    (
        "three failures with sleeps between them",
        "#bill/3 @a; #bill/3 @a #bill/7 @b; #bill/3 @a #bill/7 @b #bill/14",
    ),
    (
        "the same with waits",
        "#bill/3 $paid; #bill/3 $paid #bill/7 $back; #bill/3 $paid #bill/7 $back #bill/14",
    ),
    ("the same with accepted failures", "bill/3~ @a; bill/3~ @a bill/7~"),
    ("every item fails after a sleep", "@a; @a #bill/1 #bill/2 #bill/3"),
    ("all items but one fail permanently", "#bill/1 #bill/2 #bill/3 bill/4"),
    ("one item fails, and that is accepted", "bill/1 bill/2~"),
    ("the retry never reaches the failed step", "charge mail!; charge"),
    ("the same, and the handler declares it", "charge mail!; -mail charge"),
    ("a failed item has left the list", "mail/1 mail/2!; mail/1"),
    ("the wake returns before its sleep", "charge @day; charge"),
    ("a step is added", "charge @day; check charge @day"),
    (
        "the same, and after a failure a sleep is added",
        "charge @day; check charge @day !; check @hour charge",
    ),
    ("a step is removed", "check charge @day; charge @day ship"),
    ("one deploy removes a step, and a later one adds one", "check @day; @day @week; log @day @week"),
    ("steps are reordered", "check charge mail!; mail charge check"),
    ("a list has changed", "mail/1 mail/2 @day; mail/2 mail/3 @day"),
    ("a step is added beside a finished outer step", "order:charge @day; log order:charge @day"),
    ("a step is removed, and an accepted one is retried", "check log~ @day; log @day"),
];

#[tokio::test(start_paused = true)]
async fn the_table_of_findings_is_current() {
    let mut table = "| case | runs | result |\n|---|---|---|\n".to_owned();
    for (name, runs) in CASES {
        let (mut event, (log, _guard)) = (Scripted::new(), Log::capture());
        for run in runs.split("; ") {
            match run.strip_prefix("send ") {
                Some(signal) => event.signal(signal).await,
                None => drop(event.run(run).await),
            }
        }
        let mut results: Vec<_> =
            event.findings().await.into_iter().map(|found| format!("**listed:** {}", found.detail)).collect();
        let lines = log.outcomes();
        assert_eq!(
            lines.iter().filter(|line| line.field("event") == "finding").count(),
            results.len(),
            "{name}"
        );
        let warnings = ["renamed-wait", "unread-signal", "abandoned-step"];
        let logged = lines.iter().map(|line| line.field("event")).filter(|event| warnings.contains(event));
        results.extend(logged.map(|event| format!("logged: `{event}`")));
        let counted =
            lines.last().filter(|line| results.is_empty() && !line.field("failed_steps").is_empty());
        results.extend(counted.map(|line| {
            format!("counted: {} failed, {} skipped", line.field("failed_steps"), line.field("skipped_steps"))
        }));
        let results = if results.is_empty() { "nothing".to_owned() } else { results.join("; ") };
        writeln!(table, "| {name} | `{runs}` | {results} |").unwrap();
    }
    assert!(PAGE.contains(&table), "`findings.md` needs this table:\n{table}");
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Deploy {
    Add,
    Remove,
    Reorder,
    ChangeLists,
}

/// A part of a handler that a deploy adds, removes or moves as a whole.
fn draw_part(rng: &mut Rng, id: usize) -> String {
    match rng.below(9) {
        0 => format!("@sleep{id}"),
        1 => format!("$wait{id}"),
        2 => format!("left{id}&right{id}"),
        3 => format!("outer{id}:inner{id}"),
        4 => format!("@nap{id}-1 poll{id}-1 @nap{id}-2 poll{id}-2"),
        5 => draw_items(rng, &format!("each{id}")),
        _ => format!("step{id}"),
    }
}

fn draw_items(rng: &mut Rng, name: &str) -> String {
    (0..4).filter(|_| rng.chance(0.6)).map(|item| format!("{name}/{item}")).collect::<Vec<_>>().join(" ")
}

fn deploy(rng: &mut Rng, parts: &mut Vec<String>, kind: Deploy, id: usize) {
    match kind {
        Deploy::Add => parts.insert(rng.below(parts.len() + 1), draw_part(rng, id)),
        Deploy::Remove if parts.len() > 1 => drop(parts.remove(rng.below(parts.len()))),
        Deploy::Remove => {}
        // A finished step that moves behind a sleep, while a new one moves ahead, can't be told from a rename at that sleep.
        Deploy::Reorder => {
            for steps in parts.split_mut(|part| part.contains(['@', '$'])).filter(|steps| !steps.is_empty()) {
                (0..steps.len()).for_each(|index| steps.swap(index, rng.below(index + 1)));
            }
        }
        Deploy::ChangeLists => {
            for part in parts.iter_mut().filter(|part| part.contains('/')) {
                *part = draw_items(rng, part.split('/').next().unwrap());
            }
        }
    }
}

/// The script, in which a step may fail, or the handler may fail or crash.
fn with_fault(rng: &mut Rng, parts: &[String]) -> String {
    let mut words: Vec<_> =
        parts.iter().flat_map(|part| part.split_whitespace()).map(str::to_owned).collect();
    let place = rng.below(words.len() + 1);
    match (rng.below(6), words.get_mut(place).filter(|word| !word.starts_with(['@', '$']))) {
        (0, _) => words.insert(place, "!".to_owned()),
        (1, _) => words.insert(place, "X".to_owned()),
        (2, Some(word)) => *word = word.replacen('&', "!&", 1),
        (3 | 4, Some(word)) => word.push('!'),
        _ => {}
    }
    words.join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_deploy_that_renames_nothing_lists_nothing() {
    for seed in 0..functional::by_suite(200, 20_000) {
        let (rng, mut event, mut runs) = (&mut Rng::new(seed), Scripted::new(), Vec::new());
        let kind = rng.pick(&[Deploy::Add, Deploy::Remove, Deploy::Reorder, Deploy::ChangeLists]);
        let mut parts: Vec<_> = (0..2 + rng.below(5)).map(|id| draw_part(rng, id)).collect();
        let deadline = Deadline::until("the event has run");
        for turn in 10.. {
            deadline.check();
            let is_early = turn < 18;
            runs.push(if is_early { with_fault(rng, &parts) } else { parts.join(" ") });
            if event.run(runs.last().unwrap()).await == "ran" {
                break;
            }
            if is_early && rng.chance(0.5) {
                deploy(rng, &mut parts, kind, turn);
            }
        }
        // The step at which such a run has ended may be renamed or removed, and nothing tells which.
        let is_unclear =
            |word: &str| ["!", "X"].contains(&word) || (word.contains('/') && word.ends_with('!'));
        let may_list = matches!(kind, Deploy::Add | Deploy::Remove)
            && runs.iter().any(|run| run.split(' ').any(is_unclear));
        let mut findings = event.findings().await;
        findings.retain(|finding| !(may_list && finding.detail.contains("If the step was renamed")));
        // A failed step that a deploy drops has never done its work.
        let may_drop = matches!(kind, Deploy::Remove | Deploy::ChangeLists);
        findings.retain(|finding| !(may_drop && finding.detail.contains("succeeded without")));
        assert_eq!(findings, [], "seed {seed}, {kind:?}: {runs:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_renamed_during_a_sleep_is_listed_once() {
    for seed in 0..functional::by_suite(100, 10_000) {
        let (rng, mut event, mut runs) = (&mut Rng::new(seed), Scripted::new(), Vec::new());
        let mut parts: Vec<_> = (0..rng.below(5)).map(|id| draw_part(rng, id)).collect();
        parts.insert(rng.below(parts.len() + 1), "charge".to_owned());
        let place = parts.iter().position(|part| part == "charge").unwrap();
        parts.insert(place + 1, "@day".to_owned());
        let waits = parts[..=place + 1].concat().matches(['@', '$']).count();
        for _ in 0..waits {
            assert_eq!(event.run(&parts.join(" ")).await, "waiting");
        }
        parts[place] = "pay".to_owned();
        let deadline = Deadline::until("the event has run");
        for turn in 0.. {
            deadline.check();
            runs.push(if turn < 5 { with_fault(rng, &parts) } else { parts.join(" ") });
            if event.run(runs.last().unwrap()).await == "ran" {
                break;
            }
        }
        let findings = event.findings().await;
        let steps: Vec<_> = findings.iter().map(|finding| &finding.step).collect();
        assert_eq!(steps, ["charge"], "seed {seed}: {runs:#?}");
    }
}
