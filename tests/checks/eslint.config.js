import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { languageOptions: { globals: globals.browser } },
  // The page's tests run in Node.js, and send functions to the browser.
  { ignores: ["src/**"], languageOptions: { globals: globals.node } },
];
