"""The cases of tests/bench/device-table."""

import statistics
import time
from functools import partial
from pathlib import Path

from ageing import PARTITIONS, run_case
from burst import send
from confluent_kafka import Consumer, TopicPartition  # type: ignore[import-not-found]
from nodes import Cluster
from pauses import now_ms, wait_for
from scale import Case, Turn, main

DEVICES = 1_000_000
ROUNDS = 5
PLAIN = """
input.label = [{ name = "site", pointer = "/energy" }]
alarm = [{ name = "too-warm", raise = "value > 2e9" }]
"""
TABLE = """
devices = { key = "serial", columns = { site = "", model = "", limit = 2e9, floor = 0, maintenance = false } }
input.label = [{ name = "site", column = "site" }]
alarm = [{ name = "too-warm", raise = "value > row.limit", only = "!row.maintenance" }]
"""


def largest_mib(cluster: Cluster) -> int:
    return int(max(node.footprint()["mib"] for node in cluster.nodes))


def cpu_ns(cluster: Cluster) -> int:
    threads = [file for node in cluster.nodes if node.process for file in Path(f"/proc/{node.process.pid}/task").glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in threads)


def send_round(turn: Turn) -> float:
    """Sends one reading of each device. Returns the CPU time of all nodes for one, in nanoseconds."""
    before = cpu_ns(turn.cluster)
    send(f"127.0.0.1:{turn.brokers.direct}", turn.cluster.input, DEVICES, now_ms(), value=1)
    time.sleep(1)
    wait_for("the end of the input", 120, lambda: not turn.cluster.unread())
    return (cpu_ns(turn.cluster) - before) / DEVICES


def measure_costs(turn: Turn) -> None:
    time.sleep(turn.options.rest)
    turn.row["MiB of the largest idle node"] = str(largest_mib(turn.cluster))
    send_round(turn)
    turn.row["CPU ns for a reading"] = f"{statistics.median(send_round(turn) for _ in range(ROUNDS)):.0f}"
    turn.row["MiB of the largest node"] = str(largest_mib(turn.cluster))
    turn.warm_up(turn.options.rate or 200)
    turn.kills(5)


def measure_changes(turn: Turn) -> None:
    """From the start of the command until it has ended and the committed event is read."""
    consumer = Consumer({"bootstrap.servers": f"127.0.0.1:{turn.brokers.direct}", "group.id": "probes", "enable.auto.commit": False})
    consumer.assign([TopicPartition(f"{turn.cluster.name}-alarms", partition, 0) for partition in range(PARTITIONS)])
    consumer.poll(1)
    delays_ms = []
    for number in range(DEVICES - 1, 0, -DEVICES // 10):
        began = time.monotonic()
        turn.cluster.act("devices", "set", f"m{number}", "limit=0", "--wait", "1ms")
        event = consumer.poll(30)
        if event is None or event.key() != f"m{number}".encode():
            raise RuntimeError(f"m{number} has raised no alarm")
        delays_ms.append(1000 * (time.monotonic() - began))
    turn.row["a changed row: median, max in ms"] = f"{statistics.median(delays_ms):.0f} / {max(delays_ms):.0f}"


def with_table(turn: Turn) -> None:
    file = turn.cluster.work / "devices.csv"
    rows = (f"m{number},site-{number % 5000},FX-{number % 40},{3e9 + number % 9},{number % 7},false\n" for number in range(DEVICES))
    file.write_text("serial,site,model,limit,floor,maintenance\n" + "".join(rows))
    began = time.monotonic()
    turn.cluster.act("devices", "apply", file)
    turn.row["apply"] = f"{time.monotonic() - began:.1f} s"
    measure_costs(turn)
    measure_changes(turn)


CASES: dict[str, Case] = {
    "plain": partial(run_case, measure_costs, PLAIN, {3: PARTITIONS}),
    "table": partial(run_case, with_table, TABLE, {3: PARTITIONS}),
}

if __name__ == "__main__":
    main(CASES)
