//! The time and the peak memory of the CLI's commands.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use functional::process::plain;
use functional::site::Site;
use pushonce::Store;
use pushonce::store::{Filter, Page};

const ROUNDS: usize = 3;

/// The arguments, the limit of the time as a multiple of a [`scan`], and the limit of the memory in MiB.
///
/// The last two read every sleeper's request, and the last keeps a row for each in order to sort them.
pub(super) const COMMANDS: [(&str, f64, u64); 6] = [
    ("show reminders:one", 0.012, 32),
    ("replay reminders:one --now --dry-run", 0.005, 21),
    ("cancel reminders:other --force", 0.005, 21),
    ("list --status waiting --limit 20", 0.014, 30),
    ("failures", 1.1, 70),
    ("list --status waiting", 1.4, 150),
];

/// The median time that the store alone needs to return all its records.
pub(super) async fn scan(store: &Store) -> Duration {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let (began, mut page) = (Instant::now(), Page { after: None, limit: 1000 });
        while let Some(next) = store.list(&Filter::default(), &page).await.unwrap().next {
            page.after = Some(next);
        }
        times.push(began.elapsed());
    }
    times.sort();
    times[ROUNDS / 2]
}

/// The median time, and the highest peak in MiB.
pub(super) async fn measure(cli: &Path, site: &Site, arguments: &str) -> (Duration, u64) {
    let (mut times, mut peak) = (Vec::new(), 0);
    for _ in 0..ROUNDS {
        let mut command = plain(cli);
        command.args(arguments.split(' ')).envs(site.variables()).stdout(Stdio::null());
        let began = Instant::now();
        let mut child = command.spawn().unwrap();
        let status = format!("/proc/{}/status", child.id().unwrap());
        let exit = loop {
            peak = peak.max(peak_mebibytes(&status).unwrap_or_default());
            if let Ok(exit) = tokio::time::timeout(Duration::from_millis(5), child.wait()).await {
                break exit.unwrap();
            }
        };
        assert!(exit.success(), "{arguments}: {exit}");
        times.push(began.elapsed());
    }
    times.sort();
    (times[ROUNDS / 2], peak)
}

fn peak_mebibytes(status: &str) -> Option<u64> {
    let status = std::fs::read_to_string(status).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.trim().trim_end_matches(" kB").parse::<u64>().ok()? >> 10)
}
