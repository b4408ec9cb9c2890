// eslint's recommended rules. lint.py puts the packages on NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["agent/ui/**"], languageOptions: { globals: globals.browser } },
  { ignores: ["agent/ui/**"], languageOptions: { globals: globals.node } },
  // These scripts also have functions that the browser runs.
  { files: ["tests/system/dashboard/**"], languageOptions: { globals: globals.browser } },
];
