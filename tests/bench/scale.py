"""The cases of tests/bench/scale."""

import argparse
import json
import math
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

from bare_client import Api, Successor, Watcher, batch, connect, create_topic, fence_and_commit, metadata, produce
from hotspare import cpu_seconds
from nodes import Cluster, Load, free_ports, toml_value
from pauses import now_ms, say, wait_for

KAFKA = Path(__file__).resolve().parents[2] / "deploy/kafka/kafka"
RELAY = Path(__file__).with_name("relay.py")
# With the optimising compiler, as a broker is used. Its threads stay, so that their CPU can be left out.
JVM_OPTIONS = "-XX:TieredStopAtLevel=4 -XX:-UseDynamicNumberOfCompilerThreads"
FLOOR_TIMES = 20
# The rules of the guide, for the generated fleet.
ALARMS = """
[[alarm]]
name = "too-warm"
raise = "value > 2e9"
clear = "value < 1e9"
for = "5m"
clear_for = "10m"
labels = { severity = "critical" }
[[alarm]]
name = "offline"
silent = "30m"
only = '!device.startsWith("spare")'
"""
# What ends the turn of a program, and not the whole run.
FAILURES = (RuntimeError, OSError, ValueError, LookupError, TypeError, subprocess.SubprocessError)

Row = dict[str, str]
Case = Callable[[argparse.Namespace, ExitStack, Path], list[Row]]


class Brokers:
    """Each has a listener for the nodes alone, behind the relay if `rtt_ms` is given, and a direct one in plaintext."""

    def __init__(self, ends: ExitStack, work: Path, count: int = 1, is_secured: bool = False, rtt_ms: float | None = None) -> None:
        self.ends, self.work, self.count = ends, Path(tempfile.mkdtemp(prefix="kafka.", dir=work)), count
        ports = free_ports(4 * count)
        direct, controllers, behind, relayed = (ports[use::4] for use in range(4))
        told = behind if rtt_ms is None else relayed
        self.direct, self.for_nodes = direct[0], told[0]
        self.properties = {"bootstrap.servers": ",".join(f"127.0.0.1:{port}" for port in told)}
        if rtt_ms is not None:
            pairs = [f"{own}:{broker}" for own, broker in zip(relayed, behind, strict=True)]
            self.relay = self.spawn(sys.executable, RELAY, rtt_ms, "opaque" if is_secured else "plaintext", *pairs)
        settings = [f"{topic}.replication.factor={count}" for topic in ("offsets.topic", "transaction.state.log")]
        settings += [f"transaction.state.log.min.isr={max(1, count - 1)}"]
        if is_secured:
            # With the certificate and the user that --security makes; its own listener cannot be behind a relay.
            keys = ["ssl.keystore.type=PEM", f"ssl.keystore.location={self.work}/0/security/broker.pem"]
            module = "org.apache.kafka.common.security.scram.ScramLoginModule"
            login = ["sasl.enabled.mechanisms=SCRAM-SHA-512", f"scram-sha-512.sasl.jaas.config={module} required;"]
            settings += [f"listener.name.nodes.{line}" for line in keys + login]
        voters = ",".join(f"{number}@127.0.0.1:{port}" for number, port in enumerate(controllers, 1))
        shared = ["--security", "sasl_ssl"] if is_secured else ["--voters", voters, "--cluster-id", "hotspareTestingCluster"]
        shared += [word for line in settings for word in ("--property", line)]
        self.ports, self.commands = direct, []
        for n in range(count):
            own = ["--data", self.work / str(n), "--id", n + 1, "--port", direct[n], "--controller-port", controllers[n]]
            listener = f"NODES:{'SASL_SSL' if is_secured else 'PLAINTEXT'}:{behind[n]}:{told[n]}"
            self.commands.append([KAFKA, "run", "--until-eof", *own, "--listener", listener, *shared])
        self.processes = [self.spawn(*command) for command in self.commands]
        wait_for(f"the brokers in {self.work}", 120, lambda: all(len(metadata(port)[0]) == count for port in direct))
        if is_secured:
            lines = (self.work / "0/client.properties").read_text().splitlines()
            self.properties = dict(line.split("=", 1) for line in lines) | self.properties

    def spawn(self, *command: object) -> subprocess.Popen[str]:
        """Starts what ends with its stdin, and so with us."""
        environment, pipe = {"KAFKA_OPTS": JVM_OPTIONS, **os.environ}, subprocess.PIPE
        with (self.work / "log").open("a") as log:
            words = [str(word) for word in command]
            process = subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=log, env=environment, text=True, start_new_session=True)
        self.ends.callback(process.communicate, timeout=60)
        return process

    def create_topic(self, topic: str, partitions: int, settings: dict[str, str]) -> None:
        create_topic(self.direct, topic, partitions, self.count, settings)
        wait_for(f"the leaders of {topic}", 60, lambda: len(metadata(self.direct, topic)[1]) == partitions, 0.1)

    def counts(self) -> tuple[int, Counter[str]]:
        """The relay's open connections, and its requests so far."""
        assert self.relay.stdin and self.relay.stdout
        print(file=self.relay.stdin, flush=True)
        found = json.loads(self.relay.stdout.readline())
        return found["connections"], Counter(found["requests"])

    def cpu_seconds(self) -> float:
        """Of the first broker, without the compilers of its JVM."""
        pid, compiling = self.processes[0].pid, 0
        for thread in Path(f"/proc/{pid}/task").iterdir():
            try:
                name, _, fields = (thread / "stat").read_text().rpartition(")")
            except OSError:
                continue  # it has just ended
            if "CompilerThre" in name:
                compiling += sum(map(int, fields.split()[11:13]))
        return float(cpu_seconds(pid) - compiling / os.sysconf("SC_CLK_TCK"))


class Floor:
    """A bare client that fences `count` partitions and commits once in each. It knows no TLS, so `port` is one in plaintext."""

    def __init__(self, ends: ExitStack, brokers: Brokers, topic: str, count: int, port: int) -> None:
        self.watch = partial(Watcher, brokers.direct, topic, range(count))
        settings = {"min.insync.replicas": str(max(1, brokers.count - 1)), "message.timestamp.type": "LogAppendTime"}
        brokers.create_topic(topic, count, settings)

        def can_commit() -> bool:
            self.successors = [ends.enter_context(closing(Successor(port, topic, partition))) for partition in range(count)]
            return self.time_ms() > 0

        wait_for(f"the logs and the coordinators of {topic}", 60, can_commit)

    def time_ms(self, rest_s: float = 0.1) -> float:
        watcher = self.watch()
        time.sleep(rest_s)
        return fence_and_commit(self.successors, watcher)

    def warm_brokers(self, seconds: float) -> None:
        """Lets the brokers compile the code of a failover, which a steady load does not run."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.time_ms(0)


class Turn:
    """One program in one case: its cluster, and its row of the table."""

    def __init__(
        self, options: argparse.Namespace, brokers: Brokers, program: Path, partitions: int, nodes: int = 3, settings: str = ""
    ) -> None:
        self.options, self.brokers, self.partitions = options, brokers, partitions
        work = Path(tempfile.mkdtemp(prefix="nodes.", dir=brokers.work))
        overrides = f"kafka.properties = {toml_value(brokers.properties)}\noutput.emit = 'final'\n{settings}"
        name = f"scale-{len(list(brokers.work.glob('nodes.*')))}"
        voters = nodes if nodes <= 5 else 3
        # No commit interval is set: a program may treat one that is set differently from its default.
        self.cluster = Cluster(
            program, work, "", partitions, nodes, 1, None, "1h", copies=brokers.count, name=name, voters=voters, overrides=overrides
        )
        self.row = {"program": str(program), "partitions": str(partitions)}
        self.load: Load | None = None
        self.outages_ms: dict[signal.Signals, list[float]] = {signal.SIGKILL: [], signal.SIGSTOP: []}
        self.verdict = "not verified"

    @contextmanager
    def running(self, rows: list[Row]) -> Iterator[None]:
        """What fails is noted in the row."""
        say(f"{self.cluster.program} with {self.partitions} partitions")
        try:
            yield
        except FAILURES as error:
            say(f"FAILED: {error}")
            self.verdict = "FAILED: " + str(error).partition("\n")[0][:120]
        finally:
            self.cluster.stop()
            self.end_load()
        rows.append(self.row | {"result": self.verdict})

    def start(self) -> None:
        self.brokers.create_topic(self.cluster.input, self.partitions, {})
        for node in self.cluster.nodes:
            node.start()

    def whole(self) -> None:
        try:
            wait_for("a whole cluster", self.options.whole_within, self.cluster.is_whole)
        except RuntimeError:
            with suppress(*FAILURES):
                status = self.cluster.get("/v1/status")
                say(f"health: {status['health']}; problems: {str(status['problems'])[:600]}")
            raise

    def start_load(self, rate: int) -> None:
        """By the same program in all turns."""
        command = [self.options.program[0], "generate", "--kafka", f"127.0.0.1:{self.brokers.direct}", "--topic", self.cluster.input]
        command += ["--devices", max(400, 10 * self.partitions), "--rate", rate]
        self.load = Load([str(word) for word in command], self.cluster.work / "load.log")

    def end_load(self) -> None:
        if self.load:
            self.load.end()

    def warm_up(self, rate: int) -> None:
        self.start_load(rate)
        time.sleep(self.options.warm_up)
        self.whole()

    def last_event(self) -> int:
        return max((int(event["seq"]) for event in self.cluster.events()), default=0)

    def failovers(self, after: int) -> list[dict[str, Any]]:
        return [event for event in self.cluster.events(after) if event["kind"] == "failover" and event["result"] != "withheld"]

    def spread(self) -> str:
        actives = Counter(self.cluster.actives().values())
        return "/".join(str(actives[node.slot]) for node in self.cluster.nodes)

    def switch_towards_even(self) -> bool:
        """Returns whether the actives were even already. The planner would make one move at a time."""
        counts, targets = Counter(self.cluster.actives().values()), defaultdict(list)
        for entry in self.cluster.get("/v1/status")["partitions"]:
            active, standby = entry["active"]["slot"], min((it["slot"] for it in entry["standbys"]), key=lambda slot: counts[slot])
            if counts[active] > counts[standby] + 1:
                counts.update({active: -1, standby: 1})
                targets[standby].append(str(entry["partition"]))
        for slot, partitions in targets.items():
            self.cluster.act("switchover", *partitions, "--to", slot)
        return not targets

    def kill(self, fault: signal.Signals) -> list[dict[str, Any]]:
        """Kills or freezes the node with most actives, and restarts it when they are back. Gives the failovers."""
        assert self.load
        self.load.check()
        cluster, before, actives = self.cluster, self.last_event(), self.cluster.actives()
        victim = cluster.node(Counter(actives.values()).most_common(1)[0][0])
        partitions = [partition for partition, slot in actives.items() if slot == victim.slot]
        # Each partition gets a reading at the kill, so that the outage does not include a wait for the load's next one.
        readings = {p: batch(json.dumps({"device_id": f"at-kill-{p}", "ts": now_ms(), "value": 1}).encode()) for p in partitions}
        leaders = connect(self.brokers.direct, cluster.input, partitions)
        watcher = Watcher(self.brokers.direct, f"{cluster.name}-changelog", partitions)
        began = time.monotonic()
        victim.send(fault)
        # A node commits only what the broker has acknowledged. So a committed record that was appended later is a successor's.
        dead_ms = now_ms()
        for connection, led in leaders.items():
            connection.request(Api.Produce, 3, produce(cluster.input, {p: readings[p] for p in led}))
        seen = watcher.wait(dead_ms, self.options.back_within)
        for connection in leaders:
            with connection:
                connection.produced()
        if missing := len(partitions) - len(seen):
            raise RuntimeError(f"{missing} of {len(partitions)} partitions are not back {self.options.back_within:g} s after {fault.name}")
        first_ms, last_ms = ((pick(seen.values()) - began) * 1000 for pick in (min, max))
        outages_ms = self.outages_ms[fault]
        outages_ms.append(last_ms)
        self.row[f"{fault.name}: times"] = str(len(outages_ms))
        self.row[f"{fault.name}: min, median, max in ms"] = " / ".join(f"{pick(outages_ms):.0f}" for pick in (min, statistics.median, max))
        say(f"{fault.name} of {victim.slot} with {len(partitions)} actives: back after {first_ms:.0f} to {last_ms:.0f} ms")
        victim.end()
        victim.start()
        self.whole()
        wait_for("even actives", self.options.whole_within, self.switch_towards_even)
        time.sleep(self.options.rest)
        self.whole()
        failovers = self.failovers(before)
        reasons = ", ".join(f"{count} {reason}" for reason, count in Counter(event["reason"] for event in failovers).most_common())
        say(f"  whole again after {len(failovers)} failovers ({reasons}); actives {self.spread()}")
        return failovers

    def median_kill_ms(self) -> float:
        return statistics.median(self.outages_ms[signal.SIGKILL])

    def kills(self, default_count: int, fault: signal.Signals = signal.SIGKILL) -> None:
        failovers = [event for _ in range(self.options.kills or default_count) for event in self.kill(fault)]
        phases: dict[str, list[float]] = {}
        for event in failovers:
            for phase, ms in event["phases_ms"].items():
                if event["result"] == "success" and ms is not None:
                    phases.setdefault(phase, []).append(ms)
        say("median phases in ms: " + ", ".join(f"{phase} {statistics.median(found):.1f}" for phase, found in phases.items()))
        self.row["actives at the end"] = self.spread()

    def loaded_floor(self, rate: int, count: int, port: int) -> None:
        """Lets a bare client take this many partitions over, under the load and without the nodes."""
        self.cluster.stop()
        self.start_load(rate)
        time.sleep(self.options.rest)
        floor_ms = measure_floor(self.brokers, f"{self.cluster.name}-bare", count, port)
        self.row["loaded floor"] = f"{floor_ms:.1f} ms"
        self.row["SIGKILL: times the floor"] = f"{self.median_kill_ms() / floor_ms:.1f}"

    def verify(self) -> None:
        self.end_load()
        report = self.cluster.verify()
        counts = ", ".join(f"{report[name]} {name}" for name in ("lost", "duplicated", "wrong"))
        self.verdict = "pass" if report["verdict"] == "pass" else f"{report['verdict']}: {counts}"


def case_partitions(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, options.brokers, is_secured=options.brokers == 1, rtt_ms=options.rtt_ms)
    Floor(ends, brokers, "warm-up", 4, brokers.direct).warm_brokers(options.broker_warm_up)
    rows: list[Row] = []
    medians_ms: dict[int, float] = {}
    for index, partitions in enumerate(options.partitions or [4, 96, 480]):
        for number, (program, alarms) in enumerate(product(options.program, options.alarms)):
            turn = Turn(options, brokers, program, partitions, settings=ALARMS if alarms == "on" else "")
            turn.row["alarms"] = alarms
            with turn.running(rows):
                turn.start()
                turn.whole()
                turn.warm_up(options.rate or 2000)
                turn.kills(5)
                turn.kills(5, signal.SIGSTOP)
                if index == 0:
                    medians_ms[number] = turn.median_kill_ms()
                elif number in medians_ms:
                    turn.row["times the first size"] = f"{turn.median_kill_ms() / medians_ms[number]:.1f}"
                turn.verify()
                turn.loaded_floor(options.rate or 2000, math.ceil(partitions / 3), brokers.direct)
    return rows


def measure_traffic(turn: Turn, state: str) -> None:
    brokers, began = turn.brokers, time.monotonic()
    (_, before), cpu_before = brokers.counts(), brokers.cpu_seconds()
    time.sleep(turn.options.seconds)
    (connections, after), cpu, seconds = brokers.counts(), brokers.cpu_seconds() - cpu_before, time.monotonic() - began
    if requests := after - before:
        say(f"{state}, requests a second: " + ", ".join(f"{name} {count / seconds:.1f}" for name, count in requests.most_common()))
    if state != "load alone":
        turn.row |= {f"{state}: connections": str(connections), f"{state}: requests/s": f"{requests.total() / seconds:.1f}"}
    turn.row[f"{state}: broker's cores"] = f"{cpu / seconds:.3f}"


def case_traffic(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, rtt_ms=0)
    rows: list[Row] = []
    for partitions in options.partitions or [16]:
        for program in options.program:
            turn = Turn(options, brokers, program, partitions)
            with turn.running(rows):
                turn.start()
                turn.whole()
                turn.warm_up(options.rate or 160)
                measure_traffic(turn, "loaded")
                turn.verify()
                time.sleep(options.rest)
                measure_traffic(turn, "idle")
                turn.cluster.stop()
                turn.start_load(options.rate or 160)
                time.sleep(options.rest)
                measure_traffic(turn, "load alone")
    return rows


def measure_idle(turn: Turn) -> None:
    time.sleep(turn.options.rest)
    pids = [node.process.pid for node in turn.cluster.nodes if node.process]
    event, began, before = turn.last_event(), time.monotonic(), [cpu_seconds(pid) for pid in pids]
    time.sleep(turn.options.seconds)
    cores = [(cpu_seconds(pid) - cpu) / (time.monotonic() - began) for pid, cpu in zip(pids, before, strict=True)]
    turn.row["idle: cores"] = "/".join(f"{share:.2f}" for share in cores)
    for title, folder in (("threads", "task"), ("open files", "fd")):
        turn.row[title] = "/".join(str(len(os.listdir(f"/proc/{pid}/{folder}"))) for pid in pids)
    turn.row["idle: failovers"] = str(len(turn.failovers(event)))


def are_all_active(cluster: Cluster) -> bool:
    replicas = cluster.replicas(cluster.get("/v1/status"))
    return bool(len({partition for (_, partition), replica in replicas.items() if replica["role"] == "active"}) == cluster.partitions)


def case_many(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, rtt_ms=options.rtt_ms)
    rows: list[Row] = []
    for partitions in options.partitions or [480]:
        for program in options.program:
            turn = Turn(options, brokers, program, partitions, nodes=5)
            for node in turn.cluster.nodes:
                node.wrapper = ["prlimit", "--nofile=1024:"]
            with turn.running(rows):
                turn.start()
                began = time.monotonic()
                wait_for("an active of each partition", options.whole_within, partial(are_all_active, turn.cluster))
                turn.row["all active"] = f"{time.monotonic() - began:.1f} s"
                turn.whole()
                turn.row["whole"] = f"{time.monotonic() - began:.1f} s"
                measure_idle(turn)
                turn.warm_up(options.rate or 2000)
                turn.kills(2)
                turn.verify()
                turn.loaded_floor(options.rate or 2000, math.ceil(partitions / 5), brokers.for_nodes)
    return rows


def measure_floor(brokers: Brokers, topic: str, count: int, port: int) -> float:
    """The median, in milliseconds."""
    with ExitStack() as ends:
        floor = Floor(ends, brokers, topic, count, port)
        return statistics.median(floor.time_ms() for _ in range(FLOOR_TIMES))


def case_floor(options: argparse.Namespace, ends: ExitStack, work: Path) -> list[Row]:
    brokers = Brokers(ends, work, count=3, rtt_ms=2 if options.rtt_ms is None else options.rtt_ms)
    rows: list[Row] = []
    for partitions in options.partitions or [4]:
        for program in options.program:
            turn = Turn(options, brokers, program, partitions)
            with turn.running(rows):
                turn.start()
                turn.whole()
                turn.warm_up(options.rate or 2000)
                turn.kills(5)
                moved = math.ceil(partitions / 3)
                beside_ms = measure_floor(brokers, f"{turn.cluster.name}-beside", moved, brokers.for_nodes)
                turn.row["floor beside the nodes"] = f"{beside_ms:.1f} ms"
                turn.verify()
                turn.loaded_floor(options.rate or 2000, moved, brokers.for_nodes)
                with closing(Successor(brokers.for_nodes, f"{turn.cluster.name}-beside", 0)) as client:
                    turn.row["round trip"] = f"{statistics.median(client.round_trip_ms() for _ in range(FLOOR_TIMES)):.1f} ms"
    return rows


CASES: dict[str, Case] = {"partitions": case_partitions, "traffic": case_traffic, "many": case_many, "floor": case_floor}


def table(rows: list[Row]) -> str:
    """Markdown, with a column for each turn."""
    titles = [title for title in dict.fromkeys(title for row in rows for title in row) if title != "result"] + ["result"]
    lines = [f"| {title} | {' | '.join(row.get(title, '-') for row in rows)} |" for title in titles]
    return "\n".join([lines[0], "|---|" + "---:|" * len(rows), *lines[1:]])


def numbers(text: str) -> list[int]:
    return [int(word) for word in text.split(",")]


def parse_options(cases: dict[str, Case]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=f"tests/bench/{Path(sys.argv[0]).stem}")
    add = parser.add_argument
    add("--program", type=Path, action="append", required=True, help="the nodes; may be repeated. The first one also sends the load")
    add("--only", type=lambda text: text.split(","), default=list(cases), metavar="NAME,...", help=f"of {','.join(cases)}")
    add("--partitions", type=numbers, metavar="N,...", help="default by case: 4,96,480; 16; 480; 4")
    add("--alarms", nargs="+", choices=["on", "off"], default=["on"], help="in `partitions`; default: on")
    add("--brokers", type=int, choices=[1, 3], default=3, help="in `partitions`: three in plaintext (default), or one with SASL_SSL")
    add("--kills", type=int, metavar="N", help="default: 5, and 2 in `many`")
    add("--rate", type=int, metavar="N", help="readings a second; default: 2000, and 160 in `traffic`")
    add("--rtt-ms", type=float, metavar="MS", help="round trip from nodes to brokers, not in `traffic`; default: 2 in `floor`, else none")
    for name, default, text in (
        ("--broker-warm-up", 300, "fences and commits before the first failover, in `partitions` and `failover`"),
        ("--warm-up", 15, "load before anything is measured"),
        ("--seconds", 15, "each measurement of traffic or idle cost"),
        ("--rest", 3, "rest after a restart, and after a change of the load"),
        ("--back-within", 30, "bound of an outage"),
        ("--whole-within", 90, "bound of each wait for a whole cluster"),
    ):
        add(name, type=float, default=default, metavar="S", help=f"{text}; default: {default} s")
    add("--keep", action="store_true", help="keep configurations, logs and data also if all passes")
    options = parser.parse_args()
    if unknown := set(options.only) - cases.keys():
        parser.error(f"--only: there is no {', '.join(sorted(unknown))}; there are {', '.join(cases)}")
    options.program = [program.absolute() for program in options.program]
    for program in options.program:
        if not program.is_file():
            parser.error(f"--program: there is no {program}")
    return options


def main(cases: dict[str, Case]) -> None:
    options = parse_options(cases)
    # As by Ctrl-C, so that all that was started ends.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work = Path(tempfile.mkdtemp(prefix="hotspare-scale."))
    results: list[str] = []
    is_clean = False
    try:
        for name in options.only:
            say(f"{name}: starting Kafka")
            with ExitStack() as ends:
                rows = cases[name](options, ends, work)
            print(f"\n{name}\n\n{table(rows)}\n", flush=True)
            results += [row["result"] for row in rows]
        is_clean = set(results) == {"pass"}
    finally:
        if is_clean and not options.keep:
            shutil.rmtree(work, ignore_errors=True)
        else:
            say(f"kept: {work}")
    sys.exit(0 if is_clean else 1)


if __name__ == "__main__":
    main(CASES)
