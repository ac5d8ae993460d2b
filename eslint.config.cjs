// The linter for JavaScript code. `.ci/run` checks every JavaScript file except those below, which are older than this
// rule. It sets NODE_PATH, so that these two packages are found.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  {
    ignores: [
      "target/",
      "cli/proxy/src/preloaded/node.cjs",
      "testing/third-party/logins/platform.mjs",
      "testing/third-party/node.mjs",
      "testing/third-party/rotation/worker.mjs",
    ],
  },
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
];
