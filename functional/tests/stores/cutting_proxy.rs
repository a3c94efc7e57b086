//! A TCP proxy that cuts, holds or delays the request that contains certain bytes.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use functional::sql::{Server, TestDb};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// What happens to the request with the chosen bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The connection breaks before the server gets it.
    Before,
    /// The server executes it, and the connection breaks before the answer.
    After,
    /// The server never gets it, and the client gets the MySQL error with which ProxySQL blocks a statement.
    RejectAsMySql,
    /// The server never gets it, and the client gets no answer.
    Hold,
    /// The server executes it, but the response is never forwarded. The connections stay open.
    Silent,
    /// The client's connection breaks, and the server gets the request after this time.
    Late(Duration),
    /// The client's connection breaks, and the server's after this time. The server never gets the request.
    LateRollback(Duration),
}

#[derive(Default)]
struct Shared {
    plan: Mutex<Option<(Cut, Vec<u8>)>>,
    connections: AtomicUsize,
    ending: Notify,
    /// The bytes that clients sent, in order.
    sent: Mutex<Vec<Vec<u8>>>,
}

/// Dropping it closes every connection.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    shared: Arc<Shared>,
    _serving: JoinSet<()>,
}

impl Proxy {
    /// Starts in front of `server` (`host:port`).
    pub(crate) async fn start(server: String) -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").await.unwrap(), server)
    }

    /// Starts in front of a database, and returns the same table through the proxy.
    pub(crate) async fn before<DB: Server>(db: &TestDb<DB>) -> (Self, TestDb<DB>) {
        let proxy = Self::start(db.server().to_string()).await;
        let through = db.at(proxy.port);
        (proxy, through)
    }

    pub(crate) fn on(listener: TcpListener, server: String) -> Self {
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared::default());
        let for_all = shared.clone();
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                for_all.connections.fetch_add(1, Ordering::SeqCst);
                let (shared, server) = (for_all.clone(), server.clone());
                connections.spawn(async move {
                    let server = TcpStream::connect(server).await.unwrap();
                    // An error just ends the connection.
                    tokio::select! {
                        _ = carry(client, server, &shared) => {}
                        () = shared.ending.notified() => {}
                    }
                });
            }
        });
        Self { port, shared, _serving: serving }
    }

    pub(crate) fn host(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Applies the cut to the next request that contains these bytes.
    pub(crate) fn cut_next(&self, cut: Cut, bytes: impl Into<Vec<u8>>) {
        *self.shared.plan.lock().unwrap() = Some((cut, bytes.into()));
    }

    /// Whether the request with these bytes has come.
    pub(crate) fn was_cut(&self) -> bool {
        self.shared.plan.lock().unwrap().is_none()
    }

    pub(crate) fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::SeqCst)
    }

    /// Breaks every open connection.
    pub(crate) fn end_all(&self) {
        self.shared.ending.notify_waiters();
    }

    /// The bytes that clients sent since the last call.
    pub(crate) fn take_sent(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut *self.shared.sent.lock().unwrap())
    }
}

async fn carry(mut client: TcpStream, mut server: TcpStream, shared: &Shared) -> std::io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut asked, mut answered) = (vec![0; 1 << 20], vec![0; 1 << 20]);
    loop {
        tokio::select! {
            read = client.read(&mut asked) => {
                let bytes = &asked[..read?];
                if bytes.is_empty() {
                    return Ok(());
                }
                shared.sent.lock().unwrap().push(bytes.to_vec());
                match take_cut(shared, bytes) {
                    None => server.write_all(bytes).await?,
                    Some(Cut::Before) => return Ok(()),
                    Some(Cut::After) => {
                        server.write_all(bytes).await?;
                        // An answer shows that the server has executed it.
                        return server.read(&mut answered).await.map(drop);
                    }
                    Some(Cut::RejectAsMySql) => {
                        let error = [&[0xff][..], &1148_u16.to_le_bytes(), b"#42000not allowed"].concat();
                        let header = [u8::try_from(error.len()).unwrap(), 0, 0, 1];
                        client.write_all(&[&header[..], &error].concat()).await?;
                    }
                    Some(Cut::Hold) => {
                        // Until the client hangs up.
                        while client.read(&mut asked).await? > 0 {}
                        return Ok(());
                    }
                    Some(Cut::Silent) => {
                        server.write_all(bytes).await?;
                        return std::future::pending().await;
                    }
                    Some(Cut::Late(delay)) => {
                        drop(client);
                        tokio::time::sleep(delay).await;
                        server.write_all(bytes).await?;
                        return server.read(&mut answered).await.map(drop);
                    }
                    Some(Cut::LateRollback(delay)) => {
                        drop(client);
                        tokio::time::sleep(delay).await;
                        return Ok(());
                    }
                }
            }
            read = server.read(&mut answered) => {
                let bytes = &answered[..read?];
                if bytes.is_empty() {
                    return Ok(());
                }
                client.write_all(bytes).await?;
            }
        }
    }
}

fn take_cut(shared: &Shared, bytes: &[u8]) -> Option<Cut> {
    let mut plan = shared.plan.lock().unwrap();
    let (_, sought) = plan.as_ref()?;
    let met = bytes.windows(sought.len()).any(|window| window == sought);
    if met { plan.take().map(|(cut, _)| cut) } else { None }
}
