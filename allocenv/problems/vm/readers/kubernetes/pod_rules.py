"""Parsing of inter-pod rules: affinity terms, topology spread constraints and host ports."""

import json
from collections.abc import Sequence
from typing import NamedTuple

from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.labels import REQUIRED
from allocenv.problems.vm.readers.kubernetes.node_filters import permitted_nodes
from allocenv.problems.vm.readers.kubernetes.objects import Node, Template, is_sidecar
from allocenv.problems.vm.readers.kubernetes.selectors import Requirement, Selector, parse_selector

ANY_ADDRESS = "0.0.0.0"


class AffinityTerm(NamedTuple):
    """A pod affinity or anti-affinity term: a pod selector, its namespaces and a topology key."""

    namespaces: frozenset[str]
    namespace_selector: Selector  # selects further namespaces by their labels; None: no others
    selector: Selector
    key: str


class SpreadConstraint(NamedTuple):
    """A hard topology spread constraint, shared by the pods of one namespace that have the same node rules."""

    namespace: str
    selector: Selector
    key: str
    max_skew: int
    min_domains: int
    counted_nodes: frozenset[str]  # only the pods on these nodes are counted
    honours_taints: bool


class HostPort(NamedTuple):
    """A port that a pod opens on its node."""

    protocol: str
    port: int
    address: str


def parse_affinity_term(term: Field, namespace: str) -> AffinityTerm:
    """Parse an affinity term. If it names no namespaces, it applies to the pod's own `namespace`."""
    namespace_selector = term.find("namespaceSelector")
    namespaces = frozenset(term.text_list("namespaces"))
    if not namespaces and namespace_selector is None:
        namespaces = frozenset([namespace])

    return AffinityTerm(
        namespaces=namespaces,
        namespace_selector=parse_selector(namespace_selector),
        selector=parse_selector(term.find("labelSelector")),
        key=term.name("topologyKey"),
    )


def anti_affinity_terms(template: Template) -> list[AffinityTerm]:
    """Return the terms of the required anti-affinity. Each is a rule of its own."""
    return _required_terms(template, "podAntiAffinity")


def affinity_rules(template: Template) -> list[tuple[AffinityTerm, ...]]:
    """Return the required affinity, if there is one. Its terms form one rule: a pod must match all of them."""
    terms = tuple(_required_terms(template, "podAffinity"))
    return [terms] if terms else []


def host_ports(template: Template) -> set[HostPort]:
    """Return the host ports of the containers and sidecars."""
    sidecars = [container for container in template.spec.elements("initContainers") if is_sidecar(container)]

    ports = set()
    for container in template.spec.require("containers").elements() + sidecars:
        for port in container.elements("ports"):
            if number := port.count("hostPort"):
                ports.add(HostPort(port.text("protocol") or "TCP", number, port.text("hostIP") or ANY_ADDRESS))
    return ports


class SpreadParser:
    """Parser for hard spread constraints. It filters the nodes only once for all templates with equal rules."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self._cache: dict[str, list[SpreadConstraint]] = {}

    def constraints_of(self, template: Template) -> list[SpreadConstraint]:
        all_entries = template.spec.elements("topologySpreadConstraints")
        entries = [entry for entry in all_entries if entry.text("whenUnsatisfiable") in ("", "DoNotSchedule")]
        if not entries:
            return []

        cache_key = _spread_cache_key(template, entries)
        if cache_key not in self._cache:
            # A node counts only if it has the topology keys of all constraints.
            keys = [entry.name("topologyKey") for entry in entries]
            nodes = [node for node in self._nodes if all(key in node.labels for key in keys)]
            self._cache[cache_key] = [_parse_spread(entry, template, nodes) for entry in entries]
        return self._cache[cache_key]


def _spread_cache_key(template: Template, entries: Sequence[Field]) -> str:
    """Serialise everything in the template that its spread constraints depend on."""
    node_rules = [template.spec.value.get(name) for name in ("nodeSelector", "affinity", "tolerations")]
    label_keys = [key for entry in entries for key in entry.text_list("matchLabelKeys")]
    labels = {key: template.labels.get(key) for key in label_keys}
    return json.dumps([template.namespace, [entry.value for entry in entries], node_rules, labels], sort_keys=True)


def _required_terms(template: Template, kind: str) -> list[AffinityTerm]:
    return [
        parse_affinity_term(term, template.namespace) for term in template.spec.elements("affinity", kind, REQUIRED)
    ]


def _parse_spread(entry: Field, template: Template, nodes: Sequence[Node]) -> SpreadConstraint:
    honours_affinity = entry.text("nodeAffinityPolicy") in ("", "Honor")
    honours_taints = entry.text("nodeTaintsPolicy") == "Honor"
    counted_nodes = permitted_nodes(template.spec, (), nodes, use_affinity=honours_affinity, use_taints=honours_taints)
    if counted_nodes is None:
        counted_nodes = frozenset(node.name for node in nodes)

    selector = parse_selector(entry.find("labelSelector"))
    label_keys = [key for key in entry.text_list("matchLabelKeys") if key in template.labels]
    if selector is not None:
        selector += tuple(Requirement(key, "In", (template.labels[key],)) for key in label_keys)

    return SpreadConstraint(
        namespace=template.namespace,
        selector=selector,
        key=entry.name("topologyKey"),
        max_skew=max(entry.count("maxSkew", default=1), 1),
        min_domains=max(entry.count("minDomains", default=1), 1),
        counted_nodes=counted_nodes,
        honours_taints=honours_taints,
    )
