package agreement

// This file says which steps each language has a call for.

import (
	"os"
	"reflect"
	"slices"
	"strings"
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

var javaOps = strings.Fields("lock lead resign set renew leave fail cancel revoke")

func offersOp(language, op string) bool { return language != java || slices.Contains(javaOps, op) }

// fitToLanguage returns a step without the options that a language lacks.
func fitToLanguage(language string, s step) step {
	switch {
	case language == java:
		s.Detect = false
		s.Invalidate = false
		s.Through = 0
		if s.mode().Writes() && s.Mode != "" {
			s.Mode = "ex"
		} else if s.Mode != "" {
			s.Mode = "pr"
		}
	case language == golang && s.Op == "lead":
		s.Detect = false
		s.Invalidate = false
	case language == pythonThreads && s.Op == "convert":
		s.CancelAfter = 0 // convert has no `stop`
	}
	return s
}

func offersStep(language string, s step) bool {
	return offersOp(language, s.Op) && reflect.DeepEqual(fitToLanguage(language, s), s)
}
