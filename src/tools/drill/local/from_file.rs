//! `hotspare local`: three nodes that share a user's configuration file.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::{fs, io};

use hotspare_config::Config;
use hotspare_os::port::Port;

use super::node::{LocalNode, is_setting_variable};
use super::prometheus::start_with_shipped_rules;
use super::supervisor::{Tokens, supervise};

const SLOTS: [&str; 3] = ["node-1", "node-2", "node-3"];

#[derive(Clone, Debug)]
pub struct Options {
    pub file: PathBuf,
    /// The user's `--set` flags.
    pub sets: Vec<String>,
    /// Has a folder and a log for each node, and the tokens.
    pub dir: PathBuf,
    pub prometheus: bool,
}

/// Runs the nodes until `stop` is set. The first node keeps the HTTP port of the file, so that other commands find it.
pub fn run(config: &Config, options: &Options, stop: &AtomicBool, print: &mut dyn FnMut(String)) -> io::Result<()> {
    let port = config.http.listen.parse::<SocketAddr>().map_err(io::Error::other)?.port();
    let first = Port::at("127.0.0.1", port);
    TcpListener::bind(first.address()).map_err(|error| {
        let repair = "stop the process that uses the port, or set another one in http.listen";
        io::Error::other(format!("cannot listen on {}: {error}. Repair: {repair}", first.address()))
    })?;
    let dir = &options.dir;
    fs::create_dir_all(dir).map_err(|error| io::Error::other(format!("cannot create {}: {error}", dir.display())))?;
    let tokens = Tokens::in_folder(dir)?;
    let [second, third, peers @ ..] = reserve_ports::<5>(&dir.join("ports"))?;
    let http = [first, second, third];
    let shared = [
        format!("cluster.expected_slots={}", SLOTS.join(",")),
        format!("cluster.seeds={}", peers.each_ref().map(Port::address).join(",")),
        format!("cluster.voters={}", SLOTS.len()),
        format!("auth.tokens_file={}", tokens.for_nodes.display()),
        "drill.enabled=true".to_owned(),
        "node.shutdown_linger=0s".to_owned(),
    ];
    let program = std::env::current_exe()?.display().to_string();
    let node = |index: usize| {
        let (slot, http, peer) = (SLOTS[index], http[index].address(), peers[index].address());
        let own = [
            format!("node.slot={slot}"),
            format!("node.data_dir={}", dir.join(slot).display()),
            format!("peers.listen={peer}"),
            format!("peers.advertise={peer}"),
            format!("http.listen={http}"),
            format!("http.metrics_listen={http}"),
        ];
        let mut node = LocalNode::new(&program, slot, &options.file, &dir.join(format!("{slot}.log")), &http);
        node.command
            .extend(options.sets.iter().chain(&shared).chain(&own).flat_map(|set| ["--set".to_owned(), set.clone()]));
        node.env.extend(std::env::vars().filter(|(name, _)| is_setting_variable(name)));
        node
    };
    let mut nodes = [0, 1, 2].map(node);
    let _prometheus = options.prometheus.then(|| start_with_shipped_rules(dir, &nodes, print)).transpose()?;
    supervise(&mut nodes, config, &tokens, stop, print)
}

/// Takes the ports of the last run where they are free, because bookmarks and Prometheus know a node by its address.
fn reserve_ports<const N: usize>(file: &Path) -> io::Result<[Port; N]> {
    let saved = fs::read_to_string(file).unwrap_or_default();
    let mut saved = saved.split_whitespace().map(|number| Port::reserve_at(number.parse().ok()?));
    let ports = (0..N).map(|_| saved.next().flatten().map_or_else(Port::try_reserve, Ok));
    let ports = ports.collect::<io::Result<Vec<_>>>()?;
    fs::write(file, ports.iter().map(|port| port.number.to_string() + "\n").collect::<String>())?;
    ports.try_into().map_err(|_| io::Error::other("too few ports"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_kept_across_runs_unless_they_are_taken() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = || reserve_ports::<2>(&folder.path().join("ports")).unwrap();
        let first = reserve().map(|port| port.number);
        let [taken, free] = reserve();
        assert_eq!([taken.number, free.number], first);
        drop(free);
        let [new, kept] = reserve().map(|port| port.number);
        assert!(new != first[0] && kept == first[1], "{new} {kept} after {first:?}");
    }
}
