"""Reads manifests on stdin and names what is against the rules of this project; exit code 1 if anything is."""

import sys
from typing import Any

import yaml

found = []


def rule(holds, what):
    if not holds:
        found.append(what)


def pods(objects):
    for one in objects:
        if one["kind"] in ["StatefulSet", "Job"]:
            yield one["spec"]["template"]["spec"], one
        elif one["kind"] == "CronJob":
            yield one["spec"]["jobTemplate"]["spec"]["template"]["spec"], one
        elif one["kind"] == "Pod":
            yield one["spec"], one


def check_pod(spec, owner):
    name = f"{owner['kind']} {owner['metadata']['name']}"
    context = spec.get("securityContext", {})
    claims = [claim["metadata"] for claim in owner["spec"].get("volumeClaimTemplates", [])]
    # OpenShift chooses the user itself.
    rule(context.get("runAsNonRoot") is True and context.get("runAsUser", 10001) == 10001, f"{name}: not as user 10001")
    rule(context.get("seccompProfile") == {"type": "RuntimeDefault"}, f"{name}: without seccomp profile")
    rule(spec.get("automountServiceAccountToken") is False, f"{name}: has the token of a service account")
    rule(spec.get("enableServiceLinks") is False, f"{name}: has variables of Services")
    for key in ["hostNetwork", "hostPID", "hostIPC"]:
        rule(not spec.get(key), f"{name}: {key}")
    for container in spec.get("initContainers", []) + spec["containers"]:
        mounted = {mount["name"] for mount in container.get("volumeMounts", [])}
        missing = mounted - {volume["name"] for volume in spec.get("volumes", []) + claims}
        rule(not missing, f"{name}: has no volume {missing}")
        own = container.get("securityContext", {})
        rule(own.get("readOnlyRootFilesystem") is True, f"{name}: may write into its image")
        rule(own.get("allowPrivilegeEscalation") is False, f"{name}: may escalate privileges")
        rule(own.get("capabilities") == {"drop": ["ALL"]}, f"{name}: keeps capabilities")
        image = container["image"]
        rule(":" in image.rsplit("/", 1)[-1] and not image.endswith(":latest"), f"{name}: image {image} has no version")
        limits, requests = container["resources"].get("limits", {}), container["resources"].get("requests", {})
        rule("cpu" not in limits, f"{name}: a CPU limit looks like missed heartbeats")
        rule(limits.get("memory") and limits.get("memory") == requests.get("memory"), f"{name}: memory limit is not request")
        rule("lifecycle" not in container, f"{name}: a hook; SIGTERM does it all")
    for volume in spec.get("volumes", []):
        for kind in ["secret", "configMap"]:
            if kind in volume:
                rule(volume[kind].get("defaultMode") == 0o440, f"{name}: files of {volume['name']} are not 0440")


def check_set(one, objects):
    spec, pod = one["spec"], one["spec"]["template"]["spec"]
    rule(spec.get("podManagementPolicy") == "Parallel", "StatefulSet: ordered start never ends")
    rule(spec.get("minReadySeconds") == 5, "StatefulSet: minReadySeconds")
    retention = spec.get("persistentVolumeClaimRetentionPolicy")
    rule(retention == {"whenDeleted": "Retain", "whenScaled": "Retain"}, "StatefulSet: volumes are not retained")
    rule(pod["terminationGracePeriodSeconds"] > 30, "StatefulSet: grace period under the handover budget")
    container = pod["containers"][0]
    for probe, path in [("startupProbe", "/startupz"), ("readinessProbe", "/readyz"), ("livenessProbe", "/livez")]:
        rule(container.get(probe, {}).get("httpGet", {}).get("path") == path, f"StatefulSet: {probe}")
    services = {o["metadata"]["name"]: o["spec"] for o in objects if o["kind"] == "Service"}
    peers = services.get(spec["serviceName"], {})
    rule(peers.get("clusterIP") == "None" and peers.get("publishNotReadyAddresses") is True, "Service of peers")
    labels = one["spec"]["template"]["metadata"]["labels"]
    for other in objects:
        selector = other.get("spec", {}).get("selector") if other["kind"] != "StatefulSet" else None
        if selector:
            selector = selector.get("matchLabels", selector)
            rule(selector.items() <= labels.items(), f"{other['kind']} {other['metadata']['name']} selects no pod")
    configs = {o["metadata"]["name"] for o in objects if o["kind"] == "ConfigMap"}
    for volume in pod["volumes"]:
        if "configMap" in volume:
            rule(volume["configMap"]["name"] in configs, f"volume {volume['name']} has no ConfigMap")


def check_is_no_node(labels: dict[str, str], objects: list[dict[str, Any]]) -> None:
    for other in objects:
        if other["kind"] in ["Service", "StatefulSet", "PodDisruptionBudget", "PodMonitor"]:
            selector = other["spec"]["selector"]
            is_selected = selector.get("matchLabels", selector).items() <= labels.items()
            rule(not is_selected, f"{other['kind']} takes {labels['app.kubernetes.io/component']}s for nodes")


def check_hook(one: dict[str, Any], objects: list[dict[str, Any]]) -> None:
    template = one["spec"]["template"]
    check_is_no_node(template["metadata"]["labels"], objects)
    if not one["metadata"]["annotations"]["helm.sh/hook"].startswith("pre-"):
        return
    later = {(o["kind"], o["metadata"]["name"]) for o in objects if "helm.sh/hook" not in o["metadata"].get("annotations", {})}
    used = {("ConfigMap", volume["configMap"]["name"]) for volume in template["spec"]["volumes"] if "configMap" in volume}
    used.add(("ServiceAccount", template["spec"].get("serviceAccountName")))
    rule(not used & later, f"hook: runs before {used & later} exists")
    if template["metadata"]["labels"]["app.kubernetes.io/component"] == "check":
        rule(not any("secret" in volume for volume in template["spec"]["volumes"]), "hook: waits for a Secret")


def check_cron_job(one: dict[str, Any], objects: list[dict[str, Any]]) -> None:
    job = one["spec"]["jobTemplate"]["spec"]
    labels, spec = job["template"]["metadata"]["labels"], job["template"]["spec"]
    rule(one["spec"]["concurrencyPolicy"] == "Forbid", "CronJob: two at a time")
    rule(job.get("activeDeadlineSeconds"), "CronJob: a Job that waits begins at any time")
    if labels["app.kubernetes.io/component"] == "drill":
        rule(one["spec"].get("startingDeadlineSeconds"), "CronJob: may start late")
        rule(job["backoffLimit"] == 0 and spec["restartPolicy"] == "Never", "CronJob: a drill that fails begins again")
    check_is_no_node(labels, objects)
    if labels["app.kubernetes.io/component"] == "rehearsal":
        return
    node = next(pod for pod, owner in pods(objects) if owner["kind"] == "StatefulSet")["containers"][0]
    (command,) = (c for c in spec.get("initContainers", []) + spec["containers"] if c["name"] in ["drill", "export"])
    rule(node["image"] == command["image"], "CronJob: another image than the nodes'")
    # What the configuration names of Kafka is where the nodes have it.
    places = {mount["mountPath"] for mount in command["volumeMounts"]}
    needed = {mount["mountPath"] for mount in node["volumeMounts"] if mount["name"] not in ["data", "tokens", "helm-tokens", "reader-token", "peers", "http"]}
    rule(needed <= places, f"CronJob: has no {needed - places}")


def main():
    objects = [one for one in yaml.load_all(sys.stdin, yaml.CSafeLoader) if one]
    rule(not [o for o in objects if "Role" in o["kind"]], "RBAC: none is needed")
    accounts = [o for o in objects if o["kind"] == "ServiceAccount"]
    rule(all(o.get("automountServiceAccountToken") is False for o in accounts), "ServiceAccount: gives pods a token")
    used = {spec.get("serviceAccountName") for spec, _ in pods(objects)}
    rule(all(o["metadata"]["name"] in used for o in accounts), "ServiceAccount: no pod has it")
    sets = [one for one in objects if one["kind"] == "StatefulSet"]
    is_rehearsal = any(one["metadata"]["name"].endswith("-rehearsal") for one in objects)
    rule(len(sets) == int(not is_rehearsal), f"{len(sets)} StatefulSets")
    for spec, owner in pods(objects):
        check_pod(spec, owner)
    for one in sets:
        check_set(one, objects)
    for one in [one for one in objects if one["kind"] == "CronJob"]:
        check_cron_job(one, objects)
    for one in [one for one in objects if one["kind"] == "Job"]:
        check_hook(one, objects)
    print("\n".join(found), end="\n" if found else "")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
