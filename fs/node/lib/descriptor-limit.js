// Keeps a crowd of requests from using up the process's descriptors.
"use strict";

const fs = require("node:fs");

const fewDescriptors = 16; // fit under any limit
const maxDescriptors = 512;
const descriptorShare = 1 / 8; // The application needs the rest.

/** @type {number | undefined} */
let descriptorLimit;

/** @param {number} count how many descriptors the crowd has already */
function hasSpareDescriptor(count) {
	if (count < fewDescriptors) return true;
	descriptorLimit ??= readDescriptorLimit();
	return count < Math.min(maxDescriptors, descriptorLimit * descriptorShare);
}

function readDescriptorLimit() {
	const usualLimit = 1024;
	try {
		const limits = fs.readFileSync("/proc/self/limits", "utf8");
		return Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? usualLimit);
	} catch {
		return usualLimit;
	}
}

module.exports = { hasSpareDescriptor };
