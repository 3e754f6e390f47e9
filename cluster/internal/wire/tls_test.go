package wire

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestTLS(t *testing.T) {
	noLeaks(t)
	ours, theirs := newCA(t), newCA(t)
	mixed := theirs.issue(t, nil) // has a certificate of another CA, but trusts this one
	mixed.RootCAs = ours.pool
	for _, test := range []struct {
		name          string
		dials, takes  func(*Config)
		code          Code
		dialer, taker string
	}{
		{name: "good", dials: ours.with(t), takes: ours.with(t)},
		{"wrong CA", theirs.with(t), ours.with(t), Certificate,
			"its certificate is not accepted", "it does not accept this host's certificate"},
		{"dialer's certificate of the wrong CA", withTLS(mixed), ours.with(t), Certificate,
			"it does not accept this host's certificate", "its certificate is not accepted"},
		{"expired", withTLS(ours.issue(t, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })), ours.with(t), Certificate,
			"it expired on ", "its certificate is not accepted"},
		{"not a client certificate", withTLS(ours.issue(t, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] })), ours.with(t), Certificate,
			"it does not accept this host's certificate", "its certificate is not accepted"},
		{"for another address", ours.with(t), withTLS(ours.issue(t, func(c *x509.Certificate) { c.IPAddresses = nil; c.DNSNames = []string{"elsewhere"} })), Certificate,
			"valid for its address", "it does not accept this host's certificate"},
		{"plain to TLS", func(*Config) {}, ours.with(t), NeedTLS, "it requires TLS and this host has none", "it has no TLS and this host requires it"},
		{"TLS to plain", ours.with(t), func(*Config) {}, NoTLS, "it has no TLS and this host requires it", "it requires TLS and this host has none"},
	} {
		t.Run(test.name, func(t *testing.T) {
			a, b := newPort(t, Identity{"c", "a"}, test.dials), newPort(t, Identity{"c", "b"}, test.takes).echo()
			err := dial(t, a, b, Raft)
			if test.code == accepted {
				if err != nil {
					t.Error(err)
				}
				return
			}
			if !IsRefusal(err, test.code) || !strings.Contains(err.Error(), test.dialer) {
				t.Fatalf("dial = %v, want the refusal %q with the text %q", err, test.code, test.dialer)
			}
			eventually(t, "both logs have the refusal", func() bool { return a.log.count(test.dialer) == 1 && b.log.count(test.taker) == 1 })
			t.Logf("dialer:   %sacceptor: %s", a.log, b.log)
		})
	}
	t.Run("no certificate", func(t *testing.T) {
		b := newPort(t, Identity{"c", "b"}, ours.with(t)).echo()
		c, err := tls.Dial("tcp", b.at(), &tls.Config{RootCAs: ours.pool, NextProtos: []string{alpn}, ServerName: "127.0.0.1"})
		if err == nil {
			_, err = c.Read(make([]byte, 1))
			c.Close()
		}
		if err == nil {
			t.Error("accepted without a certificate")
		}
		eventually(t, "the refusal is logged", func() bool { return b.log.count("didn't provide a certificate") == 1 })
	})
	t.Run("TLS 1.2", func(t *testing.T) {
		b := newPort(t, Identity{"c", "b"}, ours.with(t)).echo()
		old := ours.issue(t, nil)
		old.MaxVersion, old.ServerName = tls.VersionTLS12, "127.0.0.1"
		if c, err := tls.Dial("tcp", b.at(), old); err == nil {
			c.Close()
			t.Error("accepted with TLS 1.2")
		}
	})
	t.Run("the CA is replaced", func(t *testing.T) {
		var current atomic.Pointer[tls.Config]
		current.Store(ours.issue(t, nil))
		renewed := func(c *Config) { c.TLS = current.Load }
		a, b := newPort(t, Identity{"c", "a"}, renewed), newPort(t, Identity{"c", "b"}, renewed).echo()
		if err := dial(t, a, b, Raft); err != nil {
			t.Error(err)
		}
		current.Store(theirs.issue(t, nil))
		if err := dial(t, a, b, Raft); err != nil {
			t.Error(err)
		}
		if err := dial(t, newPort(t, Identity{"c", "d"}, ours.with(t)), b, Raft); !IsRefusal(err, Certificate) {
			t.Errorf("dial with a certificate from the old CA = %v, want a Certificate refusal", err)
		}
	})
	t.Run("no CA", func(t *testing.T) {
		if _, _, err := mutualTLS(&tls.Config{}); err == nil {
			t.Error("a configuration without a CA is accepted")
		}
	})
}
