package cert

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// A kit is a test fixture: a directory with a CA and one host's certificate files, and a fake
// clock.
type kit struct {
	t     *testing.T
	dir   string
	ca    Pair
	files Files
	clock time.Time
	log   bytes.Buffer
}

func newKit(t *testing.T) *kit {
	k := &kit{t: t, dir: t.TempDir(), clock: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	k.ca = k.newCA()
	k.files = Files{CA: filepath.Join(k.dir, "ca.pem"), Cert: filepath.Join(k.dir, "a.pem"), Key: filepath.Join(k.dir, "a-key.pem")}
	k.write(k.files.CA, k.ca.Cert)
	k.put(k.host(k.ca, "127.0.0.1"))
	return k
}

func (k *kit) newCA() Pair {
	k.t.Helper()
	p, err := NewCA("test", CADays, k.clock)
	if err != nil {
		k.t.Fatal(err)
	}
	return p
}

func (k *kit) host(ca Pair, addresses ...string) Pair {
	k.t.Helper()
	a, err := ParseAuthority(ca)
	if err != nil {
		k.t.Fatal(err)
	}
	p, err := a.NewHostCert("a", addresses, HostDays, k.clock)
	if err != nil {
		k.t.Fatal(err)
	}
	return p
}

func (k *kit) write(name string, text []byte) {
	k.t.Helper()
	if err := os.WriteFile(name, text, 0o600); err != nil {
		k.t.Fatal(err)
	}
}

// put replaces the host's certificate and key, with a new modification time.
func (k *kit) put(p Pair) {
	k.t.Helper()
	k.write(k.files.Cert, p.Cert)
	k.write(k.files.Key, p.Key)
	k.touch(k.files.Cert, k.files.Key)
}

// trust replaces the CAs that the host trusts.
func (k *kit) trust(all ...Pair) {
	k.t.Helper()
	var text []byte
	for _, ca := range all {
		text = append(text, ca.Cert...)
	}
	k.write(k.files.CA, text)
	k.touch(k.files.CA)
}

func (k *kit) chmod(name string, mode os.FileMode) {
	k.t.Helper()
	if err := os.Chmod(name, mode); err != nil {
		k.t.Fatal(err)
	}
}

func (k *kit) touch(names ...string) {
	k.t.Helper()
	k.clock = k.clock.Add(time.Second)
	for _, name := range names {
		if err := os.Chtimes(name, k.clock, k.clock); err != nil {
			k.t.Fatal(err)
		}
	}
}

func (k *kit) load(host string) (*Source, error) {
	return loadAt(k.files, host, slog.New(slog.NewTextHandler(&k.log, nil)), func() time.Time { return k.clock })
}

// TestHandshake checks that two hosts accept each other if and only if their certificates come from
// the same CA.
func TestHandshake(t *testing.T) {
	k := newKit(t)
	a, err := k.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	b, err := k.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	if err := handshake(t, a.TLS(), b.TLS()); err != nil {
		t.Errorf("hosts of one CA: %v", err)
	}
	other := newKit(t)
	c, err := other.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	if handshake(t, a.TLS(), c.TLS()) == nil || handshake(t, c.TLS(), a.TLS()) == nil {
		t.Error("hosts of different CAs accept each other")
	}
}

// handshake runs a mutual TLS handshake between client and server over loopback TCP.
func handshake(t *testing.T, client, server *tls.Config) error {
	t.Helper()
	server = server.Clone()
	server.ClientAuth = tls.RequireAndVerifyClientCert
	l, err := tls.Listen("tcp", "127.0.0.1:0", server)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	accepted := make(chan error, 1)
	go func() {
		c, err := l.Accept()
		if err == nil {
			if err = c.SetDeadline(time.Now().Add(30 * time.Second)); err == nil {
				_, err = c.Write([]byte("hello"))
			}
			c.Close()
		}
		accepted <- err
	}()
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: 30 * time.Second}, "tcp", l.Addr().String(), client)
	if err == nil {
		_, err = io.ReadAll(c)
		c.Close()
	}
	return errors.Join(err, <-accepted)
}

// TestSourceLoadsRenewedCertificate checks that a Source picks up a renewed certificate, but keeps
// the old one if the new one is invalid or does not match its key.
func TestSourceLoadsRenewedCertificate(t *testing.T) {
	k := newKit(t)
	s, err := k.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	first := s.refresh()
	if s.refresh() != first {
		t.Error("refresh reloaded an unchanged certificate")
	}
	next := k.host(k.ca, "127.0.0.1")
	old, err := os.ReadFile(k.files.Key)
	if err != nil {
		t.Fatal(err)
	}
	k.put(Pair{next.Cert, old})
	if s.refresh() != first || !strings.Contains(k.log.String(), "cannot use the new certificate") {
		t.Errorf("a certificate without its key is used:\n%s", &k.log)
	}
	k.put(next)
	ends := s.Expires() // must see the new certificate without a new connection
	second := s.refresh()
	if second == first || ends != second.cert.Leaf.NotAfter {
		t.Errorf("cannot use the new certificate:\n%s", &k.log)
	}
	k.put(k.host(k.newCA(), "127.0.0.1"))
	if s.refresh() != second {
		t.Error("a certificate of another CA is used")
	}
	k.put(k.host(k.ca, "127.0.0.2"))
	if s.refresh() != second {
		t.Error("a certificate for another address is used")
	}
}

// TestCARotationKeepsHostsConnected rotates the CA of two hosts as an operator would: trust both
// CAs, issue new certificates, then drop the old CA. The hosts must accept each other at every
// step.
func TestCARotationKeepsHostsConnected(t *testing.T) {
	a, b := newKit(t), newKit(t)
	b.ca = a.ca
	b.trust(b.ca)
	b.put(b.host(b.ca, "127.0.0.1"))
	x, err := a.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	y, err := b.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	next := a.newCA()
	for _, step := range []struct {
		name string
		do   func(k *kit)
	}{
		{"trust both", func(k *kit) { k.trust(k.ca, next) }},
		{"a new certificate", func(k *kit) { k.put(k.host(next, "127.0.0.1")) }},
		{"trust the new one", func(k *kit) { k.trust(next) }},
	} {
		for _, k := range []*kit{a, b} {
			step.do(k)
			if err := errors.Join(handshake(t, x.TLS(), y.TLS()), handshake(t, y.TLS(), x.TLS())); err != nil {
				t.Errorf("%s: %v", step.name, err)
			}
		}
	}
	old := newKit(t)
	old.trust(a.ca, next)
	old.put(old.host(a.ca, "127.0.0.1"))
	z, err := old.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	if handshake(t, z.TLS(), x.TLS()) == nil {
		t.Error("a certificate of the old CA is accepted")
	}
	a.trust(a.ca)
	if handshake(t, z.TLS(), x.TLS()) == nil || !strings.Contains(a.log.String(), "cannot use the new certificate") {
		t.Error("the host loaded a CA file that does not cover its own certificate")
	}
}

// TestLoadRejectsUnusableFiles checks Load's errors for certificate files that other hosts would
// reject.
func TestLoadRejectsUnusableFiles(t *testing.T) {
	for _, c := range []struct {
		name string
		do   func(k *kit)
		want string
	}{
		{"another CA", func(k *kit) { k.put(k.host(k.newCA(), "127.0.0.1")) }, "not valid as a server certificate of the CA"},
		{"another key", func(k *kit) { k.put(Pair{k.host(k.ca, "127.0.0.1").Cert, k.host(k.ca, "127.0.0.1").Key}) }, "private key does not match"},
		{"another address", func(k *kit) { k.put(k.host(k.ca, "127.0.0.2", "a.example")) }, "it is valid for 127.0.0.2, a.example, but other hosts connect to 127.0.0.1"},
		{"ended", func(k *kit) { k.clock = k.clock.AddDate(3, 0, 0) }, "expired on 2032-04-05; make a new one"},
		{"clock", func(k *kit) { k.clock = k.clock.AddDate(-3, 0, 0) }, "check the clock of this host"},
		{"certificate and key exchanged", func(k *kit) { k.files.Cert, k.files.Key = k.files.Key, k.files.Cert }, "swapped?"},
		{"rights", func(k *kit) { k.chmod(k.files.Key, 0o640) }, "has mode 0640, so other users may read the key; run chmod 600"},
		{"no CA", func(k *kit) { k.files.CA = k.files.Cert }, "is not a CA certificate"},
		{"no PEM", func(k *kit) { k.write(k.files.CA, []byte("hello")) }, "it contains no PEM certificate"},
		{"client only", func(k *kit) { k.put(k.use(x509.ExtKeyUsageClientAuth)) }, "as a server certificate"},
		{"server only", func(k *kit) { k.put(k.use(x509.ExtKeyUsageServerAuth)) }, "as a client certificate"},
	} {
		t.Run(c.name, func(t *testing.T) {
			k := newKit(t)
			c.do(k)
			if _, err := k.load("127.0.0.1"); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}

// use returns a certificate that allows only the given extended key usage.
func (k *kit) use(use x509.ExtKeyUsage) Pair {
	k.t.Helper()
	a, err := ParseAuthority(k.ca)
	if err != nil {
		k.t.Fatal(err)
	}
	c := &x509.Certificate{NotBefore: k.clock.Add(-clockSkew), NotAfter: k.clock.AddDate(1, 0, 0), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{use}}
	p, err := signCert(c, a.key, a.cert, a.key)
	if err != nil {
		k.t.Fatal(err)
	}
	return p
}

// TestExpiryWarningIsLoggedDaily checks that warnings start only once the certificate's remaining
// lifetime has dropped to the warnBefore threshold, and then repeat once a day.
func TestExpiryWarningIsLoggedDaily(t *testing.T) {
	k := newKit(t)
	s, err := k.load("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	count := func() int { s.refresh(); return strings.Count(k.log.String(), "expires soon") }
	if n := count(); n != 0 {
		t.Errorf("got %d expiry warnings for a new certificate, want 0", n)
	}
	k.clock = s.Expires().Add(-warnBefore + time.Hour)
	if count(); count() != 1 {
		t.Errorf("want exactly one expiry warning, got this log:\n%s", &k.log)
	}
	k.clock = k.clock.Add(warnInterval)
	if count() != 2 {
		t.Errorf("no second warning:\n%s", &k.log)
	}
	k.clock = s.Expires().Add(-time.Minute)
	s.refresh()
	k.clock = s.Expires().Add(time.Minute) // expiry is logged even right after a warning
	s.refresh()
	s.refresh()
	if n := strings.Count(k.log.String(), "this host's certificate has expired"); n != 1 {
		t.Errorf("the expiry was logged %d times, want 1:\n%s", n, &k.log)
	}
}

// TestWatch checks that the expiry warning is logged even if the host makes no new connections.
func TestWatch(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		k := newKit(t)
		s, err := k.load("127.0.0.1")
		if err != nil {
			t.Fatal(err)
		}
		k.clock = s.Expires().Add(-time.Hour)
		go s.Watch(t.Context())
		faketime.Sleep(checkInterval)
		if !strings.Contains(k.log.String(), "expires soon") {
			t.Error("Watch logged no expiry warning")
		}
	})
}

// TestHostCertificateExpiresWithItsCA checks that a certificate expires no later than its CA.
func TestHostCertificateExpiresWithItsCA(t *testing.T) {
	now := time.Now()
	p, err := NewCA("short", 10, now)
	if err != nil {
		t.Fatal(err)
	}
	a, err := ParseAuthority(p)
	if err != nil {
		t.Fatal(err)
	}
	h, err := a.NewHostCert("a", []string{"127.0.0.1"}, HostDays, now)
	if err != nil {
		t.Fatal(err)
	}
	if certs, err := parseCerts(h.Cert); err != nil || !certs[0].NotAfter.Equal(a.cert.NotAfter) {
		t.Errorf("host certificate expires at %v (error %v), want the CA's expiry %v", certs[0].NotAfter, err, a.cert.NotAfter)
	}
	if _, err := a.NewHostCert("a", []string{"127.0.0.1"}, HostDays, now.AddDate(1, 0, 0)); err == nil {
		t.Error("an expired CA signed a host certificate")
	}
	for _, address := range []string{"0.0.0.0", "a b", "-x", "10.0.04", "10.0.0.256", "10.0.0.1/24", "7420", ""} {
		if _, err := a.NewHostCert("a", []string{address}, HostDays, now); err == nil {
			t.Errorf("NewHostCert accepted the invalid address %q", address)
		}
	}
}

func TestFilesAsEditorsSaveThem(t *testing.T) {
	for name, save := range map[string]func(string) string{
		"BOM and CRLF":    func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") },
		"indented":        func(s string) string { return "  " + strings.ReplaceAll(s, "\n", " \n  ") },
		"no last newline": strings.TrimSpace,
	} {
		k := newKit(t)
		host := k.host(k.ca, "127.0.0.1:7420")
		k.write(k.files.CA, []byte(save(string(k.newCA().Cert))+save(string(k.ca.Cert))))
		k.put(Pair{Cert: []byte(save(string(host.Cert))), Key: []byte(save(string(host.Key)))})
		k.write(filepath.Join(k.dir, "gossip.key"), []byte(save(NewGossipKey())))
		_, hostErr := loadAt(k.files, "127.0.0.1", slog.New(slog.DiscardHandler), func() time.Time { return k.clock })
		_, caErr := ParseAuthority(Pair{Cert: []byte(save(string(k.ca.Cert))), Key: []byte(save(string(k.ca.Key)))})
		_, keyErr := ReadGossipKey(filepath.Join(k.dir, "gossip.key"))
		if err := errors.Join(hostErr, caErr, keyErr); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestGossipKey(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	for _, c := range []struct{ text, want string }{
		{NewGossipKey(), ""},
		{"AAAAAAAAAAAAAAAAAAAAAA==", ""},
		{"AAAA", "a key of 3 bytes, expected 16, 24 or 32"},
		{"%", "not base64"},
		{"", "a key of 0 bytes"},
	} {
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		key, err := ReadGossipKey(file)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) || (err == nil && len(key) < 16) {
			t.Errorf("ReadGossipKey of %q = %d bytes, %v; want error %q", c.text, len(key), err, c.want)
		}
	}
	if one, other := NewGossipKey(), NewGossipKey(); one == other {
		t.Error("two keys are the same")
	}
}
