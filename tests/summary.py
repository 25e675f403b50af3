"""Sums up a run of `tests/run`, and exits with 1 unless every test passed.

    python3 tests/summary.py FOLDER SKIPPED

FOLDER has a JUnit report LANE.xml for each lane, `tests.json` with the list of all tests, and `steps` with a line for each
step: its kind, name, seconds and exit code. A script's output is in NAME.log, and this program writes the same file for each failed
Rust test. SKIPPED is the file in which tests have reported what they could not do.
"""

import json
import re
import sys
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

SLOWEST = 10
MESSAGE_LINES = 12
LINE_LENGTH = 400


class Result(NamedTuple):
    name: str
    seconds: float
    has_passed: bool
    message: str = ""
    logs: tuple[Path, ...] = ()


def read_case(case: ElementTree.Element, report: Path) -> Result:
    name = f"{case.get('name')} ({report.stem})"
    seconds = float(case.get("time", 0))
    problems = [*case.iter("failure"), *case.iter("error")]
    if not problems:
        return Result(name, seconds, True)
    output = case.findtext("system-out", "") + case.findtext("system-err", "")
    log = report.with_name(f"{report.stem}-{case.get('name', '').replace('::', '-')}.log")
    log.write_text(output)
    # A test that hangs or is killed has no text, only a type.
    text = problems[0].text or problems[0].get("type", "")
    message = re.split(r"\n(?:stack backtrace:|note: run with)", text)[0]
    folders = filter(Path.exists, map(Path, re.findall(r"^logs: (.*)", output, re.MULTILINE)))
    return Result(name, seconds, False, message, (log, *folders))


def read_lane(report: Path) -> list[Result]:
    return [read_case(case, report) for case in ElementTree.parse(report).iter("testcase")]


def read_steps(file: Path, kind: str) -> list[Result]:
    def result(name: str, seconds: str, code: str) -> Result:
        log = file.with_name(f"{name}.log")
        if not log.exists():
            return Result(name, float(seconds), code == "0", f"exit code {code}; the output is above")
        tail = log.read_text(errors="replace").splitlines()[-MESSAGE_LINES:]
        return Result(name, float(seconds), code == "0", "\n".join(tail), (log,))

    lines = [line.split("\t") for line in file.read_text().splitlines()]
    return [result(*fields) for found, *fields in lines if found == kind]


def print_failure(result: Result) -> None:
    print(f"FAILED after {result.seconds:.0f} s: {result.name}")
    for line in result.message.splitlines()[:MESSAGE_LINES]:
        print(f"    {line[:LINE_LENGTH]}")
    for log in result.logs:
        print(f"    logs: {log}")


def ignored_tests(listing: Path) -> list[str]:
    suites = json.loads(listing.read_text())["rust-suites"].values() if listing.exists() else []
    return [name for suite in suites for name, case in suite["testcases"].items() if case["ignored"]]


def main(folder: Path, skipped: Path) -> int:
    with skipped.open("a") as file:
        file.writelines(f"SKIPPED: ignored test {name}:\n" for name in ignored_tests(folder / "tests.json"))
    skips = sorted(set(skipped.read_text().splitlines()))
    stages = read_steps(folder / "steps", "stage")
    tests = read_steps(folder / "steps", "test")
    tests += [result for report in sorted(folder.glob("*.xml")) for result in read_lane(report)]
    slowest = sorted(tests, key=lambda test: -test.seconds)[:SLOWEST]
    # A stage can fail without a failed test, as the build does.
    failed = [test for test in tests if not test.has_passed] or [stage for stage in stages if not stage.has_passed]
    for title, results in [("stages, partly at the same time", stages), ("slowest tests", slowest)]:
        if results:
            print(f"{title}:", *(f"{result.seconds:7.0f} s  {result.name}" for result in results), sep="\n")
    for result in failed:
        print_failure(result)
    if failed and (folder / "brokers").exists():
        print(f"logs of the shared brokers: {folder / 'brokers'}")
    print(*skips, f"{sum(test.has_passed for test in tests)} passed, {len(failed)} failed, {len(skips)} skipped", sep="\n")
    return 1 if failed or not tests else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2])))
