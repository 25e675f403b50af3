//! Keeps local nodes running, as systemd or Kubernetes would.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hotspare_api::client::{Client, ClientArgs, Format};
use hotspare_api::document::{HealthState, StatusDoc};
use hotspare_config::Config;
use hotspare_types::units::Timespan;
use rustix::process::Signal;

use super::node::LocalNode;

const TICK: Duration = Duration::from_millis(250);
/// A node that keeps failing is restarted at this interval.
const RESTART_EVERY: Duration = Duration::from_secs(1);
/// A cluster that takes longer to start has a problem that the user should see.
const QUIET_START: Duration = Duration::from_secs(10);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(40);
const LOG_LINES_SHOWN: usize = 5;

/// The files of an admin token that only this user can read.
#[derive(Clone, Debug)]
pub(crate) struct Tokens {
    /// For `auth.tokens_file`.
    pub(crate) for_nodes: PathBuf,
    /// For `--token-file`.
    pub(crate) for_user: PathBuf,
}

impl Tokens {
    /// Creates the token unless the folder has one.
    pub(crate) fn in_folder(dir: &Path) -> io::Result<Self> {
        let tokens = Self { for_nodes: dir.join("tokens"), for_user: dir.join("token") };
        let new = || format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
        let token = fs::read_to_string(&tokens.for_user).unwrap_or_else(|_| new());
        for (path, prefix) in [(&tokens.for_user, ""), (&tokens.for_nodes, "local admin ")] {
            writeln!(
                File::options().create(true).write(true).truncate(true).mode(0o600).open(path)?,
                "{prefix}{}",
                token.trim()
            )?;
        }
        Ok(tokens)
    }
}

pub(crate) fn client_args(nodes: &[LocalNode]) -> ClientArgs {
    let servers = nodes.iter().map(|node| node.http.clone()).collect();
    ClientArgs {
        servers,
        timeout: Timespan::from_ms(2000),
        token_file: None,
        ca: None,
        cluster: None,
        format: Format::Json,
    }
}

/// Starts the nodes, restarts those that exit, and shuts all down when `stop` is set. Fails if a node cannot start at all.
pub(crate) fn supervise(
    nodes: &mut [LocalNode],
    config: &Config,
    tokens: &Tokens,
    stop: &AtomicBool,
    print: &mut dyn FnMut(String),
) -> io::Result<()> {
    nodes.iter_mut().try_for_each(LocalNode::spawn)?;
    for node in &*nodes {
        print(format!("{}: status page at http://{}, log in {}", node.slot, node.http, node.log.display()));
    }
    let client = Client::new(&ClientArgs { token_file: Some(tokens.for_user.clone()), ..client_args(nodes) });
    let (start, mut is_ready, mut shown_at) = (Instant::now(), false, Instant::now());
    let mut started_at = vec![start; nodes.len()];
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(TICK);
        for (node, started_at) in nodes.iter_mut().zip(&mut started_at) {
            if node.is_running() || started_at.elapsed() < RESTART_EVERY {
                continue;
            }
            let status = node.reap();
            if !is_ready
                && start.elapsed() < QUIET_START
                && status.is_some_and(|it| it.code().is_some_and(|code| code != 0))
            {
                return Err(io::Error::other(format!(
                    "{} cannot start:\n{}",
                    node.slot,
                    node.log_tail(LOG_LINES_SHOWN)
                )));
            }
            print(format!("{} has exited ({}), restarting it", node.slot, status.unwrap_or_default()));
            node.spawn()?;
            *started_at = Instant::now();
        }
        if is_ready {
            continue;
        }
        match client.get("/v1/status").and_then(|reply| reply.document::<StatusDoc>()) {
            Ok(status)
                if status.health != HealthState::Outage
                    && (status.health == HealthState::Ok || start.elapsed() >= QUIET_START) =>
            {
                is_ready = true;
                print(format!("ready: {}", status.summary));
                print(format!("windows: hotspare outputs --follow{}", config.flag()));
                print(format!(
                    "a drill: hotspare drill run kill --token-file {}{}",
                    tokens.for_user.display(),
                    config.flag()
                ));
                print("Ctrl-C stops all nodes".to_owned());
            }
            status if shown_at.elapsed() >= QUIET_START => {
                shown_at = Instant::now();
                print(format!("waiting: {}", status.map_or_else(|error| error.to_string(), |status| status.summary)));
            }
            _ => {}
        }
    }
    shut_down(nodes);
    print("stopped all nodes".to_owned());
    Ok(())
}

/// Sends SIGTERM to all nodes, and returns their exit codes. Kills those that take too long.
pub(crate) fn shut_down(nodes: &mut [LocalNode]) -> Vec<Option<i32>> {
    for node in &mut *nodes {
        // A drill may have frozen the node.
        node.signal(Signal::CONT);
        node.signal(Signal::TERM);
    }
    let start = Instant::now();
    while nodes.iter_mut().any(LocalNode::is_running) && start.elapsed() < SHUTDOWN_TIMEOUT {
        std::thread::sleep(TICK / 10);
    }
    nodes.iter_mut().map(|node| node.reap()?.code()).collect()
}
