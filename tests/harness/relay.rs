//! A relay between clients and a plaintext listener. It records the requests, and can lose them or slow down the responses.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

/// A response leaves in this many parts while it is slowed down.
const PARTS: u32 = 20;

#[derive(Debug)]
pub struct Request {
    /// Numbers the connections from 0.
    pub connection: usize,
    /// The request's bytes, starting with the API key.
    pub bytes: Vec<u8>,
    pub sent_at: Instant,
    /// When the client got the whole response.
    pub answered_at: Option<Instant>,
}

impl Request {
    pub fn api_key(&self) -> i16 {
        i16::from_be_bytes([self.bytes[0], self.bytes[1]])
    }
}

#[derive(Debug, Default)]
pub struct Traffic {
    pub requests: Vec<Request>,
    pub open_connections: usize,
    /// Added to each round trip. Pipelined requests are delayed together.
    pub delay: Duration,
    /// A response with at least this many bytes takes this long to pass.
    pub slow: Option<(usize, Duration)>,
    /// A connection falls silent at the first request for which this is true.
    pub loses: Option<fn(&Request) -> bool>,
}

#[derive(Clone, Debug, Default)]
pub struct Relay(Arc<Mutex<Traffic>>);

impl Relay {
    /// Passes the connections to `port` on to `target`, both on loopback, until the process ends.
    pub fn start(port: u16, target: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("the relay's port is free");
        let relay = Self::default();
        let this = relay.clone();
        thread::spawn(move || {
            for (number, client) in listener.incoming().flatten().enumerate() {
                let this = this.clone();
                thread::spawn(move || this.serve(number, &client, &TcpStream::connect(("127.0.0.1", target))?));
            }
        });
        relay
    }

    pub fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.0.lock().expect("no thread of the relay has panicked")
    }

    fn serve(&self, number: usize, client: &TcpStream, broker: &TcpStream) -> io::Result<()> {
        client.set_nodelay(true).and(broker.set_nodelay(true))?;
        self.traffic().open_connections += 1;
        let close = |_| [client, broker].into_iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        let (sent, in_flight) = channel();
        thread::scope(|scope| {
            scope.spawn(move || close(self.pass_requests(number, client, broker, &sent)));
            close(self.pass_responses(broker, client, &in_flight));
        });
        self.traffic().open_connections -= 1;
        Ok(())
    }

    fn pass_requests(
        &self,
        connection: usize,
        mut from: &TcpStream,
        mut to: &TcpStream,
        sent: &Sender<usize>,
    ) -> io::Result<()> {
        loop {
            let frame = read_frame(from)?;
            let mut traffic = self.traffic();
            let request =
                Request { connection, bytes: frame[4..].to_vec(), sent_at: Instant::now(), answered_at: None };
            if traffic.loses.is_some_and(|loses| loses(&request)) {
                drop(traffic);
                return io::copy(&mut from, &mut io::sink()).map(drop);
            }
            sent.send(traffic.requests.len()).map_err(io::Error::other)?;
            traffic.requests.push(request);
            drop(traffic);
            to.write_all(&frame)?;
        }
    }

    fn pass_responses(&self, from: &TcpStream, mut to: &TcpStream, in_flight: &Receiver<usize>) -> io::Result<()> {
        loop {
            let frame = read_frame(from)?;
            let index = in_flight.recv().map_err(io::Error::other)?;
            let traffic = self.traffic();
            let (due_at, slow) = (traffic.requests[index].sent_at + traffic.delay, traffic.slow);
            drop(traffic);
            thread::sleep(due_at.saturating_duration_since(Instant::now()));
            let (time, parts) =
                slow.filter(|(bytes, _)| frame.len() >= *bytes).map_or((Duration::ZERO, 1), |it| (it.1, PARTS));
            for part in frame.chunks(frame.len().div_ceil(parts as usize)) {
                thread::sleep(time / parts);
                self.traffic().requests[index].answered_at = Some(Instant::now());
                to.write_all(part)?;
            }
        }
    }
}

/// Reads one request or response, with its length prefix.
fn read_frame(mut from: &TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(4 + u32::from_be_bytes(length) as usize, 0);
    from.read_exact(&mut frame[4..])?;
    Ok(frame)
}
