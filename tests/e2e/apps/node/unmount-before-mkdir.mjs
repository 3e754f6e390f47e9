// Unmounts the directory in its argument just before the package creates a directory in it.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";

import { Locks, NotMountedError } from "../../../../fs/node/lockfs.js";

const mountPoint = process.argv[2];
const realMkdir = fs.mkdirSync;

fs.mkdirSync = (path) => {
	execFileSync("umount", ["--lazy", mountPoint]);
	return realMkdir(path);
};
assert.throws(() => new Locks(`${mountPoint}/orders`), NotMountedError);
