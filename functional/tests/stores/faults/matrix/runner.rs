//! Runs all cells of one store, with its server and its connections.
//!
//! A cell's text depends on which timeouts fire. So the clock is slowed whenever the test waits for the machine instead
//! of for a fault.

use pushonce::Store;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pushonce::key::IntoKey as _;
use pushonce_testing::chaos::Chaos;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet, spawn_local};
use tokio::time::timeout;

use super::batched::among_others;
use super::cell::{Activity, Cell};
use super::column::{Column, Member};
use super::faults::Fault;
use super::injector::{Injection, Injector};
use super::rows::Row;
use super::{other_process, page, steps};
use crate::clock::{slowly, slowly_while};
use crate::faults::proxy::Proxy;
use crate::faults::server::Server;
use crate::faults::site::Site;

/// The text of a cell in the table, or why it failed.
pub(crate) type CellResult = Result<&'static str, String>;
pub(crate) type At = (Row, Fault);
pub(crate) type Cells = BTreeMap<At, CellResult>;

/// How many cells run at once. Each has its own connections.
const AT_ONCE: usize = 8;

/// A cell that takes longer fails.
const LONGEST: Duration = Duration::from_secs(300);

pub(crate) struct StoreUnderTest {
    name: &'static str,
    site: Site,
    server: Option<Server>,
    traffic: Traffic,
}

/// How a cell reaches its store.
pub(crate) enum Link {
    /// Through a proxy, and perhaps among the writes of other messages.
    Wire(Arc<Proxy>, Traffic),
    /// Without a network: faults are simulated.
    InProcess(Arc<Chaos>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    Alone,
    AmongOthers,
}

impl StoreUnderTest {
    pub(crate) async fn of(name: &'static str, traffic: Traffic) -> Self {
        let (site, server) = match name {
            "memory" => (Site::memory().await, None),
            "sqlite" => (Site::sqlite().await, None),
            "fake-gcs" => (Site::fake_gcs().await, None),
            _ => {
                let server = Server::start(name).await;
                (Site::of(name, &server.url()).await, Some(server))
            }
        };
        Self { name, site, server, traffic }
    }

    pub(crate) async fn cells(mut self, test: &str) -> Cells {
        let mut cells = self.each_alone(&Fault::OF_THE_WIRE).await;
        cells.extend(match self.name {
            "memory" | "sqlite" => other_process::killed(test, self.name, &self.site).await,
            _ => self.column(Fault::Restarted, test).await,
        });
        cells.extend(match self.name {
            "memory" => self.each_alone(&[Fault::Stalled]).await,
            _ => self.column(Fault::Stalled, test).await,
        });
        cells
    }

    async fn each_alone(&self, faults: &[Fault]) -> Cells {
        let (mut made, turns) = (RunningCells::default(), Arc::new(Semaphore::new(AT_ONCE)));
        let mut cells = Vec::new();
        for fault in faults.iter().copied() {
            for row in Row::ALL.into_iter().filter(|row| page::is_made(self.name, *row, fault)) {
                let link = self.link().await;
                let cell = cell(&self.site, (row, fault), None, &link);
                let (its, turns) = (cell.clone(), turns.clone());
                made.make(&cell, async move {
                    // Cells that wait for a renewal cost nothing meanwhile.
                    let _turn = if row.is_slow() { None } else { turns.acquire().await.ok() };
                    steps::make(its).await
                });
                cells.push(Arc::downgrade(&cell));
            }
        }
        at_the_pace_of_the_server(&cells, made.cells()).await
    }

    /// Runs all cells at once, and injects a fault into their server.
    async fn column(&mut self, fault: Fault, test: &str) -> Cells {
        let (column, mut links, mut made) = (Column::of(fault), Vec::new(), RunningCells::default());
        let mut cells = Vec::new();
        for row in Row::ALL {
            let link = self.link().await;
            let cell = cell(&self.site, (row, fault), Some(column.member(row)), &link);
            made.make(&cell, steps::make(cell.clone()));
            cells.push(Arc::downgrade(&cell));
            links.push(link);
        }
        at_the_pace_of_the_server(&cells, column.prepared()).await;
        let mut lock = None;
        // Emulators lose their data in a restart, so only the connections break.
        let forgets = self.name.ends_with("-emulator") || self.name == "firestore-native";
        slowly(async {
            column.at_the_call().await;
            match (fault, &mut self.server) {
                (Fault::Restarted, Some(server)) if !forgets => server.kill(),
                (Fault::Restarted, _) => {
                    links.iter().filter_map(Link::wire).for_each(|proxy| proxy.go_down());
                }
                (_, Some(server)) => server.stop().await,
                (_, None) if self.name == "sqlite" => {
                    lock = Some(other_process::locks(test, &self.site).await);
                }
                (_, None) => links.iter().filter_map(Link::wire).for_each(|proxy| proxy.fall_silent()),
            }
        })
        .await;
        column.strike();
        // No server responds now, so the clock stands only while this process gets no CPU.
        slowly_while(|| false, column.answered()).await;
        match (fault, &mut self.server) {
            (Fault::Restarted, Some(server)) if !forgets => slowly(server.restart()).await,
            (Fault::Stalled, Some(server)) => server.go_on(),
            _ => links.iter().filter_map(Link::wire).for_each(|proxy| proxy.come_back()),
        }
        drop(lock);
        at_the_pace_of_the_server(&cells, made.cells()).await
    }

    async fn link(&self) -> Link {
        match self.name {
            "memory" | "sqlite" => Link::InProcess(Chaos::new(self.site.store())),
            _ => Link::Wire(Arc::new(self.site.proxy().await), self.traffic),
        }
    }
}

/// Slows the clock while the server owes one of these cells a response.
async fn at_the_pace_of_the_server<T>(cells: &[Weak<Cell>], work: impl Future<Output = T>) -> T {
    let awaits_server = || cells.iter().filter_map(Weak::upgrade).any(|cell| cell.awaits_server());
    slowly_while(awaits_server, work).await
}

impl Link {
    fn wire(&self) -> Option<&Arc<Proxy>> {
        match self {
            Self::Wire(proxy, _) => Some(proxy),
            Self::InProcess(_) => None,
        }
    }

    fn strike(&self, fault: Fault, member: Option<&Member>) -> Injection {
        match (self, fault, member) {
            (_, _, Some(member)) => Injection::Column(member.clone()),
            (Self::InProcess(chaos), Fault::Stalled, _) => Injection::StandsStill(chaos.clone()),
            (Self::InProcess(chaos), ..) => Injection::Fake(chaos.clone(), fault.simulated()),
            (Self::Wire(proxy, _), Fault::CutBefore, _) => Injection::CutBefore(proxy.clone()),
            (Self::Wire(proxy, _), Fault::CutAfter, _) => Injection::CutAfter(proxy.clone()),
            (Self::Wire(proxy, _), Fault::LandsLate, _) => Injection::Hold(proxy.clone()),
            (Self::Wire(proxy, _), Fault::AnswersLate, _) => Injection::HoldAnswer(proxy.clone()),
            (Self::Wire(..), ..) => unreachable!("faults of a whole server need a column"),
        }
    }
}

pub(crate) fn cell(site: &Site, (row, fault): At, member: Option<Member>, link: &Link) -> Arc<Cell> {
    let (keys, admin, proxy): (Store, Store, _) = match link {
        Link::InProcess(chaos) => (chaos.clone().into(), site.store(), None),
        Link::Wire(proxy, traffic) => {
            let admin = site.store_on_one_connection_at(&proxy.address());
            let keys = match traffic {
                Traffic::Alone => admin.clone(),
                Traffic::AmongOthers => among_others(admin.clone()),
            };
            (keys, admin, Some(proxy.clone()))
        }
    };
    // Its own consumer, so that a list has only this key.
    let name = format!("{row:?}-{fault:?}");
    let key = (&*format!("of-{name}"), &*name).into_key().expect("a key");
    let strike = link.strike(fault, member.as_ref());
    let lost = link.strike(Fault::CutAfter, None);
    let (direct, activity) = (site.store(), Activity::default());
    let store = Injector::new(keys, admin);
    Arc::new(Cell { row, fault, key, store, direct, proxy, member, lost, strike, activity })
}

/// Running cells.
#[derive(Default)]
pub(crate) struct RunningCells(JoinSet<(At, CellResult)>);

impl RunningCells {
    /// Runs a cell on its own task, so that a panic fails only this cell.
    pub(crate) fn make(&mut self, cell: &Arc<Cell>, how: impl Future<Output = &'static str> + 'static) {
        let at = (cell.row, cell.fault);
        let made = async { timeout(LONGEST, how).await.expect("the cell hangs") };
        let member = cell.member.clone();
        self.0.spawn_local(async move {
            let result = spawn_local(made).await.map_err(reason);
            if result.is_err()
                && let Some(member) = member
            {
                member.fail();
            }
            (at, result)
        });
    }

    pub(crate) async fn cells(self) -> Cells {
        self.0.join_all().await.into_iter().collect()
    }
}

fn reason(failed: JoinError) -> String {
    let panic = failed.into_panic();
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

/// The path of the SQLite file.
pub(crate) fn file(site: &Site) -> PathBuf {
    let url =
        site.variables().into_iter().find(|(name, _)| *name == "PUSHONCE_STORE").expect("a store URL").1;
    PathBuf::from(url.trim_start_matches("sqlite://"))
}
