// Checks the dashboards against Grafana's own types and units, and for values that it cannot draw. It draws nothing.
// Usage: npm ci --prefix tests/dashboards && node tests/dashboards/check.js
const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { test } = require("node:test");
const ts = require("typescript");

// @grafana/data reads these browser globals when it loads.
globalThis.window = globalThis;
globalThis.navigator ??= { languages: ["en"] };
const { getValueFormats } = require("@grafana/data");
const { wrongValues } = require("./values.js");

const UNITS = new Set(getValueFormats().flatMap((category) => category.submenu.map((unit) => unit.value)));
const FOLDER = path.join(__dirname, "../../deploy/grafana");

/**
 * Has the compiler check a dashboard as a literal of the type in `types.d.ts`.
 * @param {string} json
 * @returns {string[]}
 */
function typeErrors(json) {
  const file = path.join(__dirname, "dashboard.ts");
  const source = `const _: import("./types").DashboardJson = ${json}`;
  const options = { strict: true, skipLibCheck: true, types: [], lib: ["lib.es5.d.ts"] };
  const host = ts.createCompilerHost(options);
  host.readFile = (name) => (name === file ? source : ts.sys.readFile(name));
  const program = ts.createProgram([file], options, host);
  return ts.getPreEmitDiagnostics(program).map((error) => {
    const line = error.file?.getLineAndCharacterOfPosition(error.start ?? 0).line ?? 0;
    return `line ${line + 1}: ${ts.flattenDiagnosticMessageText(error.messageText, "\n")}`;
  });
}

/**
 * @param {string} json
 * @returns {string[]}
 */
function problems(json) {
  const units = [...json.matchAll(/"unit": "(.*?)"/g)].map((match) => match[1]);
  return [...units.filter((unit) => !UNITS.has(unit)).map((unit) => `unknown unit ${unit}`), ...typeErrors(json), ...wrongValues(JSON.parse(json))];
}

for (const name of fs.readdirSync(FOLDER).filter((name) => name.endsWith(".json"))) {
  test(`${name} has Grafana's fields and units, and values that it can draw`, () => {
    assert.equal(problems(fs.readFileSync(path.join(FOLDER, name), "utf8")).join("\n"), "");
  });
}

test("mistakes are found", () => {
  const mistakes = [
    ['"unit": "s"', '"unit": "seconds"', "unknown unit seconds"],
    ['"graphTooltip"', '"graphToolTip"', "graphToolTip"],
    ['"fillOpacity"', '"fillOpacty"', "fillOpacty"],
    ['"showPoints": "never"', '"showPoints": "nevr"', "nevr"],
    ['"type": "stat"', '"type": "stats"', "stats"],
  ];
  const json = fs.readFileSync(path.join(FOLDER, "overview.json"), "utf8");
  for (const [right, wrong, message] of mistakes) {
    assert.match(problems(json.replace(right, wrong)).join("\n"), new RegExp(message));
  }
});

test("values that Grafana cannot draw are found", () => {
  const mistakes = [
    ['"x": 20', '"x": 21', "leaves the grid"],
    ['"y": 0', '"y": -1', "gridPos.y is -1"],
    ['"w": 4', '"w": 0', "gridPos.w is 0"],
    ['"h": 4', '"h": 3.5', "gridPos.h is 3.5"],
    ['"gridPos"', '"position"', "gridPos.x is undefined"],
    ['"x": 4', '"x": 3', '"Nodes not live": overlaps "Partitions not working"'],
    ['"h": 4', '"h": 5', 'overlaps "Partitions not working"'],
    ['"steps": 64', '"steps": 0', "color.steps is 0"],
    ['"steps": 64', '"steps": 129', "color.steps is 129"],
    ['"exponent": 0.5', '"exponent": 0', "color.exponent is 0"],
    ['"cellGap": 1', '"cellGap": -1', "cellGap is -1"],
    ['"rowHeight": 0.9', '"rowHeight": 90', "rowHeight is 90"],
    ['"fillOpacity": 5', '"fillOpacity": 500', "fillOpacity is 500"],
    ['"fill": "dark-orange"', '"fill": ""', 'unknown colour ""'],
    ['"color": "green"', '"color": "gren"', 'unknown colour "gren"'],
    ['"iconColor": "red"', '"iconColor": "rde"', 'unknown colour "rde"'],
    ['"min": 0', '"min": 0, "max": 0', "min 0 is not below max 0"],
    ['"value": null', '"value": 2', "thresholds do not ascend"],
    ['"last"', '"latest"', "unknown calculation latest"],
    ['"refId": "B"', '"refId": "A"', "two queries have the same refId"],
    [/"yAxis": \{.*?\}/s, '"yAxis": {}', "yAxis.unit is missing"],
  ];
  const json = fs.readFileSync(path.join(FOLDER, "overview.json"), "utf8");
  for (const [right, wrong, message] of mistakes) {
    assert.match(wrongValues(JSON.parse(json.replace(right, wrong))).join("\n"), new RegExp(message));
  }
});
