// Package clientproc runs client processes that keep using a mount while the test does something
// else, such as killing their daemon. Unlike an actor (see package actor), which waits for each
// call from the test, a client runs independently and prints one line per step.
//
//	test: Start ──► client process: Run(step), Print ──► mount
//	  Lines, Wait ◄── one line per step; the last line says why the client exited
//
// process.go runs in the test, and program.go in the client process.
package clientproc
