#!/usr/bin/env python3
"""Finds people's names with Microsoft's Presidio, for `--finder` (tokenization-reference.md).

Usage: presidio_finder.py [EXCEPTIONS]

EXCEPTIONS is a file with one term on each line that is not a name, such as Morphine.
"""

import json
import sys
from pathlib import Path

from presidio_analyzer import AnalyzerEngine

# The number of characters that are analyzed at once, and by how many the pieces overlap. spaCy refuses long texts.
PIECE_LENGTH = 100_000
OVERLAP = 200


def find_names(analyzer: AnalyzerEngine, text: str, exceptions: set[str]) -> list[tuple[int, int]]:
    ranges = []
    for offset in range(0, len(text), PIECE_LENGTH):
        piece = text[offset : offset + PIECE_LENGTH + OVERLAP]
        for result in analyzer.analyze(piece, language="en", entities=["PERSON"]):
            if piece[result.start : result.end].casefold() not in exceptions:
                ranges.append((offset + result.start, offset + result.end))
    return ranges


def main() -> None:
    exceptions = {line.strip().casefold() for path in sys.argv[1:] for line in Path(path).read_text().splitlines()}
    analyzer = AnalyzerEngine()
    for line in sys.stdin.buffer:
        print(json.dumps({"ranges": find_names(analyzer, json.loads(line)["text"], exceptions)}), flush=True)


if __name__ == "__main__":
    main()
