//! Lets a released program write its fixture: `HOTSPARE_WRITE_FIXTURE=COMMIT tests/run releases::the_data_of_COMMIT`.
//!
//! Each release gets the parts of this story that it has features for:
//!
//! 1. The device `gone` sends once, and retention forgets it.
//! 2. The other devices open windows. `hot` exceeds the limit in its row of the device table, and the webhook gets that event.
//! 3. The node writes a checkpoint, and the state is exported.
//! 4. The webhook goes down, and `warm` raises an alarm.
//! 5. A `silent` rule is added. The node is killed after the first commit of that change.
//! 6. More readings arrive, one of them for the forgotten window of `gone`. `hot` returns to normal.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use hotspare_harness::broker::Broker;
use hotspare_harness::cluster::TestCluster;
use hotspare_harness::records::Rec;
use hotspare_harness::webhook::{Reply, Webhook};
use hotspare_harness::{WITHIN, release, wait_until};
use hotspare_os::wall_clock_ms;
use serde_json::json;

use super::{published, records, run};

pub(super) const NAME: &str = "plant";
pub(super) const WINDOW_MS: i64 = 2_000;
const RETENTION_MS: i64 = 12_000;
const TOKEN: &str = "carol-0123456789-0123456789-0123456789";

/// The broker must delete nothing, however old the fixture is.
const KEEP_ALL: [(&str, &str); 2] =
    [("log.initial.task.delay.ms", "86400000"), ("offsets.retention.check.interval.ms", "86400000")];

#[derive(Clone, Copy)]
pub(super) struct Release {
    pub(super) commit: &'static str,
    pub(super) level: u32,
}

impl Release {
    pub(super) fn has_config_apply(self) -> bool {
        self.level >= 4
    }

    pub(super) fn has_export(self) -> bool {
        self.level >= 5
    }

    pub(super) fn has_alarms(self) -> bool {
        self.level >= 6
    }

    pub(super) fn has_webhook(self) -> bool {
        self.level >= 7
    }

    fn has_device_table(self) -> bool {
        self.level >= 8
    }

    pub(super) fn settings(self) -> String {
        let mut settings = format!("[window]\nsize = '{WINDOW_MS}ms'\ngrace = '1s'\nretention = '{RETENTION_MS}ms'\n");
        if self.has_config_apply() {
            settings += "[output]\nincrease = {}\ntime_weighted_mean.hold = '5s'\npercentiles.of = [50]\n";
        }
        if self.has_device_table() {
            settings += "[devices]\nkey = 'serial'\ncolumns = { limit = 1000.0 }\n";
            settings += "[[alarm]]\nname = 'high'\nraise = 'value > row.limit'\n";
        } else if self.has_alarms() {
            settings += "[[alarm]]\nname = 'high'\nraise = 'value > 500'\n";
        }
        settings
    }

    pub(super) fn changed_settings(self) -> String {
        if self.has_alarms() {
            self.settings() + "[[alarm]]\nname = 'offline'\nsilent = '10s'\n"
        } else if self.has_config_apply() {
            self.settings().replace("grace = '1s'", "grace = '2s'")
        } else {
            self.settings()
        }
    }

    /// A cluster of one node, which is not started.
    pub(super) fn prepare<'b>(
        self,
        broker: &'b Broker,
        name: &str,
        settings: &str,
        webhook: &Webhook,
    ) -> TestCluster<'b> {
        let tokens = broker.data_dir().join("tokens");
        std::fs::write(&tokens, format!("carol admin {TOKEN}\n")).expect("a file");
        let mut config = format!(
            "cluster.name = '{name}'\ninput.topic = 'readings'\nauth.tokens_file = {tokens:?}\ncheckpoint.interval = '1s'\n\
             topics.changelog_delete_retention = '36500d'\ndrill.enabled = true\n"
        );
        if self.has_webhook() {
            config += &format!("delivery.webhook.url = {:?}", webhook.url());
        }
        let plan = TestCluster::of(broker, 1, 1).config(settings).config(&config);
        let cluster = plan.topic_setting("message.timestamp.type", "LogAppendTime").prepare();
        std::fs::write(cluster.dir().join("token"), TOKEN).expect("a file");
        cluster
    }

    /// A stored delivery position belongs to one URL, so the address is fixed. Another test run may hold it for a while.
    pub(super) fn webhook(self) -> Webhook {
        let address = format!("127.0.1.{}:9300", self.level);
        Webhook::serve_on(wait_until("the webhook's address is free", WITHIN, || TcpListener::bind(&address).ok()))
    }

    fn archive(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/releases/{}.tar.gz", self.commit))
    }

    /// Starts a broker on the fixture. Its folder also has the node's `data` and the `export`.
    pub(super) fn unpack(self) -> Broker {
        let folder = tempfile::tempdir().expect("a folder");
        let status = Command::new("tar").arg("-xzf").arg(self.archive()).current_dir(&folder).status();
        assert!(status.expect("tar runs").success());
        Broker::start_in(folder, &KEEP_ALL)
    }

    pub(super) fn write(self) {
        let program = release(self.commit).expect("the released program");
        let broker = Broker::start(&KEEP_ALL);
        let webhook = self.webhook();
        let mut cluster = self.prepare(&broker, NAME, &self.settings(), &webhook);
        let changed = self.prepare(&broker, NAME, &self.changed_settings(), &webhook);
        let succeed = |cluster: &TestCluster<'_>, arguments: &[&str]| {
            let (is_done, output) = run(cluster, &program, arguments);
            assert!(is_done, "{output}");
        };
        cluster.nodes[0] = cluster.nodes[0].run_by(&program);
        cluster.nodes[0].start_with_env(
            &[("HOTSPARE_FAILPOINTS", "after_settings_commit=kill")][..usize::from(self.has_config_apply())],
        );
        cluster.wait_until("the first commit", WITHIN, |it| it.nodes[0].is_active(0).then(|| it.progress(0).pop())?);
        if self.has_device_table() {
            let table = cluster.dir().join("devices.csv");
            std::fs::write(&table, "serial,limit\nhot,500\nwarm,500\n").expect("a file");
            succeed(&cluster, &["devices", "apply", table.to_str().expect("text"), "--wait", "60s"]);
        }

        let gone_ms = wall_clock_ms();
        send(&cluster, &[("gone", gone_ms, 7)]);
        cluster.wait_until("retention closes the window", WITHIN, |it| published(it).pop_first());

        let base_ms = wall_clock_ms() / WINDOW_MS * WINDOW_MS;
        let meters = |step: i64| ["a", "b"].map(|device| (device, base_ms + step * 500, 20 + step));
        (-6..2).for_each(|step| send(&cluster, &meters(step)));
        send(&cluster, &[("quiet", base_ms, 3), ("hot", base_ms, 900)]);
        if self.has_webhook() {
            cluster.wait_until("the event is delivered", WITHIN, |it| {
                let is_stored =
                    it.broker.group_offset(&format!("{NAME}-delivery-webhook"), &it.alarm_topic()) > Some(0);
                (webhook.events().len() == 1 && is_stored).then_some(())
            });
        }
        std::thread::sleep(Duration::from_secs(2));
        let export = broker.data_dir().join("export");
        if self.has_export() {
            succeed(&cluster, &["state", "export", export.to_str().expect("text")]);
        }

        webhook.reply(|_| Reply::Status(503));
        send(&cluster, &[("warm", base_ms + 100, 800)]);
        let end = i64::try_from(records(&cluster, &cluster.topic).len()).expect("few");
        cluster.wait_until("the input is read", WITHIN, |it| {
            it.progress(0).pop().filter(|it| it.next_input_offset.0 == end)
        });
        if self.has_config_apply() {
            let file = changed.nodes[0].config.to_str().expect("text");
            let (_, output) = run(&cluster, &program, &["config", "apply", "--config", file, "--wait", "2s"]);
            assert!(!cluster.nodes[0].is_running(), "{output}");
        } else {
            cluster.nodes[0].kill9();
        }

        let late = json!({"device": "gone", "ts": gone_ms, "value": 9, "is_late": true});
        broker.produce(&cluster.topic, &[Rec::new(0, "gone", late.to_string())]);
        (2..10).for_each(|step| send(&cluster, &meters(step)));
        send(&cluster, &[("hot", base_ms + 500, 901), ("hot", base_ms + 1_000, 1)]);
        assert!(
            wall_clock_ms() < base_ms + RETENTION_MS,
            "retention may have closed the windows; try a faster machine"
        );

        broker.stop();
        let mut tar = Command::new("tar");
        tar.args(["--owner=0", "--group=0", "--sparse", "--exclude=*index", "-czf"]).arg(self.archive());
        tar.arg("-C").arg(cluster.dir().join("hotspare-0")).arg("data").arg("-C").arg(broker.data_dir()).arg("log");
        assert!(tar.args(self.has_export().then_some("export")).status().expect("tar runs").success());
    }
}

/// Sends readings, each with its device, time and value.
fn send(cluster: &TestCluster<'_>, readings: &[(&str, i64, i64)]) {
    let record = |&(device, time_ms, value): &(&str, i64, i64)| {
        Rec::new(0, device, json!({"device": device, "ts": time_ms, "value": value}).to_string())
    };
    cluster.broker.produce(&cluster.topic, &readings.iter().map(record).collect::<Vec<_>>());
}
