// Prints the number of a directory's members after each change.
"use strict";

const { Locks } = require("../../../../fs/node/lockfs.js");

/** @param {string} directory */
async function follow(directory) {
  for await (const members of new Locks(directory, { lazy: true }).observeAll()) {
    if (members !== null) console.log(members.size);
  }
}

follow(process.argv[2]);
