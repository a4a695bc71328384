"""The nodes that a pod may run on by its own rules: node selector, node affinity, tolerations and volumes.

Source: kubernetes.io/docs/concepts/scheduling-eviction (assign-pod-node, taint-and-toleration).
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.labels import REQUIRED, ZONE
from allocenv.problems.vm.readers.kubernetes.objects import Node, NodeSet, Pod, Taint, labels_of, per_template
from allocenv.problems.vm.readers.kubernetes.selectors import Requirement, parse_requirements, selects

# Older volumes state their zone or region by a label instead of a node affinity.
_VOLUME_ZONE_LABELS = (
    ZONE,
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
)
_ZONE_SEPARATOR = "__"  # in the label of a volume that is in several zones

_ARBITRARY_TAINT = Taint("allocenv", "", "NoSchedule")  # a taint that no pod tolerates by name


class _Toleration(NamedTuple):
    key: str
    value: str
    effect: str
    operator: str

    def tolerates(self, taint: Taint) -> bool:
        if self.effect not in ("", taint.effect):
            return False
        if self.operator == "Exists":
            return self.key in ("", taint.key)
        return self.operator == "Equal" and self.key == taint.key and self.value == taint.value


class _NodeSelectorTerm(NamedTuple):
    on_labels: list[Requirement]
    on_fields: list[Requirement]

    def matches(self, node: Node) -> bool:
        if not self.on_labels and not self.on_fields:  # by the API reference, an empty term matches no node
            return False
        return selects(self.on_labels, node.labels) and selects(self.on_fields, {"metadata.name": node.name})


def permitted_nodes(
    spec: Field, volumes: Sequence[Field], nodes: Sequence[Node], *, use_affinity: bool = True, use_taints: bool = True
) -> NodeSet:
    """Return the nodes that a pod's rules and volumes permit, or None for all nodes.

    Args:
        spec: the pod's `spec`.
        volumes: the pod's PersistentVolumes.
        use_affinity: whether to apply its node selector and node affinity.
        use_taints: whether to apply node taints.
    """
    required_labels = spec.text_map("nodeSelector") if use_affinity else {}
    affinities = _required_affinities(spec, volumes, use_affinity)
    volume_zones = _volume_zones(volumes)
    tolerations = _parse_tolerations(spec)

    def is_permitted(node: Node) -> bool:
        return (
            _has_labels(node, required_labels)
            and _matches_affinities(node, affinities)
            and (not use_taints or all(_is_tolerated(taint, tolerations) for taint in node.taints))
            and _is_in_volume_zones(node, volume_zones)
        )

    names = frozenset(node.name for node in nodes if is_permitted(node))
    return None if len(names) == len(nodes) else names


@per_template
def tolerates_all_taints(pod: Pod) -> bool:
    """Return whether the pod tolerates every taint, so that no node can be closed to it."""
    return _is_tolerated(_ARBITRARY_TAINT, _parse_tolerations(pod.spec))


def _has_labels(node: Node, required_labels: Mapping[str, str]) -> bool:
    return all(node.labels.get(key) == value for key, value in required_labels.items())


def _matches_affinities(node: Node, affinities: Sequence[Sequence[_NodeSelectorTerm]]) -> bool:
    """Return whether the node matches at least one term of every affinity."""
    return all(any(term.matches(node) for term in terms) for terms in affinities)


def _is_in_volume_zones(node: Node, volume_zones: list[Requirement]) -> bool:
    """Return whether the node is in the volumes' zones. A node without zone labels always is."""
    has_zone = any(key in node.labels for key in _VOLUME_ZONE_LABELS)
    return not has_zone or selects(volume_zones, node.labels)


def _is_tolerated(taint: Taint, tolerations: Sequence[_Toleration]) -> bool:
    return any(toleration.tolerates(taint) for toleration in tolerations)


def _required_affinities(spec: Field, volumes: Sequence[Field], include_pod: bool) -> list[list[_NodeSelectorTerm]]:
    """Return the terms of each required node affinity: the pod's own (if `include_pod`) and its volumes'."""
    affinities = [spec.find("affinity", "nodeAffinity", REQUIRED)] if include_pod else []
    affinities += [volume.require("spec").find("nodeAffinity", "required") for volume in volumes]
    return [_parse_terms(affinity) for affinity in affinities if affinity is not None]


def _parse_terms(affinity: Field) -> list[_NodeSelectorTerm]:
    """Return the terms of a required node affinity. At least one has to match."""
    return [
        _NodeSelectorTerm(parse_requirements(term, "matchExpressions"), parse_requirements(term, "matchFields"))
        for term in affinity.require("nodeSelectorTerms").elements()
    ]


def _parse_tolerations(spec: Field) -> list[_Toleration]:
    tolerations = []
    for entry in spec.elements("tolerations"):
        operator = entry.text("operator") or "Equal"
        if operator not in ("Equal", "Exists", "Lt", "Gt"):  # the last two are valid, but tolerate nothing here
            raise entry.require("operator").error("Equal or Exists")
        tolerations.append(_Toleration(entry.text("key"), entry.text("value"), entry.text("effect"), operator))
    return tolerations


def _volume_zones(volumes: Sequence[Field]) -> list[Requirement]:
    """Return the conditions that the zone labels of the volumes put on a node."""
    requirements = []
    for volume in volumes:
        for key, value in labels_of(volume).items():
            if key in _VOLUME_ZONE_LABELS:
                requirements.append(Requirement(key, "In", tuple(value.split(_ZONE_SEPARATOR))))
    return requirements
