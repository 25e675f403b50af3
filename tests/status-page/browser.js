// A real Chromium, and what every page in it must keep: no errors, no serious findings of axe.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";

/** Far more than anything here takes, for a machine that is busy with other things. */
const WITHIN_MS = 90_000;
/** Chromium's own calls home, which fail on machines without an internet. */
const QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run"];
/** An emulated GPU costs more than drawing without one. */
const NO_GPU = ["--disable-gpu", "--disable-software-rasterizer"];
const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

export const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? "chromium",
  args: [...QUIET, ...NO_GPU],
});

/** What the browser notes of answers that the page expects: a wrong token, a refusal, no leader just now. */
const ANSWERS = /status of (401|409|503)/;

/** @typedef {import("playwright-core").Page} Page */

/** @type {WeakMap<Page, string[]>} */
const errors = new WeakMap();

/**
 * A window of its own, with nothing remembered.
 * @param {import("playwright-core").BrowserContextOptions} [options]
 */
export async function open(options) {
  const context = await browser.newContext({
    viewport: { width: 1280, height: 900 },
    reducedMotion: "reduce",
    ...options,
  });
  const page = await context.newPage();
  page.setDefaultTimeout(WITHIN_MS);
  /** @type {string[]} */
  const seen = [];
  errors.set(page, seen);
  page.on("console", (message) => {
    if (message.type() === "error" && !ANSWERS.test(message.text()))
      seen.push(`${message.text()} at ${message.location().url}`);
  });
  page.on("pageerror", (error) => seen.push(error.stack ?? error.message));
  return page;
}

/**
 * Closes the page, which must have had no errors but those that are expected.
 * @param {Page} page
 * @param {RegExp} [expected]
 */
export async function close(page, expected) {
  await page.context().close();
  assert.deepEqual(
    errors.get(page)?.filter((error) => !expected?.test(error)),
    [],
  );
}

/**
 * Judges the page in light, and what the dark changes.
 * @param {Page} page
 * @param {string} what
 */
export async function accessible(page, what) {
  // By the driver, past the policy that keeps the page from running foreign scripts.
  await page.evaluate(AXE);
  for (const [colorScheme, runOnly] of /** @type {const} */ ([
    ["light", ["wcag2a", "wcag2aa", "wcag21aa", "wcag22aa", "best-practice"]],
    ["dark", ["color-contrast", "link-in-text-block"]],
  ])) {
    await page.emulateMedia({ colorScheme });
    const options = { runOnly, resultTypes: ["violations"] };
    const found = await page.evaluate((options) => /** @type {any} */ (window).axe.run(options), options);
    const serious = found.violations.filter((/** @type {any} */ one) => ["serious", "critical"].includes(one.impact));
    const told = serious.flatMap((/** @type {any} */ one) =>
      one.nodes.map((/** @type {any} */ node) => `${one.id} at ${node.target}: ${node.failureSummary}`),
    );
    assert.deepEqual(told, [], `${what}, ${colorScheme}`);
  }
  await page.emulateMedia({ colorScheme: "light" });
}
