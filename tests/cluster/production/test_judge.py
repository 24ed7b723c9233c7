"""Each check of the judge passes a good run, and finds what is planted in it."""

import unittest

import judge
from records import MODEL, SECRET, Alert, Arrival, Evidence, Flow, Operation, Sample


def event(name, trace, target, **metadata):
    spec = {
        "timestamp": "1970-01-01T00:00:00.000Z",
        "action": {"type": "INVOKE", "target": target},
        "decision": {"outcome": "ALLOWED"},
        "trace": {"trace_id": trace},
    }
    return {"metadata": {"name": name} | metadata, "spec": spec}


def good_run():
    """A call through a sidecar, a model call and its refusal, and a call that a broken agent fails."""
    user = {"cluster": "us", "user": "ada", "tenant": "shop"}
    model = {"calls": [("us", MODEL)], "account": "ada", "refusal": "BUDGET"}
    spending = {"caller": "spiffe://us.example.com/users/ada", "calls": 2, "model_tokens": 20}
    return Evidence(
        flows=[
            Flow("named", trace="a", calls=[("us", "stock")], events=["first"], **user),
            Flow("limited", trace="b", **model, **user),
            Flow("limited", trace="c", error="BUDGET", **model, **user),
            Flow("crawl", trace="d", calls=[("us", "crawler")], error="500", step_began=15, ended=16, **user),
        ],
        operations=[Operation("break_agent", "us", 10, 20), Operation("drain_node", "us", 30, 40)],
        arrivals=[Arrival("a", "us", "stock", "hello"), Arrival("b", "us", "llm", "hello")],
        tenants={"stock": "shop", "analyst": "research"},
        limits={"ada": 30},
        events={
            "us": [
                event("first", "a", "stock"),
                event("second", "a", "stock", callerEvent="first"),
                event("m", "b", MODEL),
            ]
        },
        explanations={"c": {"cause": {"step": "budget"}}, "d": {"cause": {"step": "target"}}},
        alerts=[Alert("KgentsAgentCallsFailing", "us", 18, 25)],
        report={"spending": {"by_original_caller": [spending]}, "residency": {"violations": []}, "warnings": []},
        samples=[Sample(time, "nucleus", 100 * judge.MIB, 50, 0) for time in range(0, 1800, 100)],
    )


def fail_in_the_drain(run):
    run.flows[3].step_began = run.flows[3].ended = 35


def leak(resource, amount):
    def plant(run):
        for sample in run.samples[9:]:
            setattr(sample, resource, getattr(sample, resource) + amount)

    return plant


PLANTED = [
    (judge.audit_log, "the logs have []", lambda run: run.events["us"].pop()),
    (judge.audit_log, "in no log", lambda run: run.events["us"].pop(0)),
    (judge.audit_log, "the logs have", lambda run: run.events["us"].append(event("again", "a", "stock"))),
    (judge.audit_log, "has run 2 times", lambda run: run.arrivals.append(run.arrivals[0])),
    (judge.budgets, "overspent", lambda run: run.arrivals.append(Arrival("c", "us", "llm", ""))),
    (judge.budgets, "not tested", lambda run: run.flows.pop(2)),
    (judge.boundaries, "another tenant", lambda run: run.arrivals.append(Arrival("a", "us", "analyst", ""))),
    (judge.boundaries, "EU data", lambda run: setattr(run.flows[0], "is_eu_data", True)),
    (judge.boundaries, "its secret", lambda run: setattr(run.arrivals[1], "text", SECRET)),
    (judge.boundaries, "not refused", lambda run: setattr(run.flows[0], "is_forbidden", True)),
    (judge.failures, "drain_node", fail_in_the_drain),
    (judge.failures, "restarted", lambda run: run.restarts.update(gateway=1)),
    (judge.explanations, "has failed by break_agent", lambda run: run.explanations.pop("d")),
    (judge.explanations, "was refused", lambda run: run.explanations.update(c={"cause": None})),
    (judge.alerts, "has not fired", lambda run: run.alerts.clear()),
    (judge.alerts, "still fires", lambda run: run.alerts.append(Alert("KgentsDown", "us", 5, None))),
    (judge.report, "has 0 calls", lambda run: run.report["spending"]["by_original_caller"].clear()),
    (judge.report, "warns", lambda run: run.report["warnings"].append("Gap: 1 calls were cut off by a crash")),
    (judge.levels, "memory_bytes", leak("memory_bytes", 20 * judge.MIB)),
    (judge.levels, "open_files", leak("open_files", 20)),
    (judge.levels, "disk_bytes", leak("disk_bytes", 20 * judge.MIB)),
]


class Judge(unittest.TestCase):
    def test_a_good_run_has_no_finding(self):
        self.assertEqual([finding for check in judge.CHECKS for finding in check(good_run())], [])

    def test_each_planted_fault_is_found(self):
        for check, finding, plant in PLANTED:
            with self.subTest(finding):
                run = good_run()
                plant(run)
                self.assertIn(finding, "\n".join(check(run)))


if __name__ == "__main__":
    unittest.main()
