"""A toy API server, just enough for the real `kubectl` to taint nodes and evict pods; it starts replacements itself.

The scheduler is as simple as the real one is obstinate: the pod that has waited longest goes to the emptiest node that
has room for it and whose taints it tolerates.
"""

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlparse

Json = dict[str, Any]


class ToyKubernetes:
    """Nodes and pods behind a local address.

    `budgets`: evictions that each owner still allows. `broken`: pattern of requests, such as "GET /api/v1/nodes", that
    fail. `surprises`: evictions that a budget still refuses after it allowed their trial. `cores`: requests of the pods
    of each owner, if not 1, on nodes of 4. A pod on node "" waits.
    """

    def __init__(
        self,
        nodes: list[str],
        pods: dict[str, str],
        budgets: dict[str, int] | None = None,
        cores: dict[str, int] | None = None,
    ) -> None:
        self.taints: dict[str, list[Json]] = {name: [] for name in nodes}
        self.pods = {
            name: {"node": node, "owner": name.rsplit("-", 1)[0], "uid": f"u-{name}", "tolerations": []}
            for name, node in pods.items()
        }
        self.cores = cores or {}
        self.lost = False  # whether answers to evictions get lost
        self.budgets = budgets or {}
        self.broken = "-"
        self.surprises = 0
        self.evicted: list[str] = []
        self.made = 0
        server = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                url = urlparse(self.path)
                on = re.findall(r"spec\.nodeName=([^,]*)", parse_qs(url.query).get("fieldSelector", [""])[0])
                self.answer(*server.get(url.path, *on))

            def do_PATCH(self) -> None:
                body = self.body()
                url = urlparse(self.path)
                name = url.path.rsplit("/", 1)[1]
                if not re.fullmatch(server.broken, f"PATCH {url.path}") and "dryRun" not in parse_qs(url.query):
                    server.patch(name, body)
                self.answer(200, server.node(name) if name in server.taints else server.pod(name))

            def do_POST(self) -> None:
                body = self.body()
                dry = "dryRun" in parse_qs(urlparse(self.path).query)
                exists = failure(409, "AlreadyExists", "the pod already exists")
                self.answer(*(exists if body["kind"] == "Pod" else server.evict(body, dry)))

            def body(self) -> Json:
                if "Content-Length" in self.headers:
                    return json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                text = b""
                while size := int(self.rfile.readline(), 16):  # in chunks
                    text += self.rfile.read(size)
                    self.rfile.readline()
                self.rfile.readline()
                return json.loads(text)

            def answer(self, status: int, body: Json) -> None:
                if re.fullmatch(server.broken, f"{self.command} {urlparse(self.path).path}"):
                    status, body = failure(500, "InternalError", "etcdserver: request timed out")
                text = json.dumps(body).encode()
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            def log_message(self, *_: Any) -> None:
                pass

        self.http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.http.serve_forever, daemon=True).start()

    @property
    def address(self) -> str:
        return f"http://127.0.0.1:{self.http.server_port}"

    def node(self, name: str) -> Json:
        status = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"}}
        spec = {"taints": self.taints[name]}
        return {"kind": "Node", "apiVersion": "v1", "metadata": {"name": name}, "spec": spec, "status": status}

    def pod(self, name: str) -> Json:
        found = self.pods[name]
        owner = {"kind": "ReplicaSet", "apiVersion": "apps/v1", "name": found["owner"], "uid": f"o-{found['owner']}"}
        metadata = {"name": name, "namespace": "default", "uid": found["uid"], "ownerReferences": [owner]}
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        asks = {"requests": {"cpu": f"{1000 * self.cores.get(found['owner'], 1)}m", "memory": "64Mi"}}
        return {
            "kind": "Pod",
            "apiVersion": "v1",
            "metadata": metadata,
            "spec": {
                "nodeName": found["node"],
                "containers": [{"name": "main", "resources": asks}],
                "tolerations": found["tolerations"],
            },
            "status": ready if found["node"] else {"phase": "Pending"},
        }

    def get(self, path: str, on: str | None = None) -> tuple[int, Json]:
        parts = path.strip("/").split("/")
        if path == "/version":
            return 200, {"major": "1", "minor": "32", "gitVersion": "v1.32.0"}
        if path == "/api":
            return 200, {"kind": "APIVersions", "versions": ["v1"]}
        if path == "/apis":
            return 200, {"kind": "APIGroupList", "apiVersion": "v1", "groups": []}
        if path == "/api/v1":
            verbs = ["get", "list", "patch", "create"]
            kinds = [("nodes", "Node", False), ("pods", "Pod", True), ("pods/eviction", "Eviction", True)]
            listed = [{"name": n, "singularName": "", "kind": k, "namespaced": s, "verbs": verbs} for n, k, s in kinds]
            return 200, {"kind": "APIResourceList", "groupVersion": "v1", "resources": listed}
        if parts[-1] == "nodes":
            return 200, {"kind": "NodeList", "apiVersion": "v1", "items": [self.node(name) for name in self.taints]}
        if parts[-1] == "pods":
            names = [name for name, pod in self.pods.items() if on in (None, pod["node"])]
            return 200, {"kind": "PodList", "apiVersion": "v1", "items": [self.pod(name) for name in names]}
        if len(parts) < 2:
            return failure(404, "NotFound", "no such path")
        if parts[-2] == "nodes" and parts[-1] in self.taints:
            return 200, self.node(parts[-1])
        if parts[-2] == "pods" and parts[-1] in self.pods:
            return 200, self.pod(parts[-1])
        return failure(404, "NotFound", f"{parts[-1]} not found")

    def patch(self, name: str, body: Any) -> None:
        if isinstance(body, list):  # a JSON patch; the API lets tolerations be added to pods, and little else
            ((path, toleration),) = [(one["path"], one["value"]) for one in body if one["op"] == "add"]
            assert path == "/spec/tolerations/-"
            self.pods[name]["tolerations"].append(toleration)
        elif "taints" in body.get("spec", {}):  # the whole list, or null
            self.taints[name] = body["spec"]["taints"] or []
        self.schedule()

    def schedule(self) -> None:
        for pod in self.pods.values():
            size = self.cores.get(pod["owner"], 1)
            let_in = {(one["key"], one["value"]) for one in pod["tolerations"]}
            free = {
                node: self.free(node)
                for node, taints in self.taints.items()
                if let_in.issuperset((one["key"], one.get("value", "")) for one in taints) and self.free(node) >= size
            }
            if not pod["node"] and free:
                pod["node"] = max(free, key=lambda node: free[node])

    def free(self, node: str) -> int:
        return 4 - sum(self.cores.get(pod["owner"], 1) for pod in self.pods.values() if pod["node"] == node)

    def evict(self, body: Json, dry: bool) -> tuple[int, Json]:
        name = body["metadata"]["name"]
        if name not in self.pods or self.pods[name]["uid"] != body["deleteOptions"]["preconditions"]["uid"]:
            return failure(409, "Conflict", "the UID in the precondition does not match")
        owner = self.pods[name]["owner"]
        late = not dry and self.surprises > 0
        self.surprises -= late
        if late or self.budgets.get(owner, 1) < 1:
            return failure(429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget.")
        if not dry:
            self.evicted.append(name)
            del self.pods[name]
            self.made += 1
            new = {"node": "", "owner": owner, "uid": f"u-new{self.made}", "tolerations": []}
            self.pods[f"{owner}-new{self.made}"] = new
            self.schedule()
            if self.lost:
                return failure(504, "Timeout", "request did not complete within the allotted timeout")
        return 201, {"kind": "Status", "apiVersion": "v1", "status": "Success"}


def failure(code: int, reason: str, message: str) -> tuple[int, Json]:
    status = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": message}
    return code, {**status, "reason": reason, "code": code}
