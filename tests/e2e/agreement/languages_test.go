package agreement

// This file says how each language's driver is started, and which steps it has a call for.

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/jvm"
)

const (
	python        = "python" // with asyncio
	pythonThreads = "python-threads"
	node          = "node"
	golang        = "go"
	java          = "java"
	inspector     = "inspector"
)

var driverCommands = map[string][]string{
	python:        {"python3", "-B", "python/asyncio_driver.py"},
	pythonThreads: {"python3", "-B", "python/threads_driver.py"},
	node:          {"node", "node/driver.mjs"},
	golang:        {os.Args[0], "client", golang},
	inspector:     {os.Args[0], "client", inspector},
}

// findDriver returns the command of a language's driver. It skips the test if the runtime is missing.
func findDriver(t *testing.T, language string) []string {
	t.Helper()
	if language == java {
		return jvm.Compile(t, "java").Command("Driver")
	}
	command := driverCommands[language]
	fixture.NeedPrograms(t, command[0])
	return command
}

var javaOps = strings.Fields("lock lead resign set renew leave fail cancel revoke")

func offersOp(language, op string) bool {
	if op == "abort" {
		return language == node
	}
	return language != java || slices.Contains(javaOps, op)
}

// fitToLanguage returns a step without the options that a language lacks.
func fitToLanguage(language string, s step) step {
	if language != node && language != java {
		s.Closes = false
	}
	if language != golang {
		s.OmitsContext = false
	}
	switch {
	case language == java:
		s.Detect = false
		s.Through = 0
		if s.mode().Writes() && s.Mode != "" {
			s.Mode = "ex"
		} else if s.Mode != "" {
			s.Mode = "pr"
		}
	case language == golang && s.Op == "lead":
		s.Detect = false
		s.Invalidate = false
		s.KeepValid = false
	case language == pythonThreads && s.Op == "convert":
		s.CancelAfter = 0 // convert has no `stop`
	}
	return s
}

func offersStep(language string, s step) bool {
	return offersOp(language, s.Op) && reflect.DeepEqual(fitToLanguage(language, s), s)
}
