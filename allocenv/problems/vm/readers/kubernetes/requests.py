"""The resource requests of a pod, as the scheduler counts them. Amounts are in billionths.

On Counters, `a | b` is the maximum of each resource and `a + b` the sum.
"""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.objects import Pod, is_sidecar, per_template
from allocenv.problems.vm.readers.kubernetes.quantities import parse_resources

WHOLE_POD = "(pod)"  # in place of a container's name


class PodRequests(NamedTuple):
    """What a pod takes now, and what it would take after a move. They differ while it is resized in place."""

    current: Counter[str]
    replacement: Counter[str]


def requests_of(pod: Pod) -> PodRequests:
    return _requests_of(pod, pod.node != "")


@per_template
def _requests_of(pod: Pod, is_running: bool) -> PodRequests:
    allocations = _allocated_resources(pod) if is_running else {}
    replacement = _total_requests(pod, {})
    current = _total_requests(pod, allocations) if allocations else replacement
    return PodRequests(current, replacement)


def _total_requests(pod: Pod, allocations: Mapping[str, Counter[str]]) -> Counter[str]:
    """Return the requests of the whole pod.

    Init containers run one after the other, beside the sidecars started before them. Then all containers and
    sidecars run together. Pod-level requests, if given, replace the sum for cpu, memory and huge pages.
    Source: Kubernetes documentation, "Sidecar containers", and `PodRequests` in k8s.io/component-helpers.

    Args:
        allocations: what the node has allocated to each container and to the `WHOLE_POD`; empty before it starts.
    """
    resize_refused = bool(allocations) and _is_resize_infeasible(pod)

    def requests_while_running(spec: Field, name: str) -> Counter[str]:
        spec_requests = parse_resources(spec, "resources", "requests")
        granted_requests = allocations.get(name)
        if granted_requests is None:
            return spec_requests
        return granted_requests if resize_refused else spec_requests | granted_requests

    sidecars = Counter[str]()
    startup_peak = Counter[str]()
    for container in pod.spec.elements("initContainers"):
        if is_sidecar(container):
            sidecars += requests_while_running(container, container.text("name"))
            startup_peak |= sidecars
        else:
            startup_peak |= sidecars + parse_resources(container, "resources", "requests")

    total = Counter(sidecars)
    for container in pod.spec.require("containers").elements():
        total.update(requests_while_running(container, container.text("name")))
    total |= startup_peak

    if parse_resources(pod.spec, "resources", "requests"):
        for resource, amount in requests_while_running(pod.spec, WHOLE_POD).items():
            if resource in ("cpu", "memory") or resource.startswith("hugepages-"):
                total[resource] = amount
    return total + parse_resources(pod.spec, "overhead")


def _allocated_resources(pod: Pod) -> dict[str, Counter[str]]:
    """Return the resources that the node has allocated to each container, by its name, and to the `WHOLE_POD`."""
    containers = pod.item.elements("status", "containerStatuses") + pod.item.elements("status", "initContainerStatuses")
    statuses = {status.name("name"): status for status in containers if status.find("resources")}
    if pod.item.find("status", "resources"):
        statuses[WHOLE_POD] = pod.item.require("status")

    return {
        name: parse_resources(status, "resources", "requests") | parse_resources(status, "allocatedResources")
        for name, status in statuses.items()
    }


def _is_resize_infeasible(pod: Pod) -> bool:
    return any(
        condition.name("type") == "PodResizePending" and condition.text("reason") == "Infeasible"
        for condition in pod.item.elements("status", "conditions")
    )
