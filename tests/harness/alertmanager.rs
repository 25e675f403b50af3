//! A real Alertmanager and the person whom it notifies.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::ports::Port;
use crate::webhook::Webhook;

const BY_RULE: &str = "route: {receiver: pager, group_by: [alertname], group_wait: 1s, group_interval: 1s}\n";

pub struct Alertmanager {
    command: Command,
    process: Child,
    address: String,
    person: Webhook,
    _port: Port,
    _folder: tempfile::TempDir,
}

impl Alertmanager {
    /// Records a skip if it is not installed.
    pub fn start() -> Option<Self> {
        Self::start_at("127.0.0.1")
    }

    pub fn start_at(host: &str) -> Option<Self> {
        Self::with_route(host, BY_RULE)
    }

    /// The route can use the receivers `pager` and `chat`.
    pub fn with_route(host: &str, route: &str) -> Option<Self> {
        let person = Webhook::start();
        let receivers = ["pager", "chat"]
            .map(|name| format!("- {{name: {name}, webhook_configs: [{{url: '{}'}}]}}\n", person.url()));
        let port = Port::reserve();
        let address = format!("{host}:{}", port.number);
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("am.yml"), format!("{route}receivers:\n{}", receivers.concat()))
            .expect("a file");
        let mut command = Command::new("prometheus-alertmanager");
        command.args(["--config.file=am.yml", "--storage.path=am", "--cluster.listen-address=", "--log.level=warn"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(&folder).stdout(Stdio::null());
        let process = command
            .spawn()
            .map_err(|_| crate::skip("Alertmanager", "prometheus-alertmanager is not installed"))
            .ok()?;
        Some(Self { command, process, address, person, _port: port, _folder: folder })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Lets it save its log of notifications.
    pub fn stop(&mut self) {
        if matches!(self.process.try_wait(), Ok(None)) {
            kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it is our child");
            self.process.wait().expect("it is our child");
        }
    }

    /// It loses all alerts.
    pub fn restart(&mut self) {
        self.stop();
        self.process = self.command.spawn().expect("it has started before");
    }

    /// The firing alerts, or `None` if it does not respond.
    pub fn alerts(&self) -> Option<Vec<Value>> {
        let mut response = ureq::get(self.url() + "/api/v2/alerts").config().proxy(None).build().call().ok()?;
        serde_json::from_reader(response.body_mut().as_reader()).ok()
    }

    /// The sorted values of one label of the firing alerts.
    pub fn firing(&self, label: &str) -> Option<Vec<String>> {
        let mut values: Vec<_> =
            self.alerts()?.iter().map(|it| it["labels"][label].as_str().unwrap_or_default().to_owned()).collect();
        values.sort_unstable();
        Some(values)
    }

    pub fn notifications(&self) -> Vec<Value> {
        self.person.events()
    }

    /// Checks that the person has got no ghost and no false all-clear, and knows exactly these ids as open. Returns all ids that have paged.
    pub fn check_notifications(&self, open: &BTreeSet<String>) -> Result<BTreeSet<String>, String> {
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        let mut paged = BTreeSet::new();
        let mut over = BTreeSet::new();
        for notification in self.notifications() {
            let firing = groups.entry(notification["groupKey"].to_string()).or_default();
            for alert in notification["alerts"].as_array().expect("a list") {
                let id = alert["labels"]["id"].as_str().unwrap_or_default().to_owned();
                if alert["status"] == "resolved" {
                    firing.remove(&id);
                    over.insert(id);
                } else if over.contains(&id) {
                    return Err(format!("an alarm has paged after its all-clear: {alert}"));
                } else {
                    firing.insert(id.clone());
                    paged.insert(id);
                }
            }
            if notification["status"] == "resolved" {
                over.append(firing);
            }
        }
        let known = BTreeSet::from_iter(groups.into_values().flatten());
        if known != *open {
            return Err(format!(
                "the person lacks the alarms {:?}, and the all-clear for {:?}",
                open - &known,
                &known - open
            ));
        }
        Ok(paged)
    }

    pub fn post(&self, alerts: &Value) {
        let request = ureq::post(self.url() + "/api/v2/alerts").config().proxy(None).build();
        request.content_type("application/json").send(alerts.to_string()).expect("Alertmanager accepts the alerts");
    }
}

impl Drop for Alertmanager {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}
