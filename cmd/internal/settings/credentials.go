package settings

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"slices"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// Credentials are the keys and certificates with which a host authenticates itself to other hosts
// and verifies them.
type Credentials struct {
	Secrets    cert.Secrets       // nil without --secret-file
	Source     *cert.Source       // nil unless the host uses certificates of its own
	tls        func() *tls.Config // nil without TLS
	gossipKeys [][]byte
}

// LoadCredentials loads the host's credentials from the secret file or, without one, from the TLS
// and gossip key files.
func (o *Options) LoadCredentials(log *slog.Logger) (c Credentials, err error) {
	if o.SecretFile == "" {
		c, err = o.loadOwnCertificates(log)
		if err == nil && o.Insecure && o.hasUnprotectedPort(c) {
			log.Warn("--insecure: anyone who can connect to the ports of this host can take, break and read its locks", "bind", o.Bind,
				"gossip", o.Gossip)
		}
		return c, err
	}

	secrets, err := cert.ReadSecrets(o.SecretFile)
	if err != nil {
		return c, fileError("--secret-file", err)
	}
	if slices.Contains(secrets, cert.OwnCertificates) {
		if c, err = o.loadOwnCertificates(log); err != nil {
			return c, err
		}
	} else if o.TLS != (cert.Files{}) || o.GossipKeyFile != "" {
		log.Warn("--tls-ca, --tls-cert, --tls-key and --gossip-key-file are ignored: the secret takes their place", "secret", o.SecretFile)
	}
	return o.DeriveCredentials(secrets, c)
}

// hasUnprotectedPort reports whether c lacks a TLS certificate, or lacks a gossip key although
// other machines can reach the gossip port.
func (o *Options) hasUnprotectedPort(c Credentials) bool {
	if c.tls == nil {
		return true
	}
	return c.gossipKeys == nil && !isLoopback(o.Gossip)
}

// DeriveCredentials derives a host's credentials from the cluster's shared secrets. While a cluster
// migrates from certificate files to a shared secret, the list of secrets contains
// cert.OwnCertificates. Only then are the certificates and gossip keys in the own parameter used as
// well.
func (o *Options) DeriveCredentials(secrets cert.Secrets, own Credentials) (Credentials, error) {
	host, err := o.dialedHost()
	if err != nil {
		return Credentials{}, err
	}
	keyring, err := cert.NewKeyring(secrets, host, cert.HostCredentials{Source: own.Source, GossipKey: slices.Concat(own.gossipKeys...)})
	if err != nil {
		return Credentials{}, fileError("--secret-file "+o.SecretFile, err)
	}
	return Credentials{Secrets: secrets, Source: own.Source, tls: keyring.TLS, gossipKeys: keyring.GossipKeys}, nil
}

// loadOwnCertificates loads the --tls-* files and --gossip-key-file, if they are set.
func (o *Options) loadOwnCertificates(log *slog.Logger) (c Credentials, err error) {
	if o.GossipKeyFile != "" {
		key, err := cert.ReadGossipKey(o.GossipKeyFile)
		if err != nil {
			return c, fileError("--gossip-key-file", err)
		}
		c.gossipKeys = [][]byte{key}
	}

	if o.TLS != (cert.Files{}) {
		host, err := o.dialedHost()
		if err != nil {
			return c, err
		}
		c.Source, err = cert.Load(o.TLS, host, log)
		if err != nil {
			return c, fileError("TLS", err)
		}
		c.tls = c.Source.TLS
	}
	return c, nil
}

// fileError returns the error for a setting whose file cannot be used. The first argument names the
// setting.
func fileError(what string, err error) error {
	return &exit.Error{Op: "mount", Path: what, What: err.Error(), Code: exit.NoInput}
}

// ClusterConfig builds the cluster.Config for these options and credentials. version is this
// binary's version.
func (o *Options) ClusterConfig(c Credentials, version string) cluster.Config {
	return cluster.Config{
		Dir: o.DataDir, Name: o.Name, Bind: o.Bind, Advertise: o.Advertise, Gossip: o.Gossip,
		TLS: c.tls, GossipKeys: c.gossipKeys, Secrets: c.Secrets.Fingerprints(), OwnUserOnly: c.tls == nil && !o.Insecure,
		Join: o.Join, ClusterID: o.ClusterID, Voters: o.Voters, Vote: cluster.VotePreference(o.Vote), Zone: o.Zone, Reset: o.Reset,
		Spares: cmp.Or(o.Spares, cluster.NoSpares), RelayFanout: o.RelayFanout, OpTimeout: o.OpTimeout, Version: version,
		Witness: o.Witness, Transient: o.Transient, Machine: machineUUID(), Moved: o.Moved, AllowSecondCluster: o.AllowSecondCluster,
	}
}
