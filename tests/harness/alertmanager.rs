//! A real Alertmanager that notifies nobody.

use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::ports::Port;

pub struct Alertmanager {
    command: Command,
    process: Child,
    address: String,
    _port: Port,
    _folder: tempfile::TempDir,
}

impl Alertmanager {
    /// Records a skip if it is not installed.
    pub fn start() -> Option<Self> {
        Self::start_at("127.0.0.1")
    }

    pub fn start_at(host: &str) -> Option<Self> {
        let port = Port::reserve();
        let address = format!("{host}:{}", port.number);
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("am.yml"), "route: {receiver: none}\nreceivers: [{name: none}]")
            .expect("a file");
        let mut command = Command::new("prometheus-alertmanager");
        command.args(["--config.file=am.yml", "--storage.path=am", "--cluster.listen-address=", "--log.level=warn"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(&folder).stdout(Stdio::null());
        let process = command
            .spawn()
            .map_err(|_| crate::skip("Alertmanager", "prometheus-alertmanager is not installed"))
            .ok()?;
        Some(Self { command, process, address, _port: port, _folder: folder })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn kill(&mut self) {
        // An error means that the process has already exited.
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }

    /// It loses all alerts.
    pub fn restart(&mut self) {
        self.kill();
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

    pub fn post(&self, alerts: &Value) {
        let request = ureq::post(self.url() + "/api/v2/alerts").config().proxy(None).build();
        request.content_type("application/json").send(alerts.to_string()).expect("Alertmanager accepts the alerts");
    }
}

impl Drop for Alertmanager {
    fn drop(&mut self) {
        self.kill();
    }
}
