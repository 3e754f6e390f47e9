package recipes

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

const (
	nginxRecipe   = "examples/nginx/"
	replicaUnit   = nginxRecipe + "web-replica.service"
	upstreamsUnit = nginxRecipe + "web-upstreams.service"
)

func TestManualShowsTheFilesOfTheNginxRecipe(t *testing.T) {
	mustContain(t, readFile(t, discoveryPage),
		readFile(t, nginxRecipe+"write-upstreams"), readFile(t, nginxRecipe+"web.conf"), unitCommand(t, upstreamsUnit))
}

func TestNginxUnitsAreIndependentOfTheDaemon(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "systemd-analyze")
	for _, unit := range []string{replicaUnit, upstreamsUnit} {
		text := readFile(t, unit)
		for line := range strings.Lines(text) {
			setting, value, _ := strings.Cut(line, "=")
			mayNameLockfs := strings.HasPrefix(line, "#") || setting == "Description" || setting == "Documentation" || setting == "ExecStart"
			if !mayNameLockfs && strings.Contains(value, "lock") {
				t.Errorf("%s depends on lockfs: %s", unit, line)
			}
		}
		mustContain(t, text, "\nKillMode=mixed\n", "\nRestart=always\n", "\nStartLimitIntervalSec=0\n")

		installed := filepath.Join(t.TempDir(), filepath.Base(unit))
		fixture.Must(t, os.WriteFile(installed, []byte(strings.Replace(text, "ExecStart=lockfs", "ExecStart="+harness.Binary(), 1)), 0o644))
		out, err := exec.Command("systemd-analyze", "verify", "--man=no", installed).CombinedOutput()
		if err != nil || strings.Contains(string(out), filepath.Base(unit)) {
			t.Errorf("systemd-analyze verify %s: %v\n%s", unit, err, out)
		}
	}
}

// A webSite is the recipe on three hosts. Each has a replica, and the first also has nginx. Only the
// daemons are in the hosts' network namespaces, so a partitioned replica can still serve.
type webSite struct {
	t       *testing.T
	cluster *harness.Cluster
	hosts   []*terminal
	network string // the first three bytes of its loopback addresses
	list    string // the file with the proxy's servers
}

const sessionTTL = 10 * time.Second

func startWebSite(t *testing.T, startProxy func(s *webSite, work string)) *webSite {
	fixture.NeedPrograms(t, "nginx", "curl")
	s := &webSite{
		t:       t,
		cluster: harness.StartCluster(t, harness.ClusterOptions{Network: true, TTL: sessionTTL}),
		network: fmt.Sprintf("127.%d.%d", 64+rand.IntN(128), rand.IntN(256)),
	}
	work := newWorkDirectory(t)
	for _, d := range s.cluster.Hosts {
		term := openTerminal(t, d, work)
		term.run("export no_proxy='*'")
		s.hosts = append(s.hosts, term)
	}
	nginx, err := exec.LookPath("nginx")
	fixture.Must(t, err)
	s.hosts[0].install("nginx", "#!/bin/sh\nexec "+nginx+` -p $PWD -e stderr -c proxy.conf "$@"`)
	startProxy(s, work)

	s.hosts[0].run(codeBlock(t, nginxRecipe+"README.md", "install -d"))
	s.hosts[0].install("server", "#!/bin/sh\nexec nginx -c $PWD/$ADDRESS.conf -g 'master_process off;'")
	for host := range s.hosts {
		s.startReplica(host)
	}
	s.awaitServers(0, 1, 2)
	s.hosts[0].await("! kill -0 $first_worker")
	return s
}

// recordFirstWorker remembers the worker with which a proxy has started, whose list is empty. After
// a reload, it accepts requests next to its successor for a moment (100 ms in nginx), and fails them.
func (s *webSite) recordFirstWorker(pidFile string) {
	s.hosts[0].await(fmt.Sprintf("test -s %[1]s && first_worker=$(pgrep -P $(cat %[1]s))", pidFile))
}

// configure writes the configuration of an nginx that keeps its files in the working directory.
func (s *webSite) configure(name, http string) {
	text := "daemon off; pid " + name + ".pid; events {} http { access_log off;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		text += kind + "_temp_path " + name + ".temp;\n"
	}
	s.hosts[0].install(name+".conf", text+http+"}")
}

func (s *webSite) startNginx(work string) {
	term := s.hosts[0]
	s.list = "web.servers"
	here := strings.NewReplacer("/etc/nginx", work, "/run/nginx.pid", "proxy.pid", "listen ", "listen "+s.network+".9:")
	s.configure("proxy", here.Replace(codeBlock(s.t, discoveryPage, "# /etc/nginx/conf.d/web.conf")))
	term.install("write-upstreams", here.Replace(codeBlock(s.t, discoveryPage, "#!/bin/sh")))
	term.start("nginx", "exec nginx")
	s.recordFirstWorker("proxy.pid")
	term.start("upstreams", "exec "+codeBlock(s.t, discoveryPage, "lockfs watch --members"))
}

func (s *webSite) address(host int) string { return fmt.Sprintf("%s.%d:8080", s.network, host+1) }

// startReplica starts a web server that answers with its address. It is sick while the file
// ADDRESS.sick exists.
func (s *webSite) startReplica(host int) {
	term, address := s.hosts[host], s.address(host)
	s.configure(address, fmt.Sprintf("server { listen %[1]s; if (-f %[2]s/%[1]s.sick) { return 503; } return 200 %[1]s; }", address, term.work))
	user := excerpt(s.t, replicaUnit, `^User=(.+)$`)
	command := strings.ReplaceAll(unitCommand(s.t, replicaUnit), "%H", harness.HostName(host))
	term.run("sync /locks")
	term.start(replicaName(host), fmt.Sprintf("export ADDRESS=%s; exec setpriv --reuid %[2]s --regid %[2]s --clear-groups %s", address, user, command))
}

func replicaName(host int) string { return "replica_" + harness.HostName(host) }

// awaitListed waits until nginx's file has exactly the replicas of these hosts.
func (s *webSite) awaitListed(hosts ...int) {
	s.t.Helper()
	var addresses []string
	for _, host := range hosts {
		addresses = append(addresses, s.address(host))
	}
	s.hosts[0].await(`test "$(grep -o '[0-9.]*:8080' ` + s.list + ` | uniq | xargs)" = '` + strings.Join(addresses, " ") + `'`)
}

// awaitServers is like awaitListed, but also waits until nginx has used each of them.
func (s *webSite) awaitServers(hosts ...int) {
	s.t.Helper()
	s.awaitListed(hosts...)
	for _, host := range hosts {
		harness.WaitUntil(s.t, time.Minute, "nginx uses "+s.address(host), func() (string, bool) {
			body, err := s.request(http.MethodGet)
			return fmt.Sprint(body, err), body == s.address(host)
		})
	}
}

// awaitMember waits until a host's replica is registered, as that host sees it.
func (s *webSite) awaitMember(host int) {
	s.t.Helper()
	s.hosts[host].await("grep -q 'name=" + harness.HostName(host) + " .* token=[0-9]* data=' /locks/web/.lock@nl,values")
}

var webClient = http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}

func (s *webSite) request(method string) (body string, err error) {
	request, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.network+".9:8000/", nil)
	if err != nil {
		return "", err
	}
	response, err := webClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %s", response.Status)
	}
	return string(data), err
}

// mustServeDuring sends steady requests while the fault runs, and checks that none fails.
func (s *webSite) mustServeDuring(name string, fault func()) {
	s.t.Helper()
	ctx, stop := context.WithCancel(s.t.Context())
	defer stop()
	var sending sync.WaitGroup
	var count int
	var failures []error
	sending.Go(func() {
		for ticks := time.Tick(10 * time.Millisecond); count == 0 || ctx.Err() == nil; <-ticks {
			count++
			method := []string{http.MethodGet, http.MethodPost}[count%2]
			if _, err := s.request(method); err != nil {
				failures = append(failures, err)
			}
		}
	})
	fault()
	stop()
	sending.Wait()

	s.t.Logf("%s: %d of %d requests failed", name, len(failures), count)
	if len(failures) > 0 {
		s.t.Errorf("%s: the first failure is: %v\n%s", name, failures[0], s.hosts[0].run("tail -v ./*.out"))
	}
}

// loseQuorum isolates every host until all locks are lost, and in a long run for 20 seconds.
func (s *webSite) loseQuorum() {
	end := time.Now().Add(20 * time.Second)
	s.cluster.Network.CutLink(1)
	s.cluster.Network.CutLink(2)
	for _, term := range s.hosts {
		term.await("grep -qx state=lost $M/.lockfs/status")
	}
	s.hosts[0].awaitOutput("upstreams", "; waiting")
	if !effort.IsShort() {
		time.Sleep(time.Until(end))
	}
	s.cluster.Network.RestoreLink(1)
	s.cluster.Network.RestoreLink(2)
	s.hosts[0].awaitOutput("upstreams", "in contact with the cluster")
	for host := range s.hosts {
		s.awaitMember(host)
	}
}

func TestNginxFailsNoRequest(t *testing.T) {
	t.Parallel()
	s := startWebSite(t, (*webSite).startNginx)
	s.mustServeDuring("a lost quorum", func() {
		s.loseQuorum()
		s.awaitServers(0, 1, 2)
	})
	s.mustServeDuring("a restart of each daemon", func() {
		for host, d := range s.cluster.Hosts {
			d.Terminate()
			d.WaitExit(time.Minute)
			d.Start()
			s.cluster.WaitForMembers()
			s.awaitMember(host)
			s.awaitServers(0, 1, 2)
		}
	})
	s.mustServeDuring("a reload of each daemon", func() {
		for _, d := range s.cluster.Hosts {
			d.TakeOver()
		}
		s.awaitServers(0, 1, 2)
	})
	s.mustServeThroughChanges("write-upstreams")

	t.Log("nginx rolls a reload back")
	s.mustApplyAfterAFailedReload("nginx has not loaded", "cp proxy.conf good.conf; sed -i 's/listen /listen "+s.address(0)+"; &/' proxy.conf", "cp good.conf proxy.conf")
	s.mustSpareAStranger("write-upstreams", "proxy.pid")
}

// mustSpareAStranger runs the proxy's script while the PID file names another program with a child.
func (s *webSite) mustSpareAStranger(script, pidFile string) {
	term := s.hosts[0]
	term.install("stale", `#!/bin/sh -e
		env --default-signal sh -c 'sleep 1000 & touch has-child; wait' &
		until [ -e has-child ]; do sleep 0.05; done
		echo $! >`+pidFile+`
		echo x 10.0.0.1:80 | `+script+`
		kill -KILL $!; wait $! || echo "exit code $?"`)
	term.run("kill ${pid[upstreams]}")
	term.awaitExit("upstreams", 0)
	mustContain(s.t, term.run(inNamespace+"stale 2>&1"), "exit code 137")
	term.run("grep -q 10.0.0.1:80 " + s.list)
}

// mustServeThroughChanges stops daemons and a replica, and feeds bad lists to the proxy's script.
func (s *webSite) mustServeThroughChanges(script string) {
	s.mustServeDuring("clean stops of two daemons", func() {
		for _, d := range s.cluster.Hosts[1:] {
			d.Terminate()
			d.WaitExit(time.Minute)
		}
		s.hosts[0].await("grep -qx state=lost $M/.lockfs/status")
		s.awaitServers(0, 1, 2)
		for _, d := range s.cluster.Hosts[1:] {
			d.Start()
		}
		s.cluster.WaitForMembers()
		for host := range s.hosts {
			s.awaitMember(host)
		}
		s.awaitServers(0, 1, 2)
	})
	s.mustServeDuring("a commit above the replicas, and one's orderly stop", func() {
		s.hosts[0].run("lockfs commit /locks color=red")
		s.hosts[1].run("kill ${pid[" + replicaName(1) + "]}")
		s.hosts[1].awaitExit(replicaName(1), 0)
		s.awaitServers(0, 2)
		s.startReplica(1)
		s.awaitServers(0, 1, 2)
	})
	s.mustServeDuring("members with bad addresses, and then an empty list", func() {
		for _, value := range []string{
			"10.0.0.256:80", "10.0.0.1:65536", "10.0.0.1:80 down", "10.0.0.1:0", "010.0.0.1:80", "0.0.0.0:80", "255.255.255.255:80",
		} {
			mustContain(s.t, s.hosts[0].run("echo x "+value+" | "+script+" 2>&1"), "skipping x "+value+": ")
		}
		s.hosts[0].run(script + " </dev/null")
		s.awaitServers(0, 1, 2)
	})
}

// mustApplyAfterAFailedReload adds a replica while the proxy cannot be reloaded.
func (s *webSite) mustApplyAfterAFailedReload(message, cause, fix string) {
	s.hosts[1].run("kill ${pid[" + replicaName(1) + "]}")
	s.hosts[1].awaitExit(replicaName(1), 0)
	s.awaitServers(0, 2)
	s.hosts[0].run(cause)
	s.startReplica(1)
	s.hosts[0].awaitOutput("upstreams", message)
	s.hosts[0].run(fix)
	s.awaitServers(0, 1, 2)
}

// TestFailedReplicasLeaveNginx logs how long each takes, including the script.
func TestFailedReplicasLeaveNginx(t *testing.T) {
	t.Parallel()
	s := startWebSite(t, (*webSite).startNginx)
	mustLeave := func(name string, host int, fault func()) {
		start := time.Now()
		fault()
		s.awaitListed(s.cluster.OtherHosts(host)...)
		t.Logf("%s: out of nginx's list after %v", name, time.Since(start).Round(time.Millisecond))
	}
	term := s.hosts[1]
	server := "$(cat " + s.address(1) + ".pid)"

	mustLeave("a killed replica", 1, func() { term.run("kill -9 " + server) })
	term.awaitExit(replicaName(1), exitKilled)
	s.startReplica(1)
	s.awaitServers(0, 1, 2)

	mustLeave("a failing check", 1, func() { term.run("touch " + s.address(1) + ".sick") })
	term.run("rm " + s.address(1) + ".sick")
	s.awaitServers(0, 1, 2)

	mustLeave("a hanging check", 1, func() { term.run("kill -STOP " + server) })
	term.run("kill -CONT " + server)
	s.awaitServers(0, 1, 2)

	// A new leader would give every session another TTL.
	follower := 1
	if s.cluster.Leader() == follower {
		follower = 2
	}
	mustLeave("a partitioned host", follower, func() { s.cluster.Network.CutLink(follower) })
	s.cluster.Network.RestoreLink(follower)
	s.awaitServers(0, 1, 2)
	s.hosts[follower].mustBeRunning(replicaName(follower))
}
