"""Loses the first site after its mirror has crashed once, and judges the second by what the freezers sent."""

import json
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from nodes import Cluster
from parts import COLD, PARTITIONS, WARM, Freezers, Receivers, block, read, start_mirror
from pauses import now_ms, run, say, wait_for
from scale import Brokers

PROGRAM, WINDOW_MS = Path(sys.argv[1]), 5000
# What happens to each group of freezers after the backup.
STAYS_WARM, RECOVERS, COMES_AND_GOES, MUTED, STRICTER, WARM_IN_OUTAGE = (range(first, first + 4) for first in range(0, 24, 4))
SETTINGS = """
window = { grace = "1s" }
output = { emit = "final" }
devices = { key = "serial", columns = { limit = -15.0, maintenance = false } }
alarm = [{ name = "too-warm", raise = "value > row.limit", only = "!row.maintenance" }]
"""


def names(*groups: range) -> list[str]:
    return sorted(f"f{number}" for group in groups for number in group)


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise RuntimeError(f"{what}: found {found}, but expected {wanted}")
    say(f"as expected: {what}")


class Story:
    def __init__(self, ends: ExitStack, work: Path) -> None:
        self.ends, self.work = ends, work
        self.receivers, self.freezers = Receivers(ends, work), Freezers(ends, WARM_IN_OUTAGE.stop)
        self.first_site = ends.enter_context(ExitStack())
        self.first_kafka, self.second_kafka = Brokers(self.first_site, work), Brokers(ends, work)
        self.first, self.second = self.cluster("first", self.first_kafka), self.cluster("second", self.second_kafka)
        self.first_kafka.create_topic("readings", PARTITIONS, {"message.timestamp.type": "LogAppendTime"})
        self.mirror = start_mirror(ends, work, self.first_kafka.direct, self.second_kafka.direct)

    def cluster(self, site: str, kafka: Brokers) -> Cluster:
        urls = f'alertmanager.url = "{self.receivers.alertmanager}", webhook.url = "{self.receivers.webhook}"'
        settings = f'{SETTINGS}delivery = {{ {urls}, firing_min = "3s", resend_interval = "3s" }}'
        (self.work / site).mkdir()
        bootstrap = f"127.0.0.1:{kafka.direct}"
        cluster = Cluster(
            PROGRAM, self.work / site, bootstrap, PARTITIONS, window=f"{WINDOW_MS}ms", name="plant", topic="readings", overrides=settings
        )
        shutil.copy(cluster.nodes[0].config, self.work / f"{site}.toml")
        self.ends.callback(cluster.stop)
        return cluster

    def shell(self, script: str) -> str:
        done = run("env", "-C", self.work, "sh", "-c", f'hotspare() {{ yes | "{PROGRAM}" "$@"; }}\n{script}')
        say(f"{script.strip()}\n{done.stdout}")
        return str(done.stdout)

    def apply_table(self, numbers: range, limit: int, maintenance: str) -> None:
        (self.work / "devices.csv").write_text(
            "serial,limit,maintenance\n" + "".join(f"{name},{limit},{maintenance}\n" for name in names(numbers))
        )
        self.first.act("devices", "apply", str(self.work / "devices.csv"))

    def await_firing(self, *groups: range) -> None:
        wait_for(f"alerts for {names(*groups)}", 60, lambda: self.receivers.firing() == names(*groups))

    def await_mirror(self) -> None:
        since_ms = now_ms()
        wait_for(
            "the mirror",
            180,
            lambda: sum(it["ts"] > since_ms for it in read(self.second_kafka.direct, "readings")) > 2 * WARM_IN_OUTAGE.stop,
        )

    def prepare(self) -> None:
        self.first.start_nodes()
        self.apply_table(range(WARM_IN_OUTAGE.stop), -15, "false")
        self.freezers.connect(self.first_kafka.direct)
        self.freezers.set(range(STAYS_WARM.start, RECOVERS.stop), WARM)
        self.await_firing(STAYS_WARM, RECOVERS)
        self.await_mirror()
        self.shell("hotspare state export backups/1 --config first.toml")

    def work_on(self) -> None:
        self.freezers.set(RECOVERS, COLD)
        self.apply_table(MUTED, -15, "true")
        self.apply_table(STRICTER, -25, "false")
        self.freezers.set(range(COMES_AND_GOES.start, MUTED.stop), WARM)
        self.await_firing(STAYS_WARM, COMES_AND_GOES, STRICTER)
        self.mirror.kill()
        self.mirror = start_mirror(self.ends, self.work, self.first_kafka.direct, self.second_kafka.direct)
        self.freezers.set(COMES_AND_GOES, COLD)
        self.await_firing(STAYS_WARM, STRICTER)
        self.await_mirror()
        self.shell(block("Prepare", "sh"))
        expect("the rehearsal", json.loads((self.work / "rehearsal/report.json").read_text())["verdict"], "pass")

    def lose_site(self) -> int:
        """The last readings and the last backup are ahead of the mirror. Returns the time of the loss."""
        self.mirror.send_signal(signal.SIGTERM)
        self.mirror.wait()
        time.sleep(2)
        self.freezers.connect(None)
        self.shell("hotspare state export backups/2 --config first.toml")
        self.first.stop()
        self.first_windows = read(self.first_kafka.direct, "plant-windows")
        self.first_site.close()
        return int(now_ms())

    def take_over(self, lost_ms: int) -> None:
        self.receivers.pages.clear()
        self.freezers.connect(self.second_kafka.direct)
        self.freezers.set(WARM_IN_OUTAGE, WARM)
        time.sleep(2)
        self.freezers.set(WARM_IN_OUTAGE, COLD)
        printed = self.shell(block("On the day", "sh").replace("2026-03-01T14:05:00Z", str(lost_ms)))
        expect(
            "the choice of the backup",
            ['skipped "backups/2"' in printed, 'backup "backups/1"' in printed, "warning" in printed],
            [True, True, False],
        )
        self.second.start_nodes()
        wait_for("the pages of the outage", 60, lambda: len(self.paged("resolved")) >= len(WARM_IN_OUTAGE))
        time.sleep(15)
        self.await_firing(STAYS_WARM, STRICTER)

    def paged(self, status: str) -> list[str]:
        """The replay can raise the alarms of the stricter limit one reading apart, and so under other ids. The page says so."""
        return sorted({page["device"] for page in self.receivers.pages if page["status"] == status} - set(names(STRICTER)))

    def judge(self) -> None:
        expect("who was paged", self.paged("firing"), names(WARM_IN_OUTAGE))
        expect("the all-clears", self.paged("resolved"), names(WARM_IN_OUTAGE))
        cleared = {event["id"] for event in self.receivers.events if event["state"] == "cleared"}
        open_alarms = {event["device"] for event in self.receivers.events if event["id"] not in cleared}
        expect("the open alarms at the webhook", sorted(open_alarms), names(STAYS_WARM, STRICTER))
        self.freezers.connect(None)
        expect("the verification", self.second.verify()["verdict"], "pass")
        readings = {(it["device_id"], it["ts"]) for it in read(self.second_kafka.direct, "readings")}
        counts = Counter((device, time_ms // WINDOW_MS * WINDOW_MS) for device, time_ms in readings)
        windows = {
            (it["device"], it["window_start_ms"]): it["count"]
            for it in self.first_windows + read(self.second_kafka.direct, "plant-windows")
        }
        until_ms = max(start_ms for _, start_ms in counts) - 2 * WINDOW_MS
        wrong = {key: (windows.get(key), count) for key, count in counts.items() if key[1] < until_ms and windows.get(key) != count}
        expect(f"the wrong ones among {len(counts)} windows", wrong, {})


def main() -> None:
    work = Path(tempfile.mkdtemp(prefix="hotspare-second-site."))
    say(f"the logs are in {work}, and stay after a failure")
    with ExitStack() as ends:
        story = Story(ends, work)
        story.prepare()
        story.work_on()
        story.take_over(story.lose_site())
        story.judge()
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
