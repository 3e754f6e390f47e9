// Command lockfs is the daemon of the lock file system and all its commands. Package cli has the
// list of commands.
package main

import (
	"os"

	"github.com/lockfs/lockfs/cmd/cli"
)

func main() { os.Exit(cli.Main()) }
