#!/usr/bin/env python3
"""Checks the repository's links, addresses, Python and JavaScript files, and the skips of a test run.

Usage: tests/checks/repository.py links | addresses | python | javascript | skips FILE
"""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Generator, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
Texts = dict[Path, str]

LINTERS = ["ruff==0.17.8", "mypy==2.5.0"]
CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
REPOSITORY_PATH = re.compile(r"(?<![\w/.$-])(?:src|cluster|tests|deploy|docs|\.ci|\.github)/[\w./*-]*[\w*]")
DOC_PATH = re.compile(r"(?<![\w/])(?:docs|deploy|tests)/[\w/-]+\.md(?:#[\w-]+)?")
# Hosts that nobody can own on the internet: single names, private addresses and reserved domains.
PRIVATE_HOST = re.compile(r"[^.]*|(127|10)\.[\d.]+|.*\.(example|invalid|local|test)|(.*\.)?example\.(com|org)")
THIRD_PARTY = re.compile(r"LICENSE|Cargo\.lock|package-lock\.json|go\.(mod|sum)|tests/data/|tests/kubernetes/schemas/")


def read_list(name: str) -> list[str]:
    return [line for line in (HERE / name).read_text().splitlines() if line and not line.startswith("#")]


def read_texts() -> Texts:
    """Reads the text files that Git tracks or, in an exported tree, would track."""
    listing = subprocess.run(["git", "ls-files"], capture_output=True, text=True, check=False).stdout
    if not listing:
        with tempfile.TemporaryDirectory() as empty:
            subprocess.run(["git", "init", "--quiet", empty], check=True)
            listing = subprocess.check_output(["git", f"--git-dir={empty}/.git", "ls-files", "-o", "--exclude-standard"], text=True)
    contents = {path: path.read_bytes() for path in map(Path, listing.splitlines()) if path.is_file()}
    return {path: data.decode(errors="replace") for path, data in contents.items() if b"\0" not in data}


def anchors(markdown: str) -> list[str]:
    """The anchors of all headings, as GitHub derives them."""
    headings = re.findall(r"^#+ (.*)", CODE_BLOCK.sub("", markdown), re.MULTILINE)
    slugs = [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]
    return [f"{slug}-{count}" if (count := slugs[:index].count(slug)) else slug for index, slug in enumerate(slugs)]


def resolves(link: str, page: Path) -> bool:
    name, _, anchor = link.partition("#")
    target = page.parent / name if name else page
    return target.exists() and (not anchor or (target.is_file() and anchor in anchors(target.read_text())))


def check_links(texts: Texts) -> Iterator[str]:
    for path, text in texts.items():
        if path.suffix != ".md":
            yield from (f"{path}: no such page: {link}" for link in DOC_PATH.findall(text) if not resolves(link, Path()))
            continue
        prose = CODE_BLOCK.sub("", text)
        for link in re.findall(r"\]\(([^):\s]+)\)", prose):
            if not resolves(link, path):
                yield f"{path}: broken link: {link}"
        for name in REPOSITORY_PATH.findall(text):
            if not any(Path().glob(name)) and not any(path.parent.glob(name)):
                yield f"{path}: no such path: {name}"
        # Pages may abbreviate the path of a source file to its last components.
        for name in re.findall(r"`([\w/-]+\.(?:rs|py))`", prose):
            if not REPOSITORY_PATH.match(name) and not any(other.match(name) for other in texts):
                yield f"{path}: no such source file: {name}"
        if path.parts[0] == "docs" and anchors(text)[:1] != [path.stem]:
            yield f"{path}: the file name must be the title in lower case"


def check_addresses(texts: Texts) -> Iterator[str]:
    allowed = tuple(f"{address}/" for address in read_list("allowed-addresses.txt"))
    for path, text in texts.items():
        urls = re.findall(r"\b(?:https?|oci|docker)://([\w.-]*\w)([\w./-]*\w)?", text)
        mailboxes = re.findall(r"\w@([a-z][\w.-]*\.[a-z]{2,})\b()", text)
        images = re.findall(r"\b(?:image|repository): \"?([\w-]+\.[\w.-]+)(/[\w./-]+)", text)
        # Without a scheme, only an address with the project's name can be told from a dotted identifier.
        bare = re.findall(r"(?<![\w.-])([\w.-]+\.(?:com|dev|io|net|org))\b(/[\w./-]*\w)?", text)
        for host, rest in sorted({*urls, *mailboxes, *images, *(parts for parts in bare if "hotspare" in "".join(parts))}):
            if not PRIVATE_HOST.fullmatch(host) and not f"{host}{rest}/".startswith(allowed):
                yield f"{path}: {host}{rest} is not ours. Use a .example host, or list it in tests/checks/allowed-addresses.txt"


def check_skips(skips: str) -> Iterator[str]:
    allowed = tuple(f"SKIPPED: {entry}" for entry in read_list("allowed-skips.txt"))
    for line in skips.splitlines():
        if not line.startswith(allowed):
            yield f"{line}. Make it run, or list it with a reason in tests/checks/allowed-skips.txt"


def run_installer(*command: str | Path) -> None:
    """Calls a function of deploy/install-tools."""
    subprocess.run(["bash", "-c", '. deploy/install-tools && "$@"', "checks", *command], check=True)


def install_linters() -> Path:
    cache = Path(os.getenv("HOTSPARE_CACHE") or Path(os.getenv("XDG_CACHE_HOME") or Path.home() / ".cache", "hotspare"))
    folder = cache / "-".join([*LINTERS, sys.implementation.cache_tag]).replace("==", "-")
    if not (folder / "installed").exists():
        run_installer("with_retries", "300", sys.executable, "-m", "pip", "install", "--quiet", "--upgrade", "--target", folder, *LINTERS)
        (folder / "installed").touch()
    return folder


def without_exempt(found: set[Path], list_name: str) -> Generator[str, None, list[Path]]:
    """Reports the stale entries of an exemption list, and returns the files to check."""
    exempt = set(map(Path, read_list(list_name)))
    yield from (f"{path} is gone. Remove it from tests/checks/{list_name}" for path in exempt - found)
    return sorted(found - exempt)


def check_python(texts: Texts) -> Iterator[str]:
    found = {path for path, text in texts.items() if path.suffix == ".py" or re.match(r"#!.*python", text)}
    files = yield from without_exempt(found, "python-exempt.txt")
    linters = install_linters()
    ruff = [f"{linters}/bin/ruff", "--isolated", "--config=line-length=140", "--config=target-version='py311'"]
    # Checked files may call exempt ones, which have no annotations.
    mypy = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "--allow-untyped-calls", f"--cache-dir={linters}/cache"]
    # The result must not depend on what the machine has installed.
    mypy.append("--no-site-packages")
    commands = [
        [*ruff, "check", "--no-cache", "--select=E,F,W,B,I,UP,SIM", *map(str, files)],
        [*ruff, "format", "--no-cache", "--diff", *map(str, files)],
        *([*mypy, str(path)] for path in files if not path.name.startswith("test_")),
    ]
    for command in commands:
        if subprocess.run(command, env=os.environ | {"PYTHONPATH": str(linters), "MYPYPATH": "tests/bench"}, check=False).returncode:
            yield f"failed: {' '.join(command)}"


def check_javascript(texts: Texts) -> Iterator[str]:
    found = {path for path in texts if path.suffix in {".js", ".mjs", ".cjs"}}
    files = yield from without_exempt(found, "javascript-exempt.txt")
    run_installer("npm_install", "tests/checks")
    eslint = [f"{HERE}/node_modules/.bin/eslint", f"--config={HERE}/eslint.config.js", "--max-warnings=0"]
    if subprocess.run([*eslint, *files], check=False).returncode:
        yield "ESLint found problems"


def main() -> None:
    os.chdir(HERE.parents[1])
    texts = read_texts()
    # The tests of these checks contain mistakes on purpose.
    ours = {path: text for path, text in texts.items() if not THIRD_PARTY.search(str(path)) and path.name != "test_repository.py"}
    match sys.argv[1:]:
        case ["links"]:
            problems = check_links(ours)
        case ["addresses"]:
            problems = check_addresses(ours)
        case ["python"]:
            problems = check_python(texts)
        case ["javascript"]:
            problems = check_javascript(texts)
        case ["skips", file]:
            problems = check_skips(Path(file).read_text())
        case _:
            sys.exit(__doc__)
    sys.exit("\n".join(dict.fromkeys(problems)) or None)


if __name__ == "__main__":
    main()
