//! Prints the figures of all storms as a table, and saves it for the summary of its suite.

use std::fmt;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;

use crate::storm::causes::Cause;
use crate::storm::crash_plan::{Act, Point};
use crate::storm::figures::Figures;

type Wanted = fn(&Cause) -> bool;

pub(crate) struct Table<'a>(pub(crate) &'a [Figures]);

impl Table<'_> {
    /// Writes directly to stderr, because the test runner hides what `println!` writes in tests that pass.
    pub(crate) fn show(&self, seed: u64) {
        let text = format!("\nthe crash storm, PUSHONCE_STORM_SEED={seed}\n{self}");
        std::io::stderr().write_all(text.as_bytes()).unwrap();
        let Some(report) = std::env::var_os("PUSHONCE_TEST_REPORT") else { return };
        let path = Path::new(&report).join("tables");
        let mut file = OpenOptions::new().create(true).append(true).open(path).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn row(
        &self,
        f: &mut fmt::Formatter<'_>,
        name: &str,
        figure: impl Fn(&Figures) -> String,
    ) -> fmt::Result {
        write!(f, "{name:<44}")?;
        for figures in self.0 {
            write!(f, "  {:>width$}", figure(figures), width = figures.store.len().max(10))?;
        }
        writeln!(f)
    }
}

impl fmt::Display for Table<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.row(f, "", |figures| figures.store.clone())?;
        self.row(f, "published", |figures| figures.published.to_string())?;
        self.row(f, "delivered", |figures| figures.delivered.to_string())?;
        self.row(f, "ran", |figures| figures.ran.to_string())?;
        self.row(f, "duplicates skipped", |figures| figures.answered("duplicate").to_string())?;
        self.row(f, "contention: 503, held", |figures| figures.answered("in-progress").to_string())?;
        self.row(f, "no answer", |figures| figures.answered("502").to_string())?;
        self.row(f, "unavailable: 503", |figures| figures.answered("unavailable").to_string())?;
        self.row(f, "failed: 500", |figures| figures.answered("failed").to_string())?;
        self.row(f, "uncertain", |figures| figures.answered("uncertain").to_string())?;
        self.row(f, "kills", |figures| figures.kills.to_string())?;
        self.row(f, "stops", |figures| figures.stops.to_string())?;
        self.row(f, "repeats, each explained", |figures| figures.repeated(|_| true).to_string())?;
        let causes: [(_, Wanted); 6] = [
            ("  killed at a point", |cause| matches!(cause, Cause::KilledAt(_))),
            ("  killed at any moment", |cause| *cause == Cause::Killed),
            ("  stopped, the lease lapsed", |cause| *cause == Cause::Stopped),
            ("  late, the lease lapsed", |cause| *cause == Cause::Late),
            ("  failed, or not recorded", |cause| matches!(cause, Cause::Failed | Cause::Unrecorded)),
            ("  starved during a stall", |cause| *cause == Cause::Starved),
        ];
        for (name, wanted) in causes {
            self.row(f, name, |figures| figures.repeated(wanted).to_string())?;
        }
        self.row(f, "effects dropped by their ids", |figures| figures.dropped.to_string())?;
        self.row(f, "effects per key", |figures| {
            let (least, most) = figures.effects;
            if least == most { least.to_string() } else { format!("{least} to {most}") }
        })?;
        self.row(f, "seconds", |figures| figures.seconds.to_string())?;
        self.row(f, "  of these, stalled", |figures| figures.stalled_seconds.to_string())?;
        let is_of_any =
            |point: &Point| self.0.iter().any(|figures| figures.struck.keys().any(|(at, _)| at == point));
        for point in Point::ALL.into_iter().filter(is_of_any) {
            self.row(f, &format!("at {point}: kills, stops; repeats"), |figures| {
                let struck = |act| figures.struck.get(&(point, act)).copied().unwrap_or_default();
                let (killed, stopped) = (struck(Act::Kill), struck(Act::Stop));
                let repeats = figures.repeated(|cause| *cause == Cause::KilledAt(point));
                if killed + stopped > 0 { format!("{killed}, {stopped}; {repeats}") } else { String::new() }
            })?;
        }
        Ok(())
    }
}
