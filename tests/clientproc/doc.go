// Package clientproc runs processes that work on a mount while a test does something else, such as
// killing their daemon. An actor waits for each call of the test; a client works on its own and
// prints a line for each step.
//
//	test: Start ──► client process: Run(step), Print ──► mount
//	  Lines, Wait ◄── one line a step; the last line is the reason for its end
//
// process.go is the test's side, program.go the side of the client process.
package clientproc
