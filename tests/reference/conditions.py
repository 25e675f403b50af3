"""The conditions of alarms, in a subset of CEL.

The subset has numbers, strings, true and false, variables, + - * /, comparisons, && || !, parentheses, has() and double().
"""

import ast
import operator
import re
from collections.abc import Callable, Mapping
from typing import Any

from tables import BadConfig

Value = bool | int | float | str
Variables = Mapping[str, Value]  # by full name, such as "previous.value"; what is absent is left out

PYTHON = {"&&": " and ", "||": " or ", "!": "~", "true": "True", "false": "False"}  # "~" binds as tightly as "!"
TOKEN = r""""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|&&|\|\||!=?|[\w.]+"""
ARITHMETIC: dict[type, Callable[[Any, Any], Value]] = {ast.Add: operator.add, ast.Sub: operator.sub, ast.Mult: operator.mul}
COMPARISONS: dict[type, Callable[[Any, Any], bool]] = {
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
}


class Condition:
    def __init__(self, text: str) -> None:
        python = re.sub(TOKEN, lambda token: PYTHON.get(token[0], token[0]), text)
        try:
            self.tree = ast.parse(f"({python})", mode="eval").body
        except SyntaxError as error:
            raise BadConfig(f"{text!r} is no condition") from error
        self.names = _names(self.tree)
        calls = [node for node in ast.walk(self.tree) if isinstance(node, ast.Call) and ast.unparse(node.func) == "has"]
        self.tested = {ast.unparse(call.args[0]) for call in calls}

    def truth(self, variables: Variables) -> bool | None:
        """None if the condition fails or gives no boolean."""
        result = _evaluate(self.tree, variables)
        return result if isinstance(result, bool) else None


def _names(node: ast.expr) -> list[str]:
    """The variables, from left to right. Refuses what is outside the subset."""
    match node:
        case ast.Constant(bool() | int() | float() | str()):
            return []
        case ast.Name() | ast.Attribute(ast.Name()):
            return [ast.unparse(node)]
        case ast.Subscript(ast.Name(name), ast.Constant(str() as member)):
            return [f"{name}.{member}"]
        case ast.UnaryOp(ast.USub() | ast.Invert(), operand):
            return _names(operand)
        case ast.Call(ast.Name("has"), [ast.Attribute()], []) | ast.Call(ast.Name("double"), [_], []):
            return _names(node.args[0])
        case ast.BinOp(left, ast.Add() | ast.Sub() | ast.Mult() | ast.Div(), right):
            return _names(left) + _names(right)
        case ast.Compare(left, [comparison], [right]) if type(comparison) in COMPARISONS:
            return _names(left) + _names(right)
        case ast.BoolOp(_, operands):
            return [name for operand in operands for name in _names(operand)]
    raise BadConfig(f"{ast.unparse(node)!r} is outside the subset of CEL that the reference knows")


def _evaluate(node: ast.expr, variables: Variables) -> Value | None:
    """None is a failure."""
    match node:
        case ast.Constant(bool() | int() | float() | str() as constant):
            return constant
        case ast.Call(ast.Name("has"), [field]):
            return ast.unparse(field) in variables
        case ast.Call(_, [argument]):
            return _double(_evaluate(argument, variables))
        case ast.UnaryOp(ast.Invert(), operand):
            value = _evaluate(operand, variables)
            return not value if isinstance(value, bool) else None
        case ast.UnaryOp(_, operand):
            return _binary(ast.Mult, -1, _evaluate(operand, variables))
        case ast.BinOp(left, operation, right) | ast.Compare(left, [operation], [right]):
            return _binary(type(operation), _evaluate(left, variables), _evaluate(right, variables))
        case ast.BoolOp(connective, operands):
            deciding = isinstance(connective, ast.Or)
            values = [_evaluate(operand, variables) for operand in operands]
            if any(value is deciding for value in values):
                return deciding
            return not deciding if all(isinstance(value, bool) for value in values) else None
    return variables.get(_names(node)[0])


def _double(value: Value | None) -> float | None:
    try:
        return None if value is None or isinstance(value, bool) else float(value)
    except ValueError:
        return None


def _binary(operation: type, left: Value | None, right: Value | None) -> Value | None:
    if left is None or right is None:
        return None
    if {type(left), type(right)} == {int, float}:
        left, right = float(left), float(right)
    if type(left) is not type(right):
        return operation is ast.NotEq if operation in (ast.Eq, ast.NotEq) else None
    if operation in COMPARISONS:
        return COMPARISONS[operation](left, right)
    if isinstance(left, bool) or (isinstance(left, str) and operation is not ast.Add):
        return None
    result = _divide(left, right) if operation is ast.Div else ARITHMETIC[operation](left, right)
    return None if isinstance(result, int) and not -(2**63) <= result < 2**63 else result


def _divide(left: Value, right: Value) -> Value | None:
    if isinstance(left, int) and isinstance(right, int):
        return abs(left) // abs(right) * (1 if (left < 0) == (right < 0) else -1) if right else None
    return float(left) / float(right) if right else None
