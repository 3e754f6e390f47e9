package agreement

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/fs/ioc"
)

const (
	slotQueueName = ".queue"
	noFile        = "no file"
)

// runInspector is a driver without actors. It reports what a host's daemon says about each file,
// because the packages have no call that counts the waiters for a directory or a slot.
func runInspector([]string) int {
	var opened step
	return serveSteps(func(s step) reportedFacts {
		facts := reportedFacts{}
		switch s.Op {
		case "open":
			opened = s
		case "report":
			for _, name := range s.Keys {
				facts[name] = inspectFile(pathOf(name, opened.Directory, opened.LocksParent))
			}
		}
		return facts
	})
}

// pathOf returns the place of one of the model's files, given a scenario's directory.
func pathOf(name, directory string, locksParent bool) string {
	switch {
	case name == directoryName && locksParent:
		return directory + "/.lock"
	case name == directoryName:
		return directory + "/keys/.lock"
	case name == slotQueueName || slices.Contains(slotNumbers(), name):
		return directory + "-slots/" + name
	default:
		return directory + "/keys/" + fileNameOf(name)
	}
}

func inspectFile(path string) string {
	status, err := os.ReadFile(path + "@nl,status")
	if errors.Is(err, fs.ErrNotExist) {
		return noFile
	}
	if err != nil {
		return err.Error()
	}
	line, _, _ := strings.Cut(string(status), "\n")
	holders := must(strconv.Atoi(ioc.Field(line, "holders")))
	waiters := must(strconv.Atoi(ioc.Field(line, "waiters")))
	return describeFile(holders, waiters, ioc.Field(line, "valid") == "1")
}

func describeFile(holders, waiters int, isValid bool) string {
	return fmt.Sprintf("holders=%d waiters=%d valid=%t", holders, waiters, isValid)
}
