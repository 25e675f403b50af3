"""Kafka brokers of a given version that are one cluster, and Kafka's tools."""

import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from nodes import WITH_US, free_ports
from pauses import run, wait_for

KAFKA = Path(__file__).parents[2] / "deploy/kafka/kafka"
PROXY = Path(__file__).with_name("proxy.py")
COUNT = 2
START_WITHIN_S = 90


class Ended(Exception):
    """A process is gone that is still needed; nobody waits for it any longer."""


@dataclass(frozen=True)
class Kind:
    """What a row of the matrix runs against."""

    name: str
    version: str
    transaction_version: int | None = None
    proxied: bool = False

    @property
    def has_zookeeper(self) -> bool:
        """Before 3.3 there is no other way that is meant for production."""
        return tuple(map(int, self.version.split("."))) < (3, 3)


class Brokers:
    def __init__(self, kind: Kind, work: Path, count: int = COUNT, properties: tuple[str, ...] = ()) -> None:
        """`properties` are name=value, for brokers without ZooKeeper."""
        self.kind, self.work, self.count, self.properties = kind, work, count, properties
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.ports = free_ports(4 * count + 1)
        self.direct = ",".join(f"127.0.0.1:{port}" for port in self.ports[:count])
        # What clients are to use.
        self.bootstrap = self.direct
        self.environment = os.environ | {"HOTSPARE_KAFKA_VERSION": kind.version, "KAFKA_HEAP_OPTS": "-Xms256m -Xmx512m"}
        self.environment.pop("KAFKA_HOME", None)

    def start(self) -> None:
        if self.kind.has_zookeeper:
            self.start_with_zookeeper()
        else:
            self.start_with_kraft()
        wait_for("all brokers", START_WITHIN_S, self.are_here)
        if self.kind.transaction_version is not None:
            self.set_transaction_version(self.kind.transaction_version)

    def stop(self) -> None:
        for process in reversed(self.processes.values()):
            if process.stdin:
                process.stdin.close()  # by which the broker's watcher ends it
            else:
                process.kill()
        for process in self.processes.values():
            process.wait(timeout=30)

    def start_with_kraft(self) -> None:
        for number in range(1, self.count + 1):
            self.start_broker(number)
        if self.kind.proxied:
            behind, proxies = self.ports_of(2), self.ports_of(3)
            self.spawn("proxy", *WITH_US, sys.executable, PROXY, *(f"{own}:{broker}" for own, broker in zip(proxies, behind)))
            self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in proxies)

    def ports_of(self, use: int) -> list[int]:
        """One a broker: for clients, for controllers, behind the proxy, of the proxy."""
        return self.ports[use * self.count : (use + 1) * self.count]

    def start_broker(self, number: int) -> None:
        """The first one is 1. One that has ended starts with the data that it had."""
        clients, controllers, behind, proxies = (self.ports_of(use)[number - 1] for use in range(4))
        voters = ",".join(f"{other}@127.0.0.1:{port}" for other, port in enumerate(self.ports_of(1), 1))
        command = [KAFKA, "run", "--until-eof", "--data", self.work / f"kafka-{number}", "--id", number, "--voters", voters]
        command += ["--cluster-id", "hotspareTestingCluster", "--port", clients, "--controller-port", controllers]
        command += [word for line in self.properties for word in ("--property", line)]
        if self.kind.proxied:
            command += ["--listener", f"PROXIED:PLAINTEXT:{behind}:{proxies}"]
        self.spawn(f"kafka-{number}", *command, is_watched=True)

    def start_with_zookeeper(self) -> None:
        keeper = self.ports[-1]
        file = self.work / "zookeeper.properties"
        file.write_text(f"dataDir={self.work}/zookeeper\nclientPort={keeper}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
        self.spawn("zookeeper", *WITH_US, KAFKA, "tool", "org.apache.zookeeper.server.quorum.QuorumPeerMain", file)
        for number, port in enumerate(self.ports_of(0), 1):
            file = self.work / f"kafka-{number}.properties"
            file.write_text(f"""
broker.id={number}
zookeeper.connect=127.0.0.1:{keeper}
zookeeper.connection.timeout.ms={START_WITHIN_S * 1000}
listeners=PLAINTEXT://127.0.0.1:{port}
log.dirs={self.work}/kafka-{number}
offsets.topic.replication.factor=1
offsets.topic.num.partitions=4
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=4
auto.create.topics.enable=false
log.cleaner.dedupe.buffer.size=33554432
""")
            self.spawn(f"kafka-{number}", *WITH_US, KAFKA, "tool", "kafka.Kafka", file)

    def spawn(self, name: str, *command: object, is_watched: bool = False) -> None:
        """Starts what ends with us: of itself, or by the end of its stdin if it is watched."""
        with (self.work / f"{name}.log").open("a") as log:
            stdin = subprocess.PIPE if is_watched else subprocess.DEVNULL
            words = [str(word) for word in command]
            self.processes[name] = subprocess.Popen(words, stdin=stdin, stdout=log, stderr=log, env=self.environment, text=True, start_new_session=True)

    def are_here(self) -> bool:
        for process in self.processes.values():
            if process.poll() is not None:
                raise Ended(f"{process.args!r} ended with {process.returncode}")
        return self.tool("BrokerApiVersionsCommand").count("(id: ") == self.count

    def tool(self, name: str, *arguments: object, text: str | None = None) -> str:
        """Runs one of Kafka's tools, of the version that hotspare is tested with: it can talk to all of them."""
        environment = {name: value for name, value in self.environment.items() if name != "HOTSPARE_KAFKA_VERSION"}
        command = [str(KAFKA), "tool", f"org.apache.kafka.tools.{name}", "--bootstrap-server", self.direct, *map(str, arguments)]
        done = subprocess.run(command, check=False, input=text, capture_output=True, text=True, timeout=60, env=environment)
        if done.returncode != 0:
            raise RuntimeError(f"{name}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
        return done.stdout

    def refused(self) -> list[str]:
        """What clients sent that the proxy does not offer; they must ask before."""
        log = self.work / "proxy.log"
        return sorted({line for line in log.read_text().splitlines() if line.startswith("refused: ")}) if log.exists() else []

    def set_transaction_version(self, level: int) -> None:
        def found() -> int:
            told = re.search(r"transaction\.version\s.*FinalizedVersionLevel: (\d+)", self.tool("FeatureCommand", "describe"))
            return int(told[1]) if told else 0

        if found() != level:
            self.tool("FeatureCommand", "upgrade" if found() < level else "downgrade", "--feature", f"transaction.version={level}")
            wait_for(f"transaction.version {level}", 30, lambda: found() == level)

    def create_topic(self, name: str, partitions: int, largest: int) -> None:
        sizes = ["--partitions", partitions, "--replication-factor", self.count, "--config", f"max.message.bytes={largest}"]
        self.tool("TopicCommand", "--create", "--topic", name, *sizes)

    def move_leaders(self, topics: list[str], partitions: int, leader: int) -> None:
        """Makes one broker the leader of all partitions of these topics, by an election of the preferred leader."""
        replicas = [leader, *(number for number in range(1, self.count + 1) if number != leader)]
        wanted = [{"topic": topic, "partition": partition, "replicas": replicas} for topic in topics for partition in range(partitions)]
        plan = self.work / "leaders.json"
        plan.write_text(json.dumps({"version": 1, "partitions": wanted}))
        self.tool("reassign.ReassignPartitionsCommand", "--execute", "--reassignment-json-file", plan)

        def have_moved() -> bool:
            self.tool("LeaderElectionCommand", "--election-type", "preferred", "--path-to-json-file", plan)
            told = self.tool("TopicCommand", "--describe", "--topic", "|".join(topics))
            return len(re.findall(rf"\sLeader: {leader}\s", told)) == len(wanted)

        wait_for(f"broker {leader} as the leader", 60, have_moved)

    def send(self, topic: str, line: str) -> None:
        sizes = ["--command-property", f"max.request.size={2 * len(line)}", "--max-memory-bytes", 4 * len(line)]
        self.tool("ConsoleProducer", "--topic", topic, *sizes, text=line + "\n")


class Kfake(Brokers):
    """franz-go's kfake, a second implementation of Kafka."""

    def start(self) -> None:
        program = self.work / "kfake"
        run("go", "build", "-C", Path(__file__).with_name("kfake"), "-buildvcs=false", "-o", program, timeout=900)
        self.spawn("kfake", program, *self.ports_of(0), is_watched=True)
        wait_for("all brokers", START_WITHIN_S, self.are_here)

    def create_topic(self, name: str, partitions: int, largest: int) -> None:
        """Kafka's own tool rejects the response of kfake."""
        print("create", name, partitions, largest, file=self.processes["kfake"].stdin, flush=True)

    def move_leaders(self, topics: list[str], partitions: int, leader: int) -> None:
        """All leaders keep moving from now on, also during `verify`."""
        print("move", file=self.processes["kfake"].stdin, flush=True)


def fetch(versions: set[str]) -> None:
    """Has all of them in the cache before the first row starts."""
    for version in sorted(versions):
        run("env", "-u", "KAFKA_HOME", f"HOTSPARE_KAFKA_VERSION={version}", KAFKA, "fetch", "--install", timeout=900)
