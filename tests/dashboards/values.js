// Finds values that have the right type, but that Grafana cannot draw as they are meant.
const { colorManipulator, createTheme, fieldReducers } = require("@grafana/data");

const COLUMNS = 24;
const COLOUR_FIELDS = new Set(["color", "fill", "fixedColor", "iconColor"]);
const THEME = createTheme();
/** The limits of Grafana's panel editors, by the end of a field's path. */
const LIMITS = [
  [".color.steps", 2, 128],
  [".color.exponent", 0.1, 2],
  [".cellGap", 0, 25],
  [".rowHeight", 0, 1],
  [".fillOpacity", 0, 100],
];

/** Yields the path and the value of each field, at any depth. */
function* fields(object, parent) {
  for (const [key, value] of Object.entries(object)) {
    const path = parent ? `${parent}.${key}` : key;
    yield { path, key, value };
    if (value !== null && typeof value === "object") yield* fields(value, path);
  }
}

/** Accepts the names of Grafana's theme and of CSS, and notations such as `#f00` and `rgb(…)`. */
function isColour(text) {
  // Grafana replaces an empty name with grey.
  if (text === "") return false;
  try {
    colorManipulator.decomposeColor(THEME.visualization.getColorByName(text));
    return true;
  } catch {
    return false;
  }
}

function* fieldProblems(object) {
  for (const { path, key, value } of fields(object, "")) {
    for (const [end, min, max] of LIMITS) {
      if (path.endsWith(end) && (value < min || value > max)) yield `${path} is ${value}, but must be from ${min} to ${max}`;
    }
    if (COLOUR_FIELDS.has(key) && typeof value === "string" && !isColour(value)) yield `${path} is the unknown colour "${value}"`;
    if (key === "calcs") {
      yield* value.filter((id) => !fieldReducers.getIfExists(id)).map((id) => `${path} has the unknown calculation ${id}`);
    }
  }
}

function overlap(a, b) {
  return a.x < b.x + b.w && b.x < a.x + a.w && a.y < b.y + b.h && b.y < a.y + a.h;
}

function* gridProblems(panel, earlier) {
  const position = panel.gridPos ?? {};
  for (const [key, min] of Object.entries({ x: 0, y: 0, w: 1, h: 1 })) {
    const value = position[key];
    if (!Number.isInteger(value) || value < min) yield `gridPos.${key} is ${value}, but must be an integer of at least ${min}`;
  }
  if (position.x + position.w > COLUMNS) yield `leaves the grid: it ends at column ${position.x + position.w} of ${COLUMNS}`;
  yield* earlier.filter((other) => overlap(position, other.gridPos ?? {})).map((other) => `overlaps "${other.title}"`);
}

function* panelProblems(panel) {
  const { min, max, thresholds } = panel.fieldConfig?.defaults ?? {};
  if (min >= max) yield `min ${min} is not below max ${max}`;
  const steps = (thresholds?.steps ?? []).map((step) => step.value ?? -Infinity);
  if (steps.some((value, index) => index > 0 && value <= steps[index - 1])) yield `the thresholds do not ascend: ${steps.join(", ")}`;
  const ids = (panel.targets ?? []).map((target) => target.refId);
  if (new Set(ids).size < ids.length) yield "two queries have the same refId";
  if (panel.type === "heatmap" && !panel.options?.yAxis?.unit) yield "options.yAxis.unit is missing: the axis ignores the panel's unit";
}

/**
 * @param {object} dashboard
 * @returns {string[]}
 */
function wrongValues({ annotations, panels }) {
  const ofPanels = panels.flatMap((panel, index) => {
    const problems = [...gridProblems(panel, panels.slice(0, index)), ...panelProblems(panel), ...fieldProblems(panel)];
    return problems.map((problem) => `panel "${panel.title}": ${problem}`);
  });
  return [...fieldProblems({ annotations }), ...ofPanels];
}

module.exports = { wrongValues };
