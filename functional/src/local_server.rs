//! Serves a router on a free port of this machine.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::wait::{DEADLINE, until};

/// Dropping it stops the server.
#[derive(Debug)]
pub struct LocalServer {
    pub address: SocketAddr,
    serving: JoinSet<()>,
}

impl LocalServer {
    pub async fn start(app: Router) -> Self {
        Self::on_port(0, app).await
    }

    pub async fn on_port(port: u16, app: Router) -> Self {
        Self::on(TcpListener::bind(crate::client::local(port)).await.expect("a free port"), app)
    }

    pub fn on(listener: TcpListener, app: Router) -> Self {
        let address = listener.local_addr().expect("a bound address");
        let mut serving = JoinSet::new();
        serving.spawn(async { axum::serve(listener, app).await.expect("the server runs") });
        Self { address, serving }
    }

    /// The URL of this path.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns when the server has dropped its listener.
    pub async fn stop(&mut self) {
        self.serving.shutdown().await;
    }

    /// Returns when the port refuses connections. A child that another thread has just forked keeps the listener open
    /// until its `exec`, and a connection in that moment is accepted and then reset.
    pub async fn close_port(&mut self) {
        self.stop().await;
        let is_closed = async || TcpStream::connect(self.address).await.is_err();
        assert!(until(DEADLINE, Duration::from_millis(5), is_closed).await, "{} is still open", self.address);
    }
}

/// Serves a router until the test ends, and returns its address.
pub async fn serve(app: Router) -> SocketAddr {
    let mut server = LocalServer::start(app).await;
    server.serving.detach_all();
    server.address
}
