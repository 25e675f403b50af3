"""The cases of tests/bench/ageing."""

import argparse
import json
import re
import shutil
import signal
import statistics
import time
import tomllib
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from alarms import RULE, Probe
from burst import delays_while, send
from confluent_kafka.admin import AdminClient  # type: ignore[import-not-found]
from nodes import TOKEN, Cluster
from pauses import now_ms, run, wait_for
from scale import ALARMS, Brokers, Case, Row, Turn, main

PARTITIONS = 4
CHANGES = 500
RESTORED_DEVICES = 50_000
COLD_DEVICES = 100_000
REJUDGED_DEVICES = 1_000_000
HOUR_MS = 3_600_000
RULE_TEMPLATE = """
[[alarm]]
name = "line-{line}"
raise = "value > {limit}e9"
clear = "value < 900"
only = 'device.endsWith("{line}")'
labels = {{ severity = "critical" }}
summary = "Line {line} is too warm."
"""


def twenty_rules(changes: int) -> str:
    return "".join(RULE_TEMPLATE.format(line=line, limit=1000 + (changes + line) // 20) for line in range(20))


def set_rules(cluster: Cluster, rules: str) -> None:
    """Sends what `config apply` sends, and waits for the end of the operation."""
    config = tomllib.loads(cluster.nodes[0].config.read_text())
    body = json.dumps({"settings": {name: config[name] for name in ("input", "window", "output")} | tomllib.loads(rules)})
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {TOKEN}"}
    request = urllib.request.Request(f"http://{cluster.nodes[0].http}/v1/configure", body.encode(), headers)
    wait_for("an accepted change", 60, lambda: urllib.request.urlopen(request, timeout=20).read(), 0.02)
    wait_for("the end of the change", 60, lambda: not cluster.get("/v1/status")["operations"], 0.02)


def changelog_totals(turn: Turn) -> tuple[int, int]:
    """Its bytes and its commits."""
    files = turn.brokers.work.glob(f"0/log/{turn.cluster.name}-changelog-*/*.log")
    partitions = turn.cluster.get("/v1/status")["partitions"]
    return sum(file.stat().st_size for file in files), sum(partition["commit"] for partition in partitions)


def measure_costs(turn: Turn, age: str) -> None:
    turn.whole()
    bytes_before, commits_before = changelog_totals(turn)
    time.sleep(turn.options.seconds)
    bytes_after, commits_after = changelog_totals(turn)
    turn.row[f"{age}: bytes of a commit"] = str((bytes_after - bytes_before) // (commits_after - commits_before))
    turn.row[f"{age}: mean MiB of a node"] = f"{statistics.mean(node.footprint()['mib'] for node in turn.cluster.nodes):.0f}"
    turn.outages_ms[signal.SIGKILL].clear()
    turn.kills(7)
    turn.row[f"{age}: min, median, max of a kill in ms"] = turn.row.pop("SIGKILL: min, median, max in ms")


def after_changes(turn: Turn) -> None:
    turn.warm_up(turn.options.rate or 200)
    measure_costs(turn, "new")
    for left in reversed(range(CHANGES)):
        set_rules(turn.cluster, twenty_rules(left))
    measure_costs(turn, "aged")


def restore(turn: Turn, backup: Path) -> None:
    cluster = turn.cluster
    cluster.stop()
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{turn.brokers.direct}"})
    for deletion in admin.delete_topics([f"{cluster.name}-changelog"]).values():
        deletion.result()
    time.sleep(turn.options.rest)
    run(cluster.program, "state", "reseed", backup, "--yes", "--config", cluster.nodes[0].config)
    began = time.monotonic()
    for node in cluster.nodes:
        shutil.rmtree(node.folder / "data/checkpoints")
        node.start()
    wait_for("the end of the replay", 300, lambda: cluster.is_whole() and not cluster.unread())
    turn.row["replay"] = f"{time.monotonic() - began:.1f} s"


def after_restore(turn: Turn) -> None:
    cluster = turn.cluster
    turn.warm_up(turn.options.rate or 200)
    run(cluster.program, "state", "export", cluster.work / "backup", "--config", cluster.nodes[0].config)
    for hours in reversed(range(25)):
        send(f"127.0.0.1:{turn.brokers.direct}", cluster.input, RESTORED_DEVICES, now_ms() - hours * HOUR_MS, value=1)
    time.sleep(turn.options.warm_up)
    measure_costs(turn, "new")
    restore(turn, cluster.work / "backup")
    time.sleep(turn.options.warm_up)
    measure_costs(turn, "restored")


def cold_restore(turn: Turn) -> None:
    """The broker has not compacted anything yet, so a closed window has one record and its tombstone."""
    cluster = turn.cluster
    for label, ages in {"open windows only": [24], "after a day": list(reversed(range(24)))}.items():
        for hours in ages:
            send(f"127.0.0.1:{turn.brokers.direct}", cluster.input, COLD_DEVICES, now_ms() - hours * HOUR_MS, value=1)
            time.sleep(turn.options.rest)
            wait_for("the commit of the hour", 120, lambda: not cluster.unread())
        seconds = []
        for _ in range(3):
            cluster.stop()
            began = time.monotonic()
            for node in cluster.nodes:
                shutil.rmtree(node.folder / "data/checkpoints")
                node.start()
            wait_for("the end of the restore", 300, cluster.is_whole, 0.05)
            seconds.append(time.monotonic() - began)
        turn.row[label] = f"{statistics.median(seconds):.1f} s for {changelog_totals(turn)[0] >> 20} MiB"


def peer_bytes(cluster: Cluster) -> int:
    """What the open connections between the nodes have carried."""
    ports = [tomllib.loads(node.config.read_text())["peers"]["listen"].rpartition(":")[2] for node in cluster.nodes]
    sockets = run("ss", "-HOtin", " or ".join(f"sport = :{port}" for port in ports)).stdout
    return sum(map(int, re.findall(r"bytes_(?:sent|received):(\d+)", sockets)))


def between_peers(turn: Turn) -> None:
    time.sleep(turn.options.warm_up)
    before, began = peer_bytes(turn.cluster), time.monotonic()
    time.sleep(turn.options.seconds)
    turn.row["idle kB/s between nodes"] = f"{(peer_bytes(turn.cluster) - before) / (time.monotonic() - began) / 1000:.0f}"
    turn.warm_up(turn.options.rate or 200)
    turn.kills(1)


def delays_for(probe: Probe, seconds: float) -> list[float]:
    until = time.monotonic() + seconds
    return delays_while(probe, lambda: time.monotonic() < until)


def while_rules_change(turn: Turn) -> None:
    cluster, bootstrap = turn.cluster, f"127.0.0.1:{turn.brokers.direct}"
    send(bootstrap, cluster.input, REJUDGED_DEVICES, now_ms(), value=1)
    probe = Probe(bootstrap, cluster.input, f"{cluster.name}-alarms")
    time.sleep(turn.options.warm_up)
    turn.row["usual median in ms"] = f"{statistics.median(delays_for(probe, turn.options.seconds)):.1f}"
    for change, rules in (("a limit", twenty_rules(1)), ("added rules", twenty_rules(1) + ALARMS)):
        with ThreadPoolExecutor() as pool:
            delays = pool.submit(delays_for, probe, turn.options.seconds)
            set_rules(cluster, RULE + rules)
        turn.row[f"{change}: max in ms"] = f"{max(delays.result()):.0f}"
    probe.producer.flush()


def start_nodes_first(turn: Turn) -> None:
    """The partitions are placed once all nodes have joined."""
    cluster = turn.cluster
    for node in cluster.nodes:
        node.start()
    wait_for("all nodes", 60, lambda: len(cluster.get("/v1/status")["nodes"]) == len(cluster.nodes))
    turn.brokers.create_topic(cluster.input, turn.partitions, {})
    turn.whole()


def run_case(
    measure: Callable[[Turn], None], settings: str, shapes: dict[int, int], options: argparse.Namespace, ends: ExitStack, work: Path
) -> list[Row]:
    """`shapes` has the partitions for each number of nodes."""
    brokers = Brokers(ends, work, rtt_ms=options.rtt_ms)
    rows: list[Row] = []
    for nodes, partitions in shapes.items():
        for program in options.program:
            turn = Turn(options, brokers, program, partitions, nodes, settings)
            turn.row["nodes"] = str(nodes)
            with turn.running(rows):
                start_nodes_first(turn)
                measure(turn)
                turn.verify()
    return rows


CASES: dict[str, Case] = {
    "changes": partial(run_case, after_changes, twenty_rules(0), {3: PARTITIONS}),
    "restore": partial(run_case, after_restore, "window.idle_close = '2h'\n" + ALARMS, {3: PARTITIONS}),
    "cold": partial(run_case, cold_restore, "window.grace = '0s'", {3: PARTITIONS}),
    "peers": partial(run_case, between_peers, "planner.rebalance = false", {3: 12, 15: 120}),
    "rejudge": partial(run_case, while_rules_change, RULE + twenty_rules(0), {3: PARTITIONS}),
}

if __name__ == "__main__":
    main(CASES)
