"""The measurement of tests/bench/burst; prints one JSON object."""

import json
import re
import sys
import time
from collections.abc import Callable

import bare_client as bare
from alarms import RULE, Probe, summary
from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from nodes import Cluster
from pauses import wait_for

PARTITIONS = 4
METRICS = ("energy", "power")
SETTINGS = """
[input]
value = [{ name = "energy", pointer = "/energy" }, { name = "power", pointer = "/value" }]
[output]
emit = "final"
increase.metrics = ["energy"]
time_weighted_mean = { metrics = ["power"], hold = "30m" }
"""
# Sending and reading the fleet's records must end before the hour does.
LEAD_S, LEAD_S_PER_METER = 15, 40e-6
PROBE_GAP_S, USUAL_S, CLOSING_S_MAX = 0.1, 5, 120
WINDOWS_FINAL = re.compile(r'^hotspare_windows_final_total\{.*partition="(\d+)".*\} (\S+)$', re.MULTILINE)


def send(bootstrap: str, topic: str, meters: int, time_ms: int, value: int | None = None) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "queue.buffering.max.messages": meters})
    for meter in range(meters):
        producer.produce(topic, f'{{"device_id":"m{meter}","ts":{time_ms},"energy":{meter},"value":{value or meter}}}', f"m{meter}")
    if producer.flush(60):
        raise RuntimeError("the readings were not all sent")


def delays_while(probe: Probe, goes_on: Callable[[], bool]) -> list[float]:
    delays = []
    while goes_on():
        delays.append(probe.delay_ms())
        time.sleep(PROBE_GAP_S)
    return delays


def wrong_windows(consumer: Consumer, meters: int) -> int:
    """The number of windows that are missing, repeated or wrong."""
    missing, wrong = {(f"m{meter}", metric) for meter in range(meters) for metric in METRICS}, 0
    while records := consumer.consume(10_000, 2):
        for window in (json.loads(record.value()) for record in records if record.key().startswith(b"m")):
            name = (window["device"], window["metric"])
            wrong += name not in missing or (window["count"], window["sum"]) != (1, int(name[0][1:]))
            missing.discard(name)
    return wrong + len(missing)


def main(program: str, bootstrap: str, work: str, meters: int) -> None:
    end_s = int(time.time() + LEAD_S + LEAD_S_PER_METER * meters)
    window = f'[window]\ngrace = "1s"\nidle_close = "1s"\noffset = "{end_s % 3600}s"\n'
    cluster = Cluster(
        program, work, bootstrap, PARTITIONS, standbys=1, commit_interval_ms=None, window="1h", overrides=SETTINGS + window + RULE
    )
    bare.create_topic(int(bootstrap.rpartition(":")[2]), cluster.input, PARTITIONS, 1, {"message.timestamp.type": "LogAppendTime"})
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "windows", "enable.auto.commit": False})
    outputs = [TopicPartition(cluster.output, number, 0) for number in range(PARTITIONS)]

    def published() -> int:
        texts = [node.get("/metrics") for node in cluster.nodes]
        found = sorted((int(float(count)), partition) for text in texts for partition, count in WINDOWS_FINAL.findall(text))
        return sum({partition: count for count, partition in found}.values())

    try:
        cluster.start_nodes()
        send(bootstrap, cluster.input, meters, 1000 * (end_s - 1))
        probe = Probe(bootstrap, cluster.input, f"{cluster.name}-alarms")
        wait_for("the end of the input", 120, lambda: probe.delay_ms() < 100 and not cluster.unread())
        if time.time() > end_s - USUAL_S:
            raise RuntimeError("this machine is too slow for LEAD_S_PER_METER")
        usual = delays_while(probe, lambda: time.time() < end_s)
        wanted = len(METRICS) * meters
        closing = delays_while(probe, lambda: published() < wanted and time.time() < end_s + CLOSING_S_MAX)
        closing_s = time.time() - end_s
        probe.producer.flush()
        consumer.assign(outputs)
        result = {
            "usual_ms": summary(usual),
            "closing_ms": summary(closing),
            "closed_after_s": round(closing_s, 1),
            "failovers": sum(event["kind"] == "failover" for event in cluster.events()),
            "wrong_windows": wrong_windows(consumer, meters),
        }
    finally:
        cluster.stop()
    print(json.dumps(result))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]))
