//! How long a scrape takes on a node with 96 partitions and a million series: a measurement that prints its figures.

#![allow(clippy::print_stderr, reason = "figures are what it is for")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::node::Node;
use hotspare_harness::records::Rec;

const PARTITIONS: i32 = 96;
const DEVICES: usize = 250_000;
const SERIES: f64 = 1_000_000.0;
const SCRAPES: usize = 2_000;
const WITHIN: Duration = Duration::from_secs(900);
const RULES: &str = r#"
[replication]
standbys = 0
[window]
size = "1d"
[checkpoint]
interval = "1h"
[kafka.properties]
"fetch.message.max.bytes" = "262144"
[[input.value]]
name = "a"
pointer = "/a"
[[input.value]]
name = "b"
pointer = "/b"
[[input.value]]
name = "c"
pointer = "/c"
[[input.value]]
name = "d"
pointer = "/d"
"#;

/// Readings of the devices from `from` on, four values in each.
fn readings(from: usize, count: usize, turn: u32) -> Vec<Rec> {
    let record = |number: usize| {
        let number = number % DEVICES;
        let device = format!("device-{number:06}");
        let value = format!(
            r#"{{"device":"{device}","ts":{},"a":{}.25,"b":-{turn}.5,"c":{turn},"d":0.1}}"#,
            1_704_067_200 + turn,
            number % 100
        );
        Rec::new(i32::try_from(number).expect("few") % PARTITIONS, device, value)
    };
    (from..from + count).map(record).collect()
}

fn part(sorted: &[Duration], part: f64) -> Duration {
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss, reason = "an index")]
    let at = (part * sorted.len() as f64) as usize;
    sorted[at.min(sorted.len() - 1)]
}

/// Scrapes over one keep-alive connection, like Prometheus.
struct Scraper(BufReader<TcpStream>);

impl Scraper {
    fn new(node: &Node) -> Self {
        Self(BufReader::with_capacity(1 << 20, TcpStream::connect(&node.http).expect("a connection")))
    }

    /// Returns the time to the last byte, and the body.
    fn scrape(&mut self) -> (Duration, Vec<u8>) {
        let begin = Instant::now();
        self.0.get_mut().write_all(b"GET /metrics HTTP/1.1\r\nHost: n\r\n\r\n").expect("sent");
        let (mut line, mut length) = (String::new(), 0);
        while line != "\r\n" {
            line.clear();
            assert!(self.0.read_line(&mut line).expect("an answer") > 0, "the connection ended");
            let lower = line.to_ascii_lowercase();
            length =
                lower.strip_prefix("content-length:").map_or(length, |text| text.trim().parse().expect("a length"));
        }
        let mut page = vec![0; length];
        self.0.read_exact(&mut page).expect("the page");
        (begin.elapsed(), page)
    }
}

/// Scrapes repeatedly and prints the latency.
fn measure(node: &Node, what: &str) {
    let (mut scraper, mut took, mut page) = (Scraper::new(node), Vec::with_capacity(SCRAPES), Vec::new());
    for _ in 0..SCRAPES {
        let (time, found) = scraper.scrape();
        took.push(time);
        page = found;
        std::thread::sleep(Duration::from_millis(5));
    }
    let page = String::from_utf8(page).expect("text");
    let series = page.lines().filter(|line| !line.starts_with('#')).count();
    took.sort_unstable();
    eprintln!(
        "{what}: {SCRAPES} scrapes of {series} series, {} bytes: median {:?}, p90 {:?}, p99 {:?}, max {:?}",
        page.len(),
        part(&took, 0.5),
        part(&took, 0.9),
        part(&took, 0.99),
        took[took.len() - 1]
    );
}

#[test]
#[ignore = "a measurement of some minutes: cargo test --release --test with-kafka -- --ignored --nocapture scrapes_of_a_node"]
fn scrapes_of_a_node_with_96_partitions_and_a_million_series() {
    let mut cluster = TestCluster::of(Broker::shared(), 1, PARTITIONS).config(RULES).start();
    let begin = Instant::now();
    for from in (0..DEVICES).step_by(10_000) {
        cluster.broker.produce(&cluster.topic, &readings(from, 10_000, 0));
    }
    cluster.wait_until("all series are there", WITHIN, |cluster| {
        (cluster.nodes[0].metric("hotspare_state_series", "")? == SERIES).then_some(())
    });
    eprintln!("{SERIES} series after {:?}", begin.elapsed());
    let metric = |name: &str| cluster.nodes[0].metric(name, "").unwrap_or_default();
    eprintln!(
        "state_bytes {}, process_resident_memory_bytes {}",
        metric("hotspare_state_bytes"),
        metric("process_resident_memory_bytes")
    );
    measure(&cluster.nodes[0], "at rest");
    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut turn = 1;
            while !ended.load(Ordering::Relaxed) {
                cluster.broker.produce(&cluster.topic, &readings(turn as usize * 500, 500, turn));
                turn += 1;
                std::thread::sleep(Duration::from_millis(500));
            }
        });
        measure(&cluster.nodes[0], "at about 4000 readings a second");
        ended.store(true, Ordering::Relaxed);
    });
}
