//! Reserves TCP ports for local nodes.

use std::io;
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;

/// The ports to choose from. They lie below the ephemeral range, so that no outgoing connection takes a port while its node is
/// down. `deploy/kafka` uses ports from 20000 up.
const PORTS: Range<u16> = 10_000..20_000;
const LOOPBACK: &str = "127.0.0.1";

#[derive(Debug)]
pub struct Port {
    pub number: u16,
    host: String,
    /// The UDP port with the same number serves as a lock between processes, and leaves the TCP port free.
    _lock: Option<UdpSocket>,
}

impl Port {
    /// Uses a fixed port without reserving it. The caller must be the only user of `host`.
    pub fn at(host: &str, number: u16) -> Self {
        Self { number, host: host.to_owned(), _lock: None }
    }

    /// Reserves this loopback port until the value is dropped, if it is free.
    pub fn reserve_at(number: u16) -> Option<Self> {
        let lock = UdpSocket::bind((LOOPBACK, number)).ok()?;
        TcpListener::bind((LOOPBACK, number)).ok()?;
        Some(Self { number, host: LOOPBACK.to_owned(), _lock: Some(lock) })
    }

    /// Reserves any free loopback port.
    pub fn try_reserve() -> io::Result<Self> {
        let port = (0..1000).find_map(|_| Self::reserve_at(rand::random_range(PORTS)));
        port.ok_or_else(|| io::Error::other(format!("{LOOPBACK} has no free port in {PORTS:?}")))
    }

    /// Reserves a port for a test. Panics if no port is free.
    pub fn reserve() -> Self {
        Self::try_reserve().expect("a free port")
    }

    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.number)
    }
}
