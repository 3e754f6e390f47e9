package cluster

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// runProgram runs the lockfs program, which must exit with 0.
func runProgram(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(harness.Binary(), args...).CombinedOutput(); err != nil {
		t.Fatalf("lockfs %v: %v\n%s", args, err, out)
	}
}

// certify issues a host certificate from the CA in dir, and returns the daemon flags that use it.
func certify(t *testing.T, dir, name, address string) []string {
	t.Helper()
	host, _, _ := strings.Cut(address, ":")
	ca := filepath.Join(dir, "ca.pem")
	runProgram(t, "cert", "host", name, "--address", host, "--dir", dir, "--ca", ca, "--ca-key", filepath.Join(dir, "ca-key.pem"))
	return []string{"--tls-ca", ca, "--tls-cert", filepath.Join(dir, name+".pem"), "--tls-key", filepath.Join(dir, name+"-key.pem")}
}

// TestSecuredClusterRefusesStrangers secures a cluster with certificates from `lockfs cert` and a
// gossip key from `lockfs keygen`. A host whose certificate or key is missing or belongs to another
// cluster cannot join, and its log says why.
func TestSecuredClusterRefusesStrangers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	var c *harness.Cluster
	runProgram(t, "cert", "ca", "--dir", dir)
	runProgram(t, "keygen", file("gossip.key"))
	runProgram(t, "cert", "ca", "--dir", t.TempDir())
	other := t.TempDir() // another authority
	runProgram(t, "cert", "ca", "--dir", other)
	runProgram(t, "keygen", filepath.Join(other, "gossip.key"))
	key := []string{"--gossip-key-file", file("gossip.key")}

	c = harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 3, TTL: ttl, Network: true, HasOwnCredentials: true, Args: func(host int, address string) []string {
		if host == 2 {
			return nil // this host gets different flags at each start
		}
		return append(certify(t, dir, harness.HostName(host), address), key...)
	}})
	a, b, d := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	address := c.Network.Address(2)

	if r := d.MustRefuse(); r.Code != 64 || !strings.Contains(r.Out, "--insecure") {
		t.Errorf("a host without certificates starts on an address that is not loopback: %+v", r)
	}
	a.Start()
	b.Start()
	x, y := actor.Start(t, a.LockMount), actor.Start(t, b.LockMount)
	x.MustReturn("ok", "open f rdwr,creat a", "write f one", "close f")
	y.MustReturn(`"one"`, "open f rdwr,creat a", "pread f 0 10")
	waitForRoles(t, a, 2, 0)

	complete := append(certify(t, dir, "c", address), key...)
	foreign := certify(t, other, "c", address)
	for _, s := range []struct {
		name  string
		args  []string
		words []string // the log must contain one of these
	}{
		{"no certificate", append([]string{"--insecure"}, key...), []string{"TLS", "tls", "certificate"}},
		{"another authority", append(foreign, key...), []string{"certificate"}},
		{"no gossip key", append([]string{"--insecure"}, complete[:6]...), []string{"gossip"}},
		{"another gossip key", append(complete[:6:6], "--gossip-key-file", filepath.Join(other, "gossip.key")), []string{"gossip"}},
	} {
		t.Run(s.name, func(t *testing.T) {
			before := len(d.Log())
			d.Launch(s.args...)
			harness.WaitUntil(t, limit, "the log says why the host cannot join", func() (string, bool) {
				log := d.Log()[before:]
				for line := range strings.Lines(log) {
					for _, word := range s.words {
						if strings.Contains(line, word) && (strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR")) && !strings.Contains(line, "--insecure") {
							return log, true
						}
					}
				}
				return log, false
			})
			if d.IsReady() {
				t.Error("the host has joined")
			}
			d.Kill()
			if n := countRoles(t, a); n["leader"]+n["voter"]+n["nonvoter"] != 2 {
				t.Errorf("the cluster lists %v", n)
			}
		})
	}

	d.Start(complete...)
	waitForRoles(t, a, 3, 0)
	z := actor.Start(t, d.LockMount)
	z.MustReturn(`"one"`, "open f rdonly a", "pread f 0 10")
}
