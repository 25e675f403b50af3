#!/usr/bin/env python3
"""Runs drills on 10 s, hourly and monthly windows, busy and quiet: healthy, with a forged output, and with slow detection.

Prints one table row for each cluster. Exits with 1 unless the verdicts are pass, fail and fail.
"""

import argparse
import json
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

KAFKA = Path(__file__).resolve().parents[2] / "deploy/kafka/kafka"
WINDOWS = {"10s": 'size = "10s"', "hourly": 'size = "1h"', "monthly": 'kind = "calendar"\nunit = "month"'}
CASES = [f"{window}-{load}" for window in WINDOWS for load in ("busy", "quiet")]
# `hotspare generate` sends it, and needs `device_id` and `ts` for that.
FORGED = '{"device":"nobody","device_id":"nobody","ts":1700000000,"count":1,"final":true}\n'
PORTS = iter(range(17_400, 18_000))


def free_address() -> str:
    for port in PORTS:
        try:
            with socket.create_server(("127.0.0.1", port)):
                return f"127.0.0.1:{port}"
        except OSError:
            continue
    raise RuntimeError("no free port")


class Cluster:
    """Three nodes with default settings, which are restarted while a drill runs."""

    def __init__(self, program: Path, bootstrap: str, folder: Path, window: str) -> None:
        self.program, self.bootstrap, self.folder = program, bootstrap, folder
        self.peers, self.http = ([free_address() for _ in range(3)] for _ in range(2))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.node_settings: list[str] = []
        folder.mkdir()
        token = secrets.token_hex(32)
        (folder / "token").write_text(token)
        (folder / "tokens").write_text(f"drills operate {token}\n")
        (folder / "forged.jsonl").write_text(FORGED)
        (folder / "hotspare.toml").write_text(f"""
            cluster = {{name = "{folder.name}", expected_slots = ["n0", "n1", "n2"], seeds = {json.dumps(self.peers)}}}
            node = {{slot = "n0", shutdown_linger = "0s"}}
            peers.listen = "{self.peers[0]}"
            kafka.properties."bootstrap.servers" = "{bootstrap}"
            topics = {{replication_factor = 1, min_insync_replicas = 1}}
            auth.tokens_file = "{folder}/tokens"
            replication.standbys = 2
            drill.enabled = true
            input.topic = "{folder.name}-readings"
            [window]
            {window}""")

    def start(self, name: str, command: str) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen([self.program, *command.split()], cwd=self.folder, stdout=log, stderr=log)
        return self.processes[name]

    def stop(self, *names: str) -> None:
        for name in names:
            self.processes[name].kill()
            self.processes[name].wait()

    def supervise(self) -> None:
        for slot, peers, http in zip(["n0", "n1", "n2"], self.peers, self.http, strict=True):
            if slot not in self.processes or self.processes[slot].poll() is not None:
                settings = [f"node.slot={slot}", f"node.data_dir={self.folder / slot}", f"http.listen={http}"]
                settings += [f"peers.listen={peers}", f"peers.advertise={peers}", *self.node_settings]
                self.start(slot, " --set ".join(["node --config hotspare.toml", *settings]))
        time.sleep(0.5)

    def drill(self, scenarios: str, forge: bool = False) -> dict[str, Any]:
        servers = ",".join(f"http://{address}" for address in self.http)
        log = self.folder / "drill.log"
        # The drill is refused until the cluster is healthy.
        for _ in range(90):
            drill = self.start("drill", f"drill run {scenarios} --config hotspare.toml --server {servers} --token-file token --out .")
            while drill.poll() is None:
                self.supervise()
                if forge and "begins" in log.read_text():
                    self.start("forge", f"generate --kafka {self.bootstrap} --topic {self.folder.name}-windows --replay forged.jsonl")
                    forge = False
            if drill.returncode in (0, 6, 7):
                print(self.folder.name, log.read_text(), file=sys.stderr)
                return dict(json.loads((self.folder / "report.json").read_text()))
        raise RuntimeError(log.read_text() + (self.folder / "n0.log").read_text()[-2000:])


def cell(report: dict[str, Any]) -> str:
    times = [f"{one['scenario']} {one['times']['max']:.0f} ms" for one in report["scenarios"] if one["times"]]
    wrong = (report["verify"] or {}).get("wrong")
    return f"{report['verdict']}: " + (f"{wrong} wrong" if wrong else ", ".join(times))


def run_case(args: argparse.Namespace, bootstrap: str, work: Path, case: str) -> bool:
    window, load = case.split("-")
    cluster = Cluster(args.program.resolve(), bootstrap, work / f"drill-{case}", WINDOWS[window])
    try:
        cluster.start("load", "generate --config hotspare.toml --rate 200 --duration 1s").wait()
        if load == "busy":
            cluster.start("load", f"generate --config hotspare.toml --rate {args.rate}")
        healthy, forged = cluster.drill(args.scenarios), cluster.drill("switchover", forge=True)
        cluster.node_settings = ["failover.suspect_after=2s", "failover.heartbeat_interval=500ms"]
        cluster.stop("n0", "n1", "n2")
        reports = [healthy, forged, cluster.drill("freeze")]
    finally:
        cluster.stop(*cluster.processes)
    print(f"| {window}, {load} | " + " | ".join(map(cell, reports)) + " |", flush=True)
    return [report["verdict"] for report in reports] == ["pass", "fail", "fail"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--scenarios", default="kill freeze switchover", help="those of the healthy drill")
    parser.add_argument("--rate", type=float, default=1000, help="records a second of a busy input")
    parser.add_argument("--jobs", type=int, default=1, help="clusters at a time")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        started = subprocess.check_output([KAFKA, "start", "--data", work / "kafka"], text=True)
        try:
            bootstrap = dict(line.split("=", 1) for line in started.splitlines())["bootstrap"]
            print("| windows, input | healthy | a forged output | `suspect_after = 2s` |\n|---|---|---|---|")
            with ThreadPoolExecutor(args.jobs) as pool:
                results = list(pool.map(lambda case: run_case(args, bootstrap, work, case), args.cases))
        finally:
            subprocess.run([KAFKA, "stop", work / "kafka"], check=False)
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
