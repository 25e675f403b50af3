"""The NetworkPolicy as nft rules in network namespaces that do what it says: every flow that is needed passes, others do not.

Reads the chart's objects on stdin; with the word "traces" a collector of traces is needed, else it must not be reached; with the word "drill" there are drills and backups. Each pod is a network namespace on one bridge; the policy is compiled into rules for
the pods that it selects. What flows are needed stands here, not in the policy.
"""

import os
import subprocess
import sys

import yaml

PREFIX = f"hsnp{os.getpid()}"
OWN = {"app.kubernetes.io/name": "hotspare", "app.kubernetes.io/instance": "hotspare"}
# Name: namespace, labels of the pod, (protocol, port) that listen there.
PODS = {
    "hotspare-0": ("plant", OWN, [("tcp", 7400), ("tcp", 7401), ("tcp", 7402)]),
    "hotspare-1": ("plant", OWN, [("tcp", 7400), ("tcp", 7401), ("tcp", 7402)]),
    "client": ("plant", {"app": "client"}, [("tcp", 8080)]),
    "stranger": ("other", {"app": "stranger"}, [("tcp", 8080)]),
    "prometheus": ("monitoring", {"app": "prometheus"}, [("tcp", 9090)]),
    "kafka": ("kafka", {"app": "kafka"}, [("tcp", 9092), ("tcp", 22)]),
    "test": ("plant", {"app.kubernetes.io/name": "hotspare-test", "app.kubernetes.io/instance": "hotspare"}, [("tcp", 8080)]),
    "drill": ("plant", {"app.kubernetes.io/name": "hotspare-drill", "app.kubernetes.io/instance": "hotspare"}, [("tcp", 8080)]),
    "backup": ("plant", OWN | {"app.kubernetes.io/name": "hotspare-backup"}, [("tcp", 8080)]),
    "collector": ("observability", {"app": "collector"}, [("tcp", 4318), ("tcp", 22)]),
    "dns": ("kube-system", {"k8s-app": "kube-dns"}, [("tcp", 53), ("udp", 53)]),
}
NEEDED = [
    ("hotspare-0", "hotspare-1", "tcp", 7400),  # Raft, heartbeats, probes, reports
    ("hotspare-1", "hotspare-0", "tcp", 7400),
    ("hotspare-0", "kafka", "tcp", 9092),
    ("hotspare-0", "dns", "udp", 53),
    ("hotspare-0", "dns", "tcp", 53),
    ("test", "hotspare-0", "tcp", 7401),  # `helm test`
    ("prometheus", "hotspare-0", "tcp", 7402),
]
# These depend on the values.
CLIENT = [("client", "hotspare-0", "tcp", 7401)]  # queries
TRACES = [("hotspare-0", "collector", "tcp", 4318)]
DRILL = [
    ("drill", "hotspare-0", "tcp", 7401),
    ("drill", "hotspare-1", "tcp", 7401),
    ("drill", "kafka", "tcp", 9092),
    ("drill", "dns", "udp", 53),
    ("drill", "dns", "tcp", 53),
]
NOT_DRILL = [
    ("drill", "hotspare-0", "tcp", 7400),
    ("drill", "hotspare-0", "tcp", 7402),
    ("drill", "kafka", "tcp", 22),
    ("drill", "client", "tcp", 8080),
    ("client", "drill", "tcp", 8080),
]
BACKUP = [("backup", "kafka", "tcp", 9092), ("backup", "dns", "udp", 53)]
NOT_BACKUP = [("backup", "hotspare-0", "tcp", 7401), ("backup", "kafka", "tcp", 22), ("client", "backup", "tcp", 8080)]
REFUSED = [
    ("hotspare-0", "collector", "tcp", 22),
    ("client", "hotspare-0", "tcp", 7400),
    ("client", "hotspare-0", "tcp", 7402),
    ("stranger", "hotspare-0", "tcp", 7400),
    ("stranger", "hotspare-0", "tcp", 7401),
    ("stranger", "hotspare-0", "tcp", 7402),
    ("prometheus", "hotspare-0", "tcp", 7400),
    ("prometheus", "hotspare-0", "tcp", 7401),
    ("kafka", "hotspare-0", "tcp", 7400),
    ("hotspare-0", "kafka", "tcp", 22),
    ("hotspare-0", "client", "tcp", 8080),
    ("hotspare-0", "stranger", "tcp", 8080),
]
SERVE = """
import socket, sys, selectors
watch = selectors.DefaultSelector()
for one in sys.argv[1:]:
    protocol, port = one.split(":")
    s = socket.socket(socket.AF_INET, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.bind(("0.0.0.0", int(port)))
    if protocol == "tcp": s.listen()
    watch.register(s, selectors.EVENT_READ, protocol)
print("ready", flush=True)
while True:
    for key, _ in watch.select():
        if key.data == "tcp":
            c, _ = key.fileobj.accept(); c.sendall(b"yes"); c.close()
        else:
            _, who = key.fileobj.recvfrom(100); key.fileobj.sendto(b"yes", who)
"""
ASK = """
import socket, sys
protocol, host, port = sys.argv[1], sys.argv[2], int(sys.argv[3])
s = socket.socket(socket.AF_INET, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)
s.settimeout(2)
try:
    s.connect((host, port)); s.send(b"?") if protocol == "udp" else None
    sys.exit(0 if s.recv(10) == b"yes" else 1)
except OSError:
    sys.exit(1)
"""


def run(*command, **options):
    done = subprocess.run(command, check=False, capture_output=True, text=True, **options)
    if done.returncode != 0:
        raise RuntimeError(f"{command}: {done.stderr}")
    return done


def inside(pod, *command):
    return ["ip", "netns", "exec", f"{PREFIX}-{pod}", *command]


def address(pod):
    return f"10.77.0.{10 + list(PODS).index(pod)}"


def matches(selector, labels):
    if selector.get("matchExpressions"):
        raise ValueError("matchExpressions are not compiled here")
    return (selector.get("matchLabels") or {}).items() <= labels.items()


def peers(rule, namespace):
    """Addresses of the pods that the peers of a rule select; None: anyone."""
    if not rule:
        return None
    found = set()
    for peer in rule:
        if "ipBlock" in peer:
            found.add(peer["ipBlock"]["cidr"])
            continue
        for name, (where, labels, _) in PODS.items():
            spaces = peer.get("namespaceSelector")
            in_space = where == namespace if spaces is None else matches(spaces, {"kubernetes.io/metadata.name": where})
            if in_space and matches(peer.get("podSelector") or {}, labels):
                found.add(address(name))
    return sorted(found)


def compiled(policy, namespace):
    spec = policy["spec"]
    text = "table inet pods {\n"
    for kind, hook, key, side in [("Ingress", "input", "from", "saddr"), ("Egress", "output", "to", "daddr")]:
        if kind not in spec["policyTypes"]:
            continue
        text += f" chain {hook} {{\n  type filter hook {hook} priority 0; policy drop;\n"
        text += "  ct state established,related accept\n  iif lo accept\n" if hook == "input" else "  ct state established,related accept\n  oif lo accept\n"
        for rule in spec.get(kind.lower(), []):
            who = peers(rule.get(key), namespace)
            if who == []:
                continue
            for port in rule.get("ports", []):
                source = "" if who is None else f"ip {side} {{ {', '.join(who)} }} "
                text += f"  {source}{port['protocol'].lower()} dport {port['port']} accept\n"
        # Told at once, so that a refusal costs no timeout
        text += "  reject\n }\n"
    return text + "}\n"


def build():
    run("ip", "netns", "add", f"{PREFIX}-sw")
    run("ip", "-n", f"{PREFIX}-sw", "link", "add", "br0", "type", "bridge")
    run("ip", "-n", f"{PREFIX}-sw", "link", "set", "br0", "up")
    servers = []
    for number, (pod, (_, _, ports)) in enumerate(PODS.items()):
        space = f"{PREFIX}-{pod}"
        run("ip", "netns", "add", space)
        run("ip", "link", "add", "eth0", "netns", space, "type", "veth", "peer", "name", f"v{number}", "netns", f"{PREFIX}-sw")
        run("ip", "-n", f"{PREFIX}-sw", "link", "set", f"v{number}", "master", "br0", "up")
        run("ip", "-n", space, "addr", "add", f"{address(pod)}/24", "dev", "eth0")
        run("ip", "-n", space, "link", "set", "eth0", "up")
        run("ip", "-n", space, "link", "set", "lo", "up")
        command = inside(pod, sys.executable, "-S", "-c", SERVE, *[f"{protocol}:{port}" for protocol, port in ports])
        servers.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        servers[-1].stdout.readline()
    return servers


def passes(source, target, protocol, port):
    command = inside(source, sys.executable, "-S", "-c", ASK, protocol, address(target), str(port))
    return subprocess.run(command, check=False).returncode == 0


def main():
    needed, refused = (NEEDED + TRACES, REFUSED + CLIENT) if "traces" in sys.argv else (NEEDED + CLIENT, REFUSED + TRACES)
    expected = 1
    if "drill" in sys.argv:
        needed, refused, expected = needed + DRILL + BACKUP, refused + NOT_DRILL + NOT_BACKUP, 3
    policies = [one for one in yaml.load_all(sys.stdin, yaml.CSafeLoader) if one and one["kind"] == "NetworkPolicy"]
    servers, wrong = [], []
    try:
        servers = build()
        # Without a policy everything passes, or refusals would prove nothing.
        wrong += [f"does not even pass without a policy: {flow}" for flow in needed + refused if not passes(*flow)]
        for policy in policies:
            for pod, (namespace, labels, _) in PODS.items():
                if namespace == "plant" and matches(policy["spec"]["podSelector"], labels):
                    run(*inside(pod, "nft", "-f", "-"), input=compiled(policy, namespace))
        wrong += [f"is needed, and does not pass: {flow}" for flow in needed if not passes(*flow)]
        wrong += [f"passes, and should not: {flow}" for flow in refused if passes(*flow)]
    finally:
        for server in servers:
            server.kill()
            server.wait()
        for pod in [*PODS, "sw"]:
            subprocess.run(["ip", "netns", "del", f"{PREFIX}-{pod}"], check=False, capture_output=True)
    print("\n".join(wrong), end="\n" if wrong else "")
    return 1 if wrong or len(policies) != expected else 0


if __name__ == "__main__":
    sys.exit(main())
