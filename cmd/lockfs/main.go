// Command lockfs is the single binary that contains both the daemon and all client commands. See
// package cli for the list of commands.
package main

import (
	"os"

	"github.com/lockfs/lockfs/cmd/cli"
)

func main() { os.Exit(cli.Main()) }
