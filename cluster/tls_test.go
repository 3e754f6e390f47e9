package cluster

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestClusterWithTLS checks that a cluster works over TLS, and that it refuses connections from a
// host that does not use TLS.
func TestClusterWithTLS(t *testing.T) {
	authority := newTestCA(t)
	c := newTestCluster(t, 3, testOptions{config: func(i int, c *Config) {
		own := authority.issue(t, c.Bind)
		c.TLS = func() *tls.Config { return own }
	}})
	for i, n := range c.followers() {
		insist(t, func() error { return propose(n.Node, openSession(n.name(), uint64(i+1))) })
	}
	c.agree()
	plain, err := Open(Config{Dir: filepath.Join(t.TempDir(), "data"), Name: "z", Bind: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer plain.Close()
	if _, err := plain.roster.port.Connect(t.Context(), c.leader().address); !wire.IsRefusal(err, wire.NeedTLS) {
		t.Errorf("Connect from a host without TLS = %v, want a NeedTLS refusal", err)
	}
}

// testCA issues certificates.
type testCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t *testing.T) *testCA {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	c := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	must(t, err)
	c, err = x509.ParseCertificate(der)
	must(t, err)
	return &testCA{c, key}
}

// issue returns a TLS configuration with a new certificate for the IP address in the given
// host:port.
func (a *testCA) issue(t *testing.T, at string) *tls.Config {
	host, _, err := net.SplitHostPort(at)
	must(t, err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	c := &x509.Certificate{
		SerialNumber: big.NewInt(2), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IPAddresses: []net.IP{net.ParseIP(host)},
	}
	der, err := x509.CreateCertificate(rand.Reader, c, a.cert, key.Public(), a.key)
	must(t, err)
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, RootCAs: pool}
}

// TestDamagedTrafficCostsOnlyItsConnection corrupts and truncates the TLS traffic between hosts.
// Every host must keep running, and must receive each entry intact.
func TestDamagedTrafficCostsOnlyItsConnection(t *testing.T) {
	authority := newTestCA(t)
	var toDamage atomic.Int32
	c := newTestCluster(t, 3, testOptions{config: func(i int, c *Config) {
		own, dial := authority.issue(t, c.Bind), c.dial
		c.TLS = func() *tls.Config { return own }
		c.dial = func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := dial(ctx, address)
			return damagedConn{conn, &toDamage}, err
		}
	}})
	n := c.leader()
	s, files := session(t, n.Node, n.host.(*testHost), 1), uint64(0)
	for toDamage.Store(30); toDamage.Load() > 0; {
		files++
		fixture.Eventually(t, "the file is made", func() bool { return propose(n.Node, makeFile(s, files, fmt.Sprint(files))) == nil })
	}
	c.agree()
	for _, n := range c.nodes {
		if nodes, _ := n.view().Counts(); n.Err() != nil || nodes != files+1 {
			t.Errorf("%s has %d of %d files, and the error %v", n.name(), nodes-1, files, n.Err())
		}
	}
}

// damagedConn is a connection that corrupts reads and writes at random, until its toDamage counter
// reaches zero.
type damagedConn struct {
	net.Conn
	toDamage *atomic.Int32
}

func (c damagedConn) damage(b []byte) []byte {
	if len(b) == 0 || effort.RandomBelow(20) != 0 || c.toDamage.Add(-1) < 0 {
		return b
	}
	at := effort.RandomBelow(len(b))
	if b[at] ^= 1 << effort.RandomBelow(8); at%2 == 0 {
		return b[:at]
	}
	return b
}

func (c damagedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if rest := c.damage(b[:n]); len(rest) < n {
		return len(rest), c.Close()
	}
	return n, err
}

func (c damagedConn) Write(b []byte) (int, error) {
	sent := c.damage(bytes.Clone(b))
	n, err := c.Conn.Write(sent)
	if len(sent) < len(b) {
		return n, cmp.Or(c.Close(), net.ErrClosed)
	}
	return n, err
}
