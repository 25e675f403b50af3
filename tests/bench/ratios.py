"""The cases of tests/bench/ratios."""

import argparse
import json
import os
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import Producer  # type: ignore[import-not-found]
from hotspare import cpu_seconds, metric, partition_total, peak_rss_mib
from nodes import Cluster, toml_value
from pauses import now_ms, say, wait_for
from scale import FAILURES, Brokers, Floor, Row, Turn, main

DAY_MS = 86_400_000
FIRST_MS = (now_ms() // DAY_MS - 3) * DAY_MS
DEVICES = 10_000
BACKLOG_WITHIN_S = 300
ALARM = '[[alarm]]\nname = "hot"\nraise = "value > 85"\n'
OFFLINE_COMMANDS = (("verify",), ("recompute", "--since", "5d"))

# A partition and a value.
Record = tuple[int, str]


class Input(NamedTuple):
    topic: str
    partitions: int
    readings: int


class Usage(NamedTuple):
    seconds: float
    cpu_s: float
    mib: float = 0


def ratio(unusual: float, usual: float, unit: str) -> str:
    return f"{unusual / usual:.1f} x ({unusual:.2f} / {usual:.2f} {unit})"


def fleet(readings: int, partitions: int, step_ms: int = 60_000, devices: int = DEVICES) -> Iterator[Record]:
    for number in range(readings):
        step, device = divmod(number, devices)
        yield device % partitions, f'{{"device_id":"dev-{device:06}","ts":{FIRST_MS + step * step_ms},"value":{number * 7919 % 1000 / 10}}}'


def send(brokers: Brokers, topic: str, records: Iterable[Record], codec: str = "none", batch: int = 1000) -> None:
    limits = {"batch.num.messages": batch, "queue.buffering.max.messages": 0, "linger.ms": 50}
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{brokers.direct}", "compression.type": codec, **limits})
    for partition, value in records:
        producer.produce(topic, value, partition=partition)
    if producer.flush(120):
        raise RuntimeError(f"not all records were sent to {topic}")


def fill(brokers: Brokers, source: Input, records: Iterable[Record], codec: str = "none", batch: int = 1000) -> Input:
    brokers.create_topic(source.topic, source.partitions, {})
    send(brokers, source.topic, records, codec, batch)
    return source


@contextmanager
def running(program: Path, brokers: Brokers, source: Input, settings: str, nodes: int = 1) -> Iterator[Cluster]:
    work = tempfile.mkdtemp(prefix="nodes.", dir=brokers.work)
    overrides = f"kafka.properties = {toml_value(brokers.properties)}\n{settings}"
    if "output.emit" not in settings:
        overrides = f"output.emit = 'final'\n{overrides}"
    name = f"ratios-{len(list(brokers.work.glob('nodes.*')))}"
    cluster = Cluster(program, work, "", source.partitions, nodes, min(1, nodes - 1), None, "1h", 1, name, source.topic, None, overrides)
    try:
        for node in cluster.nodes:
            node.start()
        yield cluster
    finally:
        cluster.stop()


def read_backlog(cluster: Cluster, readings: int) -> Usage:
    """Returns the time from now, and all CPU of the first node, until the readings are counted."""
    began, node = time.monotonic(), cluster.nodes[0]
    wait_for(f"{readings} readings", BACKLOG_WITHIN_S, lambda: partition_total(cluster.nodes, "consumed_total") >= readings, 0.05)
    if rejected := metric(node.http, "readings_rejected_total"):
        raise RuntimeError(f"{rejected} readings were rejected")
    assert node.process
    return Usage(time.monotonic() - began, cpu_seconds(node.process.pid))


def backlog_cpu_s(program: Path, brokers: Brokers, source: Input, settings: str) -> float:
    with running(program, brokers, source, settings) as cluster:
        return read_backlog(cluster, source.readings).cpu_s


def timed(*command: object) -> Usage:
    """Polls the peak memory, because the figure of wait4 includes that of this process."""
    began, mib = time.monotonic(), 0.0
    with tempfile.TemporaryFile() as errors:
        process = subprocess.Popen([str(word) for word in command], stdout=subprocess.DEVNULL, stderr=errors)
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            # A process that has just exited reports no memory.
            with suppress(AttributeError):
                mib = peak_rss_mib(process.pid)
            time.sleep(0.005)
        process.returncode = os.waitstatus_to_exitcode(ended[1])
        if process.returncode:
            errors.seek(0)
            raise RuntimeError(f"{command[1]}: {errors.read().decode()[-500:]}")
    return Usage(time.monotonic() - began, ended[2].ru_utime + ended[2].ru_stime, mib)


def time_offline_commands(cluster: Cluster) -> dict[str, Usage]:
    return {words[0]: timed(cluster.program, *words, "--config", cluster.nodes[0].config) for words in OFFLINE_COMMANDS}


def for_each_program(options: argparse.Namespace, measure: Callable[[Path], Row]) -> list[Row]:
    rows = []
    for program in options.program:
        say(str(program))
        try:
            row = measure(program) | {"result": "pass"}
        except FAILURES as error:
            say(f"FAILED: {error}")
            row = {"result": "FAILED"}
        rows.append({"program": str(program)} | row)
    return rows


def case_hot(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, rtt_ms=5)

    def burst_s(program: Path, partitions: int) -> float:
        source = fill(brokers, Input(f"hot-{now_ms()}", partitions, 200_000), [])
        with running(program, brokers, source, ALARM) as cluster:
            wait_for("a whole cluster", 90, cluster.is_whole)
            began = time.monotonic()
            send(brokers, source.topic, fleet(source.readings, 1))
            read_backlog(cluster, source.readings)
            return time.monotonic() - began

    return for_each_program(options, lambda program: {"101 against 4": ratio(burst_s(program, 101), burst_s(program, 4), "s")})


def case_partitions(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work)
    sources = [fill(brokers, Input(f"in-{count}", count, 100_000), fleet(100_000, count, 1_800_000)) for count in (96, 4)]

    def time_commands(program: Path, source: Input) -> dict[str, Usage]:
        with running(program, brokers, source, ALARM) as cluster:
            read_backlog(cluster, source.readings)
        return time_offline_commands(cluster)

    def measure(program: Path) -> Row:
        many, few = (time_commands(program, source) for source in sources)
        return {f"{name}: 96 against 4": ratio(many[name].seconds, few[name].seconds, "s") for name in many}

    return for_each_program(options, measure)


def case_distance(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, rtt_ms=20)
    sources = [fill(brokers, Input(codec, 4, 1_000_000), fleet(1_000_000, 4), codec) for codec in ("none", "zstd")]

    def measure(program: Path) -> Row:
        row = {}
        for source in sources:
            with running(program, brokers, source, "") as cluster:
                node_s = read_backlog(cluster, source.readings).seconds
            for name, usage in time_offline_commands(cluster).items():
                row[f"{name} against the node, codec {source.topic}"] = f"{ratio(usage.seconds, node_s, 's')}, {usage.mib:.0f} MiB"
        return row

    return for_each_program(options, measure)


def case_batches(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work)
    codecs = ("none", "zstd", "lz4", "gzip")
    sources = [fill(brokers, Input(codec, 4, 500_000), fleet(500_000, 4, 10_000), codec, batch=5) for codec in codecs]

    def measure(program: Path) -> Row:
        used = {source.topic: backlog_cpu_s(program, brokers, source, "window.size = '1m'") for source in sources}
        return {f"{codec} against plain": ratio(used[codec], used["none"], "CPU-s") for codec in codecs[1:]}

    return for_each_program(options, measure)


def uploads(brokers: Brokers, topic: str, steps: range) -> Input:
    """Each record has the readings of one meter's day."""
    readings = [{"ts": FIRST_MS + step * (DAY_MS // len(steps)), "value": step / 10} for step in steps]
    meters = 300_000 // len(steps)
    records = ((meter % 4, json.dumps({"device_id": f"m{meter}", "r": readings})) for meter in range(meters))
    return fill(brokers, Input(topic, 4, meters * len(steps)), records)


def case_on_time(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work)
    sources = [uploads(brokers, "96-in-order", range(96)), uploads(brokers, "8640-newest-first", range(8640)[::-1])]
    settings = "input = { records = '/r', device.from = 'document' }\nwindow = { size = '15m', grace = '2d' }\n"
    settings += "output.increase = {}\noutput.time_weighted_mean.hold = '1h'\n"

    def compare(program: Path, source: Input) -> str:
        on_time, changes = (backlog_cpu_s(program, brokers, source, f"{settings}output.emit = '{it}'") for it in ("on_time", "changes"))
        return ratio(on_time, changes, "CPU-s")

    return for_each_program(options, lambda program: {source.topic: compare(program, source) for source in sources})


def case_csv(options: argparse.Namespace, _: ExitStack, work: Path) -> list[Row]:
    config, table, lines = (work / name for name in ("try.toml", "readings.csv", "readings.jsonl"))
    config.write_text("input.topic = 'readings'\nwindow.size = '1h'\n")
    values = [value for _, value in fleet(1_000_000, 1)]
    lines.write_text("\n".join(values))
    table.write_text("device_id,ts,value\n" + "\n".join(",".join(map(str, json.loads(value).values())) for value in values))

    def measure(program: Path) -> Row:
        csv, jsonl = (timed(program, "try", "--config", config, "--no-review", file) for file in (table, lines))
        return {"CPU": ratio(csv.cpu_s, jsonl.cpu_s, "s"), "memory": ratio(csv.mib, jsonl.mib, "MiB")}

    return for_each_program(options, measure)


def case_forget(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work)
    source = fill(brokers, Input("in", 96, DEVICES), fleet(DEVICES, 96))

    def forget_s(cluster: Cluster, devices: Iterable[int]) -> float:
        began = time.monotonic()
        cluster.act("forget-device", *(f"dev-{device:06}" for device in devices))
        return time.monotonic() - began

    def measure(program: Path) -> Row:
        with running(program, brokers, source, ALARM, nodes=3) as cluster:
            wait_for("a whole cluster", 90, cluster.is_whole)
            read_backlog(cluster, source.readings)
            one_s = statistics.median(forget_s(cluster, [device]) for device in range(9))
            hundred_s = statistics.median(forget_s(cluster, range(first, first + 100)) for first in range(100, 1000, 100))
        return {"100 against one": ratio(hundred_s, one_s, "s")}

    return for_each_program(options, measure)


def case_only(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work)
    source = fill(brokers, Input("in", 4, 1_000_000), fleet(1_000_000, 4, 10_000))
    rules = [f"[[alarm]]\nname = 'r{number}'\nraise = 'value > {1000 + number}'\n" for number in range(64)]
    limited = [f"{rule}only = 'device == \"dev-{number:06}\"'\n" for number, rule in enumerate(rules)]

    def measure(program: Path) -> Row:
        only, every = (backlog_cpu_s(program, brokers, source, "".join(it)) for it in (limited, rules))
        return {"with only against without": ratio(only, every, "CPU-s")}

    return for_each_program(options, measure)


def case_failover(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, count=3)
    partitions = 12
    floor = Floor(ends, brokers, "floor", partitions // 3, brokers.direct)
    floor.warm_brokers(options.broker_warm_up)
    rows: list[Row] = []
    for program in options.program:
        turn, floors_ms = Turn(options, brokers, program, partitions), []
        with turn.running(rows):
            turn.start()
            turn.whole()
            turn.warm_up(options.rate or 2000)
            for _ in range(options.kills or 9):
                floors_ms += [floor.time_ms() for _ in range(5)]
                turn.kill(signal.SIGKILL)
            turn.row["against the floor"] = ratio(turn.median_kill_ms(), statistics.median(floors_ms), "ms")
            turn.verify()
    return rows


if __name__ == "__main__":
    cases = [case_hot, case_partitions, case_distance, case_batches, case_on_time, case_csv, case_forget, case_only, case_failover]
    main({case.__name__.removeprefix("case_").replace("_", "-"): case for case in cases})
