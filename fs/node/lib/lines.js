// Parses the daemon's texts, whose lines have the form `kind name=value name=value`.
"use strict";

/** @param {string} text */
function parseLines(text) {
	const lines = [];
	for (const line of text.split("\n")) {
		if (line === "") continue;
		const words = line.split(" ");
		/** @type {Record<string, string>} */
		const fields = {};
		for (const word of words) {
			const end = word.indexOf("=");
			if (end > 0) fields[word.slice(0, end)] = word.slice(end + 1);
		}
		lines.push({ kind: words[0] ?? "", fields });
	}
	return lines;
}

/** Decodes a field of a text that was read as Latin-1. */
function unescapeField(field = "") {
	return unescapeBytes(field).toString();
}

/** Is like unescapeField, for a field that need not be text. */
function unescapeBytes(field = "") {
	const bytes = field.replace(/\\([0-7]{3})/g, (_, code) => String.fromCharCode(parseInt(code, 8)));
	return Buffer.from(bytes, "latin1");
}

/** @param {Buffer} bytes */
function escapeField(bytes) {
	/** @param {string} byte */
	const toOctal = (byte) => `\\${byte.charCodeAt(0).toString(8).padStart(3, "0")}`;
	return bytes.toString("latin1").replace(/[ \n\\]/g, toOctal);
}

module.exports = { escapeField, parseLines, unescapeBytes, unescapeField };
