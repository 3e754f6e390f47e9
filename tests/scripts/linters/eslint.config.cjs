const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
	js.configs.recommended,
	{ files: ["cmd/web/**"], languageOptions: { globals: globals.browser } },
	{ ignores: ["cmd/web/**"], languageOptions: { globals: globals.node } },
];
