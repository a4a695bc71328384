"""Two hosts on this machine, as Linux namespaces. Their only link joins them to each other, so no traffic can leave."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.waiting import HUNG

ADDRESSES = {"head": "10.99.0.1", "worker": "10.99.0.2"}
RAY_ADDRESS = f"{ADDRESSES['head']}:6379"

# All processes of a host end with its first one.
UNSHARE = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
BOOT = """
hostname "$1"
mount --bind "$2/$1" "$2/home"
mount --bind "$2/names" /etc/hosts
mount -t tmpfs tmpfs /dev/shm
ip link set lo up
echo up
read -r line
"""


class Host:
    """A host with its own network, processes and name. It has its own disk at the path `root/home`.

    Attributes:
        disk: where this process sees that disk.
    """

    def __init__(self, name, root, resources):
        self.name = name
        self.disk = root / name
        self._home = root / "home"
        self.disk.mkdir()

        # The host ends when its input is closed, and so also if this process is killed.
        command = [*UNSHARE, "sh", "-ec", BOOT, "boot", name, root]
        self.process = resources.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert self.process.stdout.readline() == b"up\n"

    def run(self, *command):
        """Run a command in the host's own folder. Return its exit status and all that it has printed."""
        namespaces = Path(f"/proc/{self.process.pid}/ns")
        options = [f"--{name}={namespaces / name}" for name in ("net", "uts", "ipc")]
        options += [f"--mount={namespaces}/mnt", f"--pid={namespaces}/pid_for_children"]
        environment = os.environ | {
            "RAY_TMPDIR": str(self._home),
            "RAY_AUTH_MODE": "disabled",
            "RAY_USAGE_STATS_ENABLED": "0",
            "RAY_worker_niceness": "0",  # otherwise workers starve on a busy machine
        }

        # Ray's daemons would keep a pipe open.
        with (self.disk / "output").open("w+") as output:
            words = ["nsenter", *options, "env", "-C", self._home, *command]
            status = subprocess.call(words, stdout=output, stderr=output, env=environment, timeout=HUNG)
            output.seek(0)
            return status, output.read()

    def succeeds(self, *command):
        status, output = self.run(*command)
        assert status == 0, output


def can_make_hosts():
    if not all(map(shutil.which, ("unshare", "nsenter", "ip"))):
        return False
    return subprocess.run([*UNSHARE, "ip", "link", "add", "type", "veth"], capture_output=True).returncode == 0


@contextmanager
def ray_on_two_hosts():
    """Yield the head and the worker of a Ray cluster with one CPU each, and an empty folder that both can see."""
    with ExitStack() as resources:
        root = Path(resources.enter_context(TemporaryDirectory()))  # pytest's folders are too long for Ray's sockets
        (root / "names").write_text(
            "127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in ADDRESSES.items())
        )
        (root / "home").mkdir()
        (root / "shared").mkdir()

        head, worker = (Host(name, root, resources) for name in ADDRESSES)
        link = f"add eth0 netns {head.process.pid} type veth peer name eth0 netns {worker.process.pid}"
        subprocess.check_call(["unshare", "--net", "ip", "link", *link.split()])

        for host, role in ((head, "--head --include-dashboard=false"), (worker, f"--address={RAY_ADDRESS}")):
            address = ADDRESSES[host.name]
            host.succeeds("sh", "-ec", f"ip address add {address}/24 dev eth0; ip link set eth0 up")
            options = f"{role} --node-ip-address={address} --num-cpus=1 --object-store-memory=80000000"
            host.succeeds(sys.executable, "-m", "ray.scripts.scripts", "start", *options.split())

        yield head, worker, root / "shared"
