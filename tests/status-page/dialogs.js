// A dialog does what it shows.

import assert from "node:assert/strict";
import { close, open } from "./browser.js";
import { TOKEN, address, headline, operate, showView, signIn } from "./cluster.js";

/** @typedef {import("playwright-core").Page} Page */

/**
 * Opens a dialog, fills it in, and returns it with its main button.
 * @param {Page} page
 * @param {string} name of the button that opens it
 * @param {string} typed
 */
async function prepare(page, name, typed, token = TOKEN) {
  await page.getByRole("button", { name }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("Allowed:").waitFor();
  await dialog.getByLabel("Reason").fill("a trial");
  await dialog.getByLabel("To confirm").fill(typed);
  await dialog.getByLabel("Your token").fill(token);
  return { dialog, confirm: dialog.locator("button.main") };
}

/** @type {import("./cluster.js").Scenario[]} */
export const dialogScenarios = [
  [
    "a wrong token is not kept, and does not end the sign-in",
    async () => {
      const page = await open();
      await page.route("**/v1/**", (route) =>
        route.request().headers().authorization === `Bearer ${TOKEN}` || route.request().method() === "POST"
          ? route.continue()
          : route.fulfill({ status: 401, json: { detail: "unknown token" } }),
      );
      await page.goto(address(0));
      await signIn(page, `${TOKEN}\u200b`);
      await page.getByText('the token contains "\\u200b"').waitFor();
      await signIn(page, "wrong");
      await page.getByText("unknown token").waitFor();
      await signIn(page, TOKEN);
      for (const [token, refusal] of Object.entries({
        mistyped: "is not known here",
        "a\u200b": "the token contains",
      })) {
        const { dialog, confirm } = await prepare(page, "Drain… hotspare-1", "hotspare-1", token);
        await confirm.click();
        await dialog.getByText(refusal).waitFor();
        await dialog.getByRole("button", { name: "Cancel" }).click();
      }
      await showView(page, "Alarms");
      await page.getByText("low: 60 open").waitFor();
      await close(page);
    },
  ],
  [
    "a stale preview does not move a partition back",
    async () => {
      const [first, second] = [await open(), await open()];
      for (const page of [first, second]) await page.goto(address(0));
      const one = await prepare(first, "Switch over… partition 2", "2");
      const other = await prepare(second, "Switch over… partition 2", "2");
      const target = await other.dialog.getByRole("combobox").inputValue();
      assert.equal(await other.confirm.innerText(), `Switch over partition 2 to ${target}`);
      await one.dialog.getByRole("combobox").selectOption(target);
      const preview = address(0, `v1/preflight/switchover?partition=2&to=${target}`);
      const json = await (await second.request.get(preview)).json();
      await second.route(/preflight/, (route) => route.fulfill({ json }));
      await one.confirm.click();
      await one.dialog.getByText(/op-\d+: done/).waitFor();
      await other.confirm.click();
      await other.dialog.getByRole("alert").getByText(`${target} is already the active`).waitFor();
      await second.unroute(/preflight/);
      await other.dialog.getByText("Refused:").waitFor();
      assert.ok(await other.confirm.isDisabled());
      for (const page of [first, second]) await close(page);
    },
  ],
  [
    "a request that was sent cannot be cancelled, and an unknown device is not forgotten",
    async () => {
      const page = await open();
      await page.goto(address(0, `#${new URLSearchParams({ device: "fz\t7  b " })}`));
      const { dialog, confirm } = await prepare(page, "Forget this device", "fz\\t7 b");
      await page.route("**/v1/forget-device", (route) => route.abort());
      await confirm.click();
      await dialog.getByText("Asking again: no answer from the node. Closing this dialog does not stop").waitFor();
      assert.equal(await dialog.getByRole("button", { name: "Cancel" }).count(), 0);
      assert.ok(await dialog.getByLabel("Reason").isDisabled());
      await page.unroute("**/v1/forget-device");
      await dialog.getByText("Nothing was forgotten").waitFor();
      assert.equal(await dialog.locator(".sign.ok").count(), 0);
      await close(page, /net::ERR_/);
    },
  ],
  [
    "the pause of a partition is ended, and the history has who and why",
    async () => {
      const page = await open();
      await page.goto(address(0));
      await operate(page, "pause", { partition: 1, for: "1h", reason: "until 2027-01-01T00:00:00Z" });
      await headline(page)
        .getByText(/until [^T]*\d\d:\d\d:\d\d: "until 2027-01-01T00:00:00Z"/)
        .waitFor();
      const { dialog, confirm } = await prepare(page, "Resume failovers… of partition 1", "1");
      await confirm.click();
      await dialog.getByText(/op-\d+: done/).waitFor();
      await dialog.getByRole("button", { name: "Close" }).click();
      await headline(page).getByText("Healthy").waitFor();
      await showView(page, "History");
      const operations = page.getByRole("table", { name: "Operations" });
      await operations.getByText(/resume.*partition 1/).waitFor();
      assert.match(await operations.innerText(), /resume.*alice\s+a trial.*pause.*alice\s+until 2027.*switch over/s);
      await operations.getByText("nothing was forgotten").waitFor();
      const download = page.waitForEvent("download");
      await page.getByRole("button", { name: "Save as JSON" }).click();
      const saved = JSON.parse((await (await (await download).createReadStream()).toArray()).join(""));
      assert.deepEqual([saved.operations[0].by, saved.operations[0].reason], ["alice", "a trial"]);
      await close(page);
    },
  ],
];
