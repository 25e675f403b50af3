"""The blocks of code of docs/guide/database-sinks.md, and the programs that they are for."""

import json
import os
import re
import signal
import struct
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path
from typing import NamedTuple

import chdb.session
from nodes import WITH_US, Cluster, free_ports
from pauses import run, wait_for

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/guide/database-sinks.md").read_text()


class Key(NamedTuple):
    device: str
    metric: str
    topic: str
    partition: int
    start_ms: int


class Window(NamedTuple):
    end_ms: int
    count: int
    sum: float | None
    mean: float | None
    min: float | None
    max: float | None
    first: float | None
    last: float | None
    partial: bool
    overflow: bool
    final: bool


Windows = dict[Key, Window]


def window_of(row: dict) -> tuple[Key, Window]:
    """Of an object with the names of the plain JSON."""
    key = Key(row["device"], row["metric"], row.get("topic") or "readings", int(row["partition"]), row["window_start_ms"])
    numbers = [None if row[name] is None else float(row[name]) for name in ("sum", "mean", "min", "max", "first", "last")]
    return key, Window(row["window_end_ms"], int(row["count"]), *numbers, bool(row.get("partial")), bool(row.get("overflow")), bool(row["final"]))


class Recipe:
    """A section of the page with its database, and the program that writes there."""

    heading: str

    def __init__(self, program: Path, work: Path, bootstrap: str, cluster: str, topics: list[str]) -> None:
        self.topics = topics
        self.program, self.folder = program, work / cluster
        self.folder.mkdir()
        self.log = (self.folder / "log").open("ab")
        self.addresses = {"kafka:9092": bootstrap, "plant-windows": f"{cluster}-windows"}
        self.processes: dict[str, subprocess.Popen] = {}
        output = self.blocks("toml")[0] + '[window]\ngrace = "0s"\nidle_close = "1h"\nfill = "1m"\n'
        if len(topics) > 1:
            output += f'[input]\ntopic = ""\ntopics = {json.dumps(topics)}\n'
        (self.node,) = Cluster(program, self.folder, bootstrap, nodes=1, window="5s", name=cluster, topic="readings", overrides=output).nodes

    def blocks(self, language: str) -> list[str]:
        section = PAGE.split(f"\n## {self.heading}\n")[1].split("\n## ")[0]
        found = re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
        for there, here in self.addresses.items():
            found = [block.replace(there, here) for block in found]
        return found

    def spawn(self, name: str, *command: object) -> None:
        arguments = [*WITH_US, *map(str, command)]
        self.processes[name] = subprocess.Popen(arguments, stdout=self.log, stderr=self.log, cwd=self.folder)

    def kill(self, name: str) -> None:
        self.processes[name].send_signal(signal.SIGKILL)
        self.processes[name].wait()

    def stop(self) -> None:
        for name in self.processes:
            self.kill(name)

    def start(self) -> None:
        """Starts the database, makes the tables, and starts the sink."""
        raise NotImplementedError

    def restart_sink(self) -> None:
        """Kills the sink, and starts it again."""
        raise NotImplementedError

    def windows(self) -> Windows:
        raise NotImplementedError

    def last_day(self, device: str, metric: str) -> int:
        """How many rows the query of the page gives for a series."""
        raise NotImplementedError

    def query(self, device: str, metric: str) -> str:
        return self.blocks("sql")[-1].replace("'a1'", f"'{device}'").replace("'value'", f"'{metric}'")


def ask(url: str, body: str | None = None, method: str | None = None) -> str:
    request = urllib.request.Request(url, None if body is None else body.encode(), {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as error:
        raise RuntimeError(f"{url}: {error} {error.read().decode()}") from error


class PostgreSql(Recipe):
    """The server is that of pg_virtualenv, which sets PGPORT and the like."""

    heading = "TimescaleDB and PostgreSQL"

    def start(self) -> None:
        self.psql("postgres", "DROP DATABASE IF EXISTS plant WITH (FORCE)")
        self.psql("postgres", "DROP ROLE IF EXISTS plant")
        self.psql("postgres", "CREATE ROLE plant LOGIN PASSWORD 'secret'")
        self.psql("postgres", "CREATE DATABASE plant OWNER plant")
        self.addresses["postgres:5432"] = f"localhost:{os.environ['PGPORT']}"
        self.psql("plant", self.blocks("sql")[0] + "ALTER TABLE windows OWNER TO plant")
        self.check_tariffs()
        (self.port,) = free_ports(1)
        (self.folder / "worker.properties").write_text(
            f"bootstrap.servers={self.addresses['kafka:9092']}\nlisteners=http://127.0.0.1:{self.port}\nplugin.path={os.environ['PLUGINS']}\nplugin.discovery=service_load\n"
            "key.converter=org.apache.kafka.connect.converters.ByteArrayConverter\nvalue.converter=org.apache.kafka.connect.converters.ByteArrayConverter\n"
            f"offset.storage.file.filename={self.folder}/offsets\noffset.flush.interval.ms=2000\n"
        )
        self.start_sink()

    def check_tariffs(self) -> None:
        """A Friday and a Saturday, with an increase of 1 in each hour."""
        hours = "generate_series(timestamptz '2024-01-05 00:00+01', '2024-01-06 23:00+01', '1 hour')"
        windows = f"SELECT 'm' AS device, 'value' AS metric, true AS final, 1 AS increase, {hours} AS window_start_ms"
        query = PAGE.split("\n## Tariffs\n")[1].split("```")[1].removeprefix("sql")
        rows = self.psql("plant", f"WITH windows AS ({windows}) {query}").split()
        if rows != ["m|2024-01-05|f|9", "m|2024-01-05|t|15", "m|2024-01-06|f|24"]:
            raise RuntimeError(f"the query for tariffs gives {rows}")

    def start_sink(self) -> None:
        # In a zone of its own, since the times of the windows must not depend on it.
        classpath = f"{os.environ['KAFKA_LIBS']}/*"
        worker = "org.apache.kafka.connect.cli.ConnectStandalone"
        self.spawn("sink", "java", "-cp", classpath, "-XX:TieredStopAtLevel=1", "-Duser.timezone=America/New_York", worker, "worker.properties")
        settings = json.loads(self.blocks("json")[0]) | {"connector.class": "JdbcStandIn"}
        if len(self.topics) > 1:
            settings = {key: value for key, value in settings.items() if not key.startswith("transforms")}
        url = f"http://127.0.0.1:{self.port}/connectors/windows"
        wait_for("Kafka Connect", 180, lambda: ask(f"{url}/config", json.dumps(settings), "PUT"))

    def restart_sink(self) -> None:
        self.kill("sink")
        self.start_sink()

    def psql(self, database: str, sql: str) -> str:
        return run("psql", "--no-psqlrc", "-At", "-v", "ON_ERROR_STOP=1", "-d", database, "-c", sql).stdout

    def windows(self) -> Windows:
        state = json.loads(ask(f"http://127.0.0.1:{self.port}/connectors/windows/status"))
        for task in state["tasks"]:
            if task["state"] == "FAILED":
                raise RuntimeError(task["trace"])
        in_ms = ", ".join(f"(extract(epoch FROM {name}) * 1000)::bigint AS {name}" for name in ("window_start_ms", "window_end_ms"))
        others = "device, metric, topic, partition, count, sum, mean, min, max, first, last, partial, overflow, final"
        rows = self.psql("plant", f"SELECT row_to_json(w) FROM (SELECT {in_ms}, {others} FROM windows) AS w")
        return dict(window_of(json.loads(row)) for row in rows.splitlines())

    def last_day(self, device: str, metric: str) -> int:
        return len(self.psql("plant", self.query(device, metric)).splitlines())


class InfluxDb(Recipe):
    heading = "InfluxDB"

    def start(self) -> None:
        self.port, other = free_ports(2)
        self.addresses["influxdb:8086"] = f"127.0.0.1:{self.port}"
        (self.folder / "influxd.toml").write_text(
            f'reporting-disabled = true\nbind-address = "127.0.0.1:{other}"\n[meta]\ndir = "{self.folder}/meta"\n'
            f'[data]\ndir = "{self.folder}/data"\nwal-dir = "{self.folder}/wal"\n[http]\nbind-address = "127.0.0.1:{self.port}"\nlog-enabled = false\n'
        )
        self.spawn("database", "influxd", "-config", "influxd.toml")
        wait_for("InfluxDB", 30, lambda: self.influxql("CREATE DATABASE plant"))
        (self.folder / "telegraf.toml").write_text(self.blocks("toml")[1])
        self.start_sink()

    def start_sink(self) -> None:
        self.spawn("sink", os.environ["TELEGRAF"], "--config", "telegraf.toml")

    def restart_sink(self) -> None:
        self.kill("sink")
        self.start_sink()

    def influxql(self, query: str) -> list[dict]:
        parameters = urllib.parse.urlencode({"db": "plant", "epoch": "ms", "q": query})
        (result,) = json.loads(ask(f"http://127.0.0.1:{self.port}/query?{parameters}", ""))["results"]
        if "error" in result:
            raise RuntimeError(result["error"])
        return [dict(zip(series["columns"], row)) for series in result.get("series", []) for row in series["values"]] or [{}]

    def windows(self) -> Windows:
        rows = [row for row in self.influxql('SELECT * FROM "window"') if row]
        found = dict(window_of(row | {"window_start_ms": row["time"]}) for row in rows)
        if len(found) < len(rows):
            raise RuntimeError("InfluxDB has a window twice")
        return found

    def last_day(self, device: str, metric: str) -> int:
        return len([row for row in self.influxql(self.query(device, metric)) if row])


class ClickHouse(Recipe):
    """As a library, which has no Kafka engine: the lines of the topic are put where the engine would put them."""

    heading = "ClickHouse"

    def start(self) -> None:
        self.session = chdb.session.Session(str(self.folder / "data"))
        for statement in self.blocks("sql")[0].split(";")[:-1]:
            self.session.query(re.sub(r"ENGINE = Kafka.*", "ENGINE = Null", statement, flags=re.DOTALL))

    def restart_sink(self) -> None:
        """Each look reads the whole topic again."""

    def windows(self) -> Windows:
        config = self.node.config
        self.session.query("INSERT INTO windows_topic FORMAT JSONAsString\n" + run(self.program, "outputs", "--config", config).stdout)
        in_ms = ", ".join(f"toUnixTimestamp64Milli(window_{name}) AS window_{name}_ms" for name in ("start", "end"))
        # As bits, because this library writes 1.7e308 as 1.7e38.
        doubles = ("sum", "mean", "min", "max", "first", "last")
        bits = ", ".join(f"reinterpretAsInt64({name}) AS {name}_bits" for name in doubles)
        rows = str(self.session.query(f"SELECT device, metric, topic, partition, count, partial, overflow, final, {in_ms}, {bits} FROM windows FINAL", "JSONEachRow"))
        found = {}
        for row in map(json.loads, rows.splitlines()):
            numbers = [row[f"{name}_bits"] for name in doubles]
            values = [None if number is None else struct.unpack("d", struct.pack("q", int(number)))[0] for number in numbers]
            key, window = window_of(row | dict(zip(doubles, values)))
            if key in found:
                raise RuntimeError(f"ClickHouse has a window twice: {key}")
            found[key] = window
        return found

    def last_day(self, device: str, metric: str) -> int:
        return len(str(self.session.query(self.query(device, metric))).splitlines())
