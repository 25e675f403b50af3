//! A Prometheus server that scrapes local nodes.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use hotspare_os::port::Port;

use super::node::LocalNode;

const ALERT_RULES: &str = include_str!("../../../../deploy/prometheus/hotspare.yml");
const SCRAPE_INTERVAL_S: u32 = 2;

/// Starts Prometheus for the nodes, in a folder below `dir`, and prints its address. Dropping the result stops it.
pub(crate) fn start_with_shipped_rules(
    dir: &Path,
    nodes: &[LocalNode],
    print: &mut dyn FnMut(String),
) -> io::Result<(LocalNode, Port)> {
    if let Err(error) = Command::new("prometheus").arg("--version").output() {
        return Err(io::Error::other(format!(
            "cannot run prometheus: {error}. Repair: install it, or leave out --prometheus"
        )));
    }
    let (port, targets) = (Port::try_reserve()?, nodes.iter().map(|node| node.http.clone()).collect::<Vec<_>>());
    // The links of the alerts lead to the first node.
    let rules = targets.first().map_or_else(String::new, |first| ALERT_RULES.replace("localhost:7401", first));
    let server = start_prometheus(&dir.join("prometheus"), &port, &targets, &rules, SCRAPE_INTERVAL_S)?;
    print(format!("prometheus shows graphs and alerts at http://{}", port.address()));
    Ok((server, port))
}

/// Starts Prometheus in the folder `dir`. `targets` are the HTTP addresses of the nodes.
pub fn start_prometheus(
    dir: &Path,
    port: &Port,
    targets: &[String],
    rules: &str,
    interval_s: u32,
) -> io::Result<LocalNode> {
    let config = serde_json::json!({
        "global": { "scrape_interval": format!("{interval_s}s"), "evaluation_interval": format!("{interval_s}s") },
        "rule_files": ["hotspare.yml"],
        "scrape_configs": [{ "job_name": "hotspare", "static_configs": [{ "targets": targets }] }],
    });
    let file = dir.join("prometheus.yml");
    fs::create_dir_all(dir)?;
    fs::write(dir.join("hotspare.yml"), rules)?;
    fs::write(&file, format!("{config:#}"))?;
    let mut server = LocalNode::new("prometheus", "prometheus", &file, &dir.join("log"), &port.address());
    server.command = vec![
        "prometheus".to_owned(),
        format!("--config.file={}", file.display()),
        format!("--storage.tsdb.path={}", dir.join("data").display()),
        format!("--web.listen-address={}", port.address()),
    ];
    server.spawn_with_watchdog()?;
    Ok(server)
}
