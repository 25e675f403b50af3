// Checks the dashboards against Grafana's own types and units. It draws nothing.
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
  return [...units.filter((unit) => !UNITS.has(unit)).map((unit) => `unknown unit ${unit}`), ...typeErrors(json)];
}

for (const name of fs.readdirSync(FOLDER).filter((name) => name.endsWith(".json"))) {
  test(`${name} has Grafana's fields and units`, () => {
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
