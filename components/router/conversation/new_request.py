"""Fits the estimate of whether a message is a new request. src/conversation/new_request.rs applies it."""

import re
from collections import Counter, defaultdict
from itertools import pairwise

from corpus import Turn
from sklearn.feature_extraction import DictVectorizer
from sklearn.linear_model import LogisticRegression

WEIGHTS = 5_000
WORDS_MAX = 64
LENGTH_MAX = 20
LOG_ODDS_MAX = 8.0

# A word that fewer topics have becomes a placeholder, so that the model learns no topic.
TOPIC_SHARE_MIN = 0.6

# The weight of a terse request, against that of a dialogue's turn.
TERSE_WEIGHT = 0.3


def words(text: str) -> list[str]:
    return re.findall(r"[^\W_]+", text.lower())[:WORDS_MAX]


def terms(text: str, known: set[str] | dict[str, float]) -> set[str]:
    tokens = ["#" if word.isascii() and word.isdigit() else word if word in known else "_" for word in words(text)]
    pairs = {f"{first} {second}" for first, second in pairwise(["^", *tokens, "$"])}
    return {"*", f"={min(len(tokens), LENGTH_MAX)}", *tokens, *pairs}


def log_odds(text: str, weights: dict[str, float]) -> float:
    total = sum(weights.get(term, 0.0) for term in terms(text, weights))
    return max(-LOG_ODDS_MAX, min(LOG_ODDS_MAX, total))


def fit(dialogues: list[list[Turn]], terse: list[Turn]) -> dict[str, float]:
    """A logistic regression. A turn is a new request if it is the first, or changes the topic."""
    rows, topics = [(turn.text, True, TERSE_WEIGHT) for turn in terse], defaultdict(set)
    for turns in dialogues:
        for number, turn in enumerate(turns):
            rows.append((turn.text, number == 0 or turn.topic != turns[number - 1].topic, 1.0))
            for word in words(turn.text):
                topics[word].add(turn.topic)
    needed = TOPIC_SHARE_MIN * len(set().union(*topics.values()))
    known = {word for word, seen in topics.items() if len(seen) >= needed and not word.isdigit()}
    found = [terms(text, known) for text, _, _ in rows]
    counts = Counter(term for row in found for term in row)
    kept = set(sorted(counts, key=lambda term: (" " in term, -counts[term], term))[:WEIGHTS])
    vectorizer = DictVectorizer()
    table = vectorizer.fit_transform([dict.fromkeys(row & kept, 1.0) for row in found])
    model = LogisticRegression(C=0.5, fit_intercept=False, max_iter=1_000)
    model.fit(table, [label for _, label, _ in rows], sample_weight=[weight for _, _, weight in rows])
    return {term: round(float(weight), 3) for term, weight in zip(vectorizer.feature_names_, model.coef_[0], strict=True)}
