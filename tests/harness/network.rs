//! A private network of bridged hosts, in which a test can drop and delay packets. Uses Linux network namespaces, so it
//! needs root, `ip`, `nsenter`, `nft` and `tc`.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdin, Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::disk::run;

/// Deletes all namespaces with the given prefix when stdin closes, which also happens if the test is killed.
const KEEPER: &str = r#"trap '' INT TERM
echo ready
read -r _
ip netns list | while read -r name _; do case $name in "$1"*) ip netns delete "$name" ;; esac; done"#;

/// Dropping the network deletes its namespaces.
#[derive(Debug)]
pub struct Network {
    prefix: String,
    host_count: u8,
    has_netem: bool,
    keeper: Option<(Child, ChildStdin)>,
}

/// A network namespace with one IP address.
#[derive(Clone, Debug)]
pub struct NetworkHost {
    pub host: String,
    namespace: String,
    has_netem: bool,
}

impl Network {
    /// Creates a network without hosts. The error explains why this machine cannot.
    pub fn new() -> Result<Network, String> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        for tool in ["ip", "nsenter", "nft", "tc"] {
            if !std::env::split_paths(&path).any(|folder| folder.join(tool).exists()) {
                return Err(format!(
                    "{tool} is not here; on Debian or Ubuntu: apt-get install iproute2 util-linux nftables"
                ));
            }
        }
        let prefix = format!("hotspare-{}-", std::process::id());
        let mut keeper = Command::new("/bin/sh")
            .args(["-c", KEEPER, "keeper", &prefix])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| error.to_string())?;
        let (watch, stdout) = (keeper.stdin.take().expect("a pipe"), keeper.stdout.take().expect("a pipe"));
        BufReader::new(stdout).read_line(&mut String::new()).map_err(|error| error.to_string())?;
        let mut network = Network { prefix, host_count: 0, has_netem: false, keeper: Some((keeper, watch)) };
        let switch = network.name("switch");
        ip(&["netns", "add", &switch])?;
        ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", "switch", "up"])?;
        let qdisc = ["-n", &switch, "qdisc", "add", "dev", "switch", "root", "netem", "delay", "1ms"];
        network.has_netem = run(Command::new("tc").args(qdisc)).is_ok();
        if network.has_netem {
            run(Command::new("tc").args(["-n", &switch, "qdisc", "delete", "dev", "switch", "root"]))?;
        }
        Ok(network)
    }

    fn name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Adds a host to the network. `name` must be unique and short enough for a Linux interface name.
    pub fn add_host(&mut self, name: &str) -> Result<NetworkHost, String> {
        self.host_count += 1;
        let (namespace, switch) = (self.name(name), self.name("switch"));
        let host = format!("10.77.0.{}", self.host_count);
        ip(&["netns", "add", &namespace])?;
        ip(&["-n", &switch, "link", "add", name, "type", "veth", "peer", "name", "net", "netns", &namespace])?;
        ip(&["-n", &switch, "link", "set", name, "master", "switch", "up"])?;
        ip(&["-n", &namespace, "address", "add", &format!("{host}/24"), "dev", "net"])?;
        ip(&["-n", &namespace, "link", "set", "net", "up"])?;
        ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
        let added = NetworkHost { host, namespace, has_netem: self.has_netem };
        added.nft("add table inet nemesis")?;
        for hook in ["input", "output"] {
            added.nft(&format!("add chain inet nemesis {hook} {{ type filter hook {hook} priority 0; }}"))?;
        }
        Ok(added)
    }

    /// Describes the delay mechanism that this kernel supports.
    pub fn delay(&self) -> &'static str {
        if self.has_netem { "each by 20 to 60 ms" } else { "by a narrow line, for the kernel has no netem" }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some((mut keeper, watch)) = self.keeper.take() {
            drop(watch);
            let _ = keeper.wait();
        }
    }
}

impl NetworkHost {
    /// The command prefix that runs a program on this host.
    pub fn prefix(&self) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net={}", self.path())]
    }

    fn path(&self) -> String {
        format!("/run/netns/{}", self.namespace)
    }

    /// Moves the calling thread and its future children into this namespace.
    pub fn enter(&self) -> Result<(), String> {
        let namespace = File::open(self.path()).map_err(|error| error.to_string())?;
        move_into_link_name_space(rustix::fd::AsFd::as_fd(&namespace), Some(LinkNameSpaceType::Network))
            .map_err(|error| error.to_string())
    }

    /// Drops all incoming packets from the other host.
    pub fn cut_from(&self, other: &NetworkHost) {
        self.nft(&format!("add rule inet nemesis input ip saddr {} drop", other.host)).expect("a rule");
    }

    /// Delays packets, and drops `lost` percent of them in both directions.
    pub fn slow(&self, lost: u32) {
        for hook in ["input", "output"] {
            let rule =
                format!("add rule inet nemesis {hook} meta oifname != \"lo\" numgen random mod 100 < {lost} drop");
            let rule = if hook == "input" { rule.replace("oifname", "iifname") } else { rule };
            self.nft(&rule).expect("a rule");
        }
        let mut tc = Command::new("tc");
        tc.args(["-n", &self.namespace, "qdisc", "add", "dev", "net", "root"]);
        if self.has_netem {
            tc.args(["netem", "delay", "40ms", "20ms"]);
        } else {
            tc.args(["tbf", "rate", "2mbit", "burst", "16kb", "latency", "100ms"]);
        }
        run(&mut tc).expect("packets can be delayed");
    }

    /// Starts to count the bytes that this host exchanges with the others.
    pub fn count_traffic(&self, name: &str, others: &[NetworkHost]) {
        let addresses = Vec::from_iter(others.iter().map(|other| other.host.as_str())).join(", ");
        self.nft(&format!("add table inet traffic; add counter inet traffic {name}")).expect("a counter");
        for (hook, field) in [("input", "saddr"), ("output", "daddr")] {
            self.nft(&format!("add chain inet traffic {hook} {{ type filter hook {hook} priority 1; }}"))
                .expect("a chain");
            self.nft(&format!("add rule inet traffic {hook} ip {field} {{ {addresses} }} counter name {name}"))
                .expect("a rule");
        }
    }

    /// Reads a counter of [`NetworkHost::count_traffic`].
    pub fn traffic_bytes(&self, name: &str) -> u64 {
        let output = self.nft_command(&format!("list counter inet traffic {name}")).output().expect("nft runs");
        let text = String::from_utf8_lossy(&output.stdout);
        let bytes = text.split_whitespace().skip_while(|word| *word != "bytes").nth(1);
        bytes.expect("a counter").parse().expect("a number")
    }

    /// Removes all packet loss and delay.
    pub fn heal(&self) {
        self.nft("flush table inet nemesis").expect("rules can be removed");
        // This fails harmlessly if no delay is configured.
        let _ = run(Command::new("tc").args(["-n", &self.namespace, "qdisc", "delete", "dev", "net", "root"]));
    }

    fn nft(&self, command: &str) -> Result<(), String> {
        run(&mut self.nft_command(command))
    }

    fn nft_command(&self, text: &str) -> Command {
        let prefix = self.prefix();
        let mut command = Command::new(&prefix[0]);
        command.args(&prefix[1..]).arg("nft").arg(text);
        command
    }
}

fn ip(arguments: &[&str]) -> Result<(), String> {
    run(Command::new("ip").args(arguments)).map_err(|error| format!("{error} (ip {})", arguments.join(" ")))
}
