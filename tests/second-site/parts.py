"""What surrounds the clusters: the freezers, the receivers and the mirror."""

import json
import re
import subprocess
import threading
import urllib.request
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from nodes import WITH_US, free_ports
from pauses import now_ms, wait_for

PAGE = (Path(__file__).parents[2] / "docs/operate/losing-a-site.md").read_text()
PARTITIONS, COLD, WARM = 4, -20, -10
Json = dict[str, Any]


def block(heading: str, language: str) -> str:
    """The first code block of this language in a section of the page."""
    found: list[str] = re.findall(rf"```{language}\n(.*?)```", PAGE.split(f"## {heading}\n")[1], re.DOTALL)
    return found[0]


def spawn(ends: ExitStack, log: Path, *command: object) -> subprocess.Popen[bytes]:
    with log.open("a") as file:
        process = subprocess.Popen([*WITH_US, *map(str, command)], stdout=file, stderr=file)
    ends.callback(process.wait)
    ends.callback(process.kill)
    return process


def read(port: int, topic: str) -> list[Json]:
    """All committed records."""
    consumer = Consumer(
        {"bootstrap.servers": f"127.0.0.1:{port}", "group.id": "test", "enable.partition.eof": True, "enable.auto.commit": False}
    )
    try:
        unread, values = set(consumer.list_topics(topic, 30).topics[topic].partitions), []
        consumer.assign([TopicPartition(topic, partition, 0) for partition in unread])
        while unread:
            record = consumer.poll(30)
            if record.error():
                unread.discard(record.partition())
            else:
                values.append(json.loads(record.value()))
        return values
    finally:
        consumer.close()


class Freezers:
    """Each sends a reading every half second. While there is no Kafka, the readings wait."""

    def __init__(self, ends: ExitStack, count: int) -> None:
        self.values = [COLD] * count
        self.producer: Any = None
        self.lock, self.stopped = threading.Lock(), threading.Event()
        threading.Thread(target=self.measure, daemon=True).start()
        ends.callback(self.stopped.set)

    def connect(self, port: int | None) -> None:
        with self.lock:
            self.producer = Producer({"bootstrap.servers": f"127.0.0.1:{port}", "enable.idempotence": True}) if port else None

    def set(self, numbers: range, value: int) -> None:
        self.values[numbers.start : numbers.stop] = [value] * len(numbers)

    def measure(self) -> None:
        waiting: list[tuple[int, int, int]] = []
        while not self.stopped.wait(0.5):
            waiting += [(number, now_ms(), value) for number, value in enumerate(self.values)]
            with self.lock:
                if self.producer is not None:
                    for number, time_ms, value in waiting:
                        reading = json.dumps({"device_id": f"f{number}", "ts": time_ms, "value": value})
                        self.producer.produce("readings", reading, f"f{number}", partition=number % PARTITIONS)
                    self.producer.flush(30)
                    waiting = []


class Receivers:
    """A webhook, and an Alertmanager that notifies the same server."""

    def __init__(self, ends: ExitStack, work: Path) -> None:
        events: list[Json] = []
        pages: list[Json] = []
        self.events, self.pages = events, pages

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["content-length"])))
                events.extend([body["data"]] if "data" in body else [])
                pages.extend(alert["labels"] | {"status": alert["status"]} for alert in body.get("alerts", []))
                self.send_response_only(204)
                self.end_headers()

        ThreadingHTTPServer.request_queue_size = 128
        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        ends.callback(server.shutdown)
        self.webhook, address = f"http://127.0.0.1:{server.server_port}/", f"127.0.0.1:{free_ports(1)[0]}"
        self.alertmanager = f"http://{address}"
        route = {"receiver": "pager", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"}
        config = work / "alertmanager.yml"
        config.write_text(json.dumps({"route": route, "receivers": [{"name": "pager", "webhook_configs": [{"url": self.webhook}]}]}))
        flags = [
            f"--config.file={config}",
            f"--storage.path={work}/alertmanager",
            f"--web.listen-address={address}",
            "--cluster.listen-address=",
        ]
        spawn(ends, work / "alertmanager.log", "prometheus-alertmanager", *flags)
        wait_for("Alertmanager", 60, lambda: self.firing() == [])

    def firing(self) -> list[str]:
        """The device of each firing alert."""
        with urllib.request.urlopen(f"{self.alertmanager}/api/v2/alerts", timeout=5) as response:
            return sorted(alert["labels"]["device"] for alert in json.load(response))


def start_mirror(ends: ExitStack, work: Path, first: int, second: int) -> subprocess.Popen[bytes]:
    """Has the settings of the page, with local addresses and one copy of each topic."""
    text = block("Prepare", "properties")
    for example, port in (
        ("kafka.first.example:9092", first),
        ("kafka.second.example:9092", second),
        ("mirror.second.example:8083", free_ports(1)[0]),
    ):
        text = text.replace(example, f"127.0.0.1:{port}")
    topics = ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage."]
    (work / "mirror.properties").write_text(text + "".join(f"{topic}replication.factor = 1\n" for topic in topics))
    java = ["java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "org.apache.kafka.connect.mirror.MirrorMaker"]
    return spawn(ends, work / "mirror.log", *java, work / "mirror.properties", "--clusters", "second")
