"""Soft rules, which a plan keeps where that costs nothing: preferred affinities, soft spreads and separate replicas."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from enum import Enum
from typing import NamedTuple

from allocenv.problems.vm.cluster.placement_rules import PlacementRule, not_all_together
from allocenv.problems.vm.readers.kubernetes.labels import PREFERRED, ZONE
from allocenv.problems.vm.readers.kubernetes.objects import Node, Pod, Template
from allocenv.problems.vm.readers.kubernetes.pod_rules import AffinityTerm, parse_affinity_term
from allocenv.problems.vm.readers.kubernetes.selectors import Selector, parse_selector, selects
from allocenv.problems.vm.readers.kubernetes.topology import Topology, ids_of


class _Kind(Enum):
    """The kinds of soft rules, with their names in reports."""

    ANTI_AFFINITY = "preferred podAntiAffinity"
    AFFINITY = "preferred podAffinity"
    SPREAD = "spread (ScheduleAnyway)"
    NODE_AFFINITY = "preferred nodeAffinity"


class _SoftRule(NamedTuple):
    kind: _Kind
    term: AffinityTerm  # for a node affinity, its selector selects nodes
    max_skew: int = 0


def scheduling_preferences(topology: Topology) -> Iterator[PlacementRule]:
    """Generate the soft rules declared in pod specs."""
    preferred_nodes: dict[Selector, dict[str, str]] = {}

    for rule, subjects in topology.pods_by_rule(_soft_rules).items():
        if rule.kind is not _Kind.NODE_AFFINITY:
            yield _inter_pod_preference(rule, subjects, topology)
            continue

        selector = rule.term.selector
        if selector not in preferred_nodes:  # they form a single domain
            node_names = [node.name for node in topology.nodes if selects(selector, node.labels)]
            preferred_nodes[selector] = dict.fromkeys(node_names, "")
        yield PlacementRule(rule.kind.value, ids_of(subjects), preferred_nodes[selector])


def replica_preferences(replicas: Mapping[str, Sequence[str]], nodes: Sequence[Node]) -> Iterator[PlacementRule]:
    """Generate the preferences that no node, and no zone, holds all pods of a workload.

    Args:
        replicas: the pod ids of each workload.
    """
    hosts = {node.name: node.name for node in nodes}
    zones = {node.name: node.labels.get(ZONE, "") for node in nodes}
    has_zones = len(set(zones.values())) > 1

    for workload, pod_ids in replicas.items():
        yield not_all_together(f"{workload} on more than one node", pod_ids, hosts)
        if has_zones:
            yield not_all_together(f"{workload} in more than one zone", pod_ids, zones)


def _inter_pod_preference(soft_rule: _SoftRule, subjects: Sequence[Pod], topology: Topology) -> PlacementRule:
    """Translate a soft pod affinity, anti-affinity or spread."""
    kind, term, max_skew = soft_rule
    domain_of = topology.domain_map(term.key)
    rule = PlacementRule(f"{kind.value} over {term.key}", ids_of(subjects), domain_of, ids_of(topology.matching(term)))

    if kind is _Kind.AFFINITY:
        return replace(rule, min_neighbours=1)
    if kind is _Kind.SPREAD:
        return replace(rule, max_neighbours=max_skew - 1, n_spread_domains=len(set(domain_of.values())))
    return replace(rule, domain_of=_domains_of_all_nodes(topology, term.key), max_neighbours=0)


def _domains_of_all_nodes(topology: Topology, key: str) -> dict[str, str]:
    """Return the domain of each node, treating a node without the key as its own domain."""
    domain_of = topology.domain_map(key)
    if len(domain_of) == len(topology.nodes):
        return domain_of
    return {node.name: domain_of.get(node.name, f"without {key}: {node.name}") for node in topology.nodes}


def _soft_rules(template: Template) -> Iterator[_SoftRule]:
    spec = template.spec
    for kind, field_name in ((_Kind.ANTI_AFFINITY, "podAntiAffinity"), (_Kind.AFFINITY, "podAffinity")):
        for entry in spec.elements("affinity", field_name, PREFERRED):
            yield _SoftRule(kind, parse_affinity_term(entry.require("podAffinityTerm"), template.namespace))

    for entry in spec.elements("affinity", "nodeAffinity", PREFERRED):
        selector = parse_selector(entry.require("preference"))
        term = AffinityTerm(namespaces=frozenset(), namespace_selector=None, selector=selector, key="")
        yield _SoftRule(_Kind.NODE_AFFINITY, term)

    for entry in spec.elements("topologySpreadConstraints"):
        if entry.text("whenUnsatisfiable") == "ScheduleAnyway":
            term = parse_affinity_term(entry, template.namespace)
            yield _SoftRule(_Kind.SPREAD, term, entry.count("maxSkew", default=1))
