"""Fits the router's conversation model, and writes its weights into this folder. See README.md."""

import argparse
import json
import random
from pathlib import Path

import corpus
import mesh
import new_request
from choice import TERMS, Player

HERE = Path(__file__).parent

# The dialogues that the choice is fitted on. The word weights are fitted on the others.
CHOICE_DIALOGUES = 4_000

# The router's tests compare their results for these texts with this script's.
SAMPLES = ["", "yes, that's fine", "I also need 2 tickets to Zürich!", "What's the address?", "ニンニクなしで", "snake_case at 10am", "a " * 70 + "thanks"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sgd", type=Path, help="the `train` folder of Schema-Guided Dialogue")
    parser.add_argument("clinc", type=Path, help="CLINC150's training queries, as lines of {query, route}")
    parser.add_argument("--kgents", default="kgents", help="the binary whose scores are fitted")
    arguments = parser.parse_args()
    rng = random.Random(1)
    dialogues, terse = corpus.dialogues(arguments.sgd), corpus.requests(arguments.clinc)
    if len(dialogues) < 2 * CHOICE_DIALOGUES:
        parser.error(f"{arguments.sgd} has {len(dialogues)} dialogues, and at least {2 * CHOICE_DIALOGUES} are needed")
    rng.shuffle(dialogues)
    rng.shuffle(terse)
    pool, held_out = dialogues[:CHOICE_DIALOGUES], len(terse) // 4
    word_weights = new_request.fit(dialogues[CHOICE_DIALOGUES:], terse[held_out:])
    scenarios = corpus.service_meshes(arguments.sgd, pool, rng) + corpus.abrupt_meshes(terse[:held_out], pool, rng)
    fitted: dict[str, object] = {"dialogues": len(dialogues)}
    for name, has_encoder in [("encoder", True), ("lexical", False)]:
        meshes = []
        for scenario in scenarios:
            texts = {turn.text for turns in scenario.conversations for turn in turns}
            print(f"{name}: {len(texts)} texts among {len(scenario.cards)} agents", flush=True)
            meshes.append((scenario, mesh.evidence(arguments.kgents, scenario.cards, texts, has_encoder)))
        player = Player(meshes, word_weights, has_encoder)
        results = player.play(player.fit(half=0), half=1).results
        fitted[name] = {term: round(float(weight), 3) for term, weight in zip(TERMS, player.fit(), strict=True)}
        fitted[f"{name}_held_out"] = {kind: round(sum(right) / len(right), 3) for kind, right in sorted(results.items())}
    fitted["samples"] = {text: round(new_request.log_odds(text, word_weights), 3) for text in SAMPLES}
    (HERE / "weights.json").write_text(json.dumps(fitted, indent=2) + "\n")
    (HERE / "new-request.tsv").write_text("".join(f"{term}\t{weight}\n" for term, weight in sorted(word_weights.items())))


if __name__ == "__main__":
    main()
