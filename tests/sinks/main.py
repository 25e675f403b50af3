"""Runs the recipes of docs/guide/database-sinks.md side by side while nodes and sinks die, and compares each database with the output topic."""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from pauses import run, say, wait_for
from recipes import ROOT, ClickHouse, InfluxDb, PostgreSql, Recipe, Windows, window_of

WITHIN_S = 180  # far more than it takes, for a machine that is busy with other things
SECONDS_OF_LOAD = 15
# Names that a format must escape, and values that are written in unusual ways.
ODD = [
    {"device_id": "a,b=c d", "value": 1.7e308},
    {"device_id": "a,b=c d", "value": 1.7e308},
    {"device_id": "back\\slash\\, \"quote\" 'n'", "value": 1e-7},
    {"device_id": "snowman \u2603", "value": 1.5e21},
    {"device_id": "#", "value": -0.0},
    # `fill` publishes the windows between these two.
    {"device_id": "gap", "value": 1, "age_ms": 30_000},
    {"device_id": "gap", "value": 2},
]


def published(program: Path, config: Path) -> Windows:
    """The last output of each window."""
    return dict(window_of(json.loads(line)) for line in run(program, "outputs", "--config", config).stdout.splitlines())


def difference(wanted: Windows, found: Windows) -> str:
    keys = [key for key in wanted.keys() | found.keys() if wanted.get(key) != found.get(key)]
    examples = [f"{key}\n  topic:    {wanted.get(key)}\n  database: {found.get(key)}" for key in keys[:3]]
    return "\n".join([f"{len(keys)} of {len(wanted)} windows differ", *examples])


def delete_records(work: Path, bootstrap: str, topic: str) -> None:
    def tool(name: str, *arguments: object) -> str:
        return str(run("java", "-cp", f"{os.environ['KAFKA_LIBS']}/*", f"org.apache.kafka.tools.{name}", "--bootstrap-server", bootstrap, *arguments).stdout)

    ends = re.findall(rf"^{topic}:(\d+):(\d+)$", tool("GetOffsetShell", "--topic", topic), re.MULTILINE)
    partitions = [{"topic": topic, "partition": int(partition), "offset": int(end)} for partition, end in ends]
    (work / "cut.json").write_text(json.dumps({"version": 1, "partitions": partitions}))
    tool("DeleteRecordsCommand", "--offset-json-file", work / "cut.json")


def play(program: Path, work: Path, bootstrap: str, topics: list[str]) -> int:
    recipes = [kind(program, work, bootstrap, kind.heading.split()[0].lower(), topics) for kind in (PostgreSql, InfluxDb, ClickHouse)]
    nodes = [recipe.node for recipe in recipes]
    sent = subprocess.Popen(["true"])
    try:
        (work / "odd.jsonl").write_text("".join(json.dumps(reading | {"ts": int(time.time() * 1000) - reading.get("age_ms", 0)}) + "\n" for reading in ODD))
        send = [program, "generate", "--kafka", bootstrap, "--topic", "readings"]
        # Only a cluster that starts on a topic with deleted records has the field `partial`.
        for topic in topics[1:]:
            run(*send[:-1], topic, "--replay", work / "odd.jsonl")
            delete_records(work, bootstrap, topic)
        for topic in topics:
            run(*send[:-1], topic, "--replay", work / "odd.jsonl")
        for recipe in recipes:
            recipe.node.start()
        for recipe in recipes:
            recipe.start()
            say(f"{recipe.heading}: reads")
        sent = subprocess.Popen([*send, "--devices", "50", "--rate", "500", "--duration", f"{SECONDS_OF_LOAD}s"], stdout=subprocess.PIPE, text=True)
        # Kafka Connect last: until it is up again, the load would be over.
        for node, recipe in reversed(list(zip(nodes, recipes))):
            wait_for(f"windows in {recipe.heading}", WITHIN_S, recipe.windows)
            node.end(signal.SIGKILL)
            recipe.restart_sink()
            node.start()
            say(f"{recipe.heading}: killed the node and the sink, and started them again")
        said, _ = sent.communicate()
        count = len(ODD) * len(topics) + int(re.search(r"^good=(\d+)", said, re.MULTILINE)[1])
        return sum(not is_equal(recipe, program, nodes[-1].config, count) for recipe in recipes)
    finally:
        sent.kill()
        for node in nodes:
            if node.is_running():
                node.end()
        for recipe in recipes:
            recipe.stop()


def is_equal(recipe: Recipe, program: Path, config: Path, count: int) -> bool:
    """Whether the database gets to hold what the topic with the plain JSON holds: the windows of all readings."""
    state = {}

    def compare() -> bool:
        state["topic"], state["database"] = published(program, config), recipe.windows()
        return state["topic"] == state["database"] and sum(window.count for window in state["topic"].values()) == count

    try:
        wait_for(f"equal windows in {recipe.heading}", WITHIN_S, compare)
        if {key.topic for key, window in state["database"].items() if window.count == 0} != set(recipe.topics):
            raise RuntimeError("a topic has no filled window")
        if {key.topic for key, window in state["database"].items() if window.partial} != set(recipe.topics[1:]):
            raise RuntimeError("the partial windows are not those of the topic with deleted records")
        key = next(key for key, window in state["topic"].items() if window.count == 0)
        rows = recipe.last_day(key.device, key.metric)
        wanted = sum(window.final for other, window in state["topic"].items() if other[:2] == key[:2])
        if rows < wanted:
            raise RuntimeError(f"the query of the page gives {rows} rows, not {wanted}")
    except (RuntimeError, TimeoutError) as error:
        say(f"{recipe.heading}: FAILED: {error}\n{difference(state.get('topic', {}), state.get('database', {}))}")
        return False
    say(f"{recipe.heading}: all {len(state['topic'])} windows are as in the topic")
    return True


def with_kafka(options: argparse.Namespace, topics: list[str]) -> int:
    work = Path(tempfile.mkdtemp(prefix="hotspare-sinks."))
    kafka = ROOT / "deploy/kafka/kafka"
    try:
        started = run(kafka, "start", "--data", work / "kafka").stdout
        return play(options.program, work, re.search("^bootstrap=(.*)$", started, re.MULTILINE)[1], topics)
    finally:
        run(kafka, "stop", work / "kafka", check=False)
        if options.keep:
            say(f"kept: {work}")
        else:
            shutil.rmtree(work, ignore_errors=True)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--program", type=Path, required=True)
    parser.add_argument("--keep", action="store_true")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    failed = with_kafka(options, ["readings"]) + with_kafka(options, ["readings", "moved"])
    print(f"{6 - failed} passed, {failed} failed", flush=True)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
