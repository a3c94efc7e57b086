//! An HTTP server in the test's own process.

use std::net::SocketAddr;

use axum::Router;
use functional::client;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

/// Dropping it closes the port.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) task: AbortOnDropHandle<()>,
}

impl Server {
    pub(crate) async fn start(router: Router) -> Self {
        Self::on_port(0, router).await
    }

    pub(crate) async fn on_port(port: u16, router: Router) -> Self {
        Self::on(TcpListener::bind(client::local(port)).await.unwrap(), router)
    }

    pub(crate) fn on(listener: TcpListener, router: Router) -> Self {
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(async { axum::serve(listener, router).await.unwrap() });
        Self { address, task: AbortOnDropHandle::new(task) }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns when the server has dropped its listener.
    pub(crate) async fn stop(&mut self) {
        self.task.abort();
        assert!((&mut self.task).await.unwrap_err().is_cancelled());
    }
}
