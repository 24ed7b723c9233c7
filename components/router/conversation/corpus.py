"""Reads the public data sets, and builds the meshes and conversations to fit on."""

import json
import random
import re
from collections import defaultdict
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

Card = dict[str, Any]

CALIBRATION = Path(__file__).parent.parent / "calibration"

# CLINC150's intents whose queries are replies, not requests.
REPLIES = {"yes", "no", "maybe", "thank_you", "goodbye", "greeting", "cancel", "repeat"}

# The share of conversations that may need an agent which their mesh lacks.
INCOMPLETE = 0.05

CONVERSATIONS_PER_MESH = 100


@dataclass(frozen=True)
class Turn:
    text: str
    topic: str  # Empty if no agent handles the text.
    asks: bool  # Whether the right agent's reply is a question.
    service: str = ""
    intent: str = ""


@dataclass(frozen=True)
class Scenario:
    source: str
    cards: list[Card]
    conversations: list[list[Turn]]


def topic(agent: str) -> str:
    """Agents of one topic, such as hotels-1 and hotels-4, are equally right."""
    return re.sub(r"-\d+$", "", agent)


def kebab(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|_", "-", name).lower()


def json_lines(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def dialogues(sgd: Path) -> list[list[Turn]]:
    """The users' turns, each labelled with the service that answered it."""
    found = []
    for path in sorted(sgd.glob("dialogues_*.json")):
        for dialogue in json.loads(path.read_text()):
            turns = []
            for user, system in zip(dialogue["turns"][::2], dialogue["turns"][1::2], strict=True):
                service = kebab(system["frames"][0]["service"])
                intent = kebab(user["frames"][0]["state"]["active_intent"])
                turns.append(Turn(user["utterance"], topic(service), "?" in system["utterance"], service, intent))
            found.append(turns)
    return found


def requests(clinc: Path) -> list[Turn]:
    return [Turn(line["query"], kebab(line["route"]), False) for line in json_lines(clinc) if line["route"] not in REPLIES]


def skill(name: str, description: str, examples: list[str]) -> Card:
    return {"id": name, "name": name.replace("-", " "), "description": description, "tags": [], "examples": examples}


def service_meshes(sgd: Path, pool: list[list[Turn]], rng: random.Random) -> list[Scenario]:
    """Meshes of SGD's services. In a third of them, the cards have other dialogues' openings as examples."""
    services = json.loads((sgd / "schema.json").read_text())
    examples = defaultdict(list)
    for first in (turns[0] for turns in pool[: len(pool) // 4]):
        examples[first.service, first.intent].append(first.text)
    unused, scenarios = pool[len(pool) // 4 :], []
    for number, size in enumerate([8, 12, 18, len(services)] * 3):
        cards = []
        for service in rng.sample(services, size):
            name, count = kebab(service["service_name"]), 4 if number % 3 == 0 else 0
            intents = [(kebab(intent["name"]), intent["description"]) for intent in service["intents"]]
            skills = [skill(intent, text, examples[name, intent][:count]) for intent, text in intents]
            cards.append({"name": name, "description": service["description"], "skills": skills})
        names, topics = {card["name"] for card in cards}, {topic(card["name"]) for card in cards}
        complete = [turns for turns in unused if {turn.service for turn in turns} <= names]
        incomplete = [turns for turns in unused if not {turn.topic for turn in turns} <= topics]
        chosen = incomplete[: int(CONVERSATIONS_PER_MESH * INCOMPLETE)]
        # Longer dialogues change the subject more often, and small meshes have few of them.
        weights = [len({turn.topic for turn in turns}) ** 2 for turns in complete]
        chosen += rng.choices(complete, weights, k=CONVERSATIONS_PER_MESH - len(chosen))
        unused = [turns for turns in unused if turns not in chosen]
        scenarios.append(Scenario("dialogues", cards, chosen))
    return scenarios


def abrupt(cards: list[Card], queries: list[Turn], follow_ups: list[Turn], rng: random.Random) -> Scenario:
    """Conversations of three unrelated requests, with follow-ups and requests for absent agents between them."""
    topics = {topic(card["name"]) for card in cards}
    handled = [query for query in queries if query.topic in topics]
    others = [query for query in queries if query.topic not in topics]
    conversations = []
    for _ in range(CONVERSATIONS_PER_MESH // 2):
        turns = []
        for query in rng.sample(handled, 3):
            turns.append(Turn(query.text, query.topic, rng.random() < 0.5))
            if rng.random() < 0.3:
                turns.append(Turn(rng.choice(others).text, "", rng.random() < 0.5))
            if rng.random() < 0.7:
                follow_up = rng.choice(follow_ups)
                turns.append(Turn(follow_up.text, query.topic, follow_up.asks))
        conversations.append(turns)
    return Scenario("abrupt", cards, conversations)


def abrupt_meshes(terse: list[Turn], pool: list[list[Turn]], rng: random.Random) -> list[Scenario]:
    """Meshes of the calibration set's cards, and of CLINC150's intents with five examples each."""
    follow_ups = [turn for turns in pool for before, turn in pairwise(turns) if before.topic == turn.topic]
    cards = json_lines(CALIBRATION / "cards.jsonl")
    queries = [Turn(line["query"], topic(line["route"] or ""), False) for line in json_lines(CALIBRATION / "queries.jsonl")]
    scenarios = [abrupt(rng.sample(cards, size), queries, follow_ups, rng) for size in (5, 8, 12, 20, 40, 80)]
    by_intent = defaultdict(list)
    for query in terse:
        by_intent[query.topic].append(query.text)
    for size in (4, 6, 8, 12, 20, 30):
        examples = {name: rng.sample(by_intent[name], 5) for name in rng.sample(sorted(by_intent), size)}
        cards = [{"name": name, "description": name.replace("-", " "), "skills": [skill(name, "", texts)]} for name, texts in examples.items()]
        unseen = [query for query in terse if query.text not in examples.get(query.topic, [])]
        scenarios.append(abrupt(cards, unseen, follow_ups, rng))
    return scenarios
