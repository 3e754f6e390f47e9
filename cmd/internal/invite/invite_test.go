package invite

import (
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/lockd/state"
)

func newInvitation() invitation {
	return invitation{
		Cluster: strings.Repeat("0f", 16), Secrets: cert.Secrets{cert.NewSecret(), cert.NewSecret()}, Level: state.NewestLevel, Version: "9.1",
		Hosts: []cluster.Peer{{Address: "[fd00::1]:7420", Gossip: "[fd00::1]:7421"}},
	}
}

func mustLine(t testing.TB, v invitation) string {
	t.Helper()
	line, err := v.line()
	if err != nil {
		t.Fatal(err)
	}
	return line
}

func TestInvitationIsFoundAsPeopleSaveIt(t *testing.T) {
	want := newInvitation()
	line := mustLine(t, want)
	for name, text := range map[string]string{
		"alone":        line,
		"from ssh -t":  "Welcome\r\nlockfs: invite: reloaded\r\n" + line + "\r\nadded by a logout script\r\n",
		"from Notepad": "\ufeff" + line + "\r\n",
		"in UTF-16":    "\xff\xfe" + strings.Join(strings.Split(line, ""), "\x00") + "\x00",
		"from a mail":  `  "` + line[:72] + "\n  " + line[72:] + `"`,
	} {
		if got, err := parseInvitation([]byte(text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: parseInvitation = %v, %v; want %v", name, got, err, want)
		}
	}
}

func TestDamagedInvitationIsRefused(t *testing.T) {
	line := mustLine(t, newInvitation())
	for i := len(invitationPrefix); i < len(line); i++ {
		for _, text := range []string{line[:i], line[:i] + line[i+1:]} {
			if _, err := parseInvitation([]byte(text)); !errors.Is(err, errTruncatedInvitation) {
				t.Fatalf("parseInvitation(%q) returned %v, want errTruncatedInvitation", text, err)
			}
		}
	}
	later := newInvitation()
	later.Level++
	for text, want := range map[string]string{
		"": "there is no invitation", line + "\n" + line: "several", invitationPrefix + "2:x": "from a later version",
		mustLine(t, later): "install version 9.1", mustLine(t, invitation{}): "truncated",
	} {
		if _, err := parseInvitation([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// FuzzInvitation checks that every invitation that the parser accepts has at least one host and one
// secret.
func FuzzInvitation(f *testing.F) {
	f.Add([]byte(mustLine(f, newInvitation())))
	f.Fuzz(func(t *testing.T, text []byte) {
		if v, err := parseInvitation(text); err == nil && (len(v.Hosts) == 0 || len(v.Secrets) == 0) {
			t.Errorf("parseInvitation(%q) accepted an invitation without hosts or secrets: %v", text, v)
		}
	})
}

func TestChooseAddress(t *testing.T) {
	for addresses, want := range map[string]string{
		"lo=127.0.0.1 lo=::1 eth0=10.0.0.1 eth0=fe80::1 eth0=2001:db8::1":           "10.0.0.1",
		"eth0=2001:db8::1 eth0=fe80::1 eth1=169.254.1.1":                            "2001:db8::1",
		"docker0=172.17.0.1 br-0123456789ab=172.18.0.1 virbr0=10.1.0.1 br0=1.2.3.4": "1.2.3.4",
		"eth0=10.0.0.1 wg0=fd00::1":                                                 "several addresses: 10.0.0.1 (eth0), fd00::1 (wg0)",
		"lo=127.0.0.1":                                                              "no address",
	} {
		var all []localAddress
		for _, a := range strings.Fields(addresses) {
			device, ip, _ := strings.Cut(a, "=")
			all = append(all, localAddress{netip.MustParseAddr(ip), device})
		}
		if got, err := chooseAddress(all); (err == nil && got.String() != want) || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("chooseAddress(%s) = %v, %v; want %q", addresses, got, err, want)
		}
	}
}
