// What the views say about alarms, devices and the history.

import assert from "node:assert/strict";
import { chart } from "../../src/node/server/http/page/assets/device-chart.js";
import { sentence, took } from "../../src/node/server/http/page/assets/text.js";
import { close, open } from "./browser.js";
import { DEVICE, address, showView } from "./cluster.js";

const LONG = "0123456789abcdef".repeat(4);

/** @type {import("./cluster.js").Scenario[]} */
export const viewScenarios = [
  [
    "times are rounded like the CLI's, names keep their case, and only what is drawn sets a scale",
    async () => {
      assert.deepEqual([10_600, 119_600, 185_000].map(took), ["11 s", "2 min 0 s", "3 min 5 s"]);
      const status = /** @type {any} */ ({ nodes: [{ slot: "alpha" }] });
      const sentences = ["node-2 is dead", "alpha is dead", "no quorum"].map((text) => sentence(text, status));
      assert.deepEqual(sentences, ["node-2 is dead", "alpha is dead", "No quorum"]);
      const window = /** @type {any} */ ({ window_start_ms: 10, window_end_ms: 20, min: 1, max: 2, mean: 1 });
      assert.match(JSON.stringify(chart("value", [window], [[5, 999]])), /from 1 to 2"/);
    },
  ],
  [
    "a device begins with its open alarms, and spaces around its name do no harm",
    async () => {
      const page = await open();
      await page.goto(address(0, "#view=devices"));
      await page.getByRole("combobox", { name: "Device" }).fill(` ${DEVICE} `);
      await page.getByRole("button", { name: "Look up" }).click();
      await page.getByText("warm: 1 open").waitFor();
      const text = await page.locator("#device-card").innerText();
      assert.match(text, /warm: 1 open.*The rule is now: value > 25.*when raised.*Row.*Windows/s);
      await close(page);
    },
  ],
  [
    "a filter that nothing could match is no all-clear",
    async () => {
      const page = await open();
      for (const [filter, expected] of Object.entries({
        "severity = critical": "warm: 1 open",
        "Severity=critical": "There is no label Severity. The labels are: severity.",
        "device=pump 1": "Show this device and its alarms",
        "severity=low": "No open alarm matches. The cluster has 61 open.",
      })) {
        await page.goto(address(0, "#view=alarms"));
        await page.getByLabel("Add a filter").fill(filter);
        await page.getByLabel("Add a filter").press("Enter");
        await page.getByText("low: 60 open").waitFor({ state: "detached" });
        await page.getByText(expected).waitFor();
      }
      await page.goto(address(0, "#view=alarms&alarm=cold"));
      await page.getByText("There is no rule cold. The rules are: low, warm.").waitFor();
      await close(page);
    },
  ],
  [
    "a long list has further pages, its labels filter, and its long names wrap",
    async () => {
      const page = await open();
      const answer = await (await page.request.get(address(0, "v1/alarms?alarm=warm&newest=1&max_age=1h"))).json();
      const labels = { severity: "a\nb 100%0A" };
      const alarms = Array.from({ length: 201 }, (_, id) => ({ ...answer.alarms[0], id, device: LONG + id, labels }));
      const json = { ...answer, alarms, counts: { warm: 700 } };
      await page.route(/v1\/alarms\?(?!.*after)/, (route) => route.fulfill({ json }));
      await page.goto(address(0, "#view=alarms&alarm=warm"));
      await page.getByText("200 of 700").waitFor();
      for (const width of [390, 1280]) {
        await page.setViewportSize({ width, height: 900 });
        const overflows = await page
          .locator("#alarms, #alarms tbody th")
          .evaluateAll((all) => all.filter((it) => it.scrollWidth > it.clientWidth).length);
        assert.equal(overflows, 0, `at ${width} px`);
      }
      const filtered = page.waitForRequest(/label=/);
      await page.getByRole("link", { name: "severity=" }).first().click();
      assert.deepEqual(new URL((await filtered).url()).searchParams.getAll("label"), [`severity=${labels.severity}`]);
      const older = page.waitForResponse(/after=/);
      await page.getByRole("link", { name: "Older" }).click();
      assert.equal((await older).status(), 200);
      const after = new URL((await older).url()).searchParams.get("after");
      assert.equal(after, JSON.stringify([answer.alarms[0].raised_ms, `${LONG}199`, "value"]));
      await close(page);
    },
  ],
  [
    "an earlier change stays in the history, whose filter follows the address",
    async () => {
      const page = await open();
      // A filter searches every page.
      await page.route(/limit=500&before/, async (route) => {
        const url = route.request().url().replace("limit=500", "limit=1");
        await route.fulfill({ response: await route.fetch({ url }) });
      });
      await page.goto(address(0, "#view=history&history=initial"));
      await page.getByRole("button", { name: "Phases" }).nth(2).waitFor();
      await page.getByRole("button", { name: "Phases" }).last().click();
      await page.getByRole("heading", { name: "The change that you chose" }).waitFor();
      await showView(page, "Overview");
      await page.getByRole("heading", { name: "What just happened" }).waitFor();
      await showView(page, "History");
      await page.locator("#history-filter").fill("other");
      await page.goBack();
      await page.goBack();
      await page.getByRole("table", { name: "Changes of active" }).waitFor();
      assert.equal(await page.locator("#history-filter").inputValue(), "initial");
      const overflows = await page.locator("#history").evaluate((it) => it.scrollWidth - it.clientWidth);
      assert.equal(overflows, 0);
      await close(page);
    },
  ],
];
