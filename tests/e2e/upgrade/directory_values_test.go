package upgrade

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

func TestValuesListsMembersOnAnOlderHost(t *testing.T) {
	t.Parallel()
	for _, version := range released.Select([]released.Version{released.V010, released.V011}) {
		t.Run(version.Name, func(t *testing.T) {
			program := version.BuildProgram(t)
			c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
			c.Hosts[1].SetProgram(program)
			c.Hosts[1].TakeOver()
			follower, member := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)

			member.MustRun("mkdir $M/web; exec 9<>$M/web/one; printf 80 >$M/web/one@pw,held")
			follower.WaitUntil("grep -q 'name=one .* host=b .* data=80$' $M/web/.lock@nl,values")
			member.MustRun("exec 9<&-; exec 9<>$M/web/one")
			follower.WaitUntil("grep -q 'name=one .* valid=1 data=80$' $M/web/.lock@nl,values")

			if out := member.MustExit(1, "LC_ALL=C cat $M/web/.lock@nl,values"); !strings.Contains(out, "Invalid argument") {
				t.Errorf("on the older host, cat prints %q", out)
			}
		})
	}
}
