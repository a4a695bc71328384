"""A real Kubernetes control plane: etcd, API server, controllers and scheduler. Only kubelets are faked.

The programs must be on PATH, for example from conda-forge: kubernetes-server, kubernetes-client and etcd.
"""

import json
import os
import secrets
import shutil
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from allocenv.problems.vm.readers.kubernetes.reader import KINDS

Json = dict[str, Any]
PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "openssl")
INSTALLED = all(map(shutil.which, PROGRAMS))
CONTROLLERS = (
    "deployment,replicaset,statefulset,daemonset,job,resourcequota,disruption,serviceaccount,persistentvolume-binder"
)
TERMINATION_SECONDS = 1.0  # for this long, a deleted pod still occupies its node


class ControlPlane:
    """Client of the cluster, with the rights of an administrator."""

    def __init__(self, folder: Path, port: int) -> None:
        self.folder = folder
        self.address = f"https://127.0.0.1:{port}"
        self.token = secrets.token_hex()
        self.env = {**os.environ, "KUBECONFIG": str(folder / "config"), "HOME": str(folder), "CONTEXT": "test"}
        trusted = ssl.create_default_context(cafile=folder / "cert.pem")
        self._opener = build_opener(ProxyHandler({}), HTTPSHandler(context=trusted))

    def kubectl(self, *arguments: str, text: str = "") -> str:
        process = subprocess.run(["kubectl", *arguments], env=self.env, input=text, capture_output=True, text=True)
        assert process.returncode == 0, process.stderr
        return process.stdout

    def request(self, method: str, path: str, body: Json | None = None) -> Json:
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        data = None if body is None else json.dumps(body).encode()
        with self._opener.open(Request(self.address + path, data, headers, method=method), timeout=60) as response:
            return json.load(response)

    def pods(self) -> list[Json]:
        return self.request("GET", "/api/v1/pods")["items"]

    def create(self, *items: Json) -> None:
        """Create the objects, and wait until the cluster has settled."""
        document = {"apiVersion": "v1", "kind": "List", "items": [{"apiVersion": "v1", **item} for item in items]}
        self.kubectl("create", "--validate=false", "-f", "-", text=json.dumps(document))
        self.settle()

    def settle(self) -> None:
        """Wait until each pod runs or has been refused by the scheduler, and none changes any more."""

        def is_quiet() -> bool:
            pods = self.pods()
            owners = self.request("GET", "/apis/apps/v1/deployments")["items"]
            time.sleep(0.7)
            has_all_pods = all(owner["status"].get("replicas", 0) == owner["spec"]["replicas"] for owner in owners)
            return has_all_pods and pods == self.pods() and all(map(_is_settled, pods))

        wait_for(is_quiet)

    def clear(self) -> None:
        """Delete the nodes and all that runs on them."""
        for kind in ("deployments", "replicasets", "statefulsets", "daemonsets") * 2:  # controllers may be at work
            self.request("DELETE", f"/apis/apps/v1/namespaces/default/{kind}")
        self.kubectl("delete", "jobs,quota,limits,pdb,pvc,pv,nodes", "--all", "--wait=false")
        self.request("DELETE", "/api/v1/namespaces/default/pods", {"gracePeriodSeconds": 0})

    def snapshot(self, file: Path) -> Path:
        """Write the file that the README asks for."""
        file.write_text(self.kubectl("get", KINDS, "-A", "-o", "json"))
        return file

    def run(self, script: Path, **settings: str) -> subprocess.CompletedProcess[str]:
        """Run an exported script."""
        env = {**self.env, "READY": "40", "PATIENCE": "40", **settings}
        return subprocess.run(["bash", script], env=env, capture_output=True, text=True, timeout=900)

    def play_kubelets(self, stop: threading.Event) -> None:
        """Report pods that have a node as ready, and remove those that were deleted."""
        deletion_times: dict[str, float] = {}
        while not stop.wait(0.3):
            with suppress(OSError):  # a pod may be gone by now
                for pod in self.pods():
                    metadata = pod["metadata"]
                    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
                    if "deletionTimestamp" in metadata:
                        deleted_at = deletion_times.setdefault(metadata["uid"], time.monotonic())
                        if time.monotonic() > deleted_at + TERMINATION_SECONDS:
                            self.request("DELETE", path, {"gracePeriodSeconds": 0})
                    elif "nodeName" in pod["spec"] and pod["status"]["phase"] == "Pending":
                        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
                        self.request("PATCH", f"{path}/status", {"status": status})


def _is_settled(pod: Json) -> bool:
    status = pod["status"]
    refused = "nodeName" not in pod["spec"] and "conditions" in status and not status.get("nominatedNodeName")
    return "deletionTimestamp" not in pod["metadata"] and (status["phase"] == "Running" or refused)


def wait_for(condition: Callable[[], object], seconds: float = 180.0) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.2)
    raise TimeoutError(f"Waited {seconds} s for {condition.__qualname__}.")


def _free_ports(n: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(n)]


@contextmanager
def control_plane(folder: Path) -> Iterator[ControlPlane]:
    """Start a cluster without nodes; its files and logs are in the folder."""
    port, client_port, peer_port = _free_ports(3)
    openssl_options = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=test"
    openssl_options += " -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(["openssl", *openssl_options.split()], cwd=folder, check=True, capture_output=True)

    plane = ControlPlane(folder, port)
    (folder / "tokens.csv").write_text(f"{plane.token},admin,admin,system:masters\n")
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": plane.address, "certificate-authority": "cert.pem"}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "users": [{"name": "admin", "user": {"token": plane.token}}],
    }
    (folder / "config").write_text(json.dumps(config))

    etcd = f"http://127.0.0.1:{client_port}"
    peer = f"http://127.0.0.1:{peer_port}"
    with ExitStack() as stack:

        def start(command: str) -> None:
            log = stack.enter_context((folder / f"{command.split()[0]}.log").open("w"))
            process = stack.enter_context(subprocess.Popen(command.split(), cwd=folder, stdout=log, stderr=log))
            stack.callback(process.kill)

        start(
            f"etcd --unsafe-no-fsync --listen-client-urls {etcd} --advertise-client-urls {etcd} "
            f"--listen-peer-urls {peer} --initial-advertise-peer-urls {peer} "
            f"--initial-cluster default={peer}"
        )
        start(
            f"kube-apiserver --etcd-servers {etcd} --secure-port {port} --bind-address 127.0.0.1 "
            "--advertise-address 127.0.0.1 --endpoint-reconciler-type none --tls-cert-file cert.pem "
            "--tls-private-key-file key.pem --token-auth-file tokens.csv --authorization-mode RBAC "
            "--service-account-key-file key.pem --service-account-signing-key-file key.pem "
            "--service-account-issuer test "
            "--disable-admission-plugins TaintNodesByCondition,StorageObjectInUseProtection"
        )
        wait_for(lambda: plane.request("GET", "/api/v1/namespaces/default"))

        common_options = "--kubeconfig config --leader-elect=false --secure-port 0 --kube-api-qps 200"
        start(f"kube-controller-manager {common_options} --controllers {CONTROLLERS} --pvclaimbinder-sync-period 1s")
        start(f"kube-scheduler {common_options}")
        wait_for(lambda: plane.request("GET", "/api/v1/namespaces/default/serviceaccounts/default"))

        stop = threading.Event()
        kubelets = threading.Thread(target=plane.play_kubelets, args=(stop,))
        kubelets.start()
        stack.callback(kubelets.join)
        stack.callback(stop.set)
        yield plane


def workload(name: str, replicas: int, cpu: str, kind: str = "Deployment", memory: str = "64Mi", **spec: Any) -> Json:
    """Return a Deployment, StatefulSet or DaemonSet with the label app=name; `spec` holds fields of its pods.

    It may also hold the container's `ports`, and its `limits`, through which it asks for GPUs.
    """
    resources = {"requests": {"cpu": cpu, "memory": memory}, "limits": spec.pop("limits", {})}
    container = {"name": "main", "image": "none", "resources": resources, "ports": spec.pop("ports", [])}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}
    workload_spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": workload_spec}


def disruption_budget(app: str, unavailable: int) -> Json:
    spec = {"maxUnavailable": unavailable, "selector": {"matchLabels": {"app": app}}}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": app}, "spec": spec}
