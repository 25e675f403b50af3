"""The cluster, the release under test, its load and what judges it, for tests/kubernetes/run."""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import yaml
from pauses import run, say, wait_for

UP, WORK = sys.argv[1], Path(sys.argv[2])
# What a client of the broker needs, by librdkafka's names.
KAFKA = dict(line.split("=", 1) for line in (WORK / "kafka/client.properties").read_text().splitlines())
PARTITIONS = 4  # as `generate` makes them
PROGRAM, CHART = str(WORK / "hotspare"), "deploy/helm/hotspare"
OLD = (WORK / "hotspare.old").exists()
HERE = Path(__file__).parent
SELECTOR = "app.kubernetes.io/name=hotspare"
ADMIN = f"{os.environ['KUP_DIR']}/state/admin.conf"
TOKEN = "operator-0123456789-0123456789-0123456789"
os.environ["HOTSPARE_TOKEN_FILE"] = str(WORK / "token")
# Over tests/kubernetes/values.yaml, by dotted name. Tag 1 is the program under test, tag 0 that of the version before.
USUAL = {
    "replicas": 3,
    "image.tag": "1",
    "config.kafka.properties": {"bootstrap.servers": KAFKA["bootstrap.servers"]},
    "networkPolicy.kafka.ports": [int(KAFKA["bootstrap.servers"].rpartition(":")[2])],
}


def check(holds, what):
    if not holds:
        raise RuntimeError(what)


def kubectl(*arguments, **options):
    return run(UP, "kubectl", *arguments, **options).stdout


def inside(*command, **options):
    return run(UP, "exec", *command, **options)


def helm(*arguments, **options):
    return inside("env", f"KUBECONFIG={ADMIN}", "helm", *arguments, **options).stdout


# --- what the cluster says of itself ------------------------------------------------------------------------------------


def address(slot, port=7401):
    return f"http://{slot}.hotspare-peers:{port}"


def status():
    return json.loads(inside(PROGRAM, "status", "--server", "http://hotspare:7401", "-o", "json", check=False).stdout)


def active(partition=0):
    found = [p for p in status()["partitions"] if p["partition"] == partition]
    return found[0]["active"]["slot"]


def node_ids():
    return {node["slot"]: node["node_id"] for node in status()["nodes"]}


def operate(*arguments, server="http://hotspare:7401", seconds=180):
    """An operator's command, until it is done: what is not certain yet is refused, and asked for again under the same id."""
    command = [PROGRAM, *arguments, "--server", server, "--token-file", WORK / "token"]
    if arguments[0] != "join":
        command += ["--request-id", f"suite-{time.time()}"]
    end = time.monotonic() + seconds
    while True:
        answer = inside(*command, check=False)
        if answer.returncode == 0:
            return
        told = f"{' '.join(arguments)}: exit code {answer.returncode}: {answer.stdout}{answer.stderr}".strip()
        say(told)
        if answer.returncode not in (3, 4, 5) or time.monotonic() > end:
            raise RuntimeError(told)
        time.sleep(1)


def events():
    """All that became of partitions: [(sequence number, partition, kind)]."""
    answer = inside(PROGRAM, "history", "--server", "http://hotspare:7401", "-n", "1000", "-o", "json").stdout
    return [(one["seq"], one.get("partition"), one["kind"]) for one in json.loads(answer)["events"]]


def open_alarms(server: str = "http://hotspare:7401") -> int:
    done = inside(PROGRAM, "alarms", "--server", server, "-o", "json", check=False)
    return len(done.stdout.splitlines()) if done.returncode == 0 else -1


def readiness(slot):
    return inside("curl", "-s", "--max-time", "5", f"{address(slot, 7402)}/readyz?verbose", check=False).stdout


def metric(slot, name, label):
    """The sum of a metric's series that have this label."""
    text = inside("curl", "-s", "--max-time", "5", f"{address(slot, 7402)}/metrics").stdout
    return sum(float(one.rsplit(" ", 1)[1]) for one in text.splitlines() if one.startswith(name + "{") and label in one)


# --- pods and volumes ---------------------------------------------------------------------------------------------------


def pods():
    return {pod["metadata"]["name"]: pod for pod in json.loads(kubectl("get", "pods", "-l", SELECTOR, "-o", "json"))["items"]}


def uids():
    return {name: pod["metadata"]["uid"] for name, pod in pods().items()}


def crash(pod):
    """Kills the pod's process, and waits until Kubernetes has restarted the container."""
    uid = uids()[pod]

    def restarts():
        return pods()[pod]["status"]["containerStatuses"][0]["restartCount"]

    before = restarts()
    for process in Path("/proc").glob("[0-9]*"):
        try:
            ours = uid in (process / "cgroup").read_text() and (process / "comm").read_text().strip() == "hotspare"
        except OSError:
            continue
        if ours:
            os.kill(int(process.name), signal.SIGKILL)
            break
    else:
        raise RuntimeError(f"{pod} runs nowhere")
    # Kubelet waits longer after each crash, up to five minutes.
    wait_for("the container's restart", 330, lambda: restarts() > before)


def node_of(pod):
    return pods()[pod]["spec"]["nodeName"]


def pods_ready():
    ready = [p for p in pods().values() if any(c["type"] == "Ready" and c["status"] == "True" for c in p["status"].get("conditions", []))]
    return len(ready)


def last_logs() -> str:
    return str(kubectl("logs", "-l", SELECTOR, "--prefix", "--tail=40", "--ignore-errors", check=False))


def volumes():
    return kubectl("get", "pvc", "-o", "jsonpath={.items[*].metadata.name}").split()


# --- the release --------------------------------------------------------------------------------------------------------


class Release:
    """What was installed last, as values by dotted names."""

    values = {}


def write_values(values):
    nested = {}
    for name, value in values.items():
        *path, last = name.split(".")
        at = nested
        for part in path:
            at = at.setdefault(part, {})
        at[last] = value
    (WORK / "values.json").write_text(json.dumps(nested))
    return ["-f", HERE / "values.yaml", "-f", WORK / "values.json"]


def render(values):
    """The chart's objects by their kinds; of several of a kind, the last."""
    rendered = run("helm", "template", "hotspare", CHART, *write_values(values), "--kube-version=1.34.0", "--no-hooks", "--set=installedByHelm=true").stdout
    return {one["kind"]: one for one in yaml.safe_load_all(rendered) if one}


def secret(name, *sources):
    kubectl("delete", "secret", name, "--ignore-not-found")
    kubectl("create", "secret", "generic", name, *(f"--from-file={source}" for source in sources))


def manual(heading: str) -> list[tuple[str, str]]:
    """The code blocks of a section of the manual: language and text."""
    section = Path("docs/operate/kubernetes.md").read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    return re.findall(r"```(\w+)\n(.*?)```", section, re.DOTALL)


def user_shell() -> tuple[Path, list]:
    """A new folder that looks like a checkout, and the command that runs a script there against this cluster."""
    folder = Path(tempfile.mkdtemp(dir=WORK))
    (folder / "deploy").symlink_to(Path("deploy").resolve())
    (folder / "kubectl").write_text(f'#!/bin/sh\nexec "{UP}" kubectl "$@"\n')
    (folder / "kubectl").chmod(0o755)
    return folder, ["env", "-C", folder, f"PATH={folder}:{os.environ['PATH']}", f"KUBECONFIG={ADMIN}", "bash", "-eo", "pipefail", "-c"]


def install(values, chart=CHART):
    helm("upgrade", "--install", "hotspare", chart, *write_values(values))
    Release.values = values


def rolled_out():
    kubectl("rollout", "status", "statefulset/hotspare", "--timeout=290s")


def whole():
    """All pods ready, and nothing that the cluster itself complains about."""
    return pods_ready() == Release.values["replicas"] and status()["health"] == "ok"


def wait_whole(seconds=240):
    wait_for("a healthy cluster", seconds, whole)


def clear(values):
    """No release and no volumes, but the Secrets and the input topic for these values."""
    helm("uninstall", "hotspare", check=False)
    kubectl("delete", "pods,pvc", "-l", SELECTOR, "--ignore-not-found")
    (WORK / "tokens").write_text(f"operator admin {TOKEN}\n")
    (WORK / "token").write_text(TOKEN)
    secret("hotspare-tokens", WORK / "tokens", f"reader.token={WORK / 'token'}", f"admin.token={WORK / 'token'}")
    files = WORK / "files"
    files.mkdir(exist_ok=True)
    (files / "password").write_text(KAFKA["sasl.password"])
    (files / "ca.pem").write_text(Path(KAFKA["ssl.ca.location"]).read_text())
    secret("hotspare-kafka", files)
    # The configuration of the nodes also serves the load and what judges the outputs, with the Secret's files beside it.
    config = render(values)["ConfigMap"]["data"]["hotspare.toml"]
    (WORK / "hotspare.toml").write_text(config.replace("/etc/hotspare/kafka", str(files)))
    # The load sends batches. A request for each record would keep the broker busy, and it shares two cores with the whole cluster.
    (WORK / "load.toml").write_text((WORK / "hotspare.toml").read_text() + '\n[kafka.producer]\n"linger.ms" = "30"\n')
    inside(PROGRAM, "generate", "--config", WORK / "hotspare.toml", "--rate", "100", "--duration", "1s")  # makes the topic


def prepare(values):
    """A new release that is healthy and has passed `helm test`."""
    clear(values)
    begin = time.monotonic()
    install(values)
    rolled_out()
    wait_whole(120)
    healthy = time.monotonic() - begin
    helm("test", "hotspare")
    say(f"installed: healthy after {healthy:.0f} s; helm test passed")


# --- load and judgement -------------------------------------------------------------------------------------------------


class Load:
    seed = 0

    def __enter__(self):
        Load.seed += 1
        command = [UP, "exec", PROGRAM, "generate", "--config", WORK / "load.toml"]
        command += ["--devices", "400", "--rate", "400", "--late", "0.005", "--duplicates", "0.01", "--seed", str(Load.seed)]
        self.process = subprocess.Popen(command, start_new_session=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        time.sleep(4)
        return self

    def __exit__(self, *_):
        if self.process.poll() is not None:
            raise RuntimeError(f"the load ended by itself with {self.process.returncode}")
        os.killpg(self.process.pid, signal.SIGINT)
        self.process.wait(timeout=30)


def verify():
    done = inside(PROGRAM, "verify", "--config", WORK / "hotspare.toml", "-o", "json", check=False)
    if done.returncode not in (0, 6):
        raise RuntimeError(f"verify: exit code {done.returncode}: {done.stderr}")
    return json.loads(done.stdout)
