#!/usr/bin/env python3
"""One throughput run of hotspare: a topic that is already full is consumed to its end by one node, and nothing else runs.

Prints one JSON object. Time counts from a commit interval before the first commit is seen (metrics, asked every 50 ms) until the
last record is committed. CPU is user + system of the node's process in its whole life, memory the peak of its resident set.
Only the standard library is used.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request

from nodes import Cluster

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


def kafka_properties(args):
    if not args.client_properties:
        return f'"bootstrap.servers" = "{args.bootstrap}"'
    with open(args.client_properties) as file:
        return "\n".join(f'"{name}" = "{value}"' for name, _, value in (line.rstrip().partition("=") for line in file))


def overrides(args):
    return f"""
[node]
shutdown_timeout = "2s"
[kafka.properties]
{kafka_properties(args)}
[kafka.producer]
"compression.type" = "{args.compression}"
[active]
commit_interval = "{args.commit_interval_ms}ms"
[input.device]
pointer = "/device_id"
[input.time]
pointer = "/ts"
unit = "ms"
[[input.value]]
name = "value"
pointer = "/value"
[window]
grace = "1m"
[output]
emit = "{args.emit}"
"""


def metric(http, name):
    """The sum of a metric over its labels; 0 as long as the node does not answer."""
    try:
        with urllib.request.urlopen(f"http://{http}/metrics", timeout=5) as answer:
            text = answer.read().decode()
    except OSError:
        return 0
    return sum(float(value) for value in re.findall(rf"^hotspare_{name}(?:\{{[^}}]*\}})? (\S+)$", text, re.M))


def counted(http):
    """Records that are committed."""
    return metric(http, "input_records_total")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True)
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--client-properties", help="a file of librdkafka's properties, for a secured listener instead of --bootstrap")
    parser.add_argument("--broker-pid", type=int, required=True)
    parser.add_argument("--input", required=True)
    parser.add_argument("--records", type=int, required=True)
    parser.add_argument("--emit", choices=("changes", "final"), default="changes")
    parser.add_argument("--compression", default="none", help="of what is written; the peers do not compress by default, hotspare with lz4")
    parser.add_argument("--commit-interval-ms", type=int, default=100)
    parser.add_argument("--timeout-s", type=float, default=300)
    parser.add_argument("--verify", action="store_true", help="compare everything with a clean run afterwards")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="hotspare-bench-") as folder:
        cluster = Cluster(args.program, folder, args.bootstrap, nodes=1, topic=args.input, overrides=overrides(args))
        (node,) = cluster.nodes
        subprocess.run([args.program, "topics", "--config", node.config, "create"], check=True, stdout=subprocess.DEVNULL)
        node.start()
        try:
            figures = measure(args, node.process, node.http)
            node.end(signal.SIGTERM)
            if args.verify:
                verdict = subprocess.run([args.program, "verify", "--config", node.config, "-o", "json"], stdout=subprocess.PIPE)
                found = json.loads(verdict.stdout)
                figures["verify"] = {key: found[key] for key in ("verdict", "lost", "duplicated", "wrong")}
        except Exception:
            print(node.tail(), file=sys.stderr)
            raise
        finally:
            cluster.stop()
    print(json.dumps(figures))


def measure(args, node, http):
    started = previous = time.monotonic()
    begin = None
    while True:
        if node.poll() is not None:
            raise RuntimeError(f"the node ended with {node.returncode}")
        if time.monotonic() - started > args.timeout_s:
            raise RuntimeError(f"{counted(http)} of {args.records} records within {args.timeout_s} s")
        now, records = time.monotonic(), counted(http)
        if begin is None and records == 0:
            begin_cpu, begin_broker, begin_machine = cpu_seconds(node.pid), cpu_seconds(args.broker_pid), machine_cpu_seconds()
        elif begin is None:
            # The first commit is seen only now; what it holds was read in at most a commit interval before it.
            begin = previous - args.commit_interval_ms / 1000
        if records >= args.records:
            break
        previous = now
        time.sleep(0.05)
    end, cpu = time.monotonic(), cpu_seconds(node.pid)
    broker = cpu_seconds(args.broker_pid) - begin_broker
    other = machine_cpu_seconds() - begin_machine - broker - (cpu - begin_cpu)
    seconds = end - begin
    return {
        "processed": args.records,
        "seconds": round(seconds, 3),
        "records_per_s": round(args.records / seconds),
        "cpu_s": round(cpu, 2),
        "cpu_s_per_million": round(cpu / args.records * 1e6, 3),
        "broker_cpu_s": round(broker, 2),
        "other_cpu_s": round(other, 2),
        "peak_rss_mib": round(peak_rss_mib(node.pid)),
    }


if __name__ == "__main__":
    main()
