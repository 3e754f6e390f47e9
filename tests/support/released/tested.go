package released

import (
	"log"
	"os"
	"slices"
	"strings"
)

// Tested lists the releases whose programs, manuals and examples the tests run, oldest first. By
// default it contains only the latest release, because compiling and running older ones takes
// minutes. The oldreleases build tag adds them. Tests of stored data always cover every release in
// [All].
var Tested = []Version{Last}

// Select returns those of the versions that LOCKFS_TEST_RELEASES names, as in "0.9 0.10", or all of
// them if it is empty.
func Select(versions []Version) []Version {
	names := strings.Fields(os.Getenv("LOCKFS_TEST_RELEASES"))
	if len(names) == 0 {
		return versions
	}
	for _, name := range names {
		if !slices.ContainsFunc(All, func(v Version) bool { return v.Name == name }) {
			log.Fatalf("there is no release %q to test; name releases from %s to %s, separated by spaces", name, All[0].Name, Last.Name)
		}
	}
	return slices.DeleteFunc(slices.Clone(versions), func(v Version) bool { return !slices.Contains(names, v.Name) })
}
