"""A toy API server that lets the real `kubectl` taint nodes and evict pods. It starts the replacement pods itself.

Its scheduler knows nothing of any plan. It gives the pod that has waited longest the emptiest node that has room and
whose taints the pod tolerates.
"""

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlparse

Json = dict[str, Any]

CORES_PER_NODE = 4


class ToyKubernetes:
    """Nodes and pods behind a local address.

    Args:
        nodes: the names of the nodes.
        pods: the node of each pod, or "" if it is pending. A pod called `web-1` belongs to the owner `web`.
        budgets: the number of evictions that each owner allows; by default one.
        cores: the cores that the pods of each owner request; by default one.

    Attributes:
        broken: a regular expression for the requests that fail, such as "GET /api/v1/nodes".
        surprises: the number of evictions that a budget refuses although it allowed their dry run.
        lost: whether evictions take effect but are answered with a timeout.
        gangs: the owners whose pods get their nodes only together, each with the number of its pods that have to.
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
        self.lost = False
        self.gangs: dict[str, int] = {}
        self.budgets = budgets or {}
        self.broken = "-"
        self.surprises = 0
        self.evicted: list[str] = []
        self.n_replacements = 0

        server = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                url = urlparse(self.path)
                node_filter = re.findall(r"spec\.nodeName=([^,]*)", parse_qs(url.query).get("fieldSelector", [""])[0])
                self.answer(*server.get(url.path, *node_filter))

            def do_PATCH(self) -> None:
                body = self.body()
                url = urlparse(self.path)
                name = url.path.rsplit("/", 1)[1]
                if not re.fullmatch(server.broken, f"PATCH {url.path}") and "dryRun" not in parse_qs(url.query):
                    server.patch(name, body)
                self.answer(200, server.node(name) if name in server.taints else server.pod(name))

            def do_POST(self) -> None:
                body = self.body()
                is_dry_run = "dryRun" in parse_qs(urlparse(self.path).query)
                exists = failure(409, "AlreadyExists", "the pod already exists")
                self.answer(*(exists if body["kind"] == "Pod" else server.evict(body, is_dry_run)))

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
        status = {"allocatable": {"cpu": str(CORES_PER_NODE), "memory": "8Gi", "pods": "110"}}
        spec = {"taints": self.taints[name]}
        return {"kind": "Node", "apiVersion": "v1", "metadata": {"name": name}, "spec": spec, "status": status}

    def pod(self, name: str) -> Json:
        record = self.pods[name]
        owner = {"kind": "ReplicaSet", "apiVersion": "apps/v1", "name": record["owner"], "uid": f"o-{record['owner']}"}
        metadata = {"name": name, "namespace": "default", "uid": record["uid"], "ownerReferences": [owner]}
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        resources = {"requests": {"cpu": f"{1000 * self.cores.get(record['owner'], 1)}m", "memory": "64Mi"}}
        return {
            "kind": "Pod",
            "apiVersion": "v1",
            "metadata": metadata,
            "spec": {
                "nodeName": record["node"],
                "containers": [{"name": "main", "resources": resources}],
                "tolerations": record["tolerations"],
            },
            "status": ready if record["node"] else {"phase": "Pending"},
        }

    def get(self, path: str, node_name: str | None = None) -> tuple[int, Json]:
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
            resources = [
                {"name": name, "singularName": "", "kind": kind, "namespaced": is_namespaced, "verbs": verbs}
                for name, kind, is_namespaced in kinds
            ]
            return 200, {"kind": "APIResourceList", "groupVersion": "v1", "resources": resources}

        if parts[-1] == "nodes":
            return 200, {"kind": "NodeList", "apiVersion": "v1", "items": [self.node(name) for name in self.taints]}
        if parts[-1] == "pods":
            names = [name for name, pod in self.pods.items() if node_name in (None, pod["node"])]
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
            ((path, toleration),) = [
                (operation["path"], operation["value"]) for operation in body if operation["op"] == "add"
            ]
            assert path == "/spec/tolerations/-"
            self.pods[name]["tolerations"].append(toleration)
        elif "taints" in body.get("spec", {}):  # the whole list, or null
            self.taints[name] = body["spec"]["taints"] or []
        self.schedule()

    def schedule(self) -> None:
        self.assign_nodes()
        for owner, minimum in self.gangs.items():
            members = [pod for pod in self.pods.values() if pod["owner"] == owner and pod["node"]]
            for pod in members if len(members) < minimum else ():
                pod["node"] = ""

    def assign_nodes(self) -> None:
        for pod in self.pods.values():
            tolerated = {(toleration["key"], toleration["value"]) for toleration in pod["tolerations"]}
            candidates = [
                node
                for node, taints in self.taints.items()
                if tolerated.issuperset((taint["key"], taint.get("value", "")) for taint in taints)
                and self.free_cores(node) >= self.cores.get(pod["owner"], 1)
            ]
            if not pod["node"] and candidates:
                pod["node"] = max(candidates, key=self.free_cores)

    def free_cores(self, node: str) -> int:
        return CORES_PER_NODE - sum(
            self.cores.get(pod["owner"], 1) for pod in self.pods.values() if pod["node"] == node
        )

    def evict(self, body: Json, is_dry_run: bool) -> tuple[int, Json]:
        name = body["metadata"]["name"]
        if name not in self.pods or self.pods[name]["uid"] != body["deleteOptions"]["preconditions"]["uid"]:
            return failure(409, "Conflict", "the UID in the precondition does not match")

        owner = self.pods[name]["owner"]
        is_surprise = not is_dry_run and self.surprises > 0
        self.surprises -= is_surprise
        if is_surprise or self.budgets.get(owner, 1) < 1:
            return failure(429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget.")

        if not is_dry_run:
            self.evicted.append(name)
            del self.pods[name]
            self.n_replacements += 1
            replacement = {"node": "", "owner": owner, "uid": f"u-new{self.n_replacements}", "tolerations": []}
            self.pods[f"{owner}-new{self.n_replacements}"] = replacement
            self.schedule()
            if self.lost:
                return failure(504, "Timeout", "request did not complete within the allotted timeout")
        return 201, {"kind": "Status", "apiVersion": "v1", "status": "Success"}


def failure(code: int, reason: str, message: str) -> tuple[int, Json]:
    status = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": message}
    return code, {**status, "reason": reason, "code": code}
