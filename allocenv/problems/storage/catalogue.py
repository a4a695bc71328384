"""The tables that `allocenv list storage --details` prints: traces, devices and further environments."""

from allocenv.problems.storage.instances.sources import known_traces
from allocenv.problems.storage.simulator.devices import DEVICES, Device


def _describe_device(device: Device) -> str:
    latencies = f"read {device.read_us:g} us, write {device.write_us:g} us per page"
    return f"{latencies}, moving head" if device.seek_us else latencies


CATALOGUE = {
    "Further environments": {
        "allocenv/StorageMigration-v4": "mode `migration`: choose the extents to promote while the devices are idle",
        "allocenv.wrappers.multi_agent.MultiAgentEnv": (
            "PettingZoo: one agent places requests, and another prefetches, in turn; its docstring has an example"
        ),
    },
    "Traces": known_traces(),
    "Devices": {name: _describe_device(device) for name, device in DEVICES.items()},
}
