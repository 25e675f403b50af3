"""Actions of tests/kubernetes/run that install a cluster as a user does, or upgrade one that the last release has installed."""

import base64
import json
import os
import re
import signal
import subprocess
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from manifests import CHART, released
from pauses import run, say, wait_for
from release import (
    HERE,
    PROGRAM,
    UP,
    USUAL,
    WORK,
    Load,
    Release,
    check,
    clear,
    crash,
    helm,
    inside,
    install,
    kubectl,
    manual,
    open_alarms,
    pods,
    pods_ready,
    rolled_out,
    status,
    uids,
    user_shell,
    verify,
    wait_whole,
    write_values,
)

RULE = [{"name": "warm", "raise": "value > -1e9"}]
BASE = "deploy/kubernetes/base"


def use_helms_token() -> None:
    token = kubectl("get", "secret", "hotspare-auth-admin", "-o", r"jsonpath={.data.admin\.token}")
    (WORK / "token").write_bytes(base64.b64decode(token))


def check_closed() -> None:
    anonymous = inside("env", "-u", "HOTSPARE_TOKEN_FILE", PROGRAM, "status", "--server", "http://hotspare:7401", check=False)
    check(anonymous.returncode == 8, f"a read without a token ends with {anonymous.returncode}: {anonymous.stderr}")
    for pod in pods():
        config = kubectl("exec", pod, "--", "/usr/local/bin/hotspare", "config", "check", "--show-origin")
        check("peers.plaintext = false" in config, f"{pod} accepts plaintext")


def check_rule_in_force() -> None:
    with Load():
        wait_for("an alarm of each device", 60, lambda: open_alarms() >= 400)


def check_verified() -> None:
    wait_for("verify to pass", 60, lambda: verify()["verdict"] == "pass")


def first_example(_: object) -> None:
    """Runs the manual's steps as they are written, with this cluster's image, broker and resources. Then changes settings."""
    clear(USUAL)
    Release.values = USUAL
    _build, (_, example), (_, installation), (_, forwarding) = manual("Install")
    values, ours = yaml.safe_load(example), yaml.safe_load((HERE / "values.yaml").read_text())
    ours["config"]["kafka"]["properties"] |= USUAL["config.kafka.properties"]
    values |= {key: ours[key] for key in ("image", "resources")} | {"secrets": {"kafka": "hotspare-kafka"}}
    values["config"] |= {key: ours["config"][key] for key in ("kafka", "topics")}
    folder, shell = user_shell()

    def upgrade(values: dict[str, Any]) -> subprocess.CompletedProcess[str]:
        (folder / "values.yaml").write_text(yaml.safe_dump(values))
        done: subprocess.CompletedProcess[str] = inside(*shell, f"helm upgrade hotspare {CHART} -f values.yaml", check=False)
        return done

    (folder / "values.yaml").write_text(yaml.safe_dump(values))
    say(inside(*shell, installation).stdout)
    use_helms_token()
    check_closed()
    # The port forward stays in the background, so its whole process group is ended.
    with subprocess.Popen([UP, "exec", *shell, f"{forwarding}\nwait"], start_new_session=True, stdout=subprocess.DEVNULL) as forward:
        try:
            wait_for("the page", 30, lambda: "<html" in inside("curl", "-sf", "http://localhost:7401/").stdout)
            inside("curl", "-sf", "--oauth2-bearer", (folder / "reader.token").read_text(), "http://localhost:7401/v1/windows")
        finally:
            os.killpg(forward.pid, signal.SIGTERM)

    before = uids()
    values["config"]["alarm"] = RULE
    refusal = upgrade({key: value for key, value in values.items() if key != "configApply"})
    check("configApply.enabled is not set" in refusal.stderr, f"a rule that nobody applies was not refused: {refusal.stderr}")
    applied = upgrade(values)
    check(applied.returncode == 0, applied.stderr)
    check_rule_in_force()  # with the token from before the upgrade
    check(uids() == before, "a new rule restarted a pod")
    (folder / "admin.token").symlink_to(WORK / "token")
    by_hand = manual("Run operator commands")[1][1].replace("config apply", "config apply --set window.grace=9m")
    check("done" in inside(*shell, by_hand).stdout, "a command in a pod does not take the token from standard input")


@contextmanager
def old_pod_restarts() -> Iterator[None]:
    """Holds the block's rollout after its first pod. An old pod then restarts with the new ConfigMap, and must get ready again."""

    def strategy(rolling: dict[str, int] | None) -> None:
        kubectl("patch", "statefulset/hotspare", "--type=merge", "-p", json.dumps({"spec": {"updateStrategy": {"rollingUpdate": rolling}}}))

    def has_newest_file() -> bool:
        (name,) = (volume["configMap"]["name"] for volume in pods()["hotspare-0"]["spec"]["volumes"] if volume["name"] == "config")
        (file,) = Path(os.environ["KUP_DIR"]).glob(f"state/n*/kubelet/pods/{before['hotspare-0']}/volumes/*/config/hotspare.toml")
        return bool(file.read_text() == kubectl("get", "configmap", name, "-o", r"jsonpath={.data.hotspare\.toml}"))

    before = uids()
    strategy({"partition": 2})
    yield
    wait_for("the first new pod", 120, lambda: uids()["hotspare-2"] != before["hotspare-2"])
    rolled_out()
    kubectl("annotate", "pod", "hotspare-0", "refresh=now")  # so that the kubelet does not wait a minute
    wait_for("the new file in an old pod", 120, has_newest_file)
    crash("hotspare-0")
    kubectl("wait", "--for=condition=Ready", "pods", "hotspare-0", "hotspare-1", "hotspare-2", "--timeout=120s")
    strategy(None)
    wait_for("three new pods", 240, lambda: len(set(uids().values()) - set(before.values())) == 3)
    rolled_out()


def released_chart(_: object) -> None:
    """The release has no tokens, and its values change only in the image. The last upgrade also turns configApply on for a new rule."""
    values = USUAL | {"config.cluster.name": "k8s-released", "secrets.tokens": ""}
    clear(values)
    install(values | {"image.tag": "0"}, released(WORK) / CHART)
    rolled_out()
    wait_whole()
    with Load():
        with old_pod_restarts():
            install(values)
        use_helms_token()
        wait_whole()
        helm("test", "hotspare")
        check_closed()
        with old_pod_restarts():
            helm("rollback", "hotspare")
        wait_whole()
        helm("test", "hotspare")
    check_verified()
    install(values | {"configApply.enabled": True, "config.alarm": RULE})
    rolled_out()
    use_helms_token()
    check_rule_in_force()


def apply(manifests: str) -> None:
    file = WORK / "manifests.yaml"
    file.write_text(manifests)
    kubectl("apply", "-f", file)


def skip_to(manifests: str) -> None:
    """The rollout must stop at its first pod. The other pods go on working, also after one of them was deleted."""
    before = uids()
    apply(manifests)
    wait_for("the first new pod", 120, lambda: uids().get("hotspare-2") not in (None, before["hotspare-2"]))
    ready = run(UP, "kubectl", "wait", "--for=condition=Ready", "pod/hotspare-2", "--timeout=40s", check=False)
    check(ready.returncode != 0, "a pod that cannot reach its peers is ready")
    check(all(uids()[pod] == before[pod] for pod in ("hotspare-0", "hotspare-1")), "the rollout went on")
    kubectl("delete", "pod", "hotspare-0")
    wait_for("two ready pods", 120, lambda: pods_ready() == 2 and uids().get("hotspare-0") not in (None, before["hotspare-0"]))
    wait_for("working partitions", 60, lambda: all(partition["state"] == "active" for partition in status()["partitions"]))
    check_verified()


def switch_to_tls(old: str, steps: list[str], skips_steps: bool = False) -> None:
    """Applies the manifests of the last release, and then each step. The manual's commands make the Secrets before the last two.

    With `skips_steps`, the last step comes too early twice: without the Secrets, and with them."""
    folder, shell = user_shell()
    kubectl("delete", "secret", "hotspare-tokens")
    Release.values = USUAL
    try:
        apply(old)
        rolled_out()
        with Load():
            if skips_steps:
                skip_to(steps[-1])
            for step in steps:
                if step is steps[-2]:
                    ((_, commands),) = manual("Kustomize")
                    inside(*shell, commands.partition("kubectl apply")[0])
                    (WORK / "token").write_text((folder / "credentials/reader.token").read_text())
                    if skips_steps:
                        skip_to(steps[-1])
                if skips_steps:
                    apply(step)
                    rolled_out()
                    continue
                with old_pod_restarts():
                    apply(step)
        wait_whole()
        check_closed()
        kubectl("exec", "hotspare-0", "--", "/usr/local/bin/hotspare", "status", "--token-file", "/etc/hotspare/auth/reader.token")
        check_verified()
    finally:
        Release.values = {}
        kubectl("delete", "statefulset,service,pdb,networkpolicy,configmap", "-l", "app.kubernetes.io/instance=hotspare")
        kubectl("delete", "secret", "hotspare-peers", "--ignore-not-found")


def template_to_tls(_: object) -> None:
    """As under Argo CD: Helm only renders."""
    values = USUAL | {"config.cluster.name": "k8s-template"}
    clear(values)

    def rendered(more: dict[str, object], chart: Path = Path(CHART)) -> str:
        return str(run("helm", "template", "hotspare", chart, *write_values(values | more), "--kube-version=1.34.0", "--no-hooks").stdout)

    tls: dict[str, object] = {"secrets.peers": "hotspare-peers"}
    plaintext = {"config.peers.plaintext": True, "config.auth.read": "open", "secrets.tokens": ""}
    steps = [plaintext, tls | {"peerTls.acceptPlaintext": True}, tls]
    switch_to_tls(rendered({"image.tag": "0", "secrets.tokens": ""}, released(WORK) / CHART), [rendered(step) for step in steps])


def kustomize_to_tls(_: object, skips_steps: bool = False) -> None:
    """A user's overlay with a file of its own. The first step keeps the old file, and has none of the new Secrets."""
    # The topics outlive an action, and nodes refuse the changelog of another cluster of their name.
    clear(USUAL | {"config.cluster.name": "k8s-skipped" if skips_steps else "k8s-kustomize"})
    ours = (WORK / "hotspare.toml").read_text().replace(str(WORK / "files"), "/etc/hotspare/kafka")
    sections = r"(?ms)^\[(?:cluster|kafka|topics|window)\].*?(?=^\[|\Z)"
    patch = textwrap.dedent("""
        - {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: kafka, mountPath: /etc/hotspare/kafka}}
        - {op: add, path: /spec/template/spec/volumes/-, value: {name: kafka, secret: {secretName: hotspare-kafka}}}
        - {op: replace, path: /spec/template/spec/containers/0/resources, value: {}}
    """)

    def built(folder: Path, base: Path, tag: str) -> str:
        overlay = WORK / "overlay"
        overlay.mkdir(exist_ok=True)
        shipped = (base / "hotspare.toml").read_text()
        (overlay / "hotspare.toml").write_text("\n".join([re.sub(sections, "", shipped), *re.findall(sections, ours)]))
        kustomization = {
            "resources": [os.path.relpath(folder, overlay)],
            "images": [{"name": "hotspare", "newName": "hotspare.local/hotspare", "newTag": tag}],
            "configMapGenerator": [{"name": "hotspare-config", "behavior": "replace", "files": ["hotspare.toml"]}],
            "patches": [{"target": {"kind": "StatefulSet"}, "patch": patch}],
        }
        (overlay / "kustomization.yaml").write_text(json.dumps(kustomization))
        return str(run("kustomize", "build", overlay).stdout)

    old, new = released(WORK) / BASE, Path(BASE)
    steps = [built(folder, new, "1") for folder in (new / "../overlays/plaintext", new / "../overlays/accept-plaintext", new)]
    switch_to_tls(built(old, old, "0"), steps if skips_steps else [built(new, old, "1"), *steps], skips_steps)


def kustomize_skipping_steps(reader: object) -> None:
    kustomize_to_tls(reader, skips_steps=True)
