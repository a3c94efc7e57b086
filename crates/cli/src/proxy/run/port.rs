//! Chooses the service's port, tells the service, and waits until it listens.

use std::env;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::num::NonZeroU16;
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use crate::BoxError;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const HINT_DELAY: Duration = Duration::from_secs(5);

/// Below the ephemeral ports of Linux, macOS and gVisor. The kernel could give one of those to any new socket between the
/// proxy's choice and the service's `bind`, and the proxy can't hold a TCP port in a way that lets every server bind it.
const SERVICE_PORTS: Range<u16> = 12_400..13_000;
/// A proxy locks a port by binding the UDP port this much higher. The service may need the same number for HTTP/3.
const LOCK_OFFSET: u16 = 600;

/// Returns a free port that is not the proxy's. While the returned socket is open, no other proxy chooses it.
pub(super) fn reserve(chosen: Option<NonZeroU16>, public: u16) -> Result<(u16, Option<UdpSocket>), BoxError> {
    let localhost = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    if let Some(port) = chosen.map(NonZeroU16::get) {
        if port == public {
            return Err("--service-port is the proxy's own port: set PORT to another one".into());
        }
        TcpListener::bind(localhost(port)).map_err(|error| format!("--service-port {port}: {error}"))?;
        return Ok((port, None));
    }
    let claim = |port| {
        let lock = UdpSocket::bind(localhost(port + LOCK_OFFSET)).ok()?;
        // The proxy looks for its service on several addresses, so the port must be free on all. These sockets never
        // listen, and lack `SO_REUSEADDR` because the service may lack it too.
        TcpSocket::new_v4().ok()?.bind((Ipv4Addr::UNSPECIFIED, port).into()).ok()?;
        let v6 = TcpSocket::new_v6().and_then(|socket| socket.bind((Ipv6Addr::UNSPECIFIED, port).into()));
        (!v6.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)).then_some((port, Some(lock)))
    };
    let free = SERVICE_PORTS.filter(|port| *port != public).find_map(claim);
    Ok(free.ok_or_else(|| format!("no port in {SERVICE_PORTS:?} is free: name one with --service-port"))?)
}

/// Keeps the service from taking the proxy's port, where it would be unguarded. It doesn't listen, so probes still fail.
pub(super) fn hold_public(address: SocketAddr) -> Result<TcpSocket, String> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    let held = socket.and_then(|socket| {
        // Reuse skips the connections of an earlier process. If it stayed on, Linux would let another socket bind too.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.set_reuseaddr(false).map(|()| socket)
    });
    held.map_err(|error| format!("{address} (set `PORT` for another port): {error}"))
}

/// Adds the service's command line, and the variables from which common servers take their address.
pub(super) fn configure(command: &mut Command, arguments: &[OsString], port: u16) {
    // A container's CMD has no shell to expand it.
    let expand = |argument: &OsString| {
        let word = argument.to_str().filter(|text| !text.contains(char::is_whitespace))?;
        let prefix = word.strip_suffix("$PORT").or_else(|| word.strip_suffix("${PORT}"))?;
        Some(OsString::from(format!("{prefix}{port}")))
    };
    command.args(arguments.iter().map(|argument| expand(argument).unwrap_or_else(|| argument.clone())));
    command.envs(
        ["PORT", "UVICORN_PORT", "FLASK_RUN_PORT", "LITESTAR_PORT"].map(|name| (name, port.to_string())),
    );
    // Python buffers `print` unless it writes to a terminal, so its lines would reach the logs late or never.
    let defaults = [("HOST", "127.0.0.1"), ("PYTHONUNBUFFERED", "1")];
    command.envs(defaults.into_iter().filter(|(name, _)| env::var_os(name).is_none()));
    // With only `PORT`, gunicorn listens on all interfaces. Its command line overrides this.
    let mut gunicorn = env::var_os("GUNICORN_CMD_ARGS").unwrap_or_default();
    if !gunicorn
        .to_string_lossy()
        .split_whitespace()
        .any(|word| word.starts_with("-b") || word.starts_with("--bind"))
    {
        gunicorn.push(format!(" --bind=127.0.0.1:{port}"));
        command.env("GUNICORN_CMD_ARGS", gunicorn);
    }
}

pub(super) async fn wait_for_listener(port: u16, limit: Duration) -> Result<SocketAddr, String> {
    let remedy =
        "make it listen on $PORT, which your shell must not expand, or name its port with --service-port";
    if limit > HINT_DELAY {
        if let Ok(address) = timeout(HINT_DELAY, connect(port)).await {
            return Ok(address);
        }
        tracing::warn!("the service is not listening on port {port} yet. If it has started, {remedy}");
    }
    let left = if limit > HINT_DELAY { limit - HINT_DELAY } else { limit };
    timeout(left, connect(port))
        .await
        .map_err(|_| format!("the service did not listen on port {port} within {limit:?}: {remedy}"))
}

async fn connect(port: u16) -> SocketAddr {
    let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
    let mut named = std::pin::pin!(own_addresses().fuse());
    let mut hosts = loopback.to_vec();
    loop {
        hosts.extend(named.as_mut().now_or_never().unwrap_or_default());
        for &host in &hosts {
            let address = SocketAddr::new(host, port);
            // A socket can connect to itself on an ephemeral port.
            if TcpStream::connect(address)
                .await
                .and_then(|stream| stream.local_addr())
                .is_ok_and(|own| own != address)
            {
                return address;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The addresses of `$HOSTNAME` on this machine. The standalone server of Next.js listens there.
async fn own_addresses() -> Vec<IpAddr> {
    let Ok(name) = env::var("HOSTNAME") else { return Vec::new() };
    let found = tokio::net::lookup_host((name, 0)).await.into_iter().flatten();
    found.filter(|address| UdpSocket::bind(address).is_ok()).map(|address| address.ip()).collect()
}

/// Whether the port has a listener that other machines can reach.
pub(super) fn is_exposed(port: u16) -> bool {
    if cfg!(target_os = "linux") {
        let tables =
            ["/proc/net/tcp", "/proc/net/tcp6"].map(|file| std::fs::read_to_string(file).unwrap_or_default());
        let mut listeners = tables.iter().flat_map(|table| table.lines()).filter_map(parse_listener);
        return listeners.any(|address| address.port() == port && !address.ip().to_canonical().is_loopback());
    }
    // On BSD, a reusable wildcard address conflicts only with another wildcard. This socket never listens.
    let bound = TcpSocket::new_v4().and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::UNSPECIFIED, port).into())
    });
    bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Reads a row of `/proc/net/tcp`, whose addresses are 32-bit words in the machine's byte order.
fn parse_listener(row: &str) -> Option<SocketAddr> {
    const LISTEN: &str = "0A";
    let [_, local, _, LISTEN, ..] = row.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let (host, port) = local.split_once(':')?;
    let word =
        |index: usize| Some(u32::from_str_radix(host.get(index * 8..)?.get(..8)?, 16).ok()?.to_ne_bytes());
    let host = match host.len() {
        8 => IpAddr::from(word(0)?),
        _ => IpAddr::from(<[u8; 16]>::try_from([word(0)?, word(1)?, word(2)?, word(3)?].concat()).ok()?),
    };
    Some(SocketAddr::new(host, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reserved_port_is_free_for_the_service_and_for_nobody_else() {
        let ((first, _lock), (second, _other)) = (reserve(None, 8080).unwrap(), reserve(None, 8080).unwrap());
        assert!(first != second && SERVICE_PORTS.contains(&first), "{first}, {second}");
        TcpSocket::new_v4().unwrap().bind((Ipv4Addr::LOCALHOST, first).into()).unwrap();
        UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).unwrap();
    }

    #[test]
    fn listeners_of_both_families_are_parsed() {
        for (local, state, expected) in [
            ("0100007F:1F90", "0A", Some("127.0.0.1:8080")),
            ("00000000:1F90", "0A", Some("0.0.0.0:8080")),
            ("00000000000000000000000001000000:1F90", "0A", Some("[::1]:8080")),
            ("00000000000000000000000000000000:1F90", "0A", Some("[::]:8080")),
            ("0100007F:1F90", "01", None),
        ] {
            let found = parse_listener(&format!("  0: {local} 00000000:0000 {state} 0:0"));
            assert_eq!(found.map(|address| address.to_string()).as_deref(), expected);
        }
    }
}
