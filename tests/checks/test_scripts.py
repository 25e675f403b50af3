"""The scripts explain what went wrong. Run from the root of the checkout."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path


def bash(script):
    return subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)


class Scripts(unittest.TestCase):
    def test_the_summary_has_the_message_and_the_logs_of_each_failure(self):
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            (folder / "steps").write_text("test\tsimulation\t3\t1\n")
            (folder / "simulation.log").write_text("seed 7 failed\n")
            (folder / "waiting.xml").write_text(
                '<testsuite><testcase name="a::panics"><failure>1 is not 2\nstack backtrace:\n0: main</failure></testcase>'
                f'<testcase name="a::hangs"><failure type="test timeout"/><system-err>logs: {folder}</system-err></testcase></testsuite>'
            )
            summary = bash(f"'{sys.executable}' tests/summary.py '{folder}' '{folder}/skipped'")
            self.assertEqual(summary.returncode, 1)
            self.assertIn(f"simulation\n    seed 7 failed\n    logs: {folder}/simulation.log\n", summary.stdout)
            self.assertIn(f"a::panics (waiting)\n    1 is not 2\n    logs: {folder}/waiting-a-panics.log\n", summary.stdout)
            self.assertIn(f"test timeout\n    logs: {folder}/waiting-a-hangs.log\n    logs: {folder}\n", summary.stdout)
            self.assertEqual((folder / "waiting-a-hangs.log").read_text(), f"logs: {folder}")

    def test_other_systems_are_refused_first(self):
        result = bash("uname() { echo Darwin; }; . deploy/install-tools; echo continued")
        self.assertEqual((result.returncode, result.stdout), (1, ""))
        self.assertIn("hotspare needs Linux", result.stderr)

    def test_without_apt_the_tools_are_named(self):
        result = bash(". deploy/install-tools; unset JAVA_HOME OPENSSL_DIR; PATH=/nowhere; install_tools java libssl make")
        self.assertEqual(result.returncode, 1)
        self.assertRegex(result.stderr, "(?s)Java 17 or newer.*OpenSSL.*compiler")
        self.assertNotRegex(result.stderr, "apt|-dev|build-essential|headless|not found")

    def test_a_download_that_hangs_is_ended_and_tried_again(self):
        with tempfile.TemporaryDirectory() as folder:
            hangs_once = f"sh -c 'mkdir {folder}/tried && exec sleep infinity; echo done'"
            self.assertEqual(bash(f". deploy/install-tools; with_retries 10 {hangs_once}").stdout, "done\n")
        result = bash(". deploy/install-tools; with_retries 0.1 sleep infinity")
        self.assertNotEqual(result.returncode, 0)
        self.assertIn("sleep did not finish within 0.1 s (attempt 3 of 3)", result.stderr)
