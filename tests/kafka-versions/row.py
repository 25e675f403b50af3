"""One row of tests/kafka-versions/run: what is done to hotspare on brokers of one kind, and what came of it."""

import base64
import random
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from brokers import COUNT, Brokers, Ended, Kfake, Kind
from nodes import Cluster
from pauses import say, wait_for

PARTITIONS = 4
RATE = 500
KILLS = 5
WHOLE_WITHIN_S = 60
READS_ON_WITHIN_S = 45
# What a topic takes by default is 1 MiB; the letter is above that even when it is compressed.
LARGEST_INPUT = 3 << 20
LARGE_LETTER = 1_800_000
# What ends a row, and not the whole run.
FAILURES = (Ended, RuntimeError, OSError, ValueError, LookupError, subprocess.SubprocessError)


@dataclass
class Result:
    outages_ms: list[float] = field(default_factory=list)
    needless: int = 0
    verdict: str = "not reached"
    problems: list[str] = field(default_factory=list)
    part: str = "start"  # what is being done

    def cells(self) -> list[str]:
        outages = [f"{value:.0f} ms" for value in (statistics.median(self.outages_ms), max(self.outages_ms))] if self.outages_ms else ["-", "-"]
        return [str(len(self.outages_ms)), *outages, str(self.needless), self.verdict]


def noise(length: int) -> str:
    """No reading, and nothing that a compressor makes much smaller."""
    return base64.b64encode(random.Random(1).randbytes(length * 3 // 4)).decode()


class Row:
    def __init__(self, cluster: Cluster, brokers: Brokers, result: Result) -> None:
        self.cluster, self.brokers, self.result = cluster, brokers, result
        self.seen = 0  # number of the last event of the history that was judged

    def whole(self) -> None:
        wait_for("a whole cluster", WHOLE_WITHIN_S, self.cluster.is_whole, 0.1)

    def promotions(self) -> list[dict]:
        """Those since the last call; moves as planned are none."""
        events = self.cluster.events(self.seen)
        self.seen = max([self.seen, *(event["seq"] for event in events)])
        return [event for event in events if event["kind"] == "failover" and event["result"] != "withheld"]

    def note_needless(self, during: str, promotions: list[dict]) -> None:
        if promotions:
            self.result.needless += len(promotions)
            told = sorted({f"partition {event['partition']}: {event['reason']}" for event in promotions})
            self.result.problems.append(f"{during}: {len(promotions)} promotions that nothing explains ({', '.join(told)})")

    def kill(self) -> None:
        """SIGKILL to the node with most actives. Each of its partitions is promoted once."""
        actives = list(self.cluster.actives().values())
        victim = self.cluster.node(max(actives, key=actives.count))
        victim.end(signal.SIGKILL)
        time.sleep(2)
        victim.start()
        self.whole()
        explained, rest = {}, []
        for event in self.promotions():
            if event["partition"] not in explained and event["from"] and event["from"]["slot"] == victim.slot:
                explained[event["partition"]] = event
            else:
                rest.append(event)
        self.result.outages_ms.append(max(event["total_ms"] or 0 for event in explained.values()))
        self.note_needless(f"kill of {victim.slot}", rest)

    def kills(self) -> None:
        for _ in range(KILLS):
            self.kill()

    def leader_moves(self) -> None:
        """To the first broker, to the last one and back, so that each partition's leader moves twice at least."""
        topics = [f"{self.cluster.name}-changelog", self.cluster.output]
        for leader in (1, COUNT, 1):
            self.brokers.move_leaders(topics, PARTITIONS, leader)
            time.sleep(3)
        self.whole()

    def large_letter(self) -> None:
        """One unreadable record that the dead-letter topic cannot take as it is; readings come before and after it."""
        self.brokers.send(self.cluster.input, noise(LARGE_LETTER))
        time.sleep(5)

    def reads_on(self) -> None:
        """The load has ended: all that was sent is read."""
        unread: dict[int, int | None] = {}

        def is_read() -> bool:
            unread.clear()
            unread.update(self.cluster.unread())
            return not unread

        try:
            wait_for("the end of the input", READS_ON_WITHIN_S, is_read)
        except RuntimeError as error:
            if not unread:
                raise
            # None: it has no active that could tell.
            told = ", ".join(f"partition {partition} ({records or 'unknown'} records behind)" for partition, records in unread.items())
            raise RuntimeError(f"not read after {READS_ON_WITHIN_S} s: {told}") from error
        self.whole()

    def verify(self) -> None:
        report = self.cluster.verify()
        self.result.verdict = report["verdict"]
        if report["verdict"] != "pass":
            counts = ", ".join(f"{report[name]} {name}" for name in ("lost", "duplicated", "wrong"))
            self.result.problems.append(f"verify: {report['verdict']} ({counts})")

    def during(self, part: str, act: Callable[[], None]) -> None:
        """Does a part of the row in which nobody needs to be promoted, but for the kills that explain it themselves."""
        say(f"{self.brokers.kind.name}: {part}")
        self.result.part = part
        try:
            act()
        finally:
            self.note_needless(part, self.promotions())

    def play(self) -> None:
        self.promotions()  # the first actives
        load = self.cluster.generate(RATE, seed=1)
        try:
            self.during("kills", self.kills)
            self.during("moves of leaders", self.leader_moves)
            self.during("a large dead letter", self.large_letter)
            load.check()
        finally:
            load.end()
        self.during("the rest of the input", self.reads_on)
        self.during("verify", self.verify)


def play(kind: Kind, program: Path, work: Path) -> Result:
    """Ends within a bounded time, with all that it started."""
    result = Result()
    brokers = Kfake(kind, work) if kind.name == "kfake" else Brokers(kind, work)
    with ExitStack() as ends:
        ends.callback(brokers.stop)
        nodes = []
        try:
            say(f"{kind.name}: starting {COUNT} brokers and three nodes")
            brokers.start()
            cluster = Cluster(program, work, brokers.bootstrap, PARTITIONS, copies=COUNT)
            brokers.create_topic(cluster.input, PARTITIONS, LARGEST_INPUT)
            ends.callback(cluster.stop)
            nodes = cluster.nodes
            cluster.start_nodes()
            Row(cluster, brokers, result).play()
        except FAILURES as error:
            result.problems.append(f"{result.part}: {error}")
            for node in nodes:
                print(node.tail(), file=sys.stderr)
        result.problems += brokers.refused()
    return result
