"""Writes labelled texts for `detectors.rs` as JSON Lines. Needs PyYAML.

    detectors.py noseyparker CHECKOUT all|prefix|prefix-secret [even|odd]
    detectors.py presidio CHECKOUT [even|odd]
    detectors.py files FOLDER SUFFIX MEGABYTES

`even` and `odd` select every second rule or text. `files` takes a seeded sample of the files under
a folder, without labels.
"""

import json
import random
import re
import sys
from pathlib import Path

import yaml

CATEGORIES = {"CREDIT_CARD": "card", "IBAN_CODE": "iban", "EMAIL_ADDRESS": "email", "PHONE_NUMBER": "phone"}
HALVES = {"even": slice(0, None, 2), "odd": slice(1, None, 2), None: slice(None)}


def write(text, spans):
    def offset(at):
        return len(text[:at].encode())

    spans = [{"category": category, "start": offset(start), "end": offset(end)} for category, start, end in spans]
    print(json.dumps({"text": text, "spans": spans}))


def compile_rule(rule):
    """Compiles a rule's pattern. Python wants all flags at the start."""
    flags = r"\(\?([imsx]+)\)"
    letters = "".join(set("".join(re.findall(flags, rule["pattern"]))))
    pattern = re.sub(flags, "", rule["pattern"]).replace(r"\z", r"\Z")
    return re.compile(f"(?a{letters}){pattern}")


def has_prefix(pattern):
    """Whether the first capture starts with three literal characters."""
    for kind, value in re._parser.parse(pattern.pattern):
        if kind.name == "SUBPATTERN" and value[0] == 1:
            return [kind.name for kind, _ in value[3][:3]] == ["LITERAL"] * 3
    return False


def noseyparker(checkout, subset, half=None):
    paths = sorted(Path(checkout, "crates/noseyparker/data/default/builtin/rules").glob("*.yml"))
    rules = [rule for path in paths for rule in yaml.safe_load(path.read_text())["rules"]]
    for rule in rules[HALVES[half]]:
        pattern = compile_rule(rule)
        is_prefix = has_prefix(pattern)
        if {"all": True, "prefix": is_prefix, "prefix-secret": is_prefix and "secret" in rule.get("categories", [])}[subset]:
            for text in rule["examples"]:
                if match := pattern.search(text):
                    spans = [match.span(group + 1) for group in range(pattern.groups) if match[group + 1]]
                    write(text, [("secret", spans[0][0], spans[-1][1])])


def presidio(checkout, half=None):
    for sample in json.loads(Path(checkout, "data/synth_dataset_v2.json").read_text())[HALVES[half]]:
        spans = [span for span in sample["spans"] if span["entity_type"] in CATEGORIES]
        write(sample["full_text"], [(CATEGORIES[span["entity_type"]], span["start_position"], span["end_position"]) for span in spans])


def files(folder, suffix, megabytes):
    paths = sorted(path for path in Path(folder).rglob(f"*{suffix}") if path.is_file() and path.stat().st_size < 200_000)
    random.Random(7).shuffle(paths)
    left = float(megabytes) * 1e6
    while paths and left > 0:
        text = paths.pop().read_text(errors="replace")
        left -= len(text.encode())
        write(text, [])


if __name__ == "__main__":
    {"noseyparker": noseyparker, "presidio": presidio, "files": files}[sys.argv[1]](*sys.argv[2:])
