"""The device table (docs/reference/semantics.md, section 12). Its files are plain CSV with a header."""

import csv
from dataclasses import dataclass, field

from conditions import Value
from decimals import shortest
from order import Labels

Rows = dict[bytes, dict[str, Value]]  # the filled cells of each device


@dataclass
class Schema:
    key: str | None = None
    defaults: dict[str, Value] = field(default_factory=dict)
    label_columns: dict[str, str] = field(default_factory=dict)

    def read(self, text: str) -> Rows:
        return {
            row[self.key].encode(): {name: self._cell(name, row[name]) for name in self.defaults if row.get(name)}
            for row in csv.DictReader(text.splitlines())
        }

    def _cell(self, column: str, text: str) -> Value:
        match self.defaults[column]:
            case bool():
                return text == "true"
            case str():
                return text
        return float(text)

    def variables(self, rows: Rows, device: bytes) -> dict[str, Value]:
        cells = self.defaults | rows.get(device, {}) | {"listed": device in rows}
        return {f"row.{name}": cell for name, cell in cells.items()}

    def labels(self, rows: Rows, device: bytes) -> Labels:
        cells = self.defaults | rows.get(device, {})
        return {name: _text(cells[column]) or None for name, column in self.label_columns.items()}

    def names(self) -> set[str]:
        """The variables that come from the table."""
        return {*self.variables({}, b""), *(f"labels.{name}" for name in self.label_columns)} if self.key else set()


def _text(cell: Value) -> str:
    match cell:
        case bool():
            return str(cell).lower()
        case str():
            return cell
    return str(shortest(float(cell)))
