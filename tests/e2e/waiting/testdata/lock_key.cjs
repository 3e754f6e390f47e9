// lock_key.cjs [-n | -w DURATION] PATH is the "key" form of goProgram in main_test.go.
const { execSync } = require("node:child_process");
const { basename, dirname } = require("node:path");

const { Locks } = require("../../../../fs/node");

const timeouts = { "": Infinity, "-w 10m": 600_000, "-w 300ms": 300, "-n": 0 };
const exitCodes = {
  BusyError: 1,
  LockTimeoutError: 1,
  DisconnectedError: 69,
  NotMountedError: 69,
};

const flags = process.argv.slice(2);
const path = flags.pop();
const locks = new Locks(dirname(path), { keepValues: true });
execSync(process.env.GATE);
locks
  .using(basename(path), { timeout: timeouts[flags.join(" ")] }, () => {})
  .catch((error) => {
    console.log(error);
    process.exitCode = exitCodes[error.name] ?? 70;
  });
