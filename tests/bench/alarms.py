"""The measurement of tests/bench/alarms; prints one JSON object."""

import asyncio
import json
import multiprocessing
import random
import statistics
import sys
import threading
import time
from multiprocessing.queues import Queue

import bare_client as bare
from bare_client import Api, one_topic, pack, string
from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from nodes import Cluster, free_ports
from pauses import wait_for

RATE = 2_000
WARM_UP_PROBES, PROBES, KILLS = 100, 200, 5
RULE = '[[alarm]]\nname = "high"\nraise = "value > 1e8"\n'
STORM_DEVICES = 100_000
STORM_RULE = """[[alarm]]\nname = "offline"\nsilent = "10s"\nonly = 'device.startsWith("storm")'\n"""


def serve_webhook(port: int, probes: "Queue[float]", storms: "Queue[float]") -> None:
    """Reports the arrival of each probe's event. After the storm, reports the worst delay from a deadline, in ms."""
    seen: set[str] = set()
    delays: list[float] = []

    async def receive(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while head := await reader.readuntil(b"\r\n\r\n"):
                event = json.loads(await reader.readexactly(int(head.lower().split(b"content-length:")[1].split()[0])))["data"]
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                if event["id"] in seen:
                    continue
                seen.add(event["id"])
                if event["alarm"] == "high":
                    probes.put(time.monotonic())
                    continue
                delays.append(1000 * time.time() - event["time_ms"])
                if len(delays) == STORM_DEVICES:
                    storms.put(max(delays))
        except (asyncio.IncompleteReadError, ConnectionError):
            writer.close()

    async def serve() -> None:
        await (await asyncio.start_server(receive, "127.0.0.1", port)).serve_forever()

    asyncio.run(serve())


def relay(port: int, source: str, target: str) -> None:
    """Commits one record to `target` for each record of `source`."""
    watcher, writer = bare.Watcher(port, source, [0]), bare.Successor(port, target, 0)
    (reading,) = watcher.led
    _, _, producer, epoch = writer.coordinator.ask(Api.InitProducerId, 1, string(writer.id) + pack("i", 10_000)).take("ihqh")
    who, sequence = string(writer.id) + pack("qh", producer, epoch), 0
    while True:
        wanted = one_topic(source, [pack("iqi", 0, watcher.offsets[0], 1 << 20)])
        answer = reading.ask(Api.Fetch, 4, pack("iiiib", -1, 500, 1, 1 << 20, bare.READ_COMMITTED) + wanted)
        answer.take("i")
        for _ in answer.partitions():
            answer.take("ihqq")
            if watcher.last_committed_ms(0, answer):
                writer.coordinator.ask(Api.AddPartitionsToTxn, 1, who + one_topic(target, [pack("i", 0)]))
                writer.leader.request(Api.Produce, 3, bare.produce(target, {0: bare.batch(b"bare", producer, epoch, sequence)}, writer.id))
                writer.leader.produced()
                writer.coordinator.ask(Api.EndTxn, 1, who + b"\x01")
                sequence += 1


class Probe:
    """Sends a reading that raises an alarm, and waits for the next committed record of `target`."""

    def __init__(self, bootstrap: str, source: str, target: str, arrivals: "Queue[float] | None" = None) -> None:
        self.arrivals = arrivals
        self.webhook_ms: list[float] = []
        self.source, self.count = source, 0
        self.producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0})
        self.consumer = Consumer(
            {"bootstrap.servers": bootstrap, "group.id": "probes", "enable.auto.commit": False, "isolation.level": "read_committed"}
        )
        self.consumer.assign([TopicPartition(target, 0, 0)])

    def delay_ms(self) -> float:
        self.count += 1
        device, began = f"probe-{self.count}", time.monotonic()
        self.producer.produce(self.source, json.dumps({"device_id": device, "ts": int(time.time() * 1000), "value": 1e9}), device, 0)
        record = self.consumer.poll(30)
        while record and (record.key() or b"").startswith(b"storm"):
            record = self.consumer.poll(30)
        if record is None or record.error() or record.key() not in (None, device.encode()):
            raise RuntimeError(f"the next record after {device} is {record and (record.error() or record.value())}")
        read_ms = 1000 * (time.monotonic() - began)
        if self.arrivals:
            self.webhook_ms.append(1000 * (self.arrivals.get(timeout=300) - began))
        return read_ms


def worst_across_kill(cluster: Cluster, probe: Probe) -> tuple[float, float]:
    """At the reader, and at the webhook."""
    node = cluster.node(cluster.actives()[0])
    killer = threading.Timer(0.3 + random.random() / 10, node.end)
    killer.start()
    delays, end = [], time.monotonic() + 1.5
    while time.monotonic() < end:
        delays.append(probe.delay_ms())
    killer.join()
    node.start()
    wait_for("a whole cluster", 60, cluster.is_whole)
    time.sleep(3)
    return max(delays), max(probe.webhook_ms[-len(delays) :])


def storm(probe: Probe, storms: "Queue[float]") -> dict[str, int]:
    """The worst delays at the webhook: of an offline alarm, and of a probe meanwhile."""
    for number in range(STORM_DEVICES):
        device = f"storm-{number}"
        probe.producer.produce(probe.source, json.dumps({"device_id": device, "ts": int(time.time() * 1000), "value": 1}), device)
        probe.producer.poll(0)
    probe.producer.flush()
    probe.webhook_ms.clear()
    wait_for("the storm's last event", 300, lambda: probe.delay_ms() and not storms.empty())
    return {"offline": round(storms.get()), "probe": round(max(probe.webhook_ms))}


def summary(delays: list[float]) -> dict[str, float]:
    return {"n": len(delays), "median": round(statistics.median(delays), 1), "max": round(max(delays), 1)}


def main(program: str, bootstrap: str, work: str) -> None:
    arrivals: Queue[float] = multiprocessing.Queue()
    storms: Queue[float] = multiprocessing.Queue()
    (hook,) = free_ports(1)
    multiprocessing.Process(target=serve_webhook, args=(hook, arrivals, storms), daemon=True).start()
    settings = f'[output]\nemit = "final"\n[delivery.webhook]\nurl = "http://127.0.0.1:{hook}"\n{RULE}{STORM_RULE}'
    port, cluster = (
        int(bootstrap.rpartition(":")[2]),
        Cluster(program, work, bootstrap, 4, standbys=1, commit_interval_ms=None, window="1h", overrides=settings),
    )
    for topic in ("bare-in", "bare-out"):
        bare.create_topic(port, topic, 1, 1, {"message.timestamp.type": "LogAppendTime"})
    try:
        cluster.start()
        load = cluster.generate(RATE, 1)
        multiprocessing.Process(target=relay, args=(port, "bare-in", "bare-out"), daemon=True).start()
        time.sleep(2)
        probes = {
            "hotspare": Probe(bootstrap, cluster.input, f"{cluster.name}-alarms", arrivals),
            "bare": Probe(bootstrap, "bare-in", "bare-out"),
        }
        delays: dict[str, list[float]] = {name: [] for name in probes}
        for _ in range(WARM_UP_PROBES + PROBES):
            for name, probe in probes.items():
                time.sleep(random.uniform(0.05, 0.1))
                delays[name].append(probe.delay_ms())
        delays["webhook"] = probes["hotspare"].webhook_ms.copy()
        worst = [worst_across_kill(cluster, probes["hotspare"]) for _ in range(KILLS)]
        worst_in_storm = storm(probes["hotspare"], storms)
        load.check()
        load.end()
        report = cluster.verify()
    finally:
        cluster.stop()
    figures = {name: summary(found[WARM_UP_PROBES:]) for name, found in delays.items()}
    print(
        json.dumps(
            {
                "delay_ms": figures,
                "worst_across_kill_ms": summary([read_ms for read_ms, _ in worst]),
                "webhook_worst_across_kill_ms": summary([webhook_ms for _, webhook_ms in worst]),
                "webhook_worst_in_storm_ms": worst_in_storm,
                "verify": {key: report[key] for key in ("lost", "duplicated", "wrong")},
            }
        )
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
