// The linter for JavaScript and TypeScript. `.ci/run` checks every such file except those below, which are older than this
// rule. It sets NODE_PATH, so that these packages are found.
const js = require("@eslint/js");
const globals = require("globals");
const typescript = require("typescript-eslint");

module.exports = [
  {
    ignores: [
      "target/",
      "client/nodejs/dist/",
      "cli/proxy/src/preloaded/node.cjs",
      "testing/third-party/logins/platform.mjs",
      "testing/third-party/node.mjs",
      "testing/third-party/rotation/worker.mjs",
    ],
  },
  js.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ["**/*.cts"] })),
  { languageOptions: { globals: globals.node } },
  { files: ["cli/console/assets/*.js", "testing/third-party/console/*.cjs"], languageOptions: { globals: globals.browser } },
];
