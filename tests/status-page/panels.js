// Nothing old is shown as current: each request of each view hangs, is refused, and loses its token.

import assert from "node:assert/strict";
import { close, open } from "./browser.js";
import { DEVICE, TOKEN, address, headline, showView, signIn } from "./cluster.js";
import { serve } from "./documents.js";

/**
 * @typedef {import("playwright-core").Page} Page
 * @typedef {{ name: string, place: string, button?: string, requests: [RegExp, string][] }} View
 */

const OF_DEVICE = `#${new URLSearchParams({ device: DEVICE })}`;

/** @param {string} what */
const staleNote = (what) => `[data-state="stale"] > div > p:has-text("last known state of ${what},")`;

/** @type {[RegExp, string][]} */
const PAST = [
  [/history.*before=/, staleNote("the history")],
  [/kind=outage/, staleNote("the history")],
];

/**
 * The requests of each view, each with what the page must show while it has no answer.
 * @type {View[]}
 */
const VIEWS = [
  {
    name: "the overview",
    place: "",
    requests: [[/v1\/alarms/, staleNote("the alarms")], [/kind=drill/, "text=the last drill is not known"], ...PAST],
  },
  { name: "the alarms", place: "#view=alarms", requests: [[/v1\/alarms/, staleNote("the alarms")]] },
  {
    name: "a device",
    place: OF_DEVICE,
    requests: [
      [/v1\/alarms/, staleNote("the alarms")],
      [/devices\/row/, staleNote("the row")],
      [/windows\?device=[^&]*&max_age/, staleNote("the windows")],
      [/closed=/, staleNote("the closed windows")],
      [/alarm-events/, staleNote("the alarm events")],
      [/windows\?limit/, "#device-card:has(#device-examples:empty)"],
    ],
  },
  {
    name: "the history",
    place: "#view=history",
    requests: [
      ...PAST,
      [/kind=operation/, staleNote("the operations")],
      [/kind=incident/, staleNote("the incidents")],
      [/kind=drill/, staleNote("the drills")],
    ],
  },
  {
    name: "a dialog",
    place: OF_DEVICE,
    button: "Forget this device",
    requests: [[/preflight/, `dialog:has(${staleNote("the preview")}):has(.main:disabled):not(:has(.sign.ok))`]],
  },
];

/**
 * Waits until every panel is current.
 * @param {Page} page
 */
async function allCurrent(page) {
  await page.locator('body:has([data-state]):not(:has([data-state]:not([data-state="current"])))').waitFor();
  await page.getByText("the last drill is not known").waitFor({ state: "detached" });
}

/**
 * Lets minutes pass for the page, as in a tab in the background, so that all its data is due. Its timers are not affected.
 * @param {Page} page
 */
const age = (page) =>
  page.evaluate(() => {
    const now = performance.now.bind(performance);
    performance.now = () => now() + 120_000;
  });

/**
 * Holds the matching requests. The result lets them continue.
 * @param {Page} page
 * @param {RegExp} request
 */
async function hang(page, request) {
  /** @type {import("playwright-core").Route[]} */
  const held = [];
  await page.route(request, (route) => void held.push(route));
  return async () => {
    await page.unroute(request);
    // The page may have given up on a request.
    await Promise.allSettled(held.map((route) => route.continue()));
  };
}

/**
 * Ages the page until it makes the request. Once is not enough if an earlier response is still on its way.
 * @param {Page} page
 * @param {RegExp} request
 */
async function provoke(page, request) {
  const made = page.waitForRequest(request).then(() => true);
  do await age(page);
  while (!(await Promise.race([made, page.waitForTimeout(300)])));
}

/** @param {Page} page */
async function assertSignedOut(page) {
  await page.getByRole("button", { name: "Show the status" }).waitFor();
  const text = `${await page.title()} ${await page.locator("body").textContent()}`;
  assert.doesNotMatch(text, /hotspare-\d|plant|boiler|pump|Check the door/);
  assert.equal(await page.locator("[data-state], option, dialog[open]").count(), 0);
}

/** @param {View} view */
async function breakEachRequest(view) {
  const { place, button } = view;
  /** @type {View["requests"]} */
  const requests = view.requests;
  const page = await open();
  /** @type {string[]} */
  const made = [];
  page.on("request", (request) => made.push(request.url()));
  await page.goto(address(0, place));
  for (const [request, note] of requests) {
    if (button) await page.getByRole("button", { name: button }).click();
    await allCurrent(page);

    const release = await hang(page, request);
    await provoke(page, request);
    await page.locator(note).first().waitFor();
    await release();
    await allCurrent(page);

    await page.route(request, (route) => route.fulfill({ status: 503, json: { detail: "too busy" } }));
    await provoke(page, request);
    await page.locator(note).first().waitFor();
    if (note.includes("last known")) await page.getByText("old: too busy.").first().waitFor();
    await page.unroute(request);

    await page.route(request, (route) => route.fulfill({ status: 401, json: { detail: "token expired" } }));
    await provoke(page, request);
    await assertSignedOut(page);
    await page.unroute(request);
    await signIn(page, TOKEN);
  }
  await allCurrent(page);
  const known = [/v1\/(status|events)/, ...requests.map(([request]) => request)];
  const untried = made.filter((url) => url.includes("/v1/") && !known.some((request) => request.test(url)));
  if (!button) assert.deepEqual(untried, []);
  await close(page);
}

/** @type {import("./cluster.js").Scenario[]} */
export const panelScenarios = [
  ...VIEWS.map(
    (view) =>
      /** @type {import("./cluster.js").Scenario} */ ([
        `each request of ${view.name} hangs, is refused and loses its token`,
        () => breakEachRequest(view),
      ]),
  ),
  [
    "without the status all panels are stale, and another device has no data",
    async () => {
      const page = await open();
      await page.route("**/icon.svg", (route) => route.abort());
      await serve(page, await (await page.request.get(address(0, "v1/status"))).json());
      await page.goto(address(0, OF_DEVICE));
      await allCurrent(page);
      const release = await hang(page, /v1\/(status|events)/);
      await headline(page).getByText("No answer").waitFor();
      assert.equal(await page.locator('[data-state="current"]').count(), 0);
      await page.route(/device=pump/, (route) => route.abort());
      await page.getByRole("combobox", { name: "Device" }).fill("pump 1");
      await page.getByRole("button", { name: "Look up" }).click();
      await page.getByText("Cannot show the windows: no answer from the node.").waitFor();
      assert.equal(await page.locator("#device-card :is(table, figure, dl)").count(), 0);
      await release();
      await page.route(/v1\/(status|events)/, (route) => route.fulfill({ status: 401, json: {} }));
      await assertSignedOut(page);
      await close(page, /net::ERR_/);
    },
  ],
  [
    "a response that cannot be drawn leaves nothing old",
    async () => {
      const page = await open();
      await page.goto(address(0, "#view=history"));
      await allCurrent(page);
      await page.route(/kind=operation/, (route) => route.fulfill({ json: { operations: [] } }));
      await provoke(page, /kind=operation/);
      await page.locator("#history").getByText("This cannot be shown.").waitFor();
      assert.equal(await page.locator("#history table").count(), 0);
      await close(page, /TypeError/);
    },
  ],
  [
    "a list goes stale by itself, and belongs to its view and its cluster",
    async () => {
      const page = await open();
      const status = await (await page.request.get(address(0, "v1/status"))).json();
      await serve(page, status);
      await page.goto(address(0, "#view=alarms"));
      await allCurrent(page);
      const release = await hang(page, /v1\/alarms/);
      await page.locator(staleNote("the alarms")).waitFor();
      await showView(page, "History");
      await page.getByRole("table", { name: "Changes of active" }).waitFor();
      await showView(page, "Alarms");
      await page.locator("#alarms").getByText("Loading the alarms").waitFor();
      await release();
      await showView(page, "History");
      await page.getByRole("table", { name: "Changes of active" }).waitFor();
      await hang(page, /v1\/history/);
      await serve(page, { ...status, cluster: "other" });
      await page.locator("#cluster").getByText("other").waitFor();
      assert.equal(await page.locator("main table").count(), 0);
      await close(page);
    },
  ],
];
