"""The suite of tests/kubernetes/run: each action under load, the pause from the output topic, and a comparison at the end."""

import json
import signal
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

import release
from actions import ACTIONS, PAIRS, WITH_OLD, scale_down, scale_up
from monitoring import Prometheus
from pauses import Reader, now_ms, say
from release import PARTITIONS, UP, USUAL, WORK, Load, Release


def reach(values):
    """Brings the release to these values, not measured."""
    if Release.values["replicas"] != values["replicas"]:
        (scale_up if values["replicas"] == 5 else scale_down)(None)
    if Release.values != values:
        release.install(values)
        release.rolled_out()
    release.wait_whole()


def one(reader, name, begun):
    action = ACTIONS[name]
    reach(USUAL | action.values)
    known = max((seq for seq, _, _ in release.events()), default=0)
    with Load():
        reader.pauses()
        time.sleep(4)
        usual = max(reader.pauses().values())
        begin_ms, reader.longest_ms = now_ms(), 0
        begun.append((time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime()), name))
        action.act(reader)
        release.wait_whole()
        time.sleep(2)
        release.wait_whole()
        end_ms = now_ms()
        reader.pauses()
        pause = reader.longest_ms
    moves = [(partition, kind) for seq, partition, kind in release.events() if seq > known and partition is not None]
    time.sleep(2)
    report = release.verify()
    result = {"action": name, "pause_ms": pause, "usual_ms": usual, "took_s": (end_ms - begin_ms) / 1000}
    result |= {kind: sum(k == kind for _, k in moves) for kind in ["switchover", "failover"]}
    result |= {key: report[key] for key in ["verdict", "lost", "duplicated", "wrong"]}
    result["moves_of_a_partition"] = max([sum(p == partition for p, _ in moves) for partition in range(PARTITIONS)])
    say(json.dumps(result))
    return result


def on_own_cluster(name: str, begun: list[tuple[str, str]]) -> None:
    """Runs an action whose windows differ from the usual ones, on new volumes and topics."""
    action = ACTIONS[name]
    begun.append((time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime()), name))
    if action.values and Release.values != USUAL | action.values:
        release.prepare(USUAL | action.values)
    action.act(None)


HEADS = ["action", "N", "pause min", "median", "max", "moves of a partition", "failovers", "lost", "doubled", "wrong"]


def spread(times):
    """Minimum, median and maximum of milliseconds, as texts."""
    return [f"{round(ms)} ms" for ms in (min(times), median(times), max(times))]


def table(results):
    lines = ["| " + " | ".join(HEADS) + " |", "|---" * len(HEADS) + "|"]
    for name, action in ACTIONS.items():
        mine = [r for r in results if r["action"] == name]
        if mine:
            most = [max(r[key] for r in mine) for key in ["moves_of_a_partition", "failover", "lost", "duplicated", "wrong"]]
            figures = [len(mine), *spread([r["pause_ms"] for r in mine]), *most]
            lines.append(f"| {action.title} | " + " | ".join(map(str, figures)) + " |")
    if results:
        usual = " | ".join(spread([r["usual_ms"] for r in results]))
        lines.append(f"| nothing, for 4 s before each | {len(results)} | {usual}" + " |" * 6)
    return "\n".join(lines)


def alert_table(begun: list[tuple[str, str]], alerts: list[dict]) -> str:
    """How often each alert became active, by the action that had begun last. An alert that counts the events of some minutes stays
    active so long, and further events do not show."""
    lines = ["| alert | fired | only pending | what it said |", "|---|---|---|---|"]
    for name in sorted({alert["name"] for alert in alerts}):
        mine, found = [alert for alert in alerts if alert["name"] == name], {True: {}, False: {}}
        for alert in mine:
            action = next((name for since, name in reversed(begun) if since <= alert["since"]), "installation")
            found[alert["fired"]][action] = found[alert["fired"]].get(action, 0) + 1
        told = [", ".join(f"{action} {times}" for action, times in found[fired].items()) for fired in (True, False)]
        said = "<br>".join(sorted({alert["said"] for alert in mine if alert["fired"]}))
        lines.append(f"| {name} | {told[0]} | {told[1]} | {said} |")
    return "\n".join(lines)


def schedule(arguments):
    """The actions in their order, pairs by turns; SystemExit for what is not known."""
    times = {name: 1 for name in ACTIONS} if not arguments else {}
    for argument in arguments:
        name, _, count = argument.partition("=")
        if name not in ACTIONS or not (count or "1").isdigit():
            sys.exit(f"{argument} is no ACTION[=TIMES]; there are {', '.join(ACTIONS)}")
        times[name] = int(count or 1)
    if not release.OLD:
        for name in [name for name in WITH_OLD if name in times]:
            if arguments:
                sys.exit(f"{name} needs the program of the version before: --old PROGRAM")
            say(f"SKIPPED: {name} needs the program of the version before: --old PROGRAM")
            del times[name]
    order = []
    for name in [name for name in ACTIONS if name in times]:
        pair = next((pair for pair in PAIRS if name in pair), (name,))
        if name == next(one for one in pair if one in times):
            most = max(times.get(one, 0) for one in pair)
            order += [one for turn in range(most) for one in pair if turn < times.get(one, 0)]
    return order


def main():
    arguments, file = sys.argv[3:], None
    if arguments[:1] == ["--report"]:
        file, arguments = Path(arguments[1]), arguments[2:]
    order = schedule(arguments)
    results, failed, begun = [], [], []
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that what was started is ended
    release.prepare(USUAL | ACTIONS[order[0]].values)
    reader = Reader(release.PROGRAM, WORK / "hotspare.toml", [UP, "exec"])
    prometheus = Prometheus(USUAL)

    def report() -> str:
        return f"{table(results)}\n\n{alert_table(begun, prometheus.alerts())}\n"

    try:
        prometheus.wait()
        for name in order:
            say(name)
            try:
                if ACTIONS[name].is_own_cluster:
                    on_own_cluster(name, begun)
                else:
                    results.append(one(reader, name, begun))
            except (RuntimeError, ValueError, LookupError, OSError, subprocess.SubprocessError) as error:
                failed.append(name)
                say(f"FAILED: {name}: {error}\n{release.last_logs()}")
            if file:
                file.write_text(report())
    finally:
        reader.stop()
        prometheus.stop()
        release.helm("uninstall", "hotspare", check=False)
    print(report())
    for name in failed:
        print(f"FAILED: {name}")
    sys.exit(1 if failed or any(r["verdict"] != "pass" for r in results) else 0)


if __name__ == "__main__":
    main()
