package cluster

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"hash/crc64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func restartWithAnotherState(t *testing.T, d *harness.Daemon) {
	stopWithSnapshot(t, d)
	flipSnapshotBit(t, d)
	d.Launch()
}

func writeUntilSnapshot(t *testing.T, d *harness.Daemon) {
	d.MustRunScript(t, "touch $M/job; while grep -qx snapshot=0 $M/.lockfs/status; do head -c 250000 /dev/zero >$M/filler; done")
}

func stopWithSnapshot(t *testing.T, d *harness.Daemon) {
	writeUntilSnapshot(t, d)
	d.Terminate()
	d.WaitExit(limit)
}

// flipSnapshotBit flips a bit in a stopped host's snapshot and corrects the checksums, as if the bit
// had flipped in memory. A second call undoes the first.
func flipSnapshotBit(t *testing.T, d *harness.Daemon) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	snapshots, err := filepath.Glob(d.Dir + "/data/snapshots/*")
	must(err)
	for _, dir := range snapshots {
		original, err := os.ReadFile(dir + "/state.bin")
		must(err)
		s, err := state.ReadSnapshot(bytes.NewReader(original))
		must(err)
		s.View().Lookup(state.Root, "job").Perm ^= 1
		var changed bytes.Buffer
		_, err = s.View().WriteTo(&changed)
		must(err)
		must(os.WriteFile(dir+"/state.bin", changed.Bytes(), 0o600))

		text, err := os.ReadFile(dir + "/meta.json")
		must(err)
		var meta map[string]any
		must(json.Unmarshal(text, &meta))
		meta["CRC"] = binary.BigEndian.AppendUint64(nil, crc64.Checksum(changed.Bytes(), crc64.MakeTable(crc64.ECMA)))
		text, err = json.Marshal(meta)
		must(err)
		must(os.WriteFile(dir+"/meta.json", text, 0o600))
	}
}

func TestHostWithAnotherStateExits(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	wrong := c.Hosts[2]
	restartWithAnotherState(t, wrong)
	if code := wrong.WaitExit(limit); code != 74 || !strings.Contains(wrong.Log(), "a majority of the voters have another state") {
		t.Errorf("the host exits with %d, want 74:\n%s", code, wrong.Log())
	}
	c.Hosts[0].MustRunScript(t, "$BIN run -w 60 $M/job true")
}

func TestHostThatStartsInQuarantineStopsCommandsThatSurviveOutages(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl, Args: func(int, string) []string { return []string{"--drain", "1s"} }})
	healthy, absent, wrong := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	job := wrong.Shell(t)
	job.MustRun("$BIN run --max-outage 1h $M/long -c 'touch $T/started; sleep 1000' & until [ -e $T/started ]; do sleep 0.02; done")
	stopWithSnapshot(t, wrong)
	flipSnapshotBit(t, wrong)
	// This write keeps the stopped host from being elected, because its log is shorter.
	healthy.MustRunScript(t, "$BIN run -w 60 $M/later true")
	absent.Kill()

	wrong.Launch()
	waitForLog(t, wrong, "its state differs from the leader's")
	job.MustExit(74, "wait $!")

	t.Log("the host mounts for good once its state agrees")
	wrong.Terminate()
	wrong.WaitExit(limit)
	flipSnapshotBit(t, wrong)
	wrong.Start()
	wrong.MustRunScript(t, "$BIN run -w 60 $M/job true")
}

func TestCommandsReportAQuarantine(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Network: true, TTL: ttl})
	quarantined, absent, wrong := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	writeUntilSnapshot(t, wrong)
	quarantined.MustRunScript(t, "$BIN run -w 60 $M/job true")

	// The host with the wrong state is elected, because the other one misses its last writes.
	c.Network.CutLink(0)
	wrong.MustRunScript(t, "$BIN run -w 60 $M/job true")
	stopWithSnapshot(t, wrong)
	flipSnapshotBit(t, wrong)
	absent.Kill()
	c.Network.RestoreLink(0)
	wrong.Launch()
	waitForLog(t, quarantined, "its state differs from the leader's")

	for _, command := range []string{"$BIN run -w 1 $M/job true", "$BIN reload --data-dir $T/data"} {
		// On a busy machine, lockfs run may give up on asking the daemon for the reason.
		harness.WaitUntil(t, limit, "an error about the quarantine from "+command, func() (string, bool) {
			r := quarantined.RunScript(t, command, limit)
			return r.Out, r.Code != 0 && strings.Contains(r.Out, "in quarantine")
		})
	}
}

// TestTwoHostsRecoverFromAQuarantine follows the manual.
func TestTwoHostsRecoverFromAQuarantine(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, TTL: ttl})
	restartWithAnotherState(t, c.Hosts[1])

	var follower int // either host may win the election
	harness.WaitUntil(t, limit, "a quarantine", func() (string, bool) {
		for follower = range c.Hosts {
			r := c.Hosts[follower].RunScript(t, "$BIN ready --data-dir $T/data", limit)
			if r.Code == 1 && strings.Contains(r.Out, "its state differs from the leader's") {
				return "", true
			}
		}
		return "", false
	})
	quarantined, leader := c.Hosts[follower], c.Hosts[1-follower]
	leader.MustRunScript(t, "until $BIN ready --data-dir $T/data; do sleep 0.1; done")

	t.Log("the leader may not leave, and both states can be saved")
	harness.WaitUntil(t, limit, "the leader knows of the mismatch", func() (string, bool) { return "", leader.Status()["differs-from"] != "" })
	// On a busy machine, the command may first be refused for lack of a majority.
	harness.WaitUntil(t, limit, "the refusal", func() (string, bool) {
		r := leader.RunScript(t, "$BIN leave --mount $M", limit)
		return r.Out, r.Code != 0 && strings.Contains(r.Out, "no other voter shares this host's state")
	})
	for _, d := range c.Hosts {
		d.MustRunScript(t, "until $BIN snapshot save $T/own.snap --data-dir $T/data; do sleep 1; done")
		d.MustRunScript(t, "$BIN snapshot restore $T/own.snap --data-dir $T/trial")
	}

	leader.MustRunScript(t, "$BIN leave --force --mount $M "+harness.HostName(follower))
	quarantined.WaitExit(limit)

	address, _, _ := strings.Cut(leader.Status()["address"], ":")
	quarantined.Start("--reset", "--join", address)
	quarantined.MustRunScript(t, "test -e $M/job && $BIN run -w 60 $M/job true")
}
