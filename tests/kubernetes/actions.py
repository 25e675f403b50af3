"""What tests/kubernetes/run does to the release. Each action returns when it has been done; what it must have shown is checked there."""

import json
import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path

import installs
import yaml
from monitoring import firing
from pauses import Reader, run, say, wait_for
from release import (
    ADMIN,
    CHART,
    PARTITIONS,
    PROGRAM,
    SELECTOR,
    TOKEN,
    UP,
    WORK,
    Load,
    Release,
    active,
    address,
    check,
    crash,
    helm,
    inside,
    install,
    kubectl,
    manual,
    metric,
    node_ids,
    node_of,
    open_alarms,
    operate,
    pods,
    pods_ready,
    readiness,
    rolled_out,
    secret,
    status,
    uids,
    user_shell,
    verify,
    volumes,
    wait_whole,
)
from zones import scale_refused, zone_loss


# --- pods ---------------------------------------------------------------------------------------------------------------


def delete(_):
    kubectl("delete", "pod", active())


def delete_force(_):
    pod = active()
    before = uids()[pod]
    kubectl("delete", "pod", pod, "--grace-period=0", "--force")
    wait_for("another pod", 60, lambda: uids().get(pod, before) != before)


def container_crash(_):
    crash(active())


def drain(_):
    node = node_of(active())
    # An earlier drain can have left a second pod on the machine, which this one evicts too.
    other = next(pod for pod in pods() if node_of(pod) != node)
    kubectl("drain", node, f"--pod-selector={SELECTOR}", "--ignore-daemonsets", "--timeout=120s")
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": other, "namespace": "default"}})
    (WORK / "eviction.json").write_text(eviction)
    path = f"/api/v1/namespaces/default/pods/{other}/eviction"
    second = run(UP, "kubectl", "create", "--raw", path, "-f", WORK / "eviction.json", check=False)
    kubectl("uncordon", node)
    check("disruption budget" in second.stdout + second.stderr, f"a second eviction was not held: {second.stdout}{second.stderr}")


@contextmanager
def drained_machine() -> Iterator[str]:
    """Drains the machine of an active, and yields the name of its pod. Afterwards, each pod has a machine of its own again."""
    pod = active()
    node = node_of(pod)
    kubectl("drain", node, f"--pod-selector={SELECTOR}", "--ignore-daemonsets", "--timeout=120s")
    try:
        yield pod
    finally:
        kubectl("uncordon", node)
        kubectl("delete", "pod", pod)
    wait_whole()
    wait_for("a cluster that survives the loss of a machine", 120, lambda: status()["tolerance"] == 1)


def drain_stays_away(_: object) -> None:
    """The pod finds no machine. The others rebuild its standbys after `planner.replace_after`, and keep them."""

    def is_protected() -> bool:
        return all(partition["promotable"] > 0 for partition in status()["partitions"])

    with drained_machine() as pod:
        wait_for("a standby for each partition", 120, is_protected)
        for _ in range(20):
            time.sleep(2)
            check(is_protected(), "a rebuilt standby was dropped again")
        check(pods()[pod]["status"]["phase"] == "Pending", f"{pod} has found a machine")


def drain_shares_machine(_: object) -> None:
    """By default the pod moves beside another voter, and the status says what that costs."""
    with drained_machine():
        wait_whole()
        wait_for("the note on the shared machine", 60, lambda: "machine_shared" in [note["code"] for note in status()["notes"]])
        check(status()["tolerance"] == 0, "two voters share a machine, but the cluster claims to survive a failure")


# --- rollouts -----------------------------------------------------------------------------------------------------------


def rollout_restart(_):
    kubectl("rollout", "restart", "statefulset/hotspare")
    rolled_out()


def bad_image(reader):
    """The rollout stops at one pod, outputs go on, a rollback repairs it without any pod being deleted by hand."""
    values = Release.values
    install(values | {"image.tag": "missing", "configCheck.enabled": False})
    Release.values = values

    def reason():
        return pods()["hotspare-2"]["status"]["containerStatuses"][0]["state"].get("waiting", {}).get("reason", "")

    wait_for("the image's failure", 120, lambda: "Image" in reason())
    reader.pauses()
    time.sleep(10)
    check(pods_ready() == 2, "the rollout did not stop at the first pod")
    served = [partition for partition, ms in reader.pauses().items() if ms < 10_000]
    check(len(served) == PARTITIONS, f"only partitions {served} had outputs while the rollout stood still")
    helm("rollback", "hotspare")
    rolled_out()


def config_change(_):
    """Other values for a moment of checkpoints and for zones; the latter are seen in the status."""
    config_change.turn = getattr(config_change, "turn", 0) + 1
    zones = {f"hotspare-{at}": f"zone-{'abc'[(at + config_change.turn) % 3]}" for at in range(3)}
    values = Release.values
    install(values | {"config.checkpoint.keep": 2 + config_change.turn, "config.node.zones": zones})
    rolled_out()
    Release.values = values  # no other action minds the new ones, so there is no way back
    found = {}

    def shown():
        found.update((node["slot"], node.get("zone")) for node in status()["nodes"])
        return found == zones

    wait_for("the zones of the map in the status", 30, shown)


def wrong_value(_: object) -> None:
    """Neither the nodes nor their file change. The schema finds the first mistake, and the hook the second."""

    def installed() -> tuple[dict[str, str], str]:
        return uids(), kubectl("get", "statefulset/hotspare", "configmap/hotspare-config", "-o", "jsonpath={.items[*].spec}{.items[*].data}")

    before = installed()
    for size, told in [("1hr", "/config/window/size"), ("0s", "must be above 0")]:
        try:
            install(Release.values | {"config.window.size": size, "configApply.enabled": False})
        except RuntimeError as error:
            check(told in str(error), f"Helm does not name the mistake: {error}")
        else:
            raise RuntimeError(f"window.size {size} was accepted")
        check(installed() == before, f"window.size {size} changed the release")
    check("window.size" in kubectl("logs", "job/hotspare-check"), "the log of the hook does not name the mistake")
    install(Release.values)  # A failed hook is not in the way of the next upgrade.
    rolled_out()


def config_apply(_: object) -> None:
    """Runs the steps of the manual as they are written. Then changes the rule."""
    folder, shell = user_shell()
    values = yaml.safe_load(helm("get", "values", "hotspare", "-o", "yaml"))
    with Load():
        for language, text in manual("Apply new settings"):
            if language == "yaml":
                values |= {key: values.get(key, {}) | more for key, more in yaml.safe_load(text).items()}
                (folder / "values.yaml").write_text(yaml.safe_dump(values))
                continue
            done = inside(*shell, text)
            say(f"{text.strip()}\n{done.stdout}{done.stderr}")
        rolled_out()
        wait_whole()
        before = uids()
        applied = Release.values | {"configApply.enabled": True, "config.alarm": [{"name": "too-warm", "raise": "value > -1e9"}]}
        install(applied)
        wait_for("an alarm of each device", 60, lambda: open_alarms() == status()["open_alarms"] >= 400)
    changes = inside(PROGRAM, "history", "-v", "--kind", "operation", "--server", "http://hotspare:7401").stdout
    check('→ "value > -1e9"' in changes, f"the history does not show the change: {changes}")
    counts = [open_alarms(server) for server in ["http://hotspare:7401"] * 6 + [address(pod) for pod in before]]
    check(set(counts) == {status()["open_alarms"]}, f"not all alarms through each address: {counts}")
    wait_whole()
    kubectl("create", "configmap", "devices", "--from-literal=devices.csv=serial;limit\n007;-18,5\n")
    applied |= {"config.devices": {"key": "serial", "columns": {"limit": -15}}, "devicesApply": {"enabled": True, "configMap": "devices"}}
    install(applied)
    table = inside(PROGRAM, "devices", "export", "--server", "http://hotspare:7401").stdout
    check(table == "serial,limit\n007,-18.5\n", f"the table is not that of the ConfigMap: {table}")
    try:
        install(applied | {"config.window.size": "7s"})
    except RuntimeError as error:
        check("needs a second cluster" in str(error), f"Helm does not say why: {error}")
    else:
        raise RuntimeError("another window.size was accepted")
    helm("rollback", "hotspare")
    wait_whole()
    check(uids() == before, "a change of settings restarted a pod")
    wait_for("verify to pass", 60, lambda: verify()["verdict"] == "pass")


def unreachable_peers(reader: Reader) -> None:
    """The new pod of a rollout reaches Kafka, but not its peers. It does not become ready, so the others keep running."""
    before = uids()
    rule = ["FORWARD", "-p", "tcp", "--dport", "7400", "-m", "conntrack", "--ctstate", "NEW", "-j", "DROP"]
    firewall = [UP, "node", "exec", node_of("hotspare-2"), "iptables"]
    run(*firewall, "-I", *rule)
    try:
        kubectl("rollout", "restart", "statefulset/hotspare")
        wait_for("a new pod that runs", 120, lambda: uids()["hotspare-2"] != before["hotspare-2"] and "[-]" in readiness("hotspare-2"))
        reader.pauses()
        time.sleep(30)
        kept = [pod for pod, uid in uids().items() if uid == before[pod]]
        check(pods_ready() == 2 and len(kept) == 2, f"the rollout went on: {pods_ready()} pods are ready, and {kept} are old")
        check(max(reader.pauses().values()) < 30_000, "a partition had no outputs while the rollout stood still")
    finally:
        run(*firewall, "-D", *rule)
    rolled_out()


def upgrade(_):
    install(Release.values | {"image.tag": "1"})
    rolled_out()


def downgrade(_):
    install(Release.values | {"image.tag": "0"})
    rolled_out()


# --- scale and volumes --------------------------------------------------------------------------------------------------


def scale(replicas):
    kubectl("scale", "statefulset/hotspare", f"--replicas={replicas}")
    Release.values = Release.values | {"replicas": replicas}


def scale_up(_):
    """3→5: the new ones become learners and take actives, the others are not restarted. A volume of before is let in by a word."""
    before, known = uids(), volumes()
    scale(5)
    for slot in ["hotspare-3", "hotspare-4"]:
        if f"data-{slot}" in known:
            wait_for(f"{slot} finds itself removed", 120, lambda: "[-]not_removed" in readiness(slot))
            operate("join", "--yes", server=address(slot))
    wait_whole()
    now = status()
    check(len(now["nodes"]) == 5 and len(now["voters"]) == 3, f"not three voters of five nodes: {now['nodes']}")
    check(all(uids()[pod] == uid for pod, uid in before.items()), "another number of replicas restarted a pod")
    wait_for("an active on a new node", 120, lambda: any(active(p) in ("hotspare-3", "hotspare-4") for p in range(PARTITIONS)))


def scale_down(_):
    """5→3 as prepared: highest slot first, `drain --evacuate`, `remove`, then one replica less."""
    gone = []
    for replicas, slot in [(4, "hotspare-4"), (3, "hotspare-3")]:
        gone.append(node_ids()[slot])
        operate("drain", slot, "--evacuate", "--reason", "scale down", "--wait", "60s")
        operate("remove", slot, "--reason", "scale down", "--wait", "60s")
        scale(replicas)
    wait_whole()
    now = status()
    check(len(now["nodes"]) == 3 and len(now["voters"]) == 3, f"not three voters of three nodes: {now['nodes']}")
    check(set(gone) <= set(now["tombstones"]), f"ids {gone} are not among those that never return: {now['tombstones']}")
    check({"data-hotspare-3", "data-hotspare-4"} <= set(volumes()), "a volume is gone")


def scale_unprepared(_):
    """3→2→3 without a word to the cluster: as a lost node, which comes back with its volume and its id."""
    before = node_ids()
    kubectl("scale", "statefulset/hotspare", "--replicas=2")
    wait_for("two pods", 120, lambda: len(pods()) == 2)
    wait_for("the cluster to name the missing node", 60, lambda: status()["health"] == "degraded")
    check(node_ids() == before, "the membership changed")
    kubectl("scale", "statefulset/hotspare", "--replicas=3")
    wait_whole()
    check(node_ids() == before, "the node came back under another id")


def lost_volume(_):
    pod = active()
    old, uid = node_ids()[pod], uids()[pod]
    kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
    kubectl("delete", "pod", pod)
    wait_for("another pod", 120, lambda: uids().get(pod, uid) != uid)
    wait_for("a new id", 120, lambda: node_ids().get(pod, old) != old and old in status()["tombstones"])
    wait_whole()
    peers = metric(pod, "hotspare_restore_seconds_count", 'source="peer"')
    check(peers > 0, "no replica came from a peer's checkpoint")


def reinstall(_):
    """The StatefulSet is deleted and made again: volumes and ids stay."""
    before = node_ids()
    helm("uninstall", "hotspare", "--wait")
    install(Release.values)
    rolled_out()
    check(node_ids() == before, "nodes came back under other ids")


def drill(_) -> None:
    """The chart's CronJob, begun by hand. It fails nodes by itself, and its verdict counts."""
    job = f"drill-{int(time.time())}"
    secret("hotspare-operator", f"token={WORK / 'token'}")
    kubectl("create", "job", job, "--from=cronjob/hotspare-drill")

    def ended() -> bool:
        conditions = json.loads(kubectl("get", "job", job, "-o", "json"))["status"].get("conditions", [])
        return any(one["type"] in ("Complete", "Failed") and one["status"] == "True" for one in conditions)

    wait_for("the end of the drill", 1200, ended)
    log = kubectl("logs", f"job/{job}")
    say(log)
    check("verdict: pass" in log, f"the drill did not pass:\n{log}")


def drill_quiet_and_busy(_: object) -> None:
    drill(None)
    wait_whole()
    with Load():
        drill(None)


@contextmanager
def backups(count: int) -> Iterator[None]:
    """A claim with so many backups, which were all started at once."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": spec}
    (WORK / "claim.json").write_text(json.dumps(claim))
    kubectl("apply", "-f", WORK / "claim.json")
    selector = "--selector=app.kubernetes.io/component=backup"
    try:
        for number in range(count):
            kubectl("create", "job", f"backup-{number}", "--from=cronjob/hotspare-backup")
        kubectl("wait", "--for=condition=Complete", "job", selector, "--timeout=240s")
        yield
    finally:
        kubectl("delete", "job", selector, "--cascade=foreground")
        kubectl("delete", "pvc", "backups")


def backup(_: object) -> None:
    """Three backups are started by hand at once. They run one after the other, and the last two stay."""
    selector = "--selector=app.kubernetes.io/component=backup"
    with backups(3):
        states = [pod["status"] for pod in json.loads(kubectl("get", "pods", selector, "-o", "json"))["items"]]
        spans = sorted((one["startTime"], one["containerStatuses"][0]["state"]["terminated"]["finishedAt"]) for one in states)
        check(len(spans) == 3 and all(a[1] <= b[0] for a, b in pairwise(spans)), f"backups overlapped: {spans}")
        volume = kubectl("get", "pvc", "backups", "-o", "jsonpath={.spec.volumeName}")
        exports = list(Path(kubectl("get", "pv", volume, "-o", "jsonpath={.spec.local.path}"), "hotspare").iterdir())
        check(len(exports) == 2, f"not two exports: {exports}")
        for export in exports:
            run(PROGRAM, "state", "inspect", export)
            modes = {path.stat().st_mode & 0o777 for path in [export.parent, export, *export.rglob("*")]}
            check(modes == {0o770, 0o660}, f"{export} is not for its user and group alone: {[oct(mode) for mode in modes]}")


def rehearse(values: dict[str, object]) -> None:
    """Installs only the rehearsal. It passes, and fails once the backup is too old."""
    for limit, condition in ("1h", "Complete"), ("1s", "Failed"):
        install(values | {"rehearsalJob.enabled": True, "rehearsalJob.limits.backupAge": limit})
        kubectl("create", "job", "rehearsal", "--from=cronjob/hotspare-rehearsal")
        kubectl("wait", f"--for=condition={condition}", "job/rehearsal", "--timeout=120s")
        log = kubectl("logs", "job/rehearsal")
        kubectl("delete", "job", "rehearsal", "--cascade=foreground")
        check("the replay would take" in log and not pods(), f"the rehearsal has nodes, or no result: {log}")


def restore(_: object, is_rehearsed: bool = False) -> None:
    """The release, its volumes and its topics are given up. A new cluster continues from the backup, with the open windows."""

    def windows() -> list[dict[str, object]]:
        response = inside("curl", "-sf", "--oauth2-bearer", TOKEN, "http://hotspare:7401/v1/windows?limit=1000")
        found = json.loads(response.stdout)["partitions"]
        return sorted((window for part in found for window in part["windows"]), key=json.dumps)

    wait_for("verify to pass", 60, lambda: verify()["verdict"] == "pass")
    before = windows()
    check(before, "there is no open window")
    with backups(1):
        helm("uninstall", "hotspare", "--wait")
        kubectl("delete", "pods,pvc", "-l", SELECTOR, "--ignore-not-found")
        values = Release.values | {"config.cluster.name": "k8s-second" if is_rehearsed else "k8s-restored", "restoreJob.enabled": True}
        if is_rehearsed:
            rehearse(values)
            values["restoreJob.lostAt"] = "now"
        install(values)
        log = kubectl("logs", "job/hotspare-restore", "--all-containers")
        say(log)
        kubectl("delete", "job", "hotspare-restore", "--cascade=foreground")
    check(log.count("exactly after the last consumed record") == PARTITIONS, "the input does not resume where the backup ends")
    rolled_out()
    wait_whole()
    check(windows() == before, "the open windows differ")
    if is_rehearsed:
        install(values)
        check("hotspare-restore" not in kubectl("get", "jobs"), "a later upgrade imports again")
        refusal = inside("env", f"KUBECONFIG={ADMIN}", "helm", "upgrade", "hotspare", CHART, "--reuse-values", "--set=rehearsalJob.enabled=true", check=False)
        check("would remove the nodes" in refusal.stderr, f"a rehearsal replaces running nodes: {refusal.stderr}")


def gone(_) -> None:
    """All pods stay away until an alert says so."""
    kubectl("scale", "statefulset/hotspare", "--replicas=0")
    wait_for("the alert of a cluster that is gone", 180, lambda: "HotspareClusterGone" in firing())
    kubectl("scale", "statefulset/hotspare", "--replicas=3")
    rolled_out()


def kafka_frozen(_) -> None:
    """Kafka is silent until an alert says so. Pods stay ready, so that the Service answers who asks what is wrong."""
    broker = int(re.search("^pid=(.*)$", (WORK / "kafka/broker.state").read_text(), re.MULTILINE)[1])
    ready = []

    def told() -> bool:
        ready.append(pods_ready())
        return "HotspareKafkaUnreachable" in firing()

    os.kill(broker, signal.SIGSTOP)
    try:
        wait_for("the alert of a silent Kafka", 180, told)
        check(status()["nodes"], "the Service does not answer")
    finally:
        os.kill(broker, signal.SIGCONT)
    check(min(ready) == 3, f"ready pods while Kafka was silent: {ready}")


# --- machines -----------------------------------------------------------------------------------------------------------


def node_crash(_):
    """Prefers the machine that also runs the cluster's DNS, because a failover must not depend on that."""
    machines = [node_of(active(partition)) for partition in range(PARTITIONS)]
    with_dns = kubectl("get", "pods", "--namespace=kube-system", "--output=jsonpath={.items[*].spec.nodeName}").split()
    node = next((machine for machine in machines if machine in with_dns), machines[0])
    # After a drain there can be two voters on it, and the pause then lasts until the machine is back.
    hosted = [name for name, pod in pods().items() if pod["spec"].get("nodeName") == node]
    say(f"{node} crashes with {hosted}; DNS runs on {with_dns}")
    run(UP, "node", "crash", node)
    time.sleep(3)
    kubectl("taint", "node", node, "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
    time.sleep(5)
    run(UP, "node", "boot", node)
    kubectl("taint", "node", node, "node.kubernetes.io/out-of-service-")
    kubectl("wait", "--for=condition=Ready", f"node/{node}", "--timeout=120s")


def node_cut_off(_):
    node = node_of(active())
    run(UP, "link", "down", node)
    time.sleep(10)
    run(UP, "link", "up", node)


@dataclass
class Action:
    title: str
    act: object
    values: dict = field(default_factory=dict)  # what must be installed before it, over USUAL
    is_own_cluster: bool = False  # replaces the usual cluster, so it must come last; its output is not timed. Without values, it installs one itself


QUICK = {"config.planner.rebalance_after": "5s"}
APART = {"spread.minDomains": 3, "config.replication.standbys": 1, "config.planner.replace_after": "20s"}
# Kubernetes waits longer after each death of a container, so there are few.
DRILL = {
    "config.drill.enabled": True,
    # The objectives are generous, so that a busy machine cannot fail the test. The drill prints its times.
    "config.failover.objective": "10s",
    "config.failover.objective_silent": "10s",
    "drillJob.enabled": True,
    "drillJob.scenarios": ["kill", "stop", "drain"],
    "drillJob.repeat": 4,
    "secrets.operator.name": "hotspare-operator",
}
# The ordinary cluster: hourly windows and final outputs, so the output topic stays silent.
HOURLY = DRILL | {
    "config.cluster.name": "k8s-hourly",
    "config.window.size": "1h",
    "drillJob.scenarios": ["kill", "freeze", "switchover"],
    "drillJob.repeat": 1,
}
FIVE = QUICK | {"replicas": 5, "config.replication.standbys": 1}
SHELL = "hotspare.local/shell:1"
BACKUP = {"backupJob": {"enabled": True, "schedule": "0 0 29 2 *", "claim": "backups", "keep": 2, "shellImage": SHELL}}
# Only a native sidecar can read the Secret. It hands the files to the nodes and the backups, as a token helper would.
SIDECAR = BACKUP | {
    "secrets.kafka": "",
    "extraVolumes": [{"name": "source", "secret": {"secretName": "hotspare-kafka"}}, {"name": "shared", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "shared", "mountPath": "/etc/hotspare/kafka"}],
    "extraInitContainers": [
        {
            "name": "helper",
            "image": SHELL,
            "restartPolicy": "Always",
            "command": ["sh", "-ec", "trap exit TERM; cp /source/ca.pem /source/password /shared; while sleep 1; do :; done"],
            "startupProbe": {"exec": {"command": ["sh", "-c", "test -s /shared/password"]}, "periodSeconds": 1, "failureThreshold": 60},
            "volumeMounts": [{"name": "source", "mountPath": "/source"}, {"name": "shared", "mountPath": "/shared"}],
        }
    ],
}
# In this order. The first two come before any other, for acts that the version before does not know would hold it up.
ACTIONS = {
    "upgrade": Action("`helm upgrade` to this version from the one before", upgrade, {"image.tag": "0"}),
    "downgrade": Action("`helm upgrade` back to the version before", downgrade, {"image.tag": "1"}),
    "delete": Action("`kubectl delete pod` of an active", delete),
    "delete-force": Action("`kubectl delete pod --force --grace-period=0`", delete_force),
    "container-crash": Action("SIGKILL to the container's process", container_crash),
    "drain": Action("`kubectl drain` of an active's node; a second eviction is held by the budget", drain),
    "drain-stays-away": Action("a drained machine stays away, and its pod waits: standbys are rebuilt", drain_stays_away, APART),
    "drain-shares-machine": Action("the same without `spread.minDomains`: two voters share a machine", drain_shares_machine),
    "rollout-restart": Action("`kubectl rollout restart`", rollout_restart),
    "unreachable-peers": Action("a rollout whose new pod cannot reach its peers: it stops at that pod", unreachable_peers),
    "bad-image": Action("an image that is not there: the rollout stops at one pod; `helm rollback`", bad_image),
    "wrong-value": Action("`helm upgrade` with a wrong value: no pod restarts", wrong_value),
    "config-change": Action("`helm upgrade` with another configuration", config_change),
    "backup": Action("the chart's backup, three at once", backup, BACKUP),
    "sidecar": Action("the same, with Kafka credentials from a native sidecar", backup, SIDECAR),
    "scale-up": Action("scale 3→5: two learners join and take actives", scale_up, QUICK),
    "scale-down": Action("scale 5→3: `drain --evacuate`, `remove`, one replica less, twice", scale_down, QUICK | {"replicas": 5}),
    "scale-unprepared": Action("scale 3→2→3 without a word to the cluster", scale_unprepared),
    "lost-volume": Action("an active's volume and pod deleted: new id, state from a peer", lost_volume),
    "node-crash": Action("node crash, out-of-service taint, node boots again", node_crash),
    "node-cut-off": Action("node cut off for 10 s", node_cut_off),
    "kafka-frozen": Action("Kafka frozen until an alert fires: all pods stay ready", kafka_frozen),
    "gone": Action("scale 3→0 until an alert fires, and back", gone),
    "reinstall": Action("`helm uninstall` and install: all nodes end, volumes and ids stay", reinstall),
    "drill": Action("the chart's drill: kill, stop and drain, four times each", drill, DRILL),
    "drill-hourly": Action("the chart's drill on hourly windows, quiet and busy", drill_quiet_and_busy, HOURLY, is_own_cluster=True),
    "zone-loss": Action("a zone with two of five pods is lost", zone_loss, FIVE | {"config.cluster.name": "k8s-zones"}, is_own_cluster=True),
    "scale-refused": Action("5→3 with two votes on the last pods", scale_refused, FIVE | {"config.cluster.name": "k8s-votes"}, is_own_cluster=True),
    "config-apply": Action("`helm upgrade` changes a rule, as in the manual", config_apply, {"config.cluster.name": "k8s-apply"}, is_own_cluster=True),
    "restore": Action("the chart's restore into a new cluster", restore, BACKUP | {"config.cluster.name": "k8s-lost"}, is_own_cluster=True),
    "second-site": Action(
        "the chart's rehearsal, and the upgrade that imports",
        partial(restore, is_rehearsed=True),
        BACKUP | {"config.cluster.name": "k8s-first"},
        is_own_cluster=True,
    ),
    "first-example": Action("the manual's first example, and a new rule", installs.first_example, is_own_cluster=True),
    "released-chart": Action("`helm upgrade` from the released chart, back, and again", installs.released_chart, is_own_cluster=True),
    "template-to-tls": Action("`helm template`: from the released chart in plaintext to TLS", installs.template_to_tls, is_own_cluster=True),
    "kustomize-to-tls": Action("Kustomize: from the released base in plaintext to TLS", installs.kustomize_to_tls, is_own_cluster=True),
    "kustomize-skipped-step": Action("Kustomize: the new base over plaintext, and the repair", installs.kustomize_skipping_steps, is_own_cluster=True),
}
# They need the program of the version before.
WITH_OLD = ["upgrade", "downgrade", "released-chart", "template-to-tls", "kustomize-to-tls", "kustomize-skipped-step"]
# One undoes the other, so they take turns.
PAIRS = [("upgrade", "downgrade"), ("scale-up", "scale-down")]
