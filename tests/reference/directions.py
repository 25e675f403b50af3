"""The mean of directions (docs/reference/semantics.md, section 6, "Directions")."""

from math import floor, fmod, pi, tau

from aggregate import mean, nearest


def vector(quarters: float) -> tuple[float, float]:
    axis = floor(quarters + 0.5)
    angle = (quarters - axis) * (pi / 2)
    x = y = 1.0
    for n in range(17, 0, -2):
        x = 1 - x * (angle * angle) / (n * (n + 1))
        y = 1 - y * (angle * angle) / ((n + 1) * (n + 2))
    y *= angle
    for _ in range(axis % 4):
        x, y = -y, x
    return x, y


def circular_mean(values: list[float], unit: str) -> float | None:
    if not values:
        return None
    turn = 360.0 if unit == "degrees" else tau
    x, y = (nearest(mean(parts)) for parts in zip(*(vector(fmod(value, turn) / (turn / 4)) for value in values), strict=True))
    if abs(x) < 1e-12 and abs(y) < 1e-12:
        return None
    quarters: float = (0 if x > 0 else 2) if abs(x) >= abs(y) else (1 if y > 0 else 3)
    for _ in range(5):
        cos, sin = vector(quarters)
        quarters += (y * cos - x * sin) / (x * cos + y * sin) / (pi / 2)
    if quarters < 0:
        quarters += 4
    return floor(quarters * (turn / 4) * 1e10 + 0.5) % floor(turn * 1e10 + 0.5) / 1e10
