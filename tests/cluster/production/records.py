"""The records that the callers and the operator keep, and the other evidence that the judge reads."""

from dataclasses import dataclass, field
from typing import Any

Json = dict[str, Any]

# The usage that an agent reports for each answer, and the model for each call.
AGENT_TOKENS = 7
MODEL_TOKENS = 20
MODEL = "model:small"
# Begins the name in the samples of a cluster's database.
DATABASE = "database of "
# The masking rule must hide this address from the model.
SECRET = "customer.4711@example.org"


@dataclass
class Flow:
    """One piece of work of a caller, such as a message, or a task with its reads. It has one trace."""

    kind: str
    cluster: str
    user: str
    tenant: str
    trace: str
    # The cluster and the target of each call that the audit logs must have.
    calls: list[tuple[str, str]] = field(default_factory=list)
    # Times are Unix seconds.
    began: float = 0
    # When its last step began, such as a read of its task.
    step_began: float = 0
    ended: float = 0
    # The `kgents-event` of each response.
    events: list[str] = field(default_factory=list)
    error: str | None = None
    # A part of the error with which the mesh may refuse the flow, or must if `is_forbidden`.
    refusal: str | None = None
    is_forbidden: bool = False
    is_eu_data: bool = False
    # The limited account that pays for the flow's model call.
    account: str | None = None

    @property
    def was_refused(self) -> bool:
        return self.error is not None and self.refusal is not None and self.refusal in self.error

    @property
    def has_failed(self) -> bool:
        return self.error is not None and not self.was_refused

    @property
    def clusters(self) -> set[str]:
        return {self.cluster} | {cluster for cluster, _ in self.calls}

    def __str__(self) -> str:
        return f"{self.kind} of {self.user} in {self.cluster} (trace {self.trace})"


@dataclass
class Operation:
    name: str
    cluster: str
    began: float
    ended: float


@dataclass
class Arrival:
    """A call, as the agent, the MCP server or the model has recorded it."""

    trace: str
    cluster: str
    target: str
    text: str


@dataclass
class Alert:
    name: str
    cluster: str
    began: float
    # None if the alert still fires.
    ended: float | None


@dataclass
class Sample:
    """The resources that a process of the mesh, or a database, holds at one time."""

    time: float
    process: str
    memory_bytes: int
    open_files: int
    disk_bytes: int


@dataclass
class Evidence:
    flows: list[Flow] = field(default_factory=list)
    operations: list[Operation] = field(default_factory=list)
    arrivals: list[Arrival] = field(default_factory=list)
    # The tenant of each agent.
    tenants: dict[str, str] = field(default_factory=dict)
    # The token limit of each limited account. Each cluster has its own.
    limits: dict[str, int] = field(default_factory=dict)
    # Each cluster's `kgents audit export`.
    events: dict[str, list[Json]] = field(default_factory=dict)
    # `kgents why`, by trace.
    explanations: dict[str, Json] = field(default_factory=dict)
    alerts: list[Alert] = field(default_factory=list)
    # The verified `kgents compliance report --all-clusters`.
    report: Json = field(default_factory=dict)
    # How often the containers of each pod have restarted.
    restarts: dict[str, int] = field(default_factory=dict)
    # Taken after the last operation.
    samples: list[Sample] = field(default_factory=list)
