// Parses the daemon's texts, whose lines have the form `kind name=value name=value`.
"use strict";

const backslash = 0x5c;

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

/**
 * Returns one field of a line, or "". It is much faster than parseLines.
 * @param {string} line
 * @param {string} label the field's name between its separators, as in " tag="
 */
function fieldOf(line, label) {
	const start = line.indexOf(label);
	if (start < 0) return "";
	const end = line.indexOf(" ", start + label.length);
	return line.slice(start + label.length, end < 0 ? line.length : end);
}

/** Decodes a field of a text that was read as Latin-1. */
function unescapeField(field = "") {
	return unescapeBytes(field).toString();
}

/** Is like unescapeField, for a field that need not be text. */
function unescapeBytes(field = "") {
	const bytes = Buffer.from(field, "latin1");
	if (!field.includes("\\")) return bytes;

	// A regular expression would block the event loop for far longer on a large binary value.
	/** @param {number} index */
	const digitAt = (index) => field.charCodeAt(index) & 7;
	let size = 0;
	for (let index = 0; index < field.length; index++) {
		let byte = field.charCodeAt(index);
		if (byte === backslash) {
			byte = digitAt(index + 1) * 64 + digitAt(index + 2) * 8 + digitAt(index + 3);
			index += 3;
		}
		bytes[size] = byte;
		size++;
	}
	return bytes.subarray(0, size);
}

/** @param {Buffer} bytes */
function escapeField(bytes) {
	/** @param {string} byte */
	const toOctal = (byte) => `\\${byte.charCodeAt(0).toString(8).padStart(3, "0")}`;
	return bytes.toString("latin1").replace(/[ \n\\]/g, toOctal);
}

module.exports = { escapeField, fieldOf, parseLines, unescapeBytes, unescapeField };
