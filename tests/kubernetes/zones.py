"""Actions of tests/kubernetes/run on five pods in three zones. Each machine is a zone."""

from collections import Counter

from pauses import run, say, wait_for
from release import UP, Load, Release, check, install, kubectl, node_of, operate, pods, rolled_out, status, uids, verify, wait_whole


def voters() -> set[str]:
    return {node["slot"] for node in status()["nodes"] if node["voter"]}


def name_zones(zones: dict[str, str]) -> None:
    """Gives the pods their zones as the manual says, and waits until any zone may be lost."""
    install(Release.values | {"config.node.zones": zones})
    rolled_out()
    wait_whole()
    wait_for("a cluster that survives any zone", 180, lambda: status().get("zones") == {"count": 3, "critical": []})


def zone_loss(_: object) -> None:
    """The zone with most pods stays away until the others have consumed all input."""
    zones = {pod: node_of(pod) for pod in pods()}
    name_zones(zones)
    ((zone, _),) = Counter(zones.values()).most_common(1)
    say(f"zones: {zones}; voters: {sorted(voters())}; {zone} is lost")
    try:
        with Load():
            run(UP, "node", "crash", zone)
            kubectl("taint", "node", zone, "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
            wait_for("the lost pods to be deleted", 120, lambda: all(one["spec"].get("nodeName") != zone for one in pods().values()))
        wait_for("verify to pass without the zone", 120, lambda: verify()["verdict"] == "pass")
    finally:
        run(UP, "node", "boot", zone)
        kubectl("taint", "node", zone, "node.kubernetes.io/out-of-service-", check=False)
    wait_whole()
    wait_for("verify to pass", 60, lambda: verify()["verdict"] == "pass")


def scale_refused(_: object) -> None:
    """The last two pods have two of three votes. They can go only one at a time, as the manual says."""
    name_zones({f"hotspare-{at}": zone for at, zone in enumerate("aaabc")})
    check({"hotspare-3", "hotspare-4"} < voters(), f"the last pods do not vote: {voters()}")
    before = uids()
    try:
        install(Release.values | {"replicas": 3})
    except RuntimeError as error:
        check("1 of 3 voters would be left" in str(error), f"Helm does not say why: {error}")
    else:
        raise RuntimeError("the quorum was removed")
    check(uids() == before, "the refused upgrade changed the pods")
    for replicas in (4, 3):
        operate("drain", f"hotspare-{replicas}", "--evacuate", "--reason", "scale down", "--wait", "60s")
        operate("remove", f"hotspare-{replicas}", "--reason", "scale down", "--wait", "60s")
        install(Release.values | {"replicas": replicas})
    wait_whole()
    check(len(voters()) == 3, f"not three voters: {voters()}")
