#!/usr/bin/env python3
"""One throughput run of hotspare: a topic that is already full is consumed to its end, and nothing else runs.

Prints one JSON object. Time counts from a commit interval before the first commit is seen in the metrics until the
last record is committed. CPU is user + system of all nodes in their whole life, memory the largest peak of a node's resident set.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request

import workloads
from nodes import COMMIT_INTERVAL_MS, Cluster
from pauses import wait_for

TICKS = os.sysconf("SC_CLK_TCK")


def cpu_seconds(pid):
    with open(f"/proc/{pid}/stat") as stat:
        fields = stat.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def machine_cpu_seconds():
    with open("/proc/stat") as stat:
        fields = [int(field) for field in stat.readline().split()[1:]]
    return sum(fields[i] for i in (0, 1, 2, 5, 6)) / TICKS


def peak_rss_mib(pid):
    with open(f"/proc/{pid}/status") as status:
        return int(re.search(r"VmHWM:\s+(\d+)", status.read()).group(1)) / 1024


def overrides(workload, emit, compression=None, client_properties=None):
    """Without `compression` the default applies. `client_properties` is a file of librdkafka's properties."""
    text = f'{workload.input_section()}{workload.tables}\n[output]\nemit = "{emit}"\n[node]\nshutdown_timeout = "2s"\n'
    if compression:
        text += f'[kafka.producer]\n"compression.type" = "{compression}"\n'
    if client_properties:
        with open(client_properties) as file:
            text += "[kafka.properties]\n" + "".join(f'"{name}" = "{value}"\n' for name, _, value in (line.rstrip().partition("=") for line in file))
    return text


def samples(http, name):
    """The labels and the value of each series of a metric; none as long as the node does not answer."""
    try:
        with urllib.request.urlopen(f"http://{http}/metrics", timeout=5) as answer:
            text = answer.read().decode()
    except OSError:
        return []
    return [(labels, float(value)) for labels, value in re.findall(rf"^hotspare_{name}(\{{[^}}]*\}})? (\S+)$", text, re.M)]


def metric(http, name):
    """The sum of a metric over its labels."""
    return sum(value for _, value in samples(http, name))


def partition_total(nodes, name):
    """The sum of a metric over the partitions. Standbys report it too, so each partition counts with its highest number."""
    found = sorted((value, re.search(r'partition="\d+"', labels)[0]) for node in nodes for labels, value in samples(node.http, name))
    return sum({partition: value for value, partition in found}.values())


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    workloads.add_arguments(parser)
    parser.add_argument("--program", required=True)
    parser.add_argument("--client-properties", help="a file of librdkafka's properties, for a secured listener instead of --bootstrap")
    parser.add_argument("--broker-pid", type=int, required=True)
    parser.add_argument("--nodes", type=int, default=1, help="with more than one, each partition has a standby")
    parser.add_argument("--emit", choices=("changes", "final"), default="changes")
    parser.add_argument("--compression", help="of what is written, instead of the default")
    parser.add_argument("--timeout-s", type=float, default=300)
    parser.add_argument("--verify", action="store_true", help="compare the final outputs with the expected windows, and run `hotspare verify`")
    args = parser.parse_args()
    workload = workloads.WORKLOADS[args.workload]
    with tempfile.TemporaryDirectory(prefix="hotspare-bench-") as folder:
        cluster = Cluster(args.program, folder, args.bootstrap, workloads.PARTITIONS, args.nodes, standbys=min(1, args.nodes - 1),
                          # How many changes become an output depends on the interval, so it is that of Kafka Streams.
                          commit_interval_ms=COMMIT_INTERVAL_MS if args.emit == "changes" else None,
                          name=f"bench-{os.getpid()}", topic=workload.topic,
                          overrides=overrides(workload, args.emit, args.compression, args.client_properties))
        config = cluster.nodes[0].config
        subprocess.run([args.program, "topics", "--config", config, "create"], check=True, stdout=subprocess.DEVNULL)
        try:
            figures = measure(args, cluster, workload.records(args.readings))
        except Exception:
            print(*(node.tail() for node in cluster.nodes), sep="\n", file=sys.stderr)
            raise
        finally:
            cluster.stop()
        if args.verify:
            subprocess.run([args.program, "verify", "--config", config], check=True, stdout=sys.stderr)
            figures["verify"] = workloads.check(workload, args.bootstrap, args.folder, cluster.output)
    workloads.delete_topics(args.bootstrap, cluster.name)
    print(json.dumps(figures))


def measure(args, cluster, records):
    nodes = cluster.nodes

    def nodes_cpu_seconds():
        return sum(cpu_seconds(node.process.pid) for node in nodes)

    for node in nodes:
        node.start()
    started = previous = time.monotonic()
    begin = None
    while True:
        if not all(node.is_running() for node in nodes):
            raise RuntimeError("a node ended")
        now, committed = time.monotonic(), partition_total(nodes, "input_records_total")
        if now - started > args.timeout_s:
            raise RuntimeError(f"{committed} of {records} records within {args.timeout_s} s")
        if begin is None and committed == 0:
            begin_cpu, begin_broker, begin_machine = nodes_cpu_seconds(), cpu_seconds(args.broker_pid), machine_cpu_seconds()
        elif begin is None:
            # The first commit is seen only now; what it holds was read in at most a commit interval before it.
            begin = previous - COMMIT_INTERVAL_MS / 1000
        if committed >= records:
            break
        previous = now
        # A request for the metrics costs the node CPU too, so they are rare until the end is near.
        remaining_s = (now - begin) * (records - committed) / committed if committed else 0
        time.sleep(min(max(remaining_s / 3, 0.02), 0.5))
    seconds = time.monotonic() - begin
    broker = cpu_seconds(args.broker_pid) - begin_broker
    other = machine_cpu_seconds() - begin_machine - broker - (nodes_cpu_seconds() - begin_cpu)
    if len(nodes) > 1:
        wait_for("standbys that have caught up", 60, cluster.is_whole, 0.05)
    return {
        "seconds": round(seconds, 3),
        "cpu_s": round(nodes_cpu_seconds(), 2),
        "broker_cpu_s": round(broker, 2),
        "other_cpu_s": round(other, 2),
        "changelog_per_reading": round(partition_total(nodes, "changelog_applied_offset") / args.readings, 2),
        "peak_rss_mib": round(max(peak_rss_mib(node.process.pid) for node in nodes)),
    }


if __name__ == "__main__":
    main()
