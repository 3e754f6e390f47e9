// Package javaunit runs the JUnit tests of fs/java without Maven. They need no mount, but are below
// tests/e2e because make test must not need Java.
package javaunit

import (
	"encoding/json"
	"encoding/xml"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/jvm"
)

const (
	top     = "../../.."
	javaDir = top + "/fs/java"

	// Debian's package junit5 has these.
	launcher = "/usr/share/java/junit-platform-console-standalone.jar"
	junitAPI = "/usr/share/java/junit-jupiter-api.jar:/usr/share/java/junit-platform-commons.jar:" +
		"/usr/share/java/opentest4j.jar:/usr/share/java/apiguardian-api.jar"
)

func TestJUnit(t *testing.T) {
	jdk := jvm.Need(t)
	if _, err := os.Stat(launcher); err != nil {
		t.Skip("needs Debian's package junit5")
	}
	classes := t.TempDir()
	run := func(tool string, args ...string) {
		t.Helper()
		cmd := exec.Command(jdk.Tool(tool), args...)
		cmd.Dir = javaDir // as under Maven
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", tool, err, out)
		}
		t.Logf("%s", out)
	}

	// The manifests of Debian's jars name optional jars, about which the check "path" warns.
	flags := []string{"--release", "17", "-encoding", "UTF-8", "-Xlint:all,-path", "-Werror", "-cp", junitAPI, "-d", classes}
	run("javac", slices.Concat(flags, listSources(t))...)
	run("java", "-jar", launcher, "--class-path", classes, "--scan-class-path", "--include-engine", "junit-jupiter",
		"--fail-if-no-tests", "--disable-banner", "--disable-ansi-colors")
}

// The test of the other packages compares their version with the program's.
func TestPackageHasTheVersionAndLicenseOfTheOthers(t *testing.T) {
	var node struct{ Version string }
	fixture.Must(t, json.Unmarshal([]byte(readFile(t, top+"/fs/node/package.json")), &node))
	var pom struct {
		Version string `xml:"version"`
	}
	fixture.Must(t, xml.Unmarshal([]byte(readFile(t, javaDir+"/pom.xml")), &pom))

	if pom.Version != node.Version {
		t.Errorf("fs/java/pom.xml has version %q, want %q", pom.Version, node.Version)
	}
	if !strings.Contains(readFile(t, javaDir+"/README.md"), "<version>"+node.Version+"</version>") {
		t.Errorf("the dependency in fs/java/README.md does not have version %q", node.Version)
	}
	if readFile(t, javaDir+"/LICENSE") != readFile(t, top+"/LICENSE") {
		t.Error("fs/java/LICENSE differs from the project's")
	}
}

// listSources returns paths below fs/java. It leaves out the module, which cannot read JUnit.
func listSources(t *testing.T) (sources []string) {
	t.Helper()
	fixture.Must(t, fs.WalkDir(os.DirFS(javaDir), "src", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".java" && filepath.Base(path) != "module-info.java" {
			sources = append(sources, path)
		}
		return err
	}))
	return sources
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	fixture.Must(t, err)
	return string(text)
}
