#!/usr/bin/env python3
"""Turns what the measurements printed into lines, and the lines into a table. Only the standard library."""

import json
import statistics
import sys

FIGURES = [
    ("records_per_s", "readings/s", 0),
    ("cpu_s_per_million", "CPU s per million", 2),
    ("broker_cpu_s", "broker CPU s", 1),
    ("changelog_per_reading", "changelog records per reading", 2),
    ("peak_rss_mib", "peak MiB", 0),
    ("other_cpu_s", "other CPU s", 1),
]


def result_fields(line):
    """The figures of a line `RESULT key=value...`."""
    return {key: float(value) for key, value in (field.split("=") for field in line.split()[1:])}


def note(name, number, readings):
    """The last line of a measurement: a JSON object, with its only run inside, or RESULT key=value..."""
    line = sys.stdin.read().strip().splitlines()[-1]
    if line.startswith("RESULT"):
        found = result_fields(line)
    else:
        found = json.loads(line)
        found = found["runs"][0] if "runs" in found else found
    found["records_per_s"] = round(int(readings) / found["seconds"])
    found["cpu_s_per_million"] = round(found["cpu_s"] / int(readings) * 1e6, 3)
    print(json.dumps({"name": name, "round": int(number), **found}))
    if any(found.get("verify", {}).get(key) for key in ("wrong", "missing")):
        sys.exit(f"{name} has wrong or missing windows: {found['verify']}")


def spread(runs, key, digits):
    values = sorted(run[key] for run in runs if key in run)
    if not values:
        return "–"
    shown = [f"{value:,.{digits}f}" for value in (values[0], statistics.median(values), values[-1])]
    return shown[1] if len(values) == 1 else f"{shown[1]} ({shown[0]}–{shown[2]})"


def verdict(runs):
    for run in runs:
        if "verify" in run:
            found = run["verify"]
            wrong = found.get("wrong", found.get("wrong_windows", "?"))
            return f"{int(wrong)} wrong" if isinstance(wrong, (int, float)) else f"{wrong} wrong"
    return "–"


def table(results, folder):
    by_name = {}
    with open(results) as lines:
        for line in lines:
            run = json.loads(line)
            by_name.setdefault(run["name"], []).append(run)
    rows = ["| | N | " + " | ".join(title for _, title, _ in FIGURES) + " | checked |",
            "|---|---:|" + "---:|" * len(FIGURES) + "---|"]
    for name, runs in by_name.items():
        cells = [spread(runs, key, digits) for key, _, digits in FIGURES]
        rows.append(f"| {name} | {len(runs)} | " + " | ".join(cells) + f" | {verdict(runs)} |")
    text = "\n".join(rows) + "\n"
    with open(f"{folder}/table.md", "w") as file:
        file.write(text)
    print(text)


def outages(own, peers):
    """The outages after kills, from the report of `hotspare demo` and the lines of the peers."""
    with open(own) as file:
        found = json.load(file)
    runs = [("hotspare", [ms for ms in found["outages_ms"] if ms is not None], {key: found[key] for key in ("lost", "duplicated", "wrong")})]
    with open(peers) as lines:
        for line in lines:
            peer = json.loads(line)
            runs.append((peer["name"], [1000 * run["outage_s"] for run in peer["runs"]], {key: int(peer["verify"][key]) for key in ("wrong", "missing", "counted_twice")}))
    print("| | N | outage min | median | max | checked |\n|---|---:|---:|---:|---:|---|")
    for name, ms, checked in runs:
        cells = [f"{value:,.0f} ms" for value in (min(ms), statistics.median(ms), max(ms))]
        print(f"| {name} | {len(ms)} | " + " | ".join(cells) + " | " + ", ".join(f"{key} {value}" for key, value in checked.items()) + " |")


if __name__ == "__main__":
    {"note": note, "table": table, "outages": outages}[sys.argv[1]](*sys.argv[2:])
