"""Gangs: pods that only start together, in the spellings of the usual schedulers.

Sources: the documentation of the coscheduling plugin (kubernetes-sigs/scheduler-plugins), Volcano, KAI, Koordinator,
YuniKorn and Kueue, and kubernetes.io/docs/concepts/scheduling-eviction/gang-scheduling.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from allocenv.problems.vm.cluster.cluster import Gang, Waiting
from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes import labels
from allocenv.problems.vm.readers.kubernetes.objects import (
    ObjectsByKind,
    Pod,
    annotations_of,
    name_of,
    namespace_of,
    nominated_node,
    per_template,
    uses_default_scheduler,
)
from allocenv.problems.vm.readers.kubernetes.selectors import to_integer
from allocenv.utils.display.spelling import short_list
from allocenv.utils.notes import Note, Weight


class GangId(NamedTuple):
    """The identity of a gang."""

    name: str  # namespace/name
    definition: str = ""  # the name of the object that states its minimum; empty if it needs all its pods


@per_template
def gang_of(pod: Pod) -> GangId | None:
    """Return the pod's gang, or None if it has none."""
    prefix = f"{pod.namespace}/"
    if reference := pod.spec.find("workloadRef"):
        definition = f"{prefix}{reference.text('name')}/{reference.text('podGroup')}"
        return GangId(f"{definition}/{reference.text('podGroupReplicaKey')}".rstrip("/"), definition)

    tags = _tags_of(pod)
    group_names = [tags[key] for key in labels.POD_GROUP_KEYS if key in tags]
    if reference := pod.spec.find("schedulingGroup"):
        group_names.insert(0, reference.text("podGroupName"))
    if group_names:
        return GangId(prefix + group_names[0], definition=prefix + group_names[0])

    keys = list(labels.WHOLE_GROUP_KEYS)
    if labels.YUNIKORN_TASK_GROUP in tags:
        keys = [*labels.YUNIKORN_APPLICATION_KEYS, labels.YUNIKORN_TASK_GROUP]
    return next((GangId(prefix + tags[key]) for key in keys if key in tags), None)


class Gangs:
    """The gangs that have pending pods.

    Attributes:
        startable: the gangs that would start if there were room.
        reasons: the pending pods of all other gangs, each with the reason.
        notes: messages for the operator.
    """

    def __init__(
        self, objects: ObjectsByKind, pods: Sequence[Pod], waiting: Sequence[Waiting], allows_other_schedulers: bool
    ) -> None:
        self.startable: list[Gang] = []
        self.reasons: dict[str, str] = {}
        self.notes: list[Note] = []
        self._placeable_ids = {entry.vm.id for entry in waiting if not entry.reason}
        self._allows_other_schedulers = allows_other_schedulers
        self._minimums = dict(_defined_minimums(objects))
        self._undefined_names: list[str] = []

        members = defaultdict[GangId, list[Pod]](list)
        for pod in pods:
            if not pod.terminating and (gang := gang_of(pod)) is not None:
                members[gang].append(pod)

        for gang, gang_pods in members.items():
            if any(pod.id in self._placeable_ids for pod in gang_pods):
                self._add(gang, gang_pods)

        if self._undefined_names:
            text = (
                f"The file does not show how many pods these gangs need, so each is taken to need all of its own: "
                f"{short_list(self._undefined_names)}. Add podgroups to the kubectl get."
            )
            self.notes.append(Note(text, Weight.DETAIL))

    def _add(self, gang: GangId, members: Sequence[Pod]) -> None:
        minimum = self._minimum(gang, members)
        n_running = sum(bool(pod.node or nominated_node(pod)) for pod in members)
        placeable = [pod for pod in members if pod.id in self._placeable_ids]
        pod_ids = tuple(pod.id for pod in placeable)

        n_possible = n_running + len(placeable)
        if n_possible < minimum:
            reason = f"its gang {gang.name} needs {minimum} pods, and only {n_possible} run or can be planned for"
            self.reasons |= dict.fromkeys(pod_ids, reason)
            return

        schedulers = [pod.spec.text("schedulerName") for pod in placeable if not uses_default_scheduler(pod)]
        scheduler = schedulers[0] if schedulers and not self._allows_other_schedulers else ""
        self.startable.append(Gang(gang.name, pod_ids, max(minimum - n_running, 1), scheduler))

    def _minimum(self, gang: GangId, members: Sequence[Pod]) -> int:
        """Return how many pods the gang needs: the most that its definition or any of its pods states, or else all."""
        minimums = [minimum for pod in members if (minimum := _stated_minimum(pod))]
        if gang.definition in self._minimums:
            minimum, has_roles = self._minimums[gang.definition]
            minimums.append(max(minimum, len(members)) if has_roles else minimum)

        if not minimums and gang.definition:
            self._undefined_names.append(gang.name)
        return max(minimums, default=len(members))


class _Minimum(NamedTuple):
    n_pods: int
    has_roles: bool = False  # there are also minimums for each role, which all pods together are sure to meet


def _defined_minimums(objects: ObjectsByKind) -> Iterator[tuple[str, _Minimum]]:
    """Generate the minimum that each PodGroup and each group of a Workload states, by `GangId.definition`."""
    for item in objects["PodGroup"]:
        n_pods = item.count("spec", "minMember") or item.count("spec", "schedulingPolicy", "gang", "minCount")
        has_roles = bool(item.members("spec", "minTaskMember") or item.elements("spec", "subGroups"))
        yield _full_name(item), _Minimum(n_pods, has_roles)

    for item in objects["Workload"]:
        for group in item.elements("spec", "podGroups"):
            yield f"{_full_name(item)}/{group.text('name')}", _Minimum(group.count("policy", "gang", "minCount"))


def _full_name(item: Field) -> str:
    return f"{namespace_of(item)}/{name_of(item)}"


def _tags_of(pod: Pod) -> dict[str, str]:
    """Return the pod's labels and annotations together. Schedulers differ in which of the two they read."""
    return annotations_of(pod.item) | pod.labels


@per_template
def _stated_minimum(pod: Pod) -> int:
    """Return the size of its gang that the pod itself states; 0 if it states none."""
    tags = _tags_of(pod)
    return max(to_integer(tags.get(key)) or 0 for key in labels.GANG_MINIMUM_KEYS)
