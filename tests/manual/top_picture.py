#!/usr/bin/env python3
"""Retakes docs/images/top.svg: `warrenctl top` in tmux, with invented data and a killed node."""
import html
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(TOP / "tests" / "lib"))
from terminal import Terminal  # noqa: E402
from warren import Cluster, Consumer, Publisher, build  # noqa: E402

COLUMNS, LINES = 92, 23
CELL_WIDTH, CELL_HEIGHT, MARGIN = 9, 20, 14
BACKGROUND, TEXT, FAINT = "#16181d", "#d7dae0", "#8b919c"
COLOURS = {31: "#ff6b6b", 32: "#69db7c", 33: "#ffd43b", 36: "#66d9e8"}
BOLD, DIM, REVERSE = 1, 2, 7
# The leader, the messages per second, and whether the queue has a consumer.
QUEUES = {"orders": ("n1", 400, True), "billing.invoices": ("n2", 120, True),
          "search.index": ("n3", 250, True),
          "emails.outbound": ("n1", 30, False), "shipping.labels": ("n2", 45, True),
          "orders.dead": ("n3", 1, False), "webhooks.retry": ("n3", 8, False)}
TRAFFIC_S = 12  # The rates are those of the last five seconds that have ended.


def runs(screen: str) -> Iterator[tuple[int, int, str, set[int]]]:
    """Yields the line, the column, the text and the SGR codes of each piece of what tmux has captured."""
    codes: set[int] = set()
    for number, line in enumerate(screen.splitlines()):
        column = 0
        for sequence, text in re.findall(r"\x1b\[([\d;]*)m|([^\x1b]+)", line):
            if text:
                yield number, column, text, codes
                column += len(text)
                continue
            for code in (int(part or 0) for part in sequence.split(";")):
                if code == 0:
                    codes = set()
                elif 30 <= code <= 39:
                    codes = codes - COLOURS.keys() | {code}
                else:
                    codes = codes | {code}


def as_svg(screen: str) -> str:
    width, height = COLUMNS * CELL_WIDTH + 2 * MARGIN, LINES * CELL_HEIGHT + 2 * MARGIN
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
             f'viewBox="0 0 {width} {height}" font-family="DejaVu Sans Mono, Menlo, Consolas, monospace" '
             'font-size="15">', f'<rect width="{width}" height="{height}" rx="8" fill="{BACKGROUND}"/>']
    for line, column, text, codes in runs(screen):
        x, y = MARGIN + column * CELL_WIDTH, MARGIN + line * CELL_HEIGHT
        colour = next((COLOURS[code] for code in codes if code in COLOURS), FAINT if DIM in codes else TEXT)
        if REVERSE in codes:
            parts.append(f'<rect x="{x}" y="{y}" width="{len(text) * CELL_WIDTH}" height="{CELL_HEIGHT}" '
                         f'fill="{colour}"/>')
            colour = BACKGROUND
        weight = ' font-weight="bold"' if BOLD in codes else ""
        # Each phrase has its own place and length, so that the columns hold in any font.
        for phrase in re.finditer(r"\S+(?: \S+)*", text):
            parts.append(f'<text x="{x + phrase.start() * CELL_WIDTH}" y="{y + 15}" fill="{colour}"{weight} '
                         f'textLength="{len(phrase[0]) * CELL_WIDTH}">{html.escape(phrase[0])}</text>')
    return "\n".join([*parts, "</svg>\n"])


def main() -> None:
    with Cluster(3) as cluster:
        clients: list[Publisher | Consumer] = []
        for queue, (leader, rate, is_consumed) in QUEUES.items():
            cluster.declare(leader, queue)
            clients.append(Publisher(cluster, "n2", queue, rate=rate))
            if is_consumed:
                clients.append(Consumer(cluster, "n3", queue))
        command = [f"{build}/warrenctl", "--socket", f"{cluster.root}/n1/control.sock", "top"]
        try:
            for client in clients:
                client.start()
                client.await_ready()
            with Terminal(command, COLUMNS, LINES) as top:
                top.see("3 of 3 nodes up")
                time.sleep(TRAFFIC_S)
                cluster.do("kill", "n1")
                top.see("n1@localhost is down", "One more node failure",
                        without=["3/3", "none", "Without a leader"])
                (TOP / "docs" / "images" / "top.svg").write_text(as_svg(top.text(with_styles=True)))
        finally:
            for client in clients:
                client.stop()


if __name__ == "__main__":
    main()
