package daemon

import (
	"github.com/lockfs/lockfs/cmd/cert"
	"github.com/lockfs/lockfs/cmd/exit"
)

// loadSecrets reads the certificates and the gossip key. source is nil without TLS.
func (d *daemon) loadSecrets() (source *cert.Source, gossipKey []byte, err error) {
	o := d.o
	if o.GossipKeyFile != "" {
		if gossipKey, err = cert.ReadGossipKey(o.GossipKeyFile); err != nil {
			return nil, nil, fileError("--gossip-key-file", err)
		}
	}
	if o.TLS != (cert.Files{}) {
		host, err := o.dialedHost()
		if err != nil {
			return nil, nil, err
		}
		if source, err = cert.Load(o.TLS, host, d.log); err != nil {
			return nil, nil, fileError("TLS", err)
		}
	}
	if o.Insecure && (source == nil || gossipKey == nil && !isLoopback(o.Gossip)) {
		d.log.Warn("--insecure: anyone who can connect to the ports of this host can take, break and read its locks", "bind", o.Bind,
			"gossip", o.Gossip)
	}
	return source, gossipKey, nil
}

// fileError returns the error for a setting whose files cannot be used.
func fileError(what string, err error) error {
	return &exit.Error{Op: "mount", Path: what, What: err.Error(), Code: exit.NoInput}
}
