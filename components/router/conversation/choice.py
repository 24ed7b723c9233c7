"""Fits the conditional logit that chooses a turn's agent. src/conversation/ applies it."""

import math
import random
from collections import defaultdict
from dataclasses import dataclass, field

import numpy as np
from corpus import Scenario, Turn, topic
from mesh import Evidence
from new_request import LOG_ODDS_MAX, log_odds
from scipy.optimize import minimize

# The fields of `Weights` in src/conversation/scores.rs.
TERMS = ["score", "confidence", "certainty", "memory", "current", "current_new_request", "current_asked",
         "nobody", "nobody_new_request", "nobody_opening", "nobody_refused"]
NOBODY = ""

# These repeat constants of the router.
FITTED_ACCEPT, SWITCH_MIN, CONFIDENCE_MAX = 0.8, 0.33, 0.999
COVERAGE_BESIDE_COSINE, ASSUMED_SCORE, ASSUMED_COVERAGE, REMEMBERED_MAX = 0.35, 0.25, 0.15, 16

# Abrupt conversations are made up, so they count less.
SOURCE_WEIGHTS = {"dialogues": 1.0, "abrupt": 0.5}

# The first round follows the labels, and each later one adds the states that the model reaches itself.
ROUNDS = 4


@dataclass
class Played:
    """The choices to fit on, and whether each turn went right."""

    rows: list[np.ndarray] = field(default_factory=list)
    targets: list[np.ndarray] = field(default_factory=list)
    weights: list[float] = field(default_factory=list)
    results: dict[str, list[bool]] = field(default_factory=lambda: defaultdict(list))


@dataclass
class Conversation:
    has_encoder: bool
    agent: str = NOBODY
    has_asked: bool = False
    memory: dict[str, float] = field(default_factory=dict)
    memory_weight: float = 0.0

    def score(self, cosine: float, coverage: float) -> float:
        return cosine + COVERAGE_BESIDE_COSINE * coverage if self.has_encoder else coverage

    def options(self, found: dict[str, list[float]], new_request: float) -> tuple[list[str], np.ndarray]:
        agents = sorted({*found, self.agent} - {NOBODY})
        rows = []
        for agent in agents:
            cosine, coverage, confidence = found.get(agent, [0.0, 0.0, 0.0])
            capped, is_current = min(max(confidence, 0.5), CONFIDENCE_MAX), agent == self.agent
            remembered = self.memory.get(agent, 0.0) / (1 + math.exp(new_request))
            score = (1 + new_request / LOG_ODDS_MAX) / 2 * self.score(cosine, coverage)
            own = [score, confidence, math.log(capped / (1 - capped)), remembered]
            rows.append([*own, is_current, is_current * new_request, is_current * self.has_asked, 0, 0, 0, 0])
        is_opening = not self.memory_weight
        rows.append([0] * 7 + [1, new_request, is_opening, self.agent == NOBODY and not is_opening])
        return [*agents, NOBODY], np.array(rows, float)

    def choose(self, agents: list[str], logits: np.ndarray, accepted: list[str]) -> str:
        stays = np.array([agent in (self.agent, NOBODY) for agent in agents])
        if stays.all():
            return self.agent
        is_rival = np.array([agent in accepted for agent in agents]) if accepted else ~stays
        best = int(np.where(is_rival, logits, -np.inf).argmax())
        moves = 1 / (1 + math.exp(np.logaddexp.reduce(logits[stays]) - logits[best]))
        return agents[best] if moves >= (SWITCH_MIN if accepted else 0.5) else self.agent

    def remember(self, found: dict[str, list[float]], new_request: float) -> None:
        kept = self.memory_weight / (1 + math.exp(new_request))
        scores = {agent: self.score(cosine, coverage) for agent, (cosine, coverage, _) in found.items()}
        means = {agent: (kept * self.memory.get(agent, 0.0) + scores.get(agent, 0.0)) / (kept + 1) for agent in {*scores, *self.memory}}
        self.memory = dict(sorted(means.items(), key=lambda item: (-item[1], item[0]))[:REMEMBERED_MAX])
        self.memory_weight = kept + 1


@dataclass
class Player:
    meshes: list[tuple[Scenario, Evidence]]
    word_weights: dict[str, float]
    has_encoder: bool

    def play(self, weights: np.ndarray | None, half: int | None = None) -> Played:
        """Plays all conversations, or every second one. Without weights, the labels choose."""
        played, rng = Played(), random.Random(1)
        for scenario, evidence in self.meshes:
            topics = {topic(card["name"]) for card in scenario.cards}
            for turns in scenario.conversations if half is None else scenario.conversations[half::2]:
                state, before = Conversation(self.has_encoder), None
                for turn in turns:
                    found, was = evidence[turn.text], state.agent
                    new_request = log_odds(turn.text, self.word_weights)
                    state.agent = self.decide(state, turn, found, new_request, weights, played)
                    played.weights += [SOURCE_WEIGHTS[scenario.source]] * (len(played.rows) - len(played.weights))
                    state.remember(found, new_request)
                    is_right = topic(state.agent) == turn.topic if turn.topic in topics else state.agent == was
                    # A wrong agent may ask a question too.
                    state.has_asked = turn.asks and (is_right or rng.random() < 0.5)
                    kind = "opening" if before is None else "follow-up" if before == turn.topic else "new subject"
                    for name in [kind, "all"] if turn.topic in topics else ["out of scope"]:
                        played.results[f"{scenario.source}, {name}"].append(is_right)
                    # An opening without a contextId leaves no memory. Without an encoder most openings are
                    # refused, so the caller names the agent.
                    if before is None and rng.random() < 0.5:
                        named = turn.service or turn.topic if turn.topic in topics and not self.has_encoder else NOBODY
                        state.agent = state.agent or named
                        if state.agent != NOBODY:
                            state.memory = {state.agent: ASSUMED_SCORE if self.has_encoder else ASSUMED_COVERAGE}
                            state.memory_weight = 1.0
                    before = turn.topic or before
        return played

    def decide(self, state: Conversation, turn: Turn, found: dict[str, list[float]], new_request: float,
               weights: np.ndarray | None, played: Played) -> str:
        accepted = sorted((agent for agent in found if found[agent][2] >= FITTED_ACCEPT), key=lambda agent: -found[agent][2])
        if state.agent in accepted:
            return state.agent
        if state.agent == NOBODY and (accepted or not self.has_encoder):
            return accepted[0] if accepted else NOBODY
        agents, rows = state.options(found, new_request)
        right = [agent for agent in agents if agent != NOBODY and topic(agent) == turn.topic]
        if state.agent in right or not right:
            right = [state.agent, NOBODY]
        played.rows.append(rows)
        played.targets.append(np.array([agent in right for agent in agents]))
        return right[0] if weights is None else state.choose(agents, rows @ weights, accepted)

    def fit(self, half: int | None = None) -> np.ndarray:
        rounds = [self.play(None, half)]
        for _ in range(ROUNDS - 1):
            rounds.append(self.play(most_likely(rounds[1:] or rounds), half))
        return most_likely(rounds[1:])


def most_likely(rounds: list[Played]) -> np.ndarray:
    """Maximizes the probability of the right options. No evidence for an agent may count against it."""
    tables = [rows for played in rounds for rows in played.rows]
    rows, is_right = np.concatenate(tables), np.concatenate([target for played in rounds for target in played.targets])
    turn_weights = np.array([weight for played in rounds for weight in played.weights])
    sizes = [len(table) for table in tables]
    starts, turn = np.cumsum([0, *sizes[:-1]]), np.repeat(np.arange(len(sizes)), sizes)

    def loss(weights: np.ndarray) -> tuple[float, np.ndarray]:
        logits = rows @ weights
        odds = np.exp(logits - np.maximum.reduceat(logits, starts)[turn])
        total, right = np.add.reduceat(odds, starts), np.add.reduceat(odds * is_right, starts) + 1e-300
        gradient = rows.T @ (turn_weights[turn] * odds * (1 / total[turn] - is_right / right[turn]))
        return float(turn_weights @ np.log(total / right) + 0.01 * weights @ weights), gradient + 0.02 * weights

    bounds = [(0, None) if number < TERMS.index("current") else (None, None) for number in range(len(TERMS))]
    return np.array(minimize(loss, np.zeros(len(TERMS)), jac=True, method="L-BFGS-B", bounds=bounds).x)
