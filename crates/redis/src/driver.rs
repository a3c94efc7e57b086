//! One type for the driver's connections to a server and to a cluster.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::io::tcp::TcpSettings;
use redis::io::tcp::socket2::TcpKeepalive;
use redis::{AsyncConnectionConfig, Cmd, ConnectionInfo, FromRedisValue, RedisResult, TlsCertificates};

use super::plaintext::Probe;

/// How often an idle connection is probed, because a frozen instance or a dropped NAT entry doesn't close it.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// How often the driver may send a request to a cluster again. This is enough for a slot that moves twice. The driver
/// also repeats a request that got no response. If both copies run, the second finds its condition false.
const MAX_REDIRECTS: u32 = 3;
/// The shortest pause before a repeat, in milliseconds.
const REDIRECT_DELAY_MS: u64 = 50;

/// A server or a cluster, and how to connect to it.
pub(super) enum Server {
    One { client: redis::Client, config: AsyncConnectionConfig, probe: Box<Probe> },
    Cluster(ClusterClient, Box<Probe>),
}

#[derive(Clone)]
pub(super) enum Connection {
    One(MultiplexedConnection),
    Cluster(ClusterConnection),
}

impl Server {
    pub(super) fn one(
        node: ConnectionInfo,
        certificates: Option<TlsCertificates>,
        timeout: Duration,
    ) -> RedisResult<Self> {
        let probe = Box::new(Probe::new(Some(&node), connect_timeout(timeout) / 2));
        let node = node.set_tcp_settings(tcp(timeout));
        let client = match certificates {
            Some(certificates) => redis::Client::build_with_tls(node, certificates)?,
            None => redis::Client::open(node)?,
        };
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(connect_timeout(timeout)))
            .set_response_timeout(Some(timeout));
        Ok(Self::One { client, config, probe })
    }

    pub(super) fn cluster(
        nodes: Vec<ConnectionInfo>,
        certificates: Option<TlsCertificates>,
        timeout: Duration,
    ) -> RedisResult<Self> {
        let probe = Box::new(Probe::new(nodes.first(), connect_timeout(timeout) / 2));
        let mut builder = ClusterClient::builder(nodes)
            .connection_timeout(connect_timeout(timeout))
            .response_timeout(timeout)
            .retries(MAX_REDIRECTS)
            .min_retry_wait(REDIRECT_DELAY_MS)
            .max_retry_wait(2 * REDIRECT_DELAY_MS)
            .tcp_settings(tcp(timeout));
        if let Some(certificates) = certificates {
            builder = builder.certs(certificates);
        }
        builder.build().map(|client| Self::Cluster(client, probe))
    }

    pub(super) async fn dial(&self) -> RedisResult<Connection> {
        let (Self::One { probe, .. } | Self::Cluster(_, probe)) = self;
        let dialled = match self {
            Self::One { client, config, .. } => {
                client.get_multiplexed_async_connection_with_config(config).await.map(Connection::One)
            }
            Self::Cluster(client, _) => client.get_async_connection().await.map(Connection::Cluster),
        };
        match dialled {
            Ok(connection) => Ok(connection),
            // Boxed, because the future of every call would grow by it.
            Err(error) => Err(Box::pin(probe.explain(error)).await),
        }
    }
}

/// Sends small packets at once, and detects a peer that has vanished. The driver of a cluster doesn't detect that.
fn tcp(timeout: Duration) -> TcpSettings {
    let settings = TcpSettings::default()
        .set_nodelay(true)
        .set_keepalive(TcpKeepalive::new().with_time(KEEP_ALIVE_INTERVAL));
    #[cfg(target_os = "linux")]
    let settings = settings.set_user_timeout(timeout);
    settings
}

/// How long one node may take to connect: half of a call, so that there is time left for the request.
fn connect_timeout(timeout: Duration) -> Duration {
    timeout / 2
}

impl Connection {
    pub(super) async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> RedisResult<T> {
        match self {
            Self::One(one) => command.query_async(one).await,
            Self::Cluster(cluster) => command.query_async(cluster).await,
        }
    }
}
