//! A Prometheus server that scrapes local nodes.

use std::path::Path;
use std::{fs, io};

use super::node::LocalNode;
use super::port::Port;

/// Starts Prometheus in the new folder `dir`. `targets` are the HTTP addresses of the nodes.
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
    fs::create_dir(dir)?;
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
