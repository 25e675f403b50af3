"""The measurement of tests/bench/state; prints one JSON object."""

import argparse
import dataclasses
import http.client
import json
import re
import selectors
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

from confluent_kafka import Producer

import hotspare
from nodes import Cluster
from pauses import say, wait_for
from report import result_fields
from workloads import WORKLOADS, create_topic

# As in src/replication/replica/fetch.rs: a node replays a shorter changelog instead of fetching a checkpoint from a peer.
FETCH_RECORDS_MIN = 10_000


def limit(mib):
    """Words before a command that let it have so much memory, with what the kernel keeps of files for it."""
    one = Path("/sys/fs/cgroup/memory")
    group, file = (one, "memory.limit_in_bytes") if one.exists() else (Path("/sys/fs/cgroup"), "memory.max")
    group /= "hotspare-bench"
    group.mkdir(exist_ok=True)
    (group / file).write_text(str(mib << 20))
    return ["sh", "-c", f'echo $$ > {group}/cgroup.procs; exec "$@"', "sh"]


def metric(node, name):
    if not node.is_running():
        sys.exit(f"the node ended with {node.process.returncode}")
    return hotspare.metric(node.http, name)


def memory_mib(node):
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return {name: round(int(re.search(rf"{field}:\s+(\d+)", status)[1]) / 1024) for name, field in (("now", "VmRSS"), ("peak", "VmHWM"))}


def restore(node, windows):
    """Starts it; the time and CPU until it has all windows again."""
    begin = time.monotonic()
    node.start()
    wait_for("all windows", 600, lambda: metric(node, "state_entries") >= windows, 0.05)
    seconds, cpu = time.monotonic() - begin, hotspare.cpu_seconds(node.process.pid)
    # What was needed on the way is gone then.
    time.sleep(3)
    return {"seconds": round(seconds, 2), "cpu_s": round(cpu, 2), "windows_per_cpu_s": round(windows / cpu), "memory_mib": memory_mib(node)}


def bare_consumer(drain, bootstrap, topic):
    """The time and CPU in which librdkafka only reads the topic."""
    line = subprocess.run([drain, bootstrap, topic, "2", "librdkafka"], check=True, capture_output=True, text=True).stdout
    return result_fields(line)


def queries(node, devices, metrics, count=2000):
    """Asks for the windows of one device after the other; milliseconds until the answer."""
    connection = http.client.HTTPConnection(node.http, timeout=10)
    times = []
    for number in range(count):
        begin = time.monotonic()
        connection.request("GET", f"/v1/windows?device=sensor-{number * 7919 % devices:07}")
        found = json.load(connection.getresponse())
        times.append((time.monotonic() - begin) * 1000)
        if not found["complete"] or sum(len(partition["windows"]) for partition in found["partitions"]) != metrics:
            sys.exit(f"not the windows of the device: {found}")
    times.sort()
    return {"median": round(times[count // 2], 2), "p99": round(times[count * 99 // 100], 2), "most": round(times[-1], 2)}


def event_streams(node, count=100, seconds=20):
    """The share of a core that so many open status pages take, beyond what the node takes without them."""

    def share(streams):
        begin, before = time.monotonic(), hotspare.cpu_seconds(node.process.pid)
        while time.monotonic() < begin + seconds:
            if not streams.get_map():
                time.sleep(0.5)
                continue
            for key, _ in streams.select(0.5):
                key.fileobj.recv(1 << 20)
        return (hotspare.cpu_seconds(node.process.pid) - before) / seconds

    with selectors.DefaultSelector() as streams:
        alone = share(streams)
        for _ in range(count):
            stream = socket.create_connection(tuple(node.http.split(":")))
            stream.sendall(b"GET /v1/events HTTP/1.1\r\nHost: a\r\n\r\n")
            streams.register(stream, selectors.EVENT_READ)
        read = share(streams)
        for key in list(streams.get_map().values()):
            key.fileobj.close()
    return round(read - alone, 4)


def load(bootstrap, topic, devices, metrics, begin_ms):
    """One record of each device, all in one minute."""
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 50, "queue.buffering.max.messages": 1_000_000})
    for number in range(devices):
        device = f"sensor-{number:07}"
        values = ",".join(f'"{metric}":{1500 + number % 1500}e-2' for metric in metrics)
        value = f'{{"device_id":"{device}","ts":{begin_ms + number * 7919 % 60_000},{values}}}'
        while True:
            try:
                producer.produce(topic, value, device)
                break
            except BufferError:
                producer.poll(0.1)
    producer.flush()


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--program", required=True)
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--work", required=True)
    parser.add_argument("--devices", type=int, default=2_000_000)
    parser.add_argument("--drain", required=True)
    parser.add_argument("--metrics", type=int, default=1, help="of each device")
    parser.add_argument("--partitions", type=int, default=4)
    parser.add_argument("--state", choices=("memory", "disk"), default="memory")
    parser.add_argument("--memory-mib", type=int, help="the node may have no more")
    options = parser.parse_args()
    options.input = f"state-{int(time.time())}"
    workload = dataclasses.replace(WORKLOADS["small"], metrics=tuple(f"value{index or ''}" for index in range(options.metrics)))
    overrides = hotspare.overrides(workload, "final") + '[checkpoint]\ninterval = "2s"\nbytes_per_s_max = 0\n'
    overrides += f"[state]\non_disk = {str(options.state == 'disk').lower()}\n"
    cluster = Cluster(options.program, options.work, options.bootstrap, nodes=2, voters=1, topic=options.input, overrides=overrides)
    node, second = cluster.nodes
    if options.memory_mib:
        node.wrapper = second.wrapper = limit(options.memory_mib)
    say(f"{options.devices} readings")
    create_topic(options.bootstrap, options.input, options.partitions)
    load(options.bootstrap, options.input, options.devices, workload.metrics, 1_704_067_200_000)
    subprocess.run([options.program, "topics", "--config", node.config, "create"], check=True, stdout=subprocess.DEVNULL)
    try:
        node.start()
        wait_for("all readings", 600, lambda: metric(node, "input_records_total") >= options.devices)
        windows = options.devices * options.metrics
        figures = {"windows": windows, "state_bytes_per_window": round(metric(node, "state_bytes") / windows, 1)}
        # The last checkpoints are written.
        written = lambda: metric(node, "checkpoint_bytes")
        time.sleep(6)
        figures |= {"checkpoint_bytes_per_window": round(written() / windows, 1), "memory_mib": memory_mib(node)}
        say("queries and event streams")
        figures |= {"query_ms": queries(node, options.devices, options.metrics), "cores_of_100_event_streams": event_streams(node)}
        node.end(signal.SIGTERM, 120)
        say("from checkpoints")
        figures["from_checkpoints"] = restore(node, windows)
        node.end(signal.SIGTERM, 120)
        say("from the changelog")
        figures["bare_consumer"] = bare_consumer(options.drain, options.bootstrap, f"{cluster.name}-changelog")
        shutil.rmtree(node.folder / "data" / "checkpoints")
        figures["from_changelog"] = restore(node, windows)
        # Of its new checkpoints.
        time.sleep(6)
        say("from the other node")
        from_peer = restore(second, windows)
        used_peer = "restored from a checkpoint" in (second.folder / "log").read_text()
        if not used_peer and windows >= FETCH_RECORDS_MIN:
            sys.exit("the second node did not restore from a checkpoint")
        figures["from_peer"] = from_peer if used_peer else None
        second.end(signal.SIGTERM, 120)
        node.end(signal.SIGTERM, 120)
    except Exception:
        print(node.tail())
        raise
    finally:
        cluster.stop()
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
