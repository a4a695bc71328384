"""The tables that `allocenv list storage` prints: policies, traces, devices and further environments."""

from allocenv.problems.storage.instances.sources import known_traces
from allocenv.problems.storage.simulator.devices import DEVICES, Device
from allocenv.problems.storage.solvers.registry import POLICIES


def _describe_device(device: Device) -> str:
    latencies = f"read {device.read_us:g} us, write {device.write_us:g} us per page"
    return f"{latencies}, moving head" if device.seek_us else latencies


CATALOGUE = {
    "Further environments": {
        "allocenv/StorageMigration-v1": "mode `migration`: choose the settings of migration in idle time",
        "allocenv/StorageJoint-v1": "mode `joint`: place each request, and use the idle time after it",
        "allocenv.wrappers.multi_agent.MultiAgentEnv": (
            'PettingZoo, MultiAgentEnv("storage", mode="joint"): one agent places requests, and another uses '
            "the idle time; its docstring has an example"
        ),
    },
    "Policies of `allocenv evaluate storage`": {name: policy.description for name, policy in POLICIES.items()},
    "Traces": known_traces(),
    "Devices": {name: _describe_device(device) for name, device in DEVICES.items()},
}
