package client_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func countDirectoryStreams(t *testing.T, dir string) (count int) {
	t.Helper()
	links, err := filepath.Glob("/proc/self/fd/*")
	must(t, err, nil)
	for _, link := range links {
		if target, _ := os.Readlink(link); target == dir+"/.lock@events" {
			count++
		}
	}
	return count
}

func TestMissingKeysShareAStreamAndWakeOnlyForTheirOwnEvents(t *testing.T) {
	dir, err := os.MkdirTemp(lockView, "test")
	must(t, err, nil)
	defer os.RemoveAll(dir)
	fixture.NoLeaks(t)
	subscribe := func(name string) (<-chan struct{}, func()) {
		wake, unsubscribe, err := client.SubscribeToMissingKey(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return wake, unsubscribe
	}

	_, endFirst := subscribe("first")
	created, endCreated := subscribe("created")
	defer endCreated()
	moved, endMoved := subscribe("moved")
	defer endMoved()
	bystander, endBystander := subscribe("bystander")
	defer endBystander()
	endFirst() // the others keep the stream that it has opened
	if count := countDirectoryStreams(t, dir); count != 1 {
		t.Errorf("the missing keys have %d streams, want 1", count)
	}

	must(t, os.WriteFile(dir+"/other", []byte("x"), 0o600), nil)
	must(t, os.Rename(dir+"/other", dir+"/moved"), nil)
	<-moved
	must(t, os.WriteFile(dir+"/created", []byte("x"), 0o600), nil)
	<-created
	if len(bystander) != 0 {
		t.Error("the events of other keys have woken the follower of a missing key")
	}

	must(t, os.RemoveAll(dir), nil)
	<-bystander
}
