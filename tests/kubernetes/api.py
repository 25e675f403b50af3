"""An API server that shows Helm's `lookup` the objects of one file, and nothing else.

api.py FOLDER: shows what FOLDER/objects.yaml has at that moment, and writes FOLDER/kubeconfig. Serves until it is killed."""

import json
import re
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import yaml

Json = dict[str, Any]
FOLDER = Path(sys.argv[1])
KINDS = {"v1": {"secrets": "Secret", "configmaps": "ConfigMap"}, "apps/v1": {"statefulsets": "StatefulSet"}}
NOT_FOUND = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}


def answer(path: str) -> Json:
    groups = [{"name": "apps", "versions": [{"groupVersion": "apps/v1", "version": "v1"}]}]
    known: dict[str, Json] = {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups},
    }
    if path in known:
        return known[path]
    version, _, plural, name = re.fullmatch(r"/apis?/(v1|apps/v1)(/namespaces/plant/([a-z]+)(?:/([^/]+))?)?", path).groups()
    if not plural:
        resources = [{"name": plural, "namespaced": True, "kind": kind, "verbs": ["get", "list"]} for plural, kind in KINDS[version].items()]
        return {"kind": "APIResourceList", "groupVersion": version, "resources": resources}
    kind = KINDS[version][plural]
    items = [one for one in yaml.load_all((FOLDER / "objects.yaml").read_text(), yaml.CSafeLoader) if one and one["kind"] == kind]
    if not name:
        return {"kind": f"{kind}List", "apiVersion": version, "metadata": {}, "items": items}
    return next((one for one in items if one["metadata"]["name"] == name), NOT_FOUND)


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self) -> None:  # noqa: N802
        body = answer(self.path.partition("?")[0])
        self.send_response(body.get("code", 200))
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
address = f"http://127.0.0.1:{server.server_port}"
config = {
    "clusters": [{"name": "a", "cluster": {"server": address}}],
    "contexts": [{"name": "a", "context": {"cluster": "a"}}],
    "current-context": "a",
}
(FOLDER / "kubeconfig.new").write_text(json.dumps(config))
(FOLDER / "kubeconfig.new").rename(FOLDER / "kubeconfig")
server.serve_forever()
