"""The repository checks find the mistakes that they exist for. Run from the root of the checkout."""

import unittest
from pathlib import Path

from repository import anchors, check_addresses, check_links, check_skips


class Checks(unittest.TestCase):
    def test_links(self):
        good = "[a](#install) [b](tests/README.md#tests) [c](https://a.example) `tests/run`"
        for mistake in ("[a](gone.md)", "[a](#gone)", "[a](tests/README.md#gone)", "`src/gone/`", "`gone.rs`", "```\ntests/gone\n```"):
            self.assertEqual(len(list(check_links({Path("README.md"): f"{good}\n{mistake}"}))), 1, mistake)
        self.assertTrue(list(check_links({Path("a.rs"): "// See docs/gone.md."})))
        self.assertTrue(list(check_links({Path("docs/name.md"): "# Title"})))

    def test_anchors(self):
        self.assertEqual(anchors("# 1. `a_b`?\n```\n# code\n```\n## C\n## C"), ["1-a_b", "c", "c-1"])

    def test_addresses(self):
        good = "http://localhost:7401 https://a.example/hotspare https://rustup.rs app.kubernetes.io/name=hotspare"
        for mistake in ("https://host.tld/a", "https://rustup.rs.tld", "host.io/hotspare", "a@host.tld", "image: host.tld/a"):
            self.assertEqual(len(list(check_addresses({Path("a"): f"{good} {mistake}"}))), 1, mistake)

    def test_skips(self):
        (problem,) = check_skips("SKIPPED: known vulnerabilities: offline\nSKIPPED: the nemesis: needs root\n")
        self.assertIn("the nemesis", problem)
