"""The chart of the table: a row for each workload, and a mark for each system on a logarithmic axis of CPU time."""

import math
from html import escape

#: The title of a group, and for each of its workloads the title and the microseconds by system.
Group = tuple[str, list[tuple[str, dict[str, float]]]]

WIDTH, LEFT, RIGHT, TOP, ROW = 880, 270, 30, 92, 21
#: The systems differ in shape too, for readers who cannot tell the colours apart.
CIRCLE, SQUARE = "M-5.5 0a5.5 5.5 0 1 0 11 0a5.5 5.5 0 1 0-11 0", "M-4.5-4.5h9v9h-9z"
MARKS = {
    "mydatastore": (CIRCLE, "#0072b2", "#0072b2"),
    "mydatastore-os": (CIRCLE, "#0072b2", "none"),
    "valkey": (SQUARE, "#d55e00", "#d55e00"),
    "valkey-wait": (SQUARE, "#d55e00", "none"),
    "valkey-memory": ("M-5-5l10 10m0-10l-10 10", "#d55e00", "none"),
    "kvrocks": ("M0-5.5l5.5 10h-11z", "#009e73", "#009e73"),
    "etcd": ("M0-6l6 6l-6 6l-6-6z", "#555555", "#555555"),
}


def mark(system: str, x: float, y: float) -> str:
    path, stroke, fill = MARKS[system]
    return (f'<path transform="translate({x:.1f} {y})" d="{path}" fill="{fill}" fill-opacity="0.85" stroke="{stroke}" '
            'stroke-width="1.5"/>')


def text(x: float, y: float, words: str, style: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y + 4}" {style}>{escape(words.replace("`", ""))}</text>'


def svg(groups: list[Group], titles: dict[str, str]) -> str:
    values = [value for _, rows in groups for _, costs in rows for value in costs.values()] or [1]
    scale = [digit * 10.0**power for power in range(-3, 9) for digit in (1, 2, 5)]
    low, high = max(it for it in scale if it < min(values)), min(it for it in scale if it > max(values))
    bottom = TOP + ROW * sum(len(rows) + 1 for _, rows in groups)

    def x_of(value: float) -> float:
        return LEFT + (WIDTH - LEFT - RIGHT) * math.log(value / low) / math.log(high / low)

    title = "CPU time of all three servers per operation, in µs. Further left is cheaper; the axis is logarithmic."
    parts = [f"<title>{title}</title>", '<rect width="100%" height="100%" fill="#fff"/>',
             text(16, 20, title, 'font-size="14" font-weight="bold"')]
    x = 22.0
    for system, name in titles.items():
        parts += [mark(system, x, 46), text(x + 12, 46, name)]
        x += 40 + 7 * len(name)
    for tick in (it for it in scale if low <= it <= high):
        parts.append(f'<path d="M{x_of(tick):.1f} {TOP - 8}V{bottom}" stroke="#e2e2e2"/>')
        for y in (TOP - 18, bottom + 12):
            parts.append(text(x_of(tick), y, f"{tick:,g}", 'text-anchor="middle" fill="#555"'))
    y = TOP + ROW // 2
    for group, rows in groups:
        parts += [f'<rect x="8" y="{y - 9}" width="{WIDTH - 16}" height="18" fill="#f0f0f0"/>',
                  text(16, y, group, 'font-weight="bold"')]
        for workload, costs in rows:
            y += ROW
            parts += [text(24, y, workload), f'<path d="M{LEFT} {y}H{WIDTH - RIGHT}" stroke="#eee"/>']
            # MyDataStore is drawn last, so that no other mark hides it.
            parts += [mark(system, x_of(cost), y) for system, cost in reversed(costs.items())]
        y += ROW
    head = (f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{bottom + 30}" '
            f'viewBox="0 0 {WIDTH} {bottom + 30}" font-family="sans-serif" font-size="12" fill="#222">')
    return "\n".join([head, *parts, "</svg>\n"])
