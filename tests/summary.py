"""Sums up a run of `tests/run`, and exits with 1 unless every test passed.

    python3 tests/summary.py FOLDER SKIPPED

FOLDER has a JUnit report LANE.xml for each lane, `tests.json` with the list of all tests, and `steps` with a line for each
step: its kind, name, seconds and exit code. SKIPPED is the file in which tests have reported what they could not do.
"""

import json
import sys
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

SLOWEST = 10
MESSAGE_LENGTH = 600


class Result(NamedTuple):
    name: str
    seconds: float
    has_passed: bool
    message: str = ""


def read_lane(report: Path) -> list[Result]:
    def result(case: ElementTree.Element) -> Result:
        problems = [*case.iter("failure"), *case.iter("error")]
        message = " ".join(word for problem in problems for word in (problem.text or "").split())[:MESSAGE_LENGTH]
        return Result(f"{case.get('name')} ({report.stem})", float(case.get("time", 0)), not problems, message)

    return [result(case) for case in ElementTree.parse(report).iter("testcase")]


def read_steps(file: Path, kind: str) -> list[Result]:
    lines = [line.split("\t") for line in file.read_text().splitlines()]
    return [Result(name, float(seconds), code == "0") for found, name, seconds, code in lines if found == kind]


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
    for title, results in [("stages, partly at the same time", stages), ("slowest tests", slowest), ("failed", failed)]:
        if results:
            print(f"{title}:", *(f"{result.seconds:7.0f} s  {result.name}" for result in results), sep="\n")
    for message in filter(None, (test.message for test in failed)):
        print(message)
    print(*skips, f"{sum(test.has_passed for test in tests)} passed, {len(failed)} failed, {len(skips)} skipped", sep="\n")
    return 1 if failed or not tests else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2])))
