// The cluster that `tests/with-kafka/page.rs` has started, and the steps that all scenarios share.

/**
 * @typedef {import("playwright-core").Page} Page
 * @typedef {[string, () => Promise<void>]} Scenario
 */

export const pages = (process.env.PAGES ?? "").split(",");
export const { TOKEN = "", DEVICE = "" } = process.env;

/** @param {Page} page */
export const headline = (page) => page.getByRole("heading", { level: 1 });

/**
 * @param {number} node
 * @param {string} place
 */
export const address = (node, place = "") => `${pages[node]}/${place}`;

/**
 * @param {Page} page
 * @param {string} name
 */
export const showView = (page, name) => page.getByRole("navigation").getByRole("link", { name }).click();

/**
 * @param {Page} page
 * @param {string} token
 */
export async function signIn(page, token) {
  await page.locator("#read-token").fill(token);
  await page.getByRole("button", { name: "Show the status" }).click();
}

/**
 * Starts an operation as the CLI would.
 * @param {Page} page
 * @param {string} name
 * @param {object} data
 */
export async function operate(page, name, data) {
  const headers = { Authorization: `Bearer ${TOKEN}` };
  await page.request.post(address(0, `v1/${name}`), { headers, data, failOnStatusCode: true });
}
