"""Rules between pods: host ports, pod affinity and anti-affinity, topology spread.

Kubernetes evaluates a pod against the current placement of all others. A `Cluster` can only express nodes closed to a
VM, and groups with a maximum number of members per host or rack. Rules beyond that are made stricter, never looser, so
that every plan is legal at each of its steps:

- If one of two conflicting pods never moves, its nodes are closed to the other. This is exact.
- Conflicting pods that both move form a group: pairs if there are few, otherwise one group of all of them.
- A pod that others must run beside (pod affinity) stays in its topology domain. So do pods that a spread constraint
  counts, unless the constraint holds wherever they go.
- Groups support the host and one other topology key, the one that most rules name. Pods under rules with a third key
  stay in their domain of it.
- A spread constraint that is broken already is not translated. Only repairs move its pods, judged by the rule itself.

Source: kubernetes.io/docs/concepts/scheduling-eviction (assign-pod-node, topology-spread-constraints).
"""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple, TypeVar

from allocenv.problems.vm.cluster import Group
from allocenv.problems.vm.placement_rules import PlacementRule
from allocenv.problems.vm.readers import SPREAD, Field
from allocenv.problems.vm.readers.kubernetes.rules import (
    HOSTNAME,
    PREFERRED,
    REQUIRED,
    ZONE,
    Node,
    Pod,
    Requirement,
    Selector,
    Template,
    label_selector,
    permitted,
    selects,
)

MAX_PAIRS = 64  # of conflicting pods; more of them form one group, which is stricter
BESIDE = "have other pods that must run beside them"
APART = "are under anti-affinity over a label that the plan cannot follow"
# Kinds of soft rules. The topology key follows the first three.
APART_OVER = "preferred podAntiAffinity over"
NEAR_PODS_OVER = "preferred podAffinity over"
SPREAD_OVER = "spread (ScheduleAnyway) over"
NEAR_NODES = "preferred nodeAffinity"
NODE = ""  # in place of a topology key: the node itself

T = TypeVar("T")
Copies = Mapping[Template, list[Pod]]  # the pods of each template


class Term(NamedTuple):
    """A required (anti-)affinity term: matching pods of these namespaces, compared by one topology key."""

    namespaces: frozenset[str]
    other_namespaces: Selector  # selects further namespaces by their labels; None: no others
    selector: Selector
    key: str


class Spread(NamedTuple):
    """A hard spread constraint, shared by the pods of one namespace with the same node rules."""

    namespace: str
    selector: Selector
    key: str
    max_skew: int
    min_domains: int
    counted: frozenset[str]  # nodes whose pods are counted
    honours_taints: bool


class Neighbours:
    """The rules between pods, translated to the rules of a `Cluster`.

    Attributes:
        groups: pods of which a host or rack may hold a limited number.
        rack: the node label that defines racks.
        stays: pods that the rules prevent from moving, with the reason.
        impossible: waiting pods that no node can accept under the rules, with the reason.
        broken: the rules that running pods break now.
        spreads: the constraints that are not translated. The caller has to pin the pods that they count.
        is_tightened: whether the translation may forbid a move that Kubernetes allows.
    """

    def __init__(
        self,
        nodes: Sequence[Node],
        pods: Sequence[Pod],
        fixed: Collection[str],
        outside: Collection[str],
        namespaces: Mapping[str, Mapping[str, str]],
    ) -> None:
        """Translate the rules.

        Args:
            fixed: ids of running pods that never move.
            outside: those of them that are not VMs of the cluster, so that groups cannot count them.
            namespaces: labels of the namespaces in the snapshot.
        """
        self.nodes, self.namespaces = nodes, namespaces
        self.label_of = {node.name: node.labels for node in nodes}
        self.pods = {pod.id: pod for pod in pods}
        self.fixed, self.outside = set(fixed), outside
        self.keeps: dict[str, set[str]] = defaultdict(set)  # pod -> topology keys whose domains it never leaves
        self.only: dict[str, set[str]] = {}  # pod -> nodes it is confined to
        self.closed: dict[str, set[str]] = defaultdict(set)  # pod -> nodes closed to it
        self.groups: list[Group] = []
        self.pin_reasons: dict[str, str] = {}
        self.impossible: dict[str, str] = {}
        self.is_tightened = False
        self._node_of = {pod.id: pod.node for pod in pods if pod.node and not pod.ends}
        self._domains: dict[str, dict[str, str]] = {}
        self.broken: list[PlacementRule] = []
        self.spreads: list[PlacementRule] = []
        copies: dict[Template, list[Pod]] = defaultdict(list)
        for pod in pods:
            copies[pod.template].append(pod)
        self._copies = copies
        self._index(copies)
        self._known_spreads: dict[str, list[Spread]] = {}

        apart = _pods_of(copies, lambda one: _terms(one, "podAntiAffinity"))
        beside = _pods_of(copies, lambda one: [tuple(_terms(one, "podAffinity"))])  # a friend must match all terms
        beside.pop((), None)
        spreads = _pods_of(copies, self._spreads)
        names = [node.labels[HOSTNAME] for node in nodes if HOSTNAME in node.labels]
        hosts = {NODE, HOSTNAME} if len(set(names)) == len(names) else {NODE}
        uses = Counter({ZONE: 0})
        for term, carriers in apart.items():
            uses[term.key] += len(carriers)
        for spread, carriers in spreads.items():
            uses[spread.key] += len(carriers)
        self.rack = max(sorted(uses.keys() - hosts), key=lambda key: uses[key])
        self.scopes = {self.rack: "rack"} | dict.fromkeys(hosts, "host")

        friends = {terms: self._friends_of(terms) for terms in beside}
        for terms, carriers in beside.items():
            for term in terms:
                here = {self._domain(pod, term.key) for pod in carriers if pod.node}
                waits = any(not pod.node for pod in carriers)
                near = [pod for pod in friends[terms] if waits or self._domain(pod, term.key) in here]
                self._keep(near, term.key, BESIDE)
                if {*_ids(friends[terms])} != {*_ids(carriers)}:  # the first pod of its kind may start anywhere
                    rule = self._rule(f"pod affinity over {term.key}", carriers, friends[terms], term.key)
                    self._judge(replace(rule, min_neighbours=1))
        untranslated = self._judge_spreads(spreads)
        for spread, carriers in spreads.items():
            if spread not in untranslated:
                self._spread(spread, carriers)
        for term, carriers in apart.items():
            matched = self._matched(term, if_unknown=True)
            certain = matched if term.other_namespaces is None else self._matched(term, if_unknown=False)
            self._judge(
                replace(self._rule(f"anti-affinity over {term.key}", carriers, certain, term.key), max_neighbours=0)
            )
            self.is_tightened |= len(certain) < len(matched)
            if term.key not in self.scopes and len({pod.id for pod in (*carriers, *matched)}) > 1:
                self._keep([*carriers, *matched], term.key, APART)
            self._keep_apart(carriers, matched, term.key, f"anti-affinity over {term.key}")
        for spread, carriers in spreads.items():
            # While taints steer a pod, its target is the only domain: too few, so the skew is measured from zero.
            if spread.honours_taints and spread.min_domains > 1:
                members = self._select(spread.namespace, spread.selector)
                self.is_tightened = True
                self._keep_apart(carriers, members, NODE, f"spread over {spread.key}")
        self._ports(copies)
        for terms, carriers in beside.items():
            self._join(terms, carriers, friends[terms])
        for spread, carriers in spreads.items():
            self._confine(carriers, {node.name for node in nodes if spread.key in node.labels})

    def narrowed(self, pod: Pod, allowed: frozenset[str] | None) -> frozenset[str] | None:
        """Return the nodes of `allowed` (None: all) that the rules permit for the pod."""
        only, closed = self.only.get(pod.id), self.closed.get(pod.id)
        if only is None and not closed:
            return allowed
        found = frozenset(self.label_of) if allowed is None else allowed
        return (found if only is None else found & only) - (closed or set())

    def preferences(self) -> tuple[PlacementRule, ...]:
        """Return the soft rules: preferred affinities, and spreading as far as possible."""
        found, parts = [], dict[tuple[str, Selector, str], dict[str, str]]()
        for (kind, term, skew), carriers in _pods_of(self._copies, _preferred).items():
            others = () if kind == NEAR_NODES else self._matched(term, if_unknown=False)
            if (key := (kind, term.selector if kind == NEAR_NODES else None, term.key)) not in parts:
                parts[key] = dict(_parts(kind, term, self.nodes))
            rule = PlacementRule(f"{kind} {term.key}".strip(), _ids(carriers), parts[key], _ids(others))
            if kind == SPREAD_OVER:
                rule = replace(rule, max_neighbours=skew - 1, spread_over=len({*parts[key].values()}))
            found.append(
                replace(rule, max_neighbours=0)
                if kind == APART_OVER
                else replace(rule, min_neighbours=kind == NEAR_PODS_OVER)
            )
        return tuple(found)

    # --- rules that are broken now ---

    def _rule(self, name: str, carriers: Iterable[Pod], counted: Iterable[Pod], key: str) -> PlacementRule:
        """Return a rule, still without limits, between those of the pods that run on nodes with the topology key."""
        if key not in self._domains:
            labelled = [node for node in self.nodes if key == NODE or key in node.labels]
            self._domains[key] = {node.name: node.labels.get(key, node.name) for node in labelled}
        part_of = self._domains[key]

        vms = tuple(pod.id for pod in carriers if self._node_of.get(pod.id) in part_of)
        others = tuple(pod.id for pod in counted if pod.id in self._node_of)
        daemons = {pod: self._node_of[pod] for pod in (*vms, *others) if pod in self.outside}
        return PlacementRule(name, vms, part_of, others, daemons=daemons)

    def _judge(self, rule: PlacementRule) -> bool:
        """Record the rule if it is broken, and return whether it is."""
        is_broken = bool(rule.violations(self._node_of))
        if is_broken:
            self.broken.append(rule)
        return is_broken

    def _judge_spreads(self, spreads: Mapping[Spread, list[Pod]]) -> set[Spread]:
        """Return the constraints that are left to repairs: the broken ones, and others that count the same pods."""
        candidates = {}
        uneven: set[str] = set()
        for spread, carriers in spreads.items():
            members = self._select(spread.namespace, spread.selector)
            part_of = {node: self.label_of[node][spread.key] for node in spread.counted}
            n_domains = len(set(part_of.values()))
            counts_itself = set(carriers) <= set(members)
            name = f"spread over {spread.key} (maxSkew {spread.max_skew})"
            rule = replace(
                self._rule(name, [pod for pod in carriers if pod.node in part_of], members, spread.key),
                domain_of=part_of,
                max_neighbours=spread.max_skew - counts_itself,
                spread_over=n_domains if n_domains >= spread.min_domains else 0,
            )
            is_broken = self._judge(rule)
            # Pending members fill the emptiest domains once they run, which needs no eviction.
            if counts_itself and all(pod.node for pod in members):
                candidates[spread] = replace(rule, vms=tuple(pod.id for pod in carriers if not pod.ends))
                uneven.update(rule.counted if is_broken else ())

        chosen = {spread: rule for spread, rule in candidates.items() if uneven.intersection(rule.counted)}
        self.spreads += chosen.values()
        self.is_tightened |= bool(chosen)
        return set(chosen)

    # --- lookup ---

    def _index(self, copies: Copies) -> None:
        self._by_label: dict[tuple[str, str, str], list[Pod]] = defaultdict(list)
        self._by_namespace: dict[str, list[Pod]] = defaultdict(list)
        for template, some in copies.items():
            self._by_namespace[template.namespace] += some
            for key, value in template.labels.items():
                self._by_label[template.namespace, key, value] += some
        self._at: dict[str, dict[str | None, set[str]]] = {}

    def _select(self, namespace: str, selector: Selector) -> list[Pod]:
        """Return the matching pods of the namespace, using the label index if the selector requires a label value."""
        if selector is None:
            return []
        candidates = self._by_namespace.get(namespace, [])
        for found in selector:
            if found.operator == "In" and len(found.values) == 1:
                few = self._by_label.get((namespace, found.key, found.values[0]), [])
                candidates = min(candidates, few, key=len)
        return [pod for pod in candidates if selects(selector, pod.labels)]

    def _matched(self, term: Term, if_unknown: bool) -> list[Pod]:
        """Return the pods that the term selects. `if_unknown`: include namespaces that the file does not show."""
        spaces = set(term.namespaces)
        if term.other_namespaces is not None:
            for space in self._by_namespace:
                labels = self.namespaces.get(space)
                unknown = labels is None and term.other_namespaces != ()
                if if_unknown if unknown else selects(term.other_namespaces, labels or {}):
                    spaces.add(space)
        return [pod for space in sorted(spaces) for pod in self._select(space, term.selector)]

    def _friends_of(self, terms: tuple[Term, ...]) -> list[Pod]:
        """Return the pods that match all terms."""
        matched = [{pod.id for pod in self._matched(term, if_unknown=False)} for term in terms]
        return [self.pods[name] for name in sorted(set.intersection(*matched))]

    def _domain(self, pod: Pod, key: str) -> str | None:
        if key == NODE:
            return pod.node or None
        return self.label_of.get(pod.node, {}).get(key)

    def _nodes_in(self, key: str, domain: str | None) -> set[str]:
        """Return the nodes with this value of the label; None: nodes without the label."""
        if key not in self._at:
            found: dict[str | None, set[str]] = defaultdict(set)
            for node in self.nodes:
                found[node.name if key == NODE else node.labels.get(key)].add(node.name)
            self._at[key] = found
        return self._at[key].get(domain, set())

    def _moves(self, pod: Pod) -> bool:
        return pod.id not in self.fixed

    # --- restrictions ---

    def _confine(self, pods: Iterable[Pod], nodes: set[str]) -> None:
        for pod in pods:
            self.only[pod.id] = self.only[pod.id] & nodes if pod.id in self.only else nodes

    def _keep(self, pods: Iterable[Pod], key: str, reason: str) -> None:
        """Confine running pods to their domain of the key. If it is a single node, they do not move."""
        for pod in pods:
            if not pod.node or not self._moves(pod) or key in self.keeps[pod.id]:
                continue
            self.keeps[pod.id].add(key)
            self.is_tightened = True
            near = self._nodes_in(key, self._domain(pod, key))
            if len(near) <= 1:
                self.fixed.add(pod.id)
                self.pin_reasons[pod.id] = reason
            else:
                self._confine([pod], near)

    def _hold(self, pod: Pod, reason: str, waits: str) -> None:
        """Prevent a running pod from moving, or a waiting one from being placed, with the respective reason."""
        self.is_tightened |= self._moves(pod)
        if not pod.node:
            self.impossible[pod.id] = waits
            self.only[pod.id] = set()
        elif self._moves(pod):
            self.fixed.add(pod.id)
            self.pin_reasons[pod.id] = reason

    def _is_anchored(self, pod: Pod, key: str) -> bool:
        """Return whether the pod never leaves its domain of the key."""
        return bool(pod.node) and (pod.id in self.fixed or key in self.keeps[pod.id])

    def _keep_apart(self, left: Sequence[Pod], right: Sequence[Pod], key: str, rule: str) -> None:
        """Forbid any pod of `left` to share a domain of the key with a different pod of `right`, by the named rule."""
        for one, others in ((left, right), (right, left)):
            held: dict[str, list[str]] = defaultdict(list)  # domain -> pods that never leave it
            now: dict[str, set[str]] = defaultdict(set)  # domain -> pods currently in it
            for pod in one:
                domain = self._domain(pod, key)
                if domain is not None:
                    now[domain].add(pod.id)
                    if self._is_anchored(pod, key):
                        held[domain].append(pod.id)
            closed = {domain: self._nodes_in(key, domain) for domain in held}
            everywhere = set().union(*closed.values())
            alone = {there[0]: domain for domain, there in held.items() if len(there) == 1}
            for pod in others:
                if self._moves(pod):
                    own = closed[alone[pod.id]] if pod.id in alone else set()
                    self.closed[pod.id] |= everywhere - own
                    here = self._domain(pod, key)
                    if here is not None and self._is_anchored(pod, key) and now[here] - {pod.id}:
                        self.closed[pod.id] |= self._nodes_in(key, here)  # violated already: no moves within it
        free = [[pod.id for pod in side if not self._is_anchored(pod, key)] for side in (left, right)]
        if not free[0] or not free[1]:
            return
        if key not in self.scopes:  # only waiting pods remain
            for name in sorted({*free[0], *free[1]}):
                self._hold(self.pods[name], APART, f"its anti-affinity over {key} cannot be judged beside other rules")
            return
        scope = self.scopes[key]
        if not set(free[0]) & set(free[1]) and len(free[0]) * len(free[1]) <= MAX_PAIRS:
            members = [(a, b) for a in free[0] for b in free[1]]
        else:
            members = [tuple(dict.fromkeys([*free[0], *free[1]]))]  # type: ignore[list-item]
            self.is_tightened |= set(free[0]) != set(free[1])
        for each in members:
            if len(each) > 1:
                self.groups.append(Group(each, scope, id=rule))

    def _ports(self, copies: Copies) -> None:
        """Keep users of the same host port on different nodes, unless they bind different addresses."""
        users: dict[tuple[str, int], dict[str, list[Pod]]] = defaultdict(dict)
        for (protocol, port, address), some in _pods_of(copies, _host_ports).items():
            users[protocol, port][address] = some
        for (_, port), by_address in users.items():
            rule = f"host port {port}"
            everywhere = by_address.get("0.0.0.0", [])
            if everywhere:
                everyone = list({pod.id: pod for some in by_address.values() for pod in some}.values())
                self._judge(replace(self._rule(rule, everywhere, everyone, NODE), max_neighbours=0))
                self._keep_apart(everywhere, everyone, NODE, rule)
            for address, some in by_address.items():
                if address != "0.0.0.0":
                    self._judge(replace(self._rule(rule, some, some, NODE), max_neighbours=0))
                    self._keep_apart(some, some, NODE, rule)

    def _join(self, terms: tuple[Term, ...], carriers: Sequence[Pod], friends: Sequence[Pod]) -> None:
        """Confine pods with pod affinity to the domains that matching pods never leave."""
        names = {friend.id for friend in friends}
        self.is_tightened |= any(map(self._moves, friends))
        for pod in carriers:
            if not self._moves(pod):
                continue
            if not names - {pod.id}:  # the first pod of its kind may start anywhere
                near = {node.name for node in self.nodes if all(term.key in node.labels for term in terms)}
                self._confine([pod], near if pod.id in names else set())
                continue
            for term in terms:
                domains = {
                    self._domain(friend, term.key)
                    for friend in friends
                    if friend is not pod and self._is_anchored(friend, term.key)
                }
                near = set().union(*(self._nodes_in(term.key, domain) for domain in domains - {None}))
                self._confine([pod], near)

    # --- spread ---

    def _spreads(self, template: Template) -> list[Spread]:
        """Return the hard spread constraints of a pod. Those of pods with equal rules are worked out once."""
        listed = template.spec.each("topologySpreadConstraints")
        hard = [one for one in listed if one.text("whenUnsatisfiable") in ("", "DoNotSchedule")]
        if not hard:
            return []
        rules = [template.spec.value.get(name) for name in ("nodeSelector", "affinity", "tolerations")]
        own = {key.text(): template.labels.get(key.text()) for one in hard for key in one.each("matchLabelKeys")}
        key = json.dumps([template.namespace, [one.value for one in hard], rules, own], sort_keys=True)
        if key not in self._known_spreads:
            self._known_spreads[key] = [self._constraint(template, one, hard) for one in hard]
        return self._known_spreads[key]

    def _constraint(self, pod: Template, found: Field, hard: Sequence[Field]) -> Spread:
        keys = [one.id("topologyKey") for one in hard]
        nodes = [node for node in self.nodes if all(key in node.labels for key in keys)]
        affinity = found.text("nodeAffinityPolicy") in ("", "Honor")
        taints = found.text("nodeTaintsPolicy") == "Honor"
        counted = permitted(pod.spec, (), nodes, affinity=affinity, taints=taints)
        selector = label_selector(found.find("labelSelector"))
        own = [key.text() for key in found.each("matchLabelKeys") if key.text() in pod.labels]
        if selector is not None:
            selector += tuple(Requirement(key, "In", (pod.labels[key],)) for key in own)
        return Spread(
            pod.namespace,
            selector,
            found.id("topologyKey"),
            max(found.count("maxSkew", default=1), 1),
            max(found.count("minDomains", default=1), 1),
            frozenset(node.name for node in nodes) if counted is None else counted,
            taints,
        )

    def _spread(self, spread: Spread, carriers: Sequence[Pod]) -> None:
        """Translate a constraint to a limit per domain that holds for any moves, or confine its pods to their domains.

        A pod may enter a domain if the number of other pods there is below that of the emptiest domain plus the skew.
        The emptiest domain never holds fewer pods than those that never leave it.
        """
        members = [pod for pod in self._select(spread.namespace, spread.selector) if not pod.ends]
        if not members:
            return
        for pod in carriers:
            if pod.namespace != spread.namespace or not selects(spread.selector, pod.labels):
                self._hold(pod, SPREAD, f"its spread over {spread.key} counts other pods than itself")
        domains = {self.label_of[node][spread.key] for node in spread.counted}
        now, for_good = (Counter({domain: 0 for domain in domains}) for _ in range(2))
        for pod in members:
            domain = self._domain(pod, spread.key)
            if domain is not None and pod.node in spread.counted:
                now[domain] += 1
                for_good[domain] += self._is_anchored(pod, spread.key)
        few = len(domains) < spread.min_domains
        limit = spread.max_skew + (0 if few else min(for_good.values(), default=0))
        in_groups = spread.key in self.scopes and not any(pod.id in self.outside for pod in members)
        if not in_groups or limit < max(now.values(), default=0):
            running = [pod for pod in members if pod.node]
            self._keep(running, spread.key, SPREAD)
            for pod in running:
                if self._moves(pod):  # pods must stay counted, or stay uncounted
                    counted = pod.node in spread.counted
                    self._confine([pod], {name for name in self.label_of if (name in spread.counted) == counted})
            limit = spread.max_skew + (0 if few else min(now.values(), default=0))
            if not in_groups:
                for pod in members:
                    if not pod.node or now[self._domain(pod, spread.key) or ""] > limit:
                        self._hold(pod, SPREAD, f"its spread over {spread.key} cannot be judged beside other rules")
                return
        if len(members) > limit:
            # The real limit rises with the emptiest domain, and binds only the pods that have the constraint.
            may_rise = spread.max_skew + (len(members) - 1) // max(len(domains), 1) > limit
            self.is_tightened |= may_rise or len(members) > len(carriers)
            names = tuple(pod.id for pod in members)
            self.groups.append(Group(names, self.scopes[spread.key], limit, id=f"spread over {spread.key}"))


def _pods_of(copies: Copies, rules_of: Callable[[Template], Iterable[T]]) -> dict[T, list[Pod]]:
    """Return the rules of all templates, and the pods that have them."""
    found: dict[T, list[Pod]] = defaultdict(list)
    for template, some in copies.items():
        for rule in dict.fromkeys(rules_of(template)):
            found[rule] += some
    return found


def _terms(template: Template, kind: str) -> list[Term]:
    return [_term(found, template.namespace) for found in template.spec.each("affinity", kind, REQUIRED)]


def _term(term: Field, namespace: str) -> Term:
    selector = term.find("namespaceSelector")
    listed = frozenset(name.text() for name in term.each("namespaces"))
    return Term(
        namespaces=listed if listed or selector is not None else frozenset([namespace]),
        other_namespaces=label_selector(selector),
        selector=label_selector(term.find("labelSelector")),
        key=term.id("topologyKey"),
    )


def _preferred(template: Template) -> Iterator[tuple[str, Term, int]]:
    """Generate the kind, the term and the maximum skew of each soft rule of a pod."""
    spec, space = template.spec, template.namespace
    for kind in (APART_OVER, NEAR_PODS_OVER):
        for found in spec.each("affinity", kind.split()[1], PREFERRED):
            yield kind, _term(found.get("podAffinityTerm"), space), 0
    for found in spec.each("affinity", "nodeAffinity", PREFERRED):
        yield NEAR_NODES, Term(frozenset(), None, label_selector(found.get("preference")), ""), 0
    for found in spec.each("topologySpreadConstraints"):
        if found.text("whenUnsatisfiable") == "ScheduleAnyway":
            yield SPREAD_OVER, _term(found, space), found.count("maxSkew", default=1)


def _parts(kind: str, term: Term, nodes: Iterable[Node]) -> Iterator[tuple[str, str]]:
    """Generate the nodes that the rule refers to, each with its value of the topology key."""
    for node in nodes:
        if kind == NEAR_NODES:
            if selects(term.selector, node.labels):
                yield node.name, ""
        elif term.key in node.labels or kind == APART_OVER:  # a node without the key is apart from all others
            yield node.name, node.labels.get(term.key, f"without {term.key}: {node.name}")


def _ids(pods: Iterable[Pod]) -> tuple[str, ...]:
    return tuple(pod.id for pod in pods)


def _host_ports(template: Template) -> set[tuple[str, int, str]]:
    """Return protocol, port and address of each host port that the pod uses."""
    spec, found = template.spec, set()
    sidecars = [one for one in spec.each("initContainers") if one.text("restartPolicy") == "Always"]
    for port in (port for one in (*spec.get("containers").each(), *sidecars) for port in one.each("ports")):
        if number := port.count("hostPort"):
            found.add((port.text("protocol") or "TCP", number, port.text("hostIP") or "0.0.0.0"))
    return found
