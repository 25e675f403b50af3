"""Starts and queries local clusters for all Python suites: benchmarks, Kafka versions and sinks."""

import json
import os
import random
import signal
import socket
import subprocess
import time
import tomllib
import urllib.request
from pathlib import Path

from pauses import run, wait_for

COMMIT_INTERVAL_MS = 100
# The child gets SIGKILL when this process ends, however it ends.
WITH_US = ["setpriv", "--pdeathsig", "KILL"]
TOKEN = "bench-0123456789-0123456789-0123456789"


def free_ports(count):
    """Below the ports of outgoing connections, so that a port stays free while its node is down."""
    held = []
    while len(held) < count:
        probe = socket.socket()
        try:
            probe.bind(("127.0.0.1", random.randrange(10_000, 20_000)))
            held.append(probe)
        except OSError:
            probe.close()
    ports = [probe.getsockname()[1] for probe in held]
    for probe in held:
        probe.close()
    return ports


def toml_value(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {toml_value(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml_value, value)) + "]"
    return json.dumps(value)


def merge_config(base: str, overrides: str) -> str:
    """Merges two TOML texts. A key of a section in `overrides` replaces the same key in `base`. A list replaces a section."""
    sections = tomllib.loads(base)
    for name, section in tomllib.loads(overrides).items():
        sections[name] = section if isinstance(section, list) else sections.get(name, {}) | section
    lists = "".join(f"{name} = {toml_value(section)}\n" for name, section in sections.items() if isinstance(section, list))
    tables = {name: section for name, section in sections.items() if isinstance(section, dict)}
    return lists + "".join(f"{name}.{key} = {toml_value(value)}\n" for name, section in tables.items() for key, value in section.items())


class Node:
    def __init__(self, program, folder, slot, http):
        self.program, self.folder, self.slot, self.http = program, folder, slot, http
        self.config, self.process = folder / "hotspare.toml", None
        self.settings = []  # beyond the file: section.key=value
        self.wrapper = []  # a command that runs the node, for example under a memory limit

    def start(self):
        # The node ends with us, however we end.
        environment = {name: value for name, value in os.environ.items() if not (name.startswith("HOTSPARE_") and "__" in name)}
        environment["HOTSPARE_DIE_WITH_PARENT"] = "1"
        command = [*self.wrapper, self.program, "node", "--config", str(self.config), *(f"--set={setting}" for setting in self.settings)]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment, start_new_session=True)

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def send(self, number):
        self.process.send_signal(number)

    def end(self, number=signal.SIGKILL, timeout=60):
        """Signals it and waits for its end; gives the exit code."""
        self.send(number)
        return self.process.wait(timeout=timeout)

    def footprint(self):
        """What the process takes of the machine."""
        process = Path("/proc") / str(self.process.pid)
        status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
        sockets = sum(file.is_socket() for file in (process / "fd").iterdir())
        return {"threads": int(status["Threads"]), "sockets": sockets, "mib": int(status["VmRSS"].split()[0]) // 1024}

    def get(self, path):
        with urllib.request.urlopen(f"http://{self.http}{path}", timeout=2) as answer:
            return answer.read().decode()

    def tail(self, lines=15):
        return f"--- end of the log of {self.slot}\n" + "\n".join((self.folder / "log").read_text().splitlines()[-lines:])


class Cluster:
    def __init__(self, program, work, bootstrap, partitions=None, nodes=3, standbys=None, commit_interval_ms=COMMIT_INTERVAL_MS, window="1m", copies=1,
                 name=None, topic=None, voters=None, overrides=""):
        """Without `standbys` each node has a copy of each partition. `copies` are those of a topic, among brokers.
        Nodes beyond `voters` join the cluster later. `overrides` is TOML for all nodes. A commit interval of None stays unset."""
        self.commit_interval_ms, self.window = commit_interval_ms, window
        self.copies, self.voters = copies, voters or nodes
        self.program, self.work, self.bootstrap, self.partitions = str(program), Path(work), bootstrap, partitions
        self.standbys = nodes - 1 if standbys is None else standbys
        self.name = name or f"bench-{int(time.time())}"
        self.input, self.output = topic or f"{self.name}-readings", f"{self.name}-windows"
        (self.work / "tokens").write_text(f"bench admin {TOKEN}\n")
        (self.work / "token").write_text(TOKEN)
        ports = free_ports(2 * nodes)
        self.nodes = []
        for number in range(nodes):
            folder = self.work / f"hotspare-{number}"
            folder.mkdir()
            node = Node(self.program, folder, folder.name, f"127.0.0.1:{ports[2 * number + 1]}")
            peers = [f"127.0.0.1:{ports[2 * other]}" for other in range(nodes)]
            node.config.write_text(merge_config(self.configuration(node, peers[: self.voters], peers[number]), overrides))
            self.nodes.append(node)

    def configuration(self, node, peers, own):
        """That of `hotspare demo`, besides the handover at SIGTERM, which is the usual one here."""
        interval = "" if self.commit_interval_ms is None else f'commit_interval = "{self.commit_interval_ms}ms"'
        return f"""
[cluster]
name = "{self.name}"
expected_slots = {json.dumps([f"hotspare-{number}" for number in range(len(peers))])}
voters = {len(peers)}
seeds = {json.dumps(peers)}
[node]
slot = "{node.slot}"
data_dir = "{node.folder}/data"
# Nobody asks whether the node is ready before sending it something.
shutdown_linger = "0s"
[peers]
listen = "{own}"
advertise = "{own}"
[http]
listen = "{node.http}"
[auth]
tokens_file = "{self.work}/tokens"
[kafka.properties]
"bootstrap.servers" = "{self.bootstrap}"
[topics]
replication_factor = {self.copies}
min_insync_replicas = {max(1, self.copies - 1)}
[replication]
standbys = {self.standbys}
# Failovers follow one another here as they never do in earnest; anti-flap would hold the third one back, on purpose.
[failover]
antiflap_window = "1s"
[active]
{interval}
[input]
topic = "{self.input}"
[window]
size = "{self.window}"
[output]
emit = "changes"
"""

    def start(self):
        from workloads import create_topic

        create_topic(self.bootstrap, self.input, self.partitions)
        self.start_nodes()

    def start_nodes(self):
        """The input topic is there."""
        for node in self.nodes:
            node.start()
        wait_for("a whole cluster", 90, self.is_whole, 0.1)

    def stop(self):
        for node in self.nodes:
            if node.is_running():
                node.send(signal.SIGCONT)
                node.end()

    def get(self, path):
        """JSON from the first node that answers."""
        error = RuntimeError("no node runs")
        for node in self.nodes:
            if node.is_running():
                try:
                    return json.loads(node.get(path))
                except (OSError, ValueError) as found:
                    error = found
        raise RuntimeError(f"{path}: {error}")

    def node(self, slot):
        return next(node for node in self.nodes if node.slot == slot)

    def actives(self):
        """Slot of the active by partition."""
        return {p["partition"]: p["active"]["slot"] for p in self.get("/v1/status")["partitions"]}

    def replicas(self, status):
        """(slot, partition) -> what the node tells of its replica."""
        told = [(node["slot"], node["replicas"] if isinstance(node.get("replicas"), list) else node["report"]["replicas"]) for node in status["nodes"]]
        return {(slot, replica["partition"]): replica for slot, replicas in told for replica in replicas}

    def is_whole(self):
        """All nodes live and ready; every partition with an active that works and warm standbys."""
        dead = [node for node in self.nodes if not node.is_running()]
        if dead:
            raise RuntimeError(f"ended by itself with {dead[0].process.poll()}\n{dead[0].tail()}")
        for node in self.nodes:
            node.get("/readyz")
        status = self.get("/v1/status")
        replicas = self.replicas(status)
        for partition in status["partitions"]:
            number, standbys = partition["partition"], [standby["slot"] for standby in partition["standbys"]]
            active = replicas[partition["active"]["slot"], number]
            if (active["role"], active["epoch"]) != ("active", partition["epoch"]) or len(standbys) < self.standbys:
                return False
            if any(replica["role"] != "standby" or (replica["lag_ms"] or 0) > 1000 for replica in (replicas[slot, number] for slot in standbys)):
                return False
        return len(status["partitions"]) == self.partitions and status["health"] == "ok"

    def act(self, *arguments):
        """An operator's act from the command line; RuntimeError if it does not end well."""
        servers = ",".join(f"http://{node.http}" for node in self.nodes if node.is_running())
        run(self.program, *arguments, "--reason", "bench", "--token-file", self.work / "token", "--server", servers)

    def apply(self, window):
        """Has all partitions go on with this beside the size of their windows."""
        file = self.work / "applied.toml"
        file.write_text(merge_config(self.nodes[0].config.read_text(), f"[window]\n{window}"))
        self.act("config", "apply", "--config", str(file))

    def events(self, after=0):
        """What the history tells, the oldest first."""
        found = [event for event in self.get("/v1/history?limit=1000")["events"] if event["seq"] > after]
        return sorted(found, key=lambda event: event["seq"])

    def generate(self, rate, seed, devices=400, properties=""):
        """`properties` are lines name=value for the load's producer."""
        file = self.work / "load.properties"
        file.write_text(properties)
        command = [self.program, "generate", "--kafka", self.bootstrap, "--topic", self.input, "--devices", str(devices)]
        command += ["--rate", str(rate), "--late", "0.01", "--duplicates", "0.01", "--seed", str(seed), "--kafka-properties", str(file)]
        return Load(command, self.work / "load.log")

    def unread(self):
        """How many records of the input the actives have not read, by partition, of those that are behind."""
        status = self.get("/v1/status")
        replicas = self.replicas(status)
        behind = {p["partition"]: replicas[p["active"]["slot"], p["partition"]]["input_lag_records"] for p in status["partitions"]}
        return {partition: records for partition, records in behind.items() if records != 0}

    def verify(self):
        """Waits until all input is consumed, and compares everything with a clean run."""
        wait_for("the end of the input", 120, lambda: not self.unread())
        time.sleep(2)
        done = run(self.program, "verify", "--config", self.nodes[0].config, "-o", "json", check=False, timeout=900)
        if done.returncode not in (0, 6):
            raise RuntimeError(f"verify: exit code {done.returncode}: {done.stderr}")
        return json.loads(done.stdout)


class Load:
    """`hotspare generate` until it is ended."""

    def __init__(self, command, log):
        self.log = log
        with log.open("w") as file:
            self.process = subprocess.Popen([*WITH_US, *command], stdout=file, stderr=file, start_new_session=True)

    def check(self):
        if self.process.poll() is not None:
            raise RuntimeError(f"the load ended with {self.process.returncode}: {self.log.read_text()[-500:]}")

    def end(self):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
            self.process.wait(timeout=60)
