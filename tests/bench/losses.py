"""The cases of tests/bench/losses."""

import argparse
import json
import signal
import tempfile
import time
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

from bare_client import Api, Watcher, batch, connect, metadata, produce
from confluent_kafka import Producer  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient  # type: ignore[import-not-found]
from hotspare import partition_total
from nodes import Cluster, toml_value
from pauses import now_ms, run, say, wait_for
from ratios import FIRST_MS, fleet, for_each_program
from scale import ALARMS, Brokers, Row, Turn, main

PARTITIONS = 12
METERS, STEP_MS = 100_000, 900_000
BACKED_UP, MIRRORED = 4 * METERS, 28 * METERS
# An alarm is committed at once. Other readings wait for the commit interval.
PROBE = '[[alarm]]\nname = "probe"\nraise = "value == -1e9"\n'


def are_in_sync(brokers: Brokers) -> bool:
    topics = AdminClient({"bootstrap.servers": f"127.0.0.1:{brokers.direct}", "log_level": 0}).list_topics(timeout=30).topics
    return all(len(partition.isrs) == brokers.count for topic in topics.values() for partition in topic.partitions.values())


def send_to_each_partition(port: int, topic: str) -> bool:
    """The load's producer waits for a frozen broker for longer than Kafka does."""
    for connection, led in connect(port, topic, range(PARTITIONS)).items():
        readings = {p: batch(json.dumps({"device_id": f"probe-{p}-{now_ms()}", "ts": now_ms(), "value": -1e9}).encode()) for p in led}
        with connection:
            connection.request(Api.Produce, 3, produce(topic, readings))
            connection.produced()
    return True


def lose_zone(turn: Turn, zone: int, fault: signal.Signals) -> str:
    """Returns the seconds until Kafka has dropped the broker, and until each partition has committed after that."""
    brokers, cluster = turn.brokers, turn.cluster
    node, broker, witness = cluster.nodes[zone], brokers.processes[zone], brokers.ports[zone - 1]
    watchers: list[Watcher] = []

    def watch() -> bool:
        watchers.append(Watcher(witness, f"{cluster.name}-changelog", range(PARTITIONS)))
        return True

    began = time.monotonic()
    broker.send_signal(fault)
    node.send(fault)
    try:
        wait_for("Kafka to drop the broker", 60, lambda: brokers.ports[zone] not in metadata(witness)[0], 0.02)
        dropped_s, dropped_ms = time.monotonic() - began, now_ms()
        wait_for("the new leaders of the changelog", 60, watch, 0.02)
        wait_for("the new leaders of the input", 60, lambda: send_to_each_partition(witness, cluster.input), 0.02)
        seen = watchers[0].wait(dropped_ms, 60)
    finally:
        broker.kill()
    if len(seen) < PARTITIONS:
        raise RuntimeError(f"only {len(seen)} of {PARTITIONS} partitions are back after {fault.name}")
    result = f"{dropped_s:.1f} and {max(seen.values()) - began:.1f} s"
    say(f"{fault.name} of zone {zone}: {result}")
    broker.wait()
    node.end()
    brokers.processes[zone] = brokers.spawn(*brokers.commands[zone])
    wait_for("the broker", 120, lambda: len(metadata(brokers.ports[zone])[0]) == brokers.count and are_in_sync(brokers))
    node.start()
    turn.whole()
    wait_for("even actives", turn.options.whole_within, turn.switch_towards_even)
    time.sleep(turn.options.rest)
    return result


def case_zone(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, count=3)
    rows: list[Row] = []
    for program in options.program:
        turn = Turn(options, brokers, program, PARTITIONS, settings=ALARMS + PROBE)
        for zone, node in enumerate(turn.cluster.nodes):
            node.settings = [f"node.zone=zone-{zone}"]
        with turn.running(rows):
            turn.start()
            turn.whole()
            turn.warm_up(options.rate or 2000)
            for fault in (signal.SIGKILL, signal.SIGSTOP):
                results = [lose_zone(turn, zone, fault) for zone in range(brokers.count)]
                turn.row[f"{fault.name}: broker dropped, and all partitions back"] = "; ".join(results)
            turn.verify()
    return rows


def mirror(sites: list[Brokers], topic: str, first: int, end: int) -> None:
    """Writes the same records with the same timestamps to each site."""
    settings = {"linger.ms": 50, "queue.buffering.max.messages": 0, "enable.idempotence": True, "log_level": 3}
    producers = [Producer({"bootstrap.servers": f"127.0.0.1:{site.direct}", **settings}) for site in sites]
    records = islice(fleet(end, PARTITIONS, STEP_MS, METERS), first, None)
    for number, (partition, value) in enumerate(records, first):
        for producer in producers:
            producer.produce(topic, value, partition=partition, timestamp=FIRST_MS + number // METERS * STEP_MS)
    if any(producer.flush(120) for producer in producers):
        raise RuntimeError(f"not all records were sent to {topic}")


def site_cluster(ends: ExitStack, program: Path, site: Brokers, name: str) -> Cluster:
    overrides = f"kafka.properties = {toml_value(site.properties)}\noutput.emit = 'final'\n{ALARMS}"
    work = tempfile.mkdtemp(prefix="nodes.", dir=site.work)
    cluster = Cluster(program, work, "", PARTITIONS, 3, 1, None, "1h", site.count, name, overrides=overrides)
    ends.callback(cluster.stop)
    site.create_topic(cluster.input, PARTITIONS, {})
    return cluster


def catch_up(cluster: Cluster, readings: int) -> None:
    for node in cluster.nodes:
        node.start()
    wait_for(f"{readings} readings", 600, lambda: partition_total(cluster.nodes, "input_records_total") >= readings, 0.2)


def case_site(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    first_site, second_site = Brokers(ends, work), Brokers(ends, work, count=3)

    def measure(program: Path) -> Row:
        name = f"site-{now_ms()}"
        first, second = (site_cluster(ends, program, site, name) for site in (first_site, second_site))
        mirror([first_site, second_site], first.input, 0, BACKED_UP)
        catch_up(first, BACKED_UP)
        run(program, "state", "export", work / name, "--config", first.nodes[0].config)
        first.stop()
        mirror([second_site], second.input, BACKED_UP, MIRRORED)
        command = [program, "state", "import", work / name, "--config", second.nodes[0].config]
        say(run(*command, "--dry-run").stdout)
        began = time.monotonic()
        run(*command, "--yes", "--lost-at", "1s")
        imported = time.monotonic()
        catch_up(second, MIRRORED)
        row = {"import": f"{imported - began:.1f} s", "start and replay": f"{time.monotonic() - imported:.1f} s"}
        if (verdict := second.verify()["verdict"]) != "pass":
            raise RuntimeError(f"verify: {verdict}")
        second.stop()
        return row

    return for_each_program(options, measure)


if __name__ == "__main__":
    main({"zone": case_zone, "site": case_site})
