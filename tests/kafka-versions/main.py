"""The matrix of tests/kafka-versions/run, its options and its table."""

import argparse
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from brokers import Kind, fetch
from pauses import say
from row import Result, play

HEADINGS = ["KAFKA", "TRANSACTION.VERSION", "KILLS", "MEDIAN", "MAX", "NEEDLESS PROMOTIONS", "VERIFY", "RESULT"]


def matrix(versions: list[str], newest: str) -> list[Kind]:
    """Kafka 4 once with each version of its transactions, then kfake; at last the newest as Redpanda would look."""
    kinds = []
    for version in versions:
        levels: list[int | None] = [1, 2] if int(version.split(".")[0]) >= 4 else [None]
        kinds += [Kind(version, version, level) for level in levels]
    return [*kinds, Kind("kfake", newest), Kind("redpanda-like", newest, proxied=True)]


def table(rows: list[tuple[Kind, Result]]) -> str:
    lines = [HEADINGS]
    for kind, result in rows:
        lines.append([kind.name, str(kind.transaction_version or "-"), *result.cells(), "FAILED" if result.problems else "passed"])
    widths = [max(map(len, column)) for column in zip(*lines)]
    text = ["  ".join(cell.ljust(width) for cell, width in zip(line, widths)).rstrip() for line in lines]
    for kind, result in rows:
        level = f" with transaction.version {kind.transaction_version}" if kind.transaction_version else ""
        text += [f"{kind.name}{level}: {problem}" for problem in result.problems]
    return "\n".join(text)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--program", type=Path, required=True)
    parser.add_argument("--newest", required=True)
    parser.add_argument("--versions", required=True)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--keep", action="store_true")
    options = parser.parse_args()
    # As by Ctrl-C, so that all that was started ends.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    versions = options.versions.split(",")
    kinds = [kind for kind in matrix([v for v in versions if v[0].isdigit()], options.newest) if kind.name in versions]
    if options.quick:
        kinds = [kinds[0], kinds[-1]]
    fetch({kind.version for kind in kinds} | {options.newest})
    work = Path(tempfile.mkdtemp(prefix="hotspare-versions."))
    rows = []
    try:
        for number, kind in enumerate(kinds):
            folder = work / f"{number}-{kind.name}"
            folder.mkdir()
            rows.append((kind, play(kind, options.program, folder)))
            say(f"{kind.name} ends\n{table(rows[-1:])}")
    finally:
        if options.keep:
            say(f"kept: {work}")
        else:
            shutil.rmtree(work, ignore_errors=True)
    failed = sum(bool(result.problems) for _, result in rows)
    print(f"{table(rows)}\n{len(rows) - failed} passed, {failed} failed", flush=True)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
