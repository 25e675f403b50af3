// The status page, used as people use it. `tests/with-kafka/page.rs` starts the cluster, names it in the environment, and kills nodes
// when a line here asks for it:
//
//   PAGES     addresses of the nodes hotspare-0, hotspare-1, …
//   TOKEN     of an operator
//   DEVICE    a device with open windows
//   PART      "panels" for the scenarios of panels.js, which have a cluster of their own
//   PICTURES  a folder for the pictures of docs/operate/status-page.md; without it none are taken

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { took } from "../../src/node/server/http/page/assets/text.js";
import { accessible, browser, close, open } from "./browser.js";
import { DEVICE, TOKEN, address, headline, pages, showView } from "./cluster.js";
import { dialogScenarios } from "./dialogs.js";
import { NASTY, serve, withNastyNames, withPartitions } from "./documents.js";
import { panelScenarios } from "./panels.js";
import { viewScenarios } from "./views.js";

/** @typedef {import("playwright-core").Page} Page */

const { PICTURES } = process.env;
const answers = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/**
 * Has the harness kill the active of a partition, a node by its number, or start all that are dead.
 * @param {string} what
 */
async function harness(what) {
  console.log(`! ${what}`);
  return (await answers.next()).value;
}

/**
 * @param {Page | import("playwright-core").Locator} what
 * @param {string} name
 */
async function picture(what, name) {
  if (PICTURES) await what.screenshot({ path: `${PICTURES}/status-page-${name}.png` });
}

/**
 * Presses Tab until something has the focus.
 * @param {Page} page
 * @param {string} selector
 */
async function tabTo(page, selector) {
  for (let presses = 0; (await page.locator(selector).count()) === 0; presses++) {
    assert.ok(presses < 20, `${selector} is not reached by the keyboard`);
    await page.keyboard.press("Tab");
  }
}

/** @type {[string, () => Promise<void>][]} */
const scenarios = [
  [
    "a healthy cluster says so, to everybody",
    async () => {
      const page = await open();
      const began = performance.now();
      await page.goto(address(0));
      await headline(page).getByText("Healthy").waitFor();
      console.log(`  shown after ${Math.round(performance.now() - began)} ms`);
      await accessible(page, "healthy");
      // Each of the three may be stopped.
      await page.getByRole("table", { name: "Nodes" }).getByText("Yes").nth(2).waitFor();
      // A browser window at 200 %, and a phone.
      for (const width of [640, 360]) {
        await page.setViewportSize({ width, height: 740 });
        assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, "nothing is cut off");
      }
      // On a busy machine, a warning about old data comes and goes, and moves what is below it.
      const bottoms = await page.waitForFunction(() => {
        const counts = document.querySelector("#counts");
        if (!counts?.textContent?.includes("60 low") || counts.querySelector(".problem")) return null;
        if (!document.querySelector("#banner h1")?.textContent?.includes("Healthy")) return null;
        return [counts, document.querySelector("#nodes")].map((part) => part?.getBoundingClientRect().bottom ?? NaN);
      });
      for (const bottom of /** @type {number[]} */ (await bottoms.jsonValue()))
        assert.ok(bottom < 740, `the alarms and the nodes are on the first screen, not at ${bottom}`);
      await accessible(page, "on a phone");
      await close(page);
    },
  ],
  [
    "without script it says what to do",
    async () => {
      const page = await open({ javaScriptEnabled: false });
      await page.goto(address(0));
      assert.match(await page.locator("main").innerText(), /hotspare status/);
      await close(page);
    },
  ],
  [
    "a device is looked up, and the look-up is part of the address",
    async () => {
      const page = await open();
      await page.goto(address(0, "#view=devices"));
      await page.getByRole("combobox", { name: "Device" }).fill(DEVICE);
      await page.getByRole("combobox", { name: "Device" }).press("Enter");
      const chart = page.getByRole("img", { name: /windows? of/ }).first();
      await chart.waitFor();
      await page.reload();
      await chart.waitFor();
      await accessible(page, "a device");
      await page.getByRole("combobox", { name: "Device" }).fill(NASTY);
      await page.getByRole("button", { name: "Look up" }).click();
      await page.getByText("no open window").waitFor();
      await page.getByRole("button", { name: DEVICE }).click();
      await chart.waitFor();
      assert.equal(await page.locator("#device-names option").first().getAttribute("value"), DEVICE);
      await close(page);
    },
  ],
  [
    "a storm of one rule hides no other, and labels filter the alarms",
    async () => {
      const page = await open({ viewport: { width: 390, height: 740 } });
      await page.goto(address(0, "#view=alarms"));
      const storm = page.getByRole("table", { name: "Open alarms of low" });
      await page.getByText("low: 60 open").waitFor();
      const newest = Array.from({ length: 25 }, (_, index) => `pump ${59 - index}`);
      assert.deepEqual(await storm.getByRole("rowheader").allInnerTexts(), newest);
      assert.match(await storm.innerText(), /value 18\.5\s/);
      await accessible(page, "alarms on a phone");
      await page.getByRole("link", { name: "severity=critical" }).click();
      await page.reload();
      await page.getByText("warm: 1 open").waitFor();
      assert.equal(await storm.count(), 0);
      await close(page);
    },
  ],
  ...viewScenarios,
  [
    "a device shows its increase and its alarm events, and can be forgotten",
    async () => {
      const page = await open();
      await page.goto(address(0));
      await page.getByRole("link", { name: "1 warm" }).click();
      await page.getByText("Delivery to webhook: No event waits.").waitFor();
      await page.getByText("Check the door.").waitFor();
      await page.getByText(/value [\d.]+ \(site <b>north\)/).waitFor();
      await page.getByRole("link", { name: DEVICE }).click();
      await page.getByText("provisional").first().waitFor();
      await page.getByText("consumption in").waitFor();
      await page.locator("#device-row").getByText("<b>north").waitFor();
      const events = page.locator("#device-events");
      await events.getByText("raised").waitFor();
      await accessible(page, "alarm events");
      await page.getByRole("button", { name: "Forget this device" }).click();
      const dialog = page.getByRole("dialog");
      await dialog.getByLabel("Your token").fill(TOKEN);
      await dialog.getByLabel("To confirm").fill(DEVICE);
      await dialog.getByRole("button", { name: "Forget" }).click();
      await dialog.getByText(/op-\d+: done/).waitFor();
      await dialog.getByRole("button", { name: "Close" }).click();
      await events.getByText("forgotten").waitFor();
      await page.getByText("No alarm is open under this name.").waitFor();
      await page.getByText("You have forgotten this device.").waitFor();
      await page.goBack();
      await page.getByText("No open alarm matches.").waitFor();
      await close(page);
    },
  ],
  [
    "a switchover by mouse",
    async () => {
      const page = await open();
      await page.goto(address(0));
      await page.getByRole("button", { name: "Switch over… partition 0" }).click();
      const dialog = page.getByRole("dialog");
      await dialog.getByText("Allowed:").waitFor();
      await dialog.getByLabel("Reason").fill("a test");
      await dialog.getByLabel("Your token").fill(TOKEN);
      await dialog.getByLabel("To confirm").fill("0");
      await dialog.getByText("The same as a command").click();
      await dialog.getByText(/hotspare switchover 0 --to hotspare-\d --reason 'a test'/).waitFor();
      await picture(dialog, "switchover");
      await accessible(page, "a dialog");
      await dialog.getByLabel("To confirm").fill("1");
      await dialog.getByRole("button", { name: "Switch over" }).click();
      await dialog.getByText("Type 0 to confirm.").waitFor();
      await dialog.getByLabel("To confirm").fill("0");
      await dialog.getByRole("button", { name: "Switch over" }).click();
      await dialog.getByText(/op-\d+: done/).waitFor();
      await dialog.getByRole("button", { name: "Close" }).click();
      await page.locator("#change").getByText("Switchover of partition 0").waitFor();
      await close(page);
    },
  ],
  [
    "a live update moves no button away from the pointer",
    async () => {
      const page = await open();
      const status = await (await page.request.get(address(0, "v1/status"))).json();
      const serveFindings = (/** @type {number} */ length) => {
        const findings = Array.from({ length }, (_, index) => ({
          health: "degraded",
          text: `finding ${index + 1}`,
          runbook_url: null,
        }));
        return serve(page, { ...status, health: "degraded", findings });
      };
      await serveFindings(2);
      await page.goto(address(0));
      await page.getByRole("link", { name: "60 low" }).waitFor();
      // At the top of the page, the browser's own scroll anchoring is off.
      await page.setViewportSize({ width: 1280, height: 1100 });
      const button = page.getByRole("button", { name: "Drain… hotspare-1" });
      await button.hover();
      const top = async () => (await button.boundingBox())?.y ?? NaN;
      const before = await top();
      await serveFindings(4);
      await page.getByText("finding 4").waitFor();
      assert.ok(Math.abs((await top()) - before) < 2, "the button stays under the pointer");
      // No scrolling can make up for the next update, so it must wait for the click.
      await page.mouse.down();
      await serve(page, { ...status, nodes: status.nodes.slice(0, 1) });
      for (let updates = 0; updates < 4; updates++) await page.waitForResponse("**/v1/events*");
      await page.mouse.up();
      await page.getByRole("dialog").getByRole("heading", { name: "hotspare-1" }).waitFor();
      await button.waitFor({ state: "detached" });
      await close(page);
    },
  ],
  [
    "a switchover by keyboard",
    async () => {
      const page = await open();
      await page.goto(address(1));
      await page.getByRole("button", { name: "Switch over… partition 1", disabled: false }).press("Enter");
      await page.getByText("Allowed:").waitFor();
      for (const [label, text] of [
        ["Reason", "keys alone"],
        ["To confirm", "1"],
        ["Your token", TOKEN],
      ]) {
        await tabTo(page, `label:has(:focus):has-text("${label}")`);
        await page.keyboard.type(text ?? "");
      }
      await page.keyboard.press("Enter");
      await page.getByText(/op-\d+: done/).waitFor();
      // The focus is where the next step is.
      await page.keyboard.press("Enter");
      await page.getByRole("dialog").waitFor({ state: "hidden" });
      await page.locator("#change").getByText("Switchover of partition 1").waitFor();
      await close(page);
    },
  ],
  [
    "a token of too few rights is refused, and another one asked for",
    async () => {
      const page = await open();
      await page.goto(address(2));
      await page.getByRole("button", { name: "Drain… hotspare-1" }).click();
      const dialog = page.getByRole("dialog");
      await dialog.getByLabel("Reason").fill("a test");
      await dialog.getByLabel("To confirm").fill("hotspare-1");
      await dialog.getByLabel("Your token").fill(`${TOKEN}?`);
      await dialog.getByRole("button", { name: "Drain" }).click();
      await dialog.getByText("the token is not known here").waitFor();
      await dialog.getByLabel("Your token").waitFor();
      await close(page);
    },
  ],
  [
    "a pause is seen with its reason, and ended",
    async () => {
      const page = await open();
      await page.goto(address(1));
      for (const [name, seen] of [
        ["Pause", "rack 4"],
        ["Resume", "Healthy"],
      ]) {
        await page.getByRole("button", { name: `${name} failovers…` }).click();
        const dialog = page.getByRole("dialog");
        await dialog.getByLabel("Reason").fill("rack 4");
        await dialog.getByLabel("To confirm").fill("plant");
        if (name === "Pause") await dialog.getByLabel("Your token").fill(TOKEN);
        await dialog.getByRole("button", { name }).click();
        await dialog.getByText(/op-\d+: done/).waitFor();
        await dialog.getByRole("button", { name: "Close" }).click();
        await headline(page)
          .getByText(seen ?? "")
          .waitFor();
      }
      await close(page);
    },
  ],
  ...dialogScenarios,
  [
    "a thousand partitions, the one without an active first",
    async () => {
      const page = await open();
      const status = await (await page.request.get(address(0, "v1/status"))).json();
      await serve(page, withPartitions(status, 1000));
      await page.goto(address(0));
      await headline(page).getByText("No active for 999").waitFor();
      const rows = page.getByRole("table", { name: "Partitions" }).getByRole("row");
      await rows.nth(1).getByText("no active").waitFor();
      await page.getByRole("button", { name: "Show 950 more" }).click();
      await rows.nth(1000).waitFor();
      await page.locator("#partitions-filter").fill("512");
      await page.getByText("1 partition of 1 000 matches").waitFor();
      assert.equal(await rows.count(), 2);
      await accessible(page, "an outage");
      await close(page);
    },
  ],
  [
    "names with markup and line ends are text",
    async () => {
      const page = await open();
      const status = await (await page.request.get(address(0, "v1/status"))).json();
      await serve(page, withNastyNames(status));
      await page.goto(address(0));
      await headline(page).getByText('<img src=x onerror="alert(1)">\\n\\u202e&amp;').waitFor();
      assert.equal(await page.locator("main img").count(), 0);
      await close(page);
    },
  ],
  [
    "refused readings, a standstill, a surplus standby and built-in times are shown as such",
    async () => {
      const page = await open();
      const status = await (await page.request.get(address(0, "v1/status"))).json();
      status.readings.refusals = { refused: 98, total: 99, degraded: true, reason: "no_zone", repair: "set the zone" };
      status.settings.standbys = 1;
      status.predicted_ms.measured_failovers = 0;
      await serve(page, status);
      const [at, until] = ["2021-06-15T12:00:00Z", "2021-06-15T12:01:30Z"];
      const outages = [
        { at, until, duration_ms: 90_000, kind: "standstill", cause: "planned_stop", partitions: [0], events: [] },
      ];
      await page.route(/kind=outage/, (route) => route.fulfill({ json: { outages } }));
      await page.goto(address(0));
      await page
        .getByText(
          "98 of the last 99 readings were not counted; the most common reason is no_zone. Repair: set the zone.",
        )
        .waitFor();
      const tiles = await page.locator("#tiles").innerText();
      assert.ok(tiles.includes("from built-in times") && !tiles.includes("2 of 1"), tiles);
      await showView(page, "History");
      assert.match(await page.getByRole("table", { name: "Outages" }).innerText(), /2021.*a planned stop.*90 s/s);
      await close(page);
    },
  ],
  [
    "the banner says whether a zone may be lost",
    async () => {
      for (const { critical, expected } of [
        { critical: [], expected: "Survives the loss of any one zone, apart from Kafka's own replicas." },
        { critical: ["a", "<b>"], expected: "Does not survive the loss of zone a or <b>." },
      ]) {
        const page = await open();
        const status = await (await page.request.get(address(0, "v1/status"))).json();
        status.zones = { count: 3, critical: critical.map((zone) => ({ zone, text: "" })) };
        await serve(page, status);
        await page.goto(address(0));
        await page.getByText(expected).waitFor();
        await close(page);
      }
    },
  ],
  [
    "the next failover warns with the figure that misses its objective",
    async () => {
      for (const { killed, silent, expected } of [
        { killed: 40, silent: 900, expected: /900 ms.*if a node falls silent; wanted: at most 600 ms/s },
        { killed: 300, silent: 500, expected: /300 ms.*after a kill; wanted: at most 250 ms/s },
      ]) {
        const page = await open();
        const status = await (await page.request.get(address(0, "v1/status"))).json();
        Object.assign(status.settings, { objective_ms: 250, objective_silent_ms: 600 });
        Object.assign(status.predicted_ms, { killed, silent });
        await serve(page, status);
        await page.goto(address(0));
        assert.match(await page.locator("#tiles .bad", { hasText: "Next failover" }).innerText(), expected);
        await close(page);
      }
    },
  ],
  [
    "the list of alarms says that alarms are held",
    async () => {
      const page = await open();
      const status = await (await page.request.get(address(0, "v1/status"))).json();
      const text = "alarms on silence are held";
      status.findings.push({ code: "input_silent", health: "degraded", text, runbook_url: null });
      await serve(page, status);
      await page.goto(address(0));
      await page.getByText("Silent input: alarms on silence are held.").waitFor();
      await close(page);
    },
  ],
  [
    "a failed drill is listed, and a history that is loading is not called empty",
    async () => {
      const page = await open();
      const detail = "fail: kill: 0 of 1 within 250 ms; median 255 ms, longest 255 ms";
      const operations = [
        {
          id: "op-7",
          kind: "drill",
          scenarios: ["kill"],
          by: "alice",
          at: new Date(),
          state: "failed",
          detail,
          steps: [],
        },
      ];
      await page.route(/kind=drill/, (route) => route.fulfill({ json: { operations, complete_since: {} } }));
      /** @type {Promise<import("playwright-core").Route>} */
      const held = new Promise((hold) => page.route(/history\?limit.*before/, hold, { times: 1 }));
      await page.goto(address(0, "#view=history"));
      await page.locator("#change").getByText("Loading the history").waitFor();
      await (await held).continue();
      await page.getByRole("table", { name: "Changes of active" }).waitFor();
      assert.match(await page.getByRole("table", { name: "Drills" }).innerText(), /kill.*alice.*fail.*0 of 1 within/s);
      await accessible(page, "with a drill");
      await close(page);
    },
  ],
  [
    "incidents are listed in the history",
    async () => {
      const page = await open();
      const detail = `window 14:00 of ${NASTY} is gone; `.repeat(10);
      const incidents = [{ at: new Date(), node: "hotspare-1", partition: 2, kind: "outputs_lost", detail }];
      await page.route(/kind=incident/, (route) => route.fulfill({ json: { incidents, complete_since: {} } }));
      await page.goto(address(0, "#view=history"));
      const table = page.getByRole("table", { name: "Incidents" });
      await table.getByText("window 14:00 of <img").waitFor();
      await accessible(page, "with an incident");
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the text wraps");
      await page.locator("#history-filter").fill("1");
      await table.waitFor({ state: "detached" });
      await close(page);
    },
  ],
  [
    "a kill is seen live, beside its evidence",
    async () => {
      const page = await open();
      const killed = await harness("active 0");
      const other = pages.findIndex((_, node) => `hotspare-${node}` !== killed);
      await page.goto(address(other));
      await headline(page).getByText("Healthy").waitFor();
      await harness("kill active 0");
      await page.locator("#change").getByText(`from ${killed}`).waitFor();
      await page.locator("#change").getByText("reconnect refused").first().waitFor();
      await headline(page).getByText("Degraded").waitFor();
      await accessible(page, "degraded");
      assert.doesNotMatch(
        await page.locator("#nodes tr", { has: page.locator(".sign.outage") }).innerText(),
        /caught up/,
      );
      await page.getByText(/from \d+ measured failover/).waitFor();
      const [outage] = (await (await page.request.get(address(other, "v1/history?kind=failover"))).json()).outages;
      for (const part of [page.locator("#tiles"), page.locator("#change .lead")])
        await part.getByText(took(outage.duration_ms)).first().waitFor();
      await showView(page, "History");
      await page.getByRole("table", { name: "Outages" }).getByText(took(outage.duration_ms)).first().waitFor();
      await harness("start");
      await headline(page).getByText("Healthy").waitFor();
      await close(page);
    },
  ],
  [
    "when its own node dies, the page goes on at another and keeps its place and its token",
    async () => {
      const page = await open();
      const demandToken = () =>
        page.route("**/v1/status", (route) =>
          route.request().headers().authorization === `Bearer ${TOKEN}`
            ? route.continue()
            : route.fulfill({ status: 401, json: {} }),
        );
      await demandToken();
      // The node has not heard its peers when the page is loaded.
      const headers = { "content-type": "text/html", "content-security-policy": "default-src 'none'" };
      await page.route("**/peers.html", (route) => route.fulfill({ headers, body: "<title>peers</title>" }), {
        times: 1,
      });
      const status = await (await page.request.get(address(0, "v1/status"))).json();
      const alone = { ...status, nodes: status.nodes.slice(0, 1) };
      /** @type {string[]} */
      const visited = [];
      page.on("framenavigated", (frame) => visited.push(frame.url()));
      await page.goto(address(0, "#partitions=hotspare-1"));
      await page.getByRole("button", { name: "Show the status" }).waitFor();
      await serve(page, alone);
      await page.getByLabel("Your token").fill(TOKEN);
      const loaded = page.waitForResponse("**/peers.html");
      await page.getByRole("button", { name: "Show the status" }).click();
      await headline(page).getByText("Healthy").waitFor();
      await loaded;
      // It now hears them.
      const reloaded = page.waitForResponse("**/peers.html");
      await page.unrouteAll();
      await demandToken();
      await (await reloaded).finished();
      // The page stays until another node's icon loads. Otherwise a slow browser could miss the headline.
      await page.route("**/icon.svg", (route) => route.abort());
      await harness("kill 0");
      await headline(page).getByText("No answer from hotspare-0").waitFor();
      await page.unroute("**/icon.svg");
      await page.waitForURL((url) => pages.indexOf(url.origin) > 0);
      await page.getByText("because hotspare-0 did not answer").waitFor();
      assert.equal(await page.locator("#partitions-filter").inputValue(), "hotspare-1");
      assert.ok(!visited.join().includes(TOKEN) && !page.url().includes("ticket"), visited.join());
      await close(page, /net::ERR_/);
    },
  ],
  [
    "without a quorum the last node says so first",
    async () => {
      await harness("kill 1");
      const page = await open();
      await page.goto(address(2));
      await page.getByText("hears 1 of 3 voters: hotspare-2.").waitFor();
      await headline(page).getByText("No quorum, so no failover is possible").waitFor();
      assert.equal(await page.getByRole("button", { name: "Switch over… partition 0" }).isDisabled(), true);
      await accessible(page, "without a quorum");
      await close(page);
    },
  ],
];

// A test that hangs must end before the one who waits for it gives up.
setTimeout(() => assert.fail("the browser took more than nine minutes"), 540_000).unref();
for (const [name, run] of process.env.PART === "panels" ? panelScenarios : scenarios) {
  if (!name.includes(process.argv[2] ?? "")) continue;
  const began = performance.now();
  try {
    await run();
  } catch (error) {
    console.log(`FAILED ${name}: ${String(error).replaceAll("\n", " ")}`);
    const shown = browser.contexts().flatMap((context) => context.pages().map((page) => page.innerText("body")));
    console.log((await Promise.all(shown)).join("\n---\n"));
    throw error;
  }
  console.log(`ok ${name} (${((performance.now() - began) / 1000).toFixed(1)} s)`);
}
await browser.close();
process.exit(0);
