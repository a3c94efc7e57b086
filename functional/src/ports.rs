//! Ports for the servers that tests start.

use std::net::UdpSocket;
use std::sync::Mutex;

use pushonce_core::random::number;
use tokio::net::TcpSocket;

use crate::client;

/// Above the ports that `pushonce run` gives to services. The ports end at 20,000, where those of the scripts in
/// `functional/servers` begin.
const FIRST: u16 = 13_000;
const BLOCKS: u16 = 70;
const BLOCK_SIZE: u16 = 100;

/// A port that stays free until its server starts, and while it restarts. No other test gets it, even in another
/// test program that runs at the same time.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<Vec<Block>> = Mutex::new(Vec::new());
    let mut blocks = RESERVED.lock().expect("no thread panics with the lock");
    loop {
        if let Some(port) = blocks.last_mut().and_then(|block| block.unused.find(|port| is_free(*port))) {
            return port;
        }
        let start = random_below(BLOCKS);
        let block = (0..BLOCKS).find_map(|offset| Block::reserve((start + offset) % BLOCKS));
        blocks.push(block.expect("a free block of ports"));
    }
}

/// TCP ports that belong to one process.
struct Block {
    /// A UDP socket on the first port is the lock, which the kernel releases however the process ends.
    _lock: UdpSocket,
    unused: std::vec::IntoIter<u16>,
}

impl Block {
    fn reserve(index: u16) -> Option<Self> {
        let first = FIRST + index * BLOCK_SIZE;
        let lock = UdpSocket::bind(client::local(first)).ok()?;
        let mut ports: Vec<_> = (first..first + BLOCK_SIZE).collect();
        // An emulator may still retry a push to the block's last owner, which has used only a few of its ports.
        ports.rotate_left(random_below(BLOCK_SIZE).into());
        Some(Self { _lock: lock, unused: ports.into_iter() })
    }
}

fn random_below(limit: u16) -> u16 {
    u16::try_from(number() % u64::from(limit)).expect("it fits")
}

/// The probe doesn't listen. A child that another thread forks holds the socket until its `exec`, and a listening
/// socket would keep the server from binding the port.
fn is_free(port: u16) -> bool {
    let probe = TcpSocket::new_v4().expect("a socket");
    probe.set_reuseaddr(true).and_then(|()| probe.bind(client::local(port))).is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_port_is_given_once_and_its_block_stays_reserved() {
        let ports: BTreeSet<_> = (0..250).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 250);
        for port in ports {
            assert!(Block::reserve((port - FIRST) / BLOCK_SIZE).is_none(), "{port} can be given again");
        }
    }
}
