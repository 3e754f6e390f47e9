package recipes

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

const haproxyRecipe = "examples/haproxy/"

func (s *webSite) startHAProxy(work string) {
	term := s.hosts[0]
	s.list = "conf.d/web-servers.cfg"
	here := strings.NewReplacer("/etc/haproxy", work, "/run", work, "bind :", "bind "+s.network+".9:")
	term.run("mkdir conf.d; " + here.Replace(excerpt(s.t, haproxyRecipe+"README.md", `^(echo 'backend .+)$`)))
	term.install("haproxy.cfg", "global\n maxconn 100\ndefaults\n mode http\n timeout connect 5s\n timeout client 50s\n timeout server 50s")
	term.install("conf.d/web.cfg", here.Replace(readFile(s.t, haproxyRecipe+"web.cfg")))
	term.install("write-backend", here.Replace(readFile(s.t, haproxyRecipe+"write-backend")))
	term.start("haproxy", "exec haproxy -W -f $PWD/haproxy.cfg -f $PWD/conf.d -p $PWD/haproxy.pid")
	term.awaitOutput("haproxy", "Loading success")
	s.recordFirstWorker("haproxy.pid")
	term.start("upstreams", "exec "+unitCommand(s.t, haproxyRecipe+"web-backend.service"))
}

func TestHAProxyFailsNoRequest(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "haproxy")
	s := startWebSite(t, (*webSite).startHAProxy)
	s.mustServeThroughChanges("write-backend")
	s.mustApplyAfterAFailedReload("HAProxy has not loaded", "echo mistake >conf.d/other.cfg", "rm conf.d/other.cfg")

	t.Log("HAProxy 3.3 and later refuse two sections with one name")
	s.hosts[0].prints("awk '/^(frontend|backend) / { print $2 }' conf.d/*.cfg | sort | uniq -d", "")
	s.mustSpareAStranger("write-backend", "haproxy.pid")
}
